//! The way of a request through sign-in: credential, limits, role, handler and audit log.

use std::sync::Arc;
use std::time::Instant;

use access::limits::Permit;
use axum::RequestPartsExt;
use axum::body::{Body, HttpBody};
use axum::extract::{MatchedPath, RawPathParams, Request};
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use engine::access::{Rights, Target};
use engine::state::pools::Pools;
use futures_util::{StreamExt, TryStreamExt, stream};
use protocol::access::Role;
use protocol::ids::Namespace;

use super::audit::Entry;
use super::credentials::{Credential, has_stored_token};
use super::hub::HubScope;
use super::session::{Session, needs_no_state};
use super::snapshot::Snapshot;
use super::{Gate, lock, transfers, web};
use crate::Api;
use crate::errors::{ApiError, Refused};
use crate::routes::{Needs, Route};
use crate::server::Peer;

/// Checks a route's role. `namespace` is that of the request.
pub(super) fn authorize(
    route: &Route,
    namespace: Option<&Namespace>,
    rights: &Rights,
    pools: &Pools,
) -> Result<(), ApiError> {
    let (role, target) = match route.needs {
        Needs::Nothing | Needs::SignIn => return Ok(()),
        Needs::PoolAdmin if rights.are_named_by_a_pool(pools) => return Ok(()),
        Needs::PoolAdmin => (Role::Admin, Target::Shared),
        Needs::Somewhere(role) => (role, Target::Shared),
        Needs::InNamespace(role) => (role, namespace.map_or(Target::Everything, Target::PartOf)),
        Needs::Everywhere(role) => (role, Target::Everything),
    };
    Ok(rights.check(&[route.verb, route.kind].join(" "), role, target, pools)?)
}

/// Runs a request if its sender may send it.
pub(crate) async fn run(api: &Api, gate: &Arc<Gate>, request: Request, next: Next) -> Response {
    let (mut parts, body) = request.into_parts();
    let path = parts.extensions.get::<MatchedPath>();
    let route = path.and_then(|path| api.routes().find(&parts.method, path.as_str()));
    if route.is_some_and(|route| route.needs == Needs::Nothing && route.kind != "sessions") {
        return next.run(Request::from_parts(parts, body)).await;
    }
    let names = parts.extract::<RawPathParams>().await.ok();
    let mut entry = Entry::new(gate, &parts, route, names.as_ref());
    let namespace = names.iter().flatten().find(|(name, _)| *name == "namespace").map(|(_, value)| value.to_owned());
    let namespace = namespace.or_else(|| route?.default_namespace().map(str::to_owned));
    let mut lacks_groups = false;
    let response =
        match gate.admit(api, &parts, route.map(|route| (route, namespace)), &mut entry, &mut lacks_groups).await {
            Err(ApiError::Unauthenticated(why)) if web::is_for_page(&parts) => web::sign_in_page(gate, &parts, why),
            Err(refusal) => refusal.into_response(),
            Ok(None) => next.run(Request::from_parts(parts, body)).await,
            Ok(Some(session)) => {
                parts.extensions.insert(session.clone());
                entry.begin(&session);
                let length = body.size_hint().exact();
                let request = Request::from_parts(parts, metered(body, &session, false));
                let response = transfers::run(&api.of_session(session.clone()), length, request, next).await;
                if response.status().is_success() && route.is_some_and(changes_rights) {
                    // The user's next request must see the change. Otherwise it arrives with the next copy.
                    let _ = gate.snapshots.confirm(api).await;
                }
                response.map(|body| metered(body, &session, true))
            }
        };
    let response = if lacks_groups { explain_missing_groups(response) } else { response };
    entry.finish(&response);
    response
}

/// Adds the likely cause to a refusal, which would otherwise blame a missing binding.
fn explain_missing_groups(response: Response) -> Response {
    match response.extensions().get::<Refused>().filter(|_| response.status() == StatusCode::FORBIDDEN) {
        Some(Refused(why)) => ApiError::Forbidden(format!(
            "your issuer has left your groups out of your token, as Entra ID does above 200, so no binding of a group \
             applies: let it send only the groups that are assigned to this application (docs/tasks/access.md). Without them, {why}"
        ))
        .into_response(),
        None => response,
    }
}

fn changes_rights(route: &Route) -> bool {
    !route.method.is_safe() && ["accessbindings", "tokens", "resourcepools", "upgrades"].contains(&route.kind)
}

impl Gate {
    /// Returns the session of a request; `None` for the sign-in pages.
    async fn admit(
        self: &Arc<Self>,
        api: &Api,
        request: &Parts,
        route: Option<(&Route, Option<String>)>,
        entry: &mut Entry<'_>,
        lacks_groups: &mut bool,
    ) -> Result<Option<Arc<Session>>, ApiError> {
        if request.extensions.get::<Peer>().is_some_and(|peer| !peer.is_tls && !peer.on_loopback)
            && !self.config.plain_http
        {
            self.permit(&entry.address(), entry)?;
            return Err(ApiError::Forbidden("this address needs HTTPS: write https:// in the server's URL".into()));
        }
        if route.as_ref().is_some_and(|(route, _)| route.needs == Needs::Nothing) {
            return self.permit(&entry.address(), entry).map(|_| None);
        }
        let (credential, mut snapshot) = self.identify(api, request, entry).await?;
        entry.set_user(&credential.caller);
        tracing::Span::current().record("user", credential.caller.user.name.as_str());
        *lacks_groups = credential.lacks_groups;
        let account = credential.caller.account();
        let is_watch = request.uri.query().is_some_and(|query| query.contains("watch="));
        let may_use_second = route.as_ref().is_some_and(|(route, _)| {
            route.stops_work() || (route.finds_work() && !is_watch && self.limiter.has_no_connection_left(account))
        });
        let permit = match may_use_second {
            // A second allowance lets users stop the very jobs whose logs or scripts use up their first.
            true => {
                self.limiter.admit(account, Instant::now()).or_else(|_| self.permit(&format!("{account} "), entry))?
            }
            false => self.permit(account, entry)?,
        };
        // Its sender expects fewer rights than its own, as Flux does for a tenant's repository.
        if request.headers.contains_key("impersonate-user") {
            return Err(ApiError::Forbidden("impersonation is not supported: use that user's own token".into()));
        }
        if !snapshot.is_trusted() && !needs_no_state(&credential.caller) {
            snapshot = self.confirmed(api).await.map_err(|_| {
                ApiError::Unavailable(
                    "this replica has no quorum, so it can't check your rights: try another one".into(),
                )
            })?;
        }
        let mut rights = snapshot.state.access.rights(&credential.caller);
        let (route, namespace) = route.unzip();
        let namespace = namespace.flatten().map(Namespace::new).transpose()?;
        if let Some(route) = route
            && let Err(refusal) = authorize(route, namespace.as_ref(), &rights, &snapshot.state.pools)
        {
            // The binding may just have been created through another replica.
            snapshot = self.confirmed(api).await.map_err(|_| refusal)?;
            rights = snapshot.state.access.rights(&credential.caller);
            authorize(route, namespace.as_ref(), &rights, &snapshot.state.pools)?;
        }
        let hub_scope = credential.is_of_hub.then(|| HubScope::of(route, namespace));
        let session = Session::new(self, credential, rights, &snapshot, permit, hub_scope);
        session.check(&snapshot.state)?;
        Ok(Some(Arc::new(session)))
    }

    /// Authenticates a request. Failures count against the limits of its address.
    async fn identify(
        &self,
        api: &Api,
        request: &Parts,
        entry: &mut Entry<'_>,
    ) -> Result<(Credential, Arc<Snapshot>), ApiError> {
        let snapshot = match self.snapshots.latest() {
            Some(latest) => latest,
            None => self.confirmed(api).await?,
        };
        let rejection = match self.authenticate(request, &snapshot.state) {
            Ok(credential) => return Ok((credential, snapshot)),
            Err(rejection) => rejection,
        };
        let _permit = self.permit(&entry.address(), entry)?;
        if !has_stored_token(&request.headers) {
            return Err(rejection);
        }
        // The token may just have been created through another replica.
        let snapshot = self.confirmed(api).await?;
        Ok((self.authenticate(request, &snapshot.state)?, snapshot))
    }

    async fn confirmed(&self, api: &Api) -> Result<Arc<Snapshot>, ApiError> {
        self.snapshots.confirm(api).await?;
        Ok(self.snapshots.latest().expect("a copy was just made"))
    }

    fn permit(&self, account: &str, entry: &mut Entry<'_>) -> Result<Permit, ApiError> {
        self.limiter.admit(account, Instant::now()).map_err(|exceeded| {
            if !lock(&self.throttled).insert(account.to_owned()) {
                entry.omit();
            }
            let message = format!("{} has reached the limit of {}: try again later", account.trim(), exceeded.limit);
            ApiError::Limited { message, retry_after_s: exceeded.retry_after_s }
        })
    }
}

/// Counts the bytes of a body against the user's limit. A stream that `ends_with_session` breaks off then, so
/// that its reader can't take it for complete.
fn metered(body: Body, session: &Arc<Session>, ends_with_session: bool) -> Body {
    if let Some(bytes) = body.size_hint().exact() {
        session.permit.count(bytes);
        return body;
    }
    let (counter, session) = (session.clone(), session.clone());
    let chunks = body.into_data_stream().inspect_ok(move |chunk| counter.permit.count(chunk.len() as u64));
    if !ends_with_session {
        return Body::from_stream(chunks);
    }
    let ended = Box::pin(async move { session.ended().await });
    Body::from_stream(stream::unfold(Some((chunks, ended)), |open| async move {
        let (mut chunks, mut ended) = open?;
        tokio::select! {
            biased;
            () = &mut ended => Some((Err(axum::Error::new("the session has ended")), None)),
            chunk = chunks.next() => Some((chunk?, Some((chunks, ended)))),
        }
    }))
}
