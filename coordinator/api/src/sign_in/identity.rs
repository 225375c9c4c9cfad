//! Tells callers who they are, and what they may do.

use axum::Json;
use axum::extract::Query;
use coordinator::handle::Consistency;
use engine::State;
use engine::access::{Rights, Target};
use protocol::access::{Permission, Role, WhoAmI};
use protocol::ids::{Namespace, PoolName, UnixMs};

use super::guard::authorize;
use crate::errors::ApiError;
use crate::params::Params;
use crate::routes::{Needs, Route};
use crate::{Api, format};

/// `GET /auth/whoami`
pub(crate) async fn whoami(api: Api) -> Result<Json<WhoAmI>, ApiError> {
    let session = api.signed_in()?;
    let user = &session.caller.user;
    let bindings: std::collections::BTreeSet<_> =
        session.with_state(|state| state.access.bindings_of(user).map(ToString::to_string).collect());
    Ok(Json(WhoAmI {
        user: user.name.clone(),
        groups: user.groups.clone(),
        created_by: session.caller.creators.first().map(|creator| creator.name.clone()),
        submitter: Some(session.caller.qualified_name()).filter(|name| *name != user.name),
        admin: session.caller.principals().all(|principal| principal.is_admin),
        bindings: bindings.into_iter().collect(),
        expires_at: format::timestamp(UnixMs(session.expires.saturating_mul(1_000))),
    }))
}

/// `GET /auth/can-i?verb=&kind=&namespace=&pool=`
pub(crate) async fn can_i(api: Api, Query(params): Query<Params>) -> Result<Json<Permission>, ApiError> {
    let (verb, kind) = (params.text("verb").unwrap_or_default(), params.text("kind").unwrap_or_default());
    let (namespace, pool) = (params.parsed::<Namespace>("namespace")?, params.parsed::<PoolName>("pool")?);
    let route = find(&api, verb, kind)?;
    let state = api.read(Consistency::Linearizable, |view| view.state.clone()).await?;
    Ok(Json(permission(&api, &state, route, namespace.as_ref(), pool.as_ref())))
}

/// Returns whether the request's user may use a route.
pub(crate) fn permission(
    api: &Api,
    state: &State,
    route: &Route,
    namespace: Option<&Namespace>,
    pool: Option<&PoolName>,
) -> Permission {
    let rights = api.session().map(|session| state.access.rights(&session.caller));
    let refusal = rights.and_then(|rights| check(route, namespace, pool, &rights, state).err());
    Permission { allowed: refusal.is_none(), reason: refusal.map(|refusal| refusal.to_string()) }
}

/// Checks an action as its route and the engine would.
fn check(
    route: &Route,
    namespace: Option<&Namespace>,
    pool: Option<&PoolName>,
    rights: &Rights,
    state: &State,
) -> Result<(), ApiError> {
    let (action, pools) = (format!("{} {}", route.verb, route.kind), &state.pools);
    let checked = match (route.kind, route.needs, namespace, pool) {
        (_, Needs::PoolAdmin, _, Some(pool)) => {
            rights.check_pool(pool, pools.spec(pool).filter(|_| route.verb != "delete"), pools)
        }
        (_, Needs::PoolAdmin, _, None) => rights.check(&action, Role::Admin, Target::Everything, pools),
        ("ownershiprules", Needs::Somewhere(Role::Admin), Some(owner), _) => {
            rights.check(&action, Role::Admin, Target::Workload(owner, None), pools)
        }
        (_, Needs::InNamespace(role), Some(namespace), Some(_)) => {
            rights.check(&action, role, Target::Workload(namespace, pool), pools)
        }
        _ => return authorize(route, namespace, rights, pools),
    };
    Ok(checked?)
}

/// Finds the route of an action. It also knows the words of the CLI and of kubectl.
pub(crate) fn find<'a>(api: &'a Api, verb: &str, kind: &str) -> Result<&'a Route, ApiError> {
    let kind = kind.to_lowercase();
    let (verb, kind) = match (verb, kind.trim_end_matches('s')) {
        ("logs", _) => ("get", "log"),
        ("dashboard", _) | (_, "dashboard") => ("open", "dashboard"),
        (verb, "wl") => (verb, "workload"),
        (verb, "pool") => (verb, "resourcepool"),
        (verb, "data") => (verb, "datalocation"),
        (verb, "binding" | "acce") => (verb, "accessbinding"),
        other => other,
    };
    let of_kind: Vec<&Route> = api.routes().all().filter(|route| route.kind.trim_end_matches('s') == kind).collect();
    let verbs: &[&str] = match verb {
        "submit" => &["create"],
        "get" | "list" | "watch" | "describe" => &[verb, "list", "get"],
        "apply" | "update" | "patch" | "edit" => &["update", "create"],
        "delete" | "remove" => &["delete", "revoke"],
        _ => &[verb],
    };
    // Of two routes for an action, the one with a namespace gives the more exact answer.
    let with = |verb: &&str| of_kind.iter().filter(|route| route.verb == *verb).max_by_key(|route| route.path.len());
    verbs.iter().find_map(with).copied().ok_or_else(|| {
        let (what, known): (_, std::collections::BTreeSet<_>) = match of_kind.is_empty() {
            true => (
                "kind",
                api.routes().all().filter(|route| route.needs != Needs::Nothing).map(|route| route.kind).collect(),
            ),
            false => ("verb", of_kind.iter().map(|route| route.verb).collect()),
        };
        ApiError::Malformed(format!("this {what} is unknown: write one of {}", Vec::from_iter(known).join(", ")))
    })
}
