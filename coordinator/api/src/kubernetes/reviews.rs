//! The requests behind `kubectl auth can-i` and `kubectl auth whoami`.

use axum::http::StatusCode;
use axum::response::Response;
use coordinator::handle::Consistency;
use prost::Message;
use protocol::access::Permission;
use protocol::ids::{Namespace, PoolName};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::document::parse_json;
use super::format::json_response;
use super::kinds::{KINDS, Kind, Verb, all_kinds, root};
use super::protobuf::from_protobuf;
use crate::Api;
use crate::body::RequestBody;
use crate::errors::ApiError;
use crate::routes::{Needs, Route, Routes};
use crate::sign_in::identity::{find, permission};

const AUTHORIZATION: &str = "authorization.k8s.io/v1";
const AUTHENTICATION: &str = "authentication.k8s.io/v1";

/// The `apiVersion`, kind and plural of each review.
pub const REVIEWS: [(&str, &str, &str); 3] = [
    (AUTHORIZATION, "SelfSubjectAccessReview", "selfsubjectaccessreviews"),
    (AUTHORIZATION, "SelfSubjectRulesReview", "selfsubjectrulesreviews"),
    (AUTHENTICATION, "SelfSubjectReview", "selfsubjectreviews"),
];

pub fn routes(routes: Routes) -> Routes {
    let [access, rules, user] = REVIEWS.map(|(api_version, _, plural)| format!("POST {}/{plural}", root(api_version)));
    routes
        .on(&access, ("review", "permissions"), Needs::SignIn, review_access)
        .on(&rules, ("review", "permissions"), Needs::SignIn, review_rules)
        .on(&user, ("review", "sessions"), Needs::SignIn, review_user)
}

#[derive(Message, Deserialize)]
#[serde(default)]
struct AccessReview {
    #[prost(message, optional, tag = 2)]
    spec: Option<AccessSpec>,
}

#[derive(Message, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct AccessSpec {
    #[prost(message, optional, tag = 1)]
    resource_attributes: Option<Attributes>,
    #[prost(message, optional, tag = 2)]
    non_resource_attributes: Option<PathAttributes>,
}

#[derive(Message, Serialize, Deserialize)]
#[serde(default)]
struct PathAttributes {
    #[prost(string, tag = 1)]
    path: String,
    #[prost(string, tag = 2)]
    verb: String,
}

#[derive(Message, Serialize, Deserialize)]
#[serde(default)]
struct Attributes {
    #[prost(string, tag = 1)]
    namespace: String,
    #[prost(string, tag = 2)]
    verb: String,
    #[prost(string, tag = 5)]
    resource: String,
    #[prost(string, tag = 6)]
    subresource: String,
    #[prost(string, tag = 7)]
    name: String,
}

#[derive(Message, Deserialize)]
#[serde(default)]
struct RulesReview {
    #[prost(message, optional, tag = 2)]
    spec: Option<RulesSpec>,
}

#[derive(Message, Serialize, Deserialize)]
#[serde(default)]
struct RulesSpec {
    #[prost(string, tag = 1)]
    namespace: String,
}

fn parse<T: Message + Default + serde::de::DeserializeOwned>(body: &RequestBody) -> Result<T, ApiError> {
    from_protobuf(body.bytes()?).unwrap_or_else(|| parse_json(body.bytes()?))
}

fn answer(review: usize, spec: impl Serialize, status: Value) -> Response {
    let (api_version, kind, _) = REVIEWS[review];
    let mut object = json!({"apiVersion": api_version, "kind": kind, "metadata": {}, "spec": spec, "status": status});
    protocol::kubernetes::remove_nulls(&mut object);
    json_response(StatusCode::CREATED, object.to_string())
}

async fn review_access(api: Api, body: RequestBody) -> Result<Response, ApiError> {
    let spec = parse::<AccessReview>(&body)?.spec.unwrap_or_default();
    let none = Attributes::default();
    let attributes @ Attributes { namespace, resource, name, .. } = spec.resource_attributes.as_ref().unwrap_or(&none);
    let route = match &spec.non_resource_attributes {
        Some(attributes) => route_of_path(&api, attributes),
        None => route_of_resource(&api, &all_kinds(&api).await?, attributes),
    };
    let state = api.read(Consistency::Linearizable, |view| view.state.clone()).await?;
    let pool = PoolName::new(name).ok().filter(|_| resource == "resourcepools");
    let Permission { allowed, reason } = match route {
        Ok(route) => permission(&api, &state, route, Namespace::new(namespace).ok().as_ref(), pool.as_ref()),
        Err(unknown) => Permission { allowed: false, reason: Some(unknown.to_string()) },
    };
    Ok(answer(0, &spec, json!({"allowed": allowed, "reason": reason})))
}

/// Returns the name that a resource has in routes. Added kinds share theirs.
fn routed<'a>(kinds: &[&Kind], plural: &'a str) -> &'a str {
    let has = |kinds: &[&Kind]| kinds.iter().any(|kind| kind.plural == plural);
    if has(kinds) && !has(&KINDS) { "workloads" } else { plural }
}

fn route_of_resource<'a>(api: &'a Api, kinds: &[&Kind], attributes: &Attributes) -> Result<&'a Route, ApiError> {
    let can_scale = kinds.iter().any(|kind| kind.plural == attributes.resource && kind.verbs.contains(&Verb::GetScale));
    match (attributes.verb.as_str(), routed(kinds, &attributes.resource), attributes.subresource.as_str()) {
        // Only an admin of everything may do this.
        ("*", ..) | (_, "*", _) => find(api, "get", "backups"),
        (
            "create",
            resource,
            action @ ("cancel" | "forget" | "resume" | "cordon" | "uncordon" | "drain" | "unquarantine"
            | "reset-balance"),
        ) => find(api, action, resource),
        ("get", "workloads", action @ ("explain" | "forecast")) => find(api, action, "workloads"),
        ("create", "workloads", "dashboard") => find(api, "open", "dashboards"),
        ("get" | "create", resource @ ("pods" | "workloads"), action @ ("exec" | "attach" | "portforward")) => {
            find(api, action, resource)
        }
        ("get", "workloads", "tasks") => find(api, "list", "tasks"),
        ("create", "workloads", "tasks") => find(api, "cancel", "tasks"),
        ("create", "workloads", "rerun") => find(api, "rerun", "workloads"),
        // Discovery lists only kinds of objects, so kubectl leaves the group in this name.
        ("create", "submissions" | "submissions.tidewater.dev", "") => find(api, "create", "workloads"),
        (verb @ ("get" | "update" | "patch"), resource, "scale") if can_scale => find(api, verb, resource),
        (verb, resource, "")
        | (verb @ ("get" | "update" | "patch"), resource, "status")
        | (verb @ "get", resource, "log")
        | (verb @ ("get" | "list"), resource @ "clusters", "nodes") => find(api, verb, resource),
        (verb, resource, part) => Err(ApiError::NotFound(format!("nobody can {verb} {resource}/{part} here"))),
    }
}

fn route_of_path<'a>(api: &'a Api, PathAttributes { path, verb }: &PathAttributes) -> Result<&'a Route, ApiError> {
    let route = verb.to_uppercase().parse().ok().and_then(|method| api.routes().find(&method, path));
    route.ok_or_else(|| ApiError::NotFound(format!("nobody can {verb} {path} here")))
}

async fn review_rules(api: Api, body: RequestBody) -> Result<Response, ApiError> {
    let spec = parse::<RulesReview>(&body)?.spec.unwrap_or_default();
    let (state, namespace) =
        (api.read(Consistency::Linearizable, |view| view.state.clone()).await?, Namespace::new(&spec.namespace)?);
    let kinds = all_kinds(&api).await?;
    let rules = kinds.iter().filter_map(|kind| {
        let is_allowed = |verb: &&str| {
            find(&api, verb, routed(&kinds, kind.plural))
                .is_ok_and(|route| permission(&api, &state, route, Some(&namespace), None).allowed)
        };
        let verbs: Vec<&str> = super::discovery::verbs(kind).into_iter().filter(is_allowed).collect();
        (!verbs.is_empty()).then(|| json!({"apiGroups": [kind.group()], "resources": [kind.plural], "verbs": verbs}))
    });
    Ok(answer(
        1,
        &spec,
        json!({"resourceRules": rules.collect::<Value>(), "nonResourceRules": [], "incomplete": false}),
    ))
}

async fn review_user(api: Api) -> Response {
    let user = match api.session().map(|session| &session.caller.user) {
        Some(user) => json!({"username": user.name, "groups": user.groups}),
        None => json!({"username": "system:anonymous", "groups": ["system:unauthenticated"]}),
    };
    answer(2, (), json!({"userInfo": user}))
}
