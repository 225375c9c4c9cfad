//! Records changes and refusals in the audit log, and searches it.

use std::sync::Arc;
use std::time::SystemTime;

use access::audit::{AuditEvent, AuditQuery};
use axum::Json;
use axum::extract::{Query, RawPathParams};
use axum::http::request::Parts;
use axum::response::Response;
use engine::access::Caller;
use protocol::ids::UnixMs;
use protocol::resources::Span;

use super::{Gate, Session, lock};
use crate::errors::{ApiError, Refused};
use crate::params::Params;
use crate::routes::Route;
use crate::server::Peer;
use crate::{Api, format};

/// The most events in a response.
const MAX_EVENTS: usize = 100_000;
/// The most characters of an object or a reason. Both may quote a request.
const MAX_TEXT: usize = 512;
/// The status of a request whose client left before the response, as nginx calls it.
const CLIENT_LEFT: u16 = 499;

/// Details that a handler adds to the audit events of its request.
#[derive(Default)]
pub(super) struct Notes {
    /// Its objects, each with a status if that is not the response's.
    objects: Vec<(String, Option<u16>)>,
    is_dry_run: bool,
}

impl Api {
    /// Names the objects of the request for the audit log, each with its own status if it has one.
    pub(crate) fn note_objects(&self, objects: impl IntoIterator<Item = (impl ToString, Option<u16>)>) {
        if let Some(session) = self.session() {
            lock(&session.notes).objects = objects.into_iter().map(|(name, code)| (name.to_string(), code)).collect();
        }
    }

    /// Adds to the objects of the request.
    pub(crate) fn note_more_objects(&self, names: impl Iterator<Item = String>) {
        if let Some(session) = self.session() {
            lock(&session.notes).objects.extend(names.map(|name| (name, None)));
        }
    }

    /// Notes for the audit log that the request changes nothing.
    pub(crate) fn note_dry_run(&self) {
        if let Some(session) = self.session() {
            lock(&session.notes).is_dry_run = true;
        }
    }
}

/// The lines of a request. They are written when this is dropped, so also if the client leaves early.
pub(super) struct Entry<'a> {
    gate: &'a Gate,
    route: Option<&'a Route>,
    at: SystemTime,
    event: AuditEvent,
    session: Option<Arc<Session>>,
    is_omitted: bool,
}

impl<'a> Entry<'a> {
    pub fn new(gate: &'a Gate, request: &Parts, route: Option<&'a Route>, names: Option<&RawPathParams>) -> Self {
        let source = request.extensions.get::<Peer>().map(|peer| peer.address.to_string()).unwrap_or_default();
        let object = names.into_iter().flatten().map(|(_, name)| name).collect::<Vec<_>>().join("/");
        let event = AuditEvent { source, object, code: CLIENT_LEFT, ..AuditEvent::default() };
        Self { gate, route, at: SystemTime::now(), event, session: None, is_omitted: false }
    }

    /// Returns the account of requests from this address that have no user. No user's name has a line break.
    pub fn address(&self) -> String {
        format!("\naddress {}", self.event.source)
    }

    pub fn set_user(&mut self, caller: &Caller) {
        self.event.user.clone_from(&caller.user.name);
        self.event.created_by = caller.creators.last().map(|creator| creator.name.clone());
        self.event.submitter = self.event.created_by.as_ref().map(|_| caller.qualified_name());
    }

    pub fn begin(&mut self, session: &Arc<Session>) {
        self.session = Some(session.clone());
    }

    pub fn omit(&mut self) {
        self.is_omitted = true;
    }

    pub fn finish(mut self, response: &Response) {
        self.event.code = response.status().as_u16();
        self.event.reason = response.extensions().get::<Refused>().map(|refused| shortened(&refused.0));
    }
}

impl Drop for Entry<'_> {
    fn drop(&mut self) {
        // A backup changes nothing, but has everybody's workloads. Simulations and reviews are reads with a body.
        // An upload is recorded by its index.
        let is_recorded = |route: &Route| {
            let is_trivial = ["simulate", "review"].contains(&route.verb) || route.kind == "chunks";
            route.kind == "backups" || route.enters_a_job() || (!route.method.is_safe() && !is_trivial)
        };
        if self.is_omitted || !(is_refusal(self.event.code) || self.route.is_some_and(is_recorded)) {
            return;
        }
        let mut notes =
            self.session.as_ref().map(|session| std::mem::take(&mut *lock(&session.notes))).unwrap_or_default();
        if notes.objects.is_empty() {
            notes.objects.push((std::mem::take(&mut self.event.object), None));
        }
        self.event.time = humantime::format_rfc3339_millis(self.at).to_string();
        self.event.action = self.route.map_or_else(|| "unknown".into(), |route| [route.verb, route.kind].join(" "));
        let events = std::iter::repeat_n(std::mem::take(&mut self.event), notes.objects.len());
        let line = |((object, code), event): ((String, Option<u16>), AuditEvent)| {
            let code = code.unwrap_or(event.code);
            let outcome = match code {
                _ if is_refusal(code) => "refused",
                _ if notes.is_dry_run => "dry run",
                ..400 => "succeeded",
                CLIENT_LEFT | 500.. => "unknown",
                _ => "failed",
            };
            AuditEvent { object: shortened(object), outcome: outcome.into(), code, ..event }
        };
        self.gate.audit.write(notes.objects.into_iter().zip(events).map(line).collect());
    }
}

fn is_refusal(code: u16) -> bool {
    matches!(code, 401 | 403 | 429)
}

fn shortened(text: impl AsRef<str> + Into<String>) -> String {
    // A long text is copied, so that its memory is free while the line waits for the disk.
    if text.as_ref().len() <= MAX_TEXT { text.into() } else { text.as_ref().chars().take(MAX_TEXT).collect() }
}

/// `GET /audit?user=&since=1d&limit=`: the latest events of this replica, oldest first.
pub(crate) async fn search(api: Api, Query(params): Query<Params>) -> Result<Json<Vec<AuditEvent>>, ApiError> {
    let (log, limit) = (api.gate()?.audit.clone(), params.parsed("limit")?.unwrap_or(1_000));
    if !(1..=MAX_EVENTS).contains(&limit) {
        return Err(ApiError::Malformed(format!("parameter limit={limit}: write a number from 1 to {MAX_EVENTS}")));
    }
    let since = params.parsed::<Span>("since")?.map_or(0, |span| access::now().saturating_sub(span.0.div_ceil(1_000)));
    let since = format::timestamp(UnixMs(since * 1_000));
    let query = AuditQuery { user: params.text("user").map(str::to_owned), since, limit };
    let found = api.compute(move || log.search(&query)).await?;
    found.map(Json).map_err(|cause| ApiError::Unavailable(format!("the audit log can't be read: {cause}")))
}
