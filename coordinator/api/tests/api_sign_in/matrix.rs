//! Every route with every role, in and out of scope, and with every kind of bad credential.

use access::dev_issuer::DevIssuer;
use api::routes::Route;
use serde_json::{Value, json};

use super::samples::{flock_kind, native, stored};
use super::{Site, job, object};

const ROLES: [&str; 4] = ["viewer", "submitter", "operator", "admin"];

/// The paths and plurals of the kinds that are made from workloads.
const VIEWS: [(&str, &str); 17] = [
    ("/apis/kubeflow.org/v1", "pytorchjobs"),
    ("/apis/kubeflow.org/v2beta1", "mpijobs"),
    ("/apis/jobset.x-k8s.io/v1alpha2", "jobsets"),
    ("/apis/trainer.kubeflow.org/v1alpha1", "trainjobs"),
    ("/apis/apps/v1", "deployments"),
    ("/apis/apps/v1", "statefulsets"),
    ("/apis/leaderworkerset.x-k8s.io/v1", "leaderworkersets"),
    ("/apis/ray.io/v1", "rayclusters"),
    ("/apis/ray.io/v1", "rayservices"),
    ("/apis/birds.example/v1", "flocks"),
    ("/apis/batch/v1", "jobs"),
    ("/apis/ray.io/v1", "rayjobs"),
    ("/apis/sparkoperator.k8s.io/v1beta2", "sparkapplications"),
    ("/apis/batch/v1", "cronjobs"),
    ("/apis/sparkoperator.k8s.io/v1beta2", "scheduledsparkapplications"),
    ("/api/v1", "pods"),
    ("/api/v1", "events"),
];

/// The object of a route, which decides the scopes that allow it.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Object {
    /// It needs no credential.
    Public,
    /// It needs no binding.
    Own,
    /// Any scope.
    Shared,
    /// The namespace `team-a`, in any pool.
    Namespace,
    /// All of the namespace `team-a`.
    WholeNamespace,
    /// An object that an admin has stored for all pools of `team-a`.
    Stored,
    /// A workload of `team-a` in `research`.
    Workload,
    /// The namespace `default`, or a workload of it in `research`.
    OfDefault,
    /// The pool `research`.
    Pool,
    /// The whole federation.
    Everything,
}

/// Returns the lowest role and the object of a route, as `docs/tasks/access.md` has them. This list is independent of
/// the one in the API, so a new route needs an entry here too.
fn expected(route: &Route) -> (&'static str, Object) {
    if ["get discovery", "review permissions", "review sessions"].contains(&&*format!("{} {}", route.verb, route.kind))
    {
        return ("", Object::Own);
    }
    if let Some(of_ray) = expected_of_ray(route) {
        return of_ray;
    }
    if ["configmaps", "services", "secrets"].contains(&route.kind) {
        let role = if route.method.is_safe() { "viewer" } else { "submitter" };
        return match route.verb {
            "list" if !route.path.contains("{namespace}") => (role, Object::Shared),
            verb if verb == "list" || route.kind == "secrets" => (role, Object::Namespace),
            "create" => (role, Object::Workload),
            _ => (role, Object::Stored),
        };
    }
    // Other kinds that are made from workloads need the same roles.
    let path = VIEWS.iter().fold(route.path.clone(), |path, (root, plural)| match path.strip_prefix(root) {
        Some(rest) if route.kind == *plural => format!("…{}", rest.replace(plural, "workloads")),
        _ => path,
    });
    let path = path.replace("/apis/{group}/{version}", "…").replace("{plural}", "workloads");
    let path = path.replace("/apis/trainer.kubeflow.org/v1alpha1/clustertrainingruntimes", "…/workloadkinds");
    let path =
        path.replace(api::ROOT, "…").replace("/namespaces/{namespace}/workloads", "/W").replace("/{namespace}", "");
    let path = path.trim_end_matches("/status").trim_end_matches("/log").trim_end_matches("/scale");
    match (route.method.as_str(), path.trim_end_matches("/{name}")) {
        ("GET", "/api/v1/namespaces") => ("viewer", Object::Shared),
        ("POST" | "PUT" | "PATCH", "/api/v1/namespaces") => ("submitter", Object::Shared),
        ("GET", "/retention" | "/warnings") => ("viewer", Object::Shared),
        ("GET", "/usage" | "/budgets" | "/capacity/history" | "/top") => ("viewer", Object::Shared),
        ("GET", "/ui/submit") => ("submitter", Object::Shared),
        ("GET", "/ui/logs" | "/ui/tasks") => ("viewer", Object::Workload),
        ("GET", view) if view.starts_with("/ui/") => ("viewer", Object::Shared),
        ("GET", "/console.js") => ("", Object::Own),
        ("GET", "…/workloadkinds") => ("viewer", Object::Shared),
        (_, "…/workloadkinds") => ("admin", Object::Everything),
        ("PUT", "/retention") => ("admin", Object::Everything),
        ("PUT" | "PATCH", "…/W") | ("POST", "…/W/{name}/hold" | "…/W/{name}/release") => {
            ("submitter", Object::Workload)
        }
        ("PUT" | "PATCH", "…/clusters") => ("operator", Object::Everything),
        ("GET", "/healthz" | "/readyz" | "/.well-known/openid-configuration" | "/openid/v1/jwks") => {
            ("", Object::Public)
        }
        ("GET", "/auth/issuers" | "/auth/login" | "/auth/callback" | "/style.css") => ("", Object::Public),
        // The mutual TLS inside the WebSocket proves who an agent is.
        ("GET", "/agents/quic") => ("", Object::Public),
        ("GET", "/auth/whoami" | "/auth/can-i" | "/auth/tokens" | "/live.js") | ("POST", "/auth/logout") => {
            ("", Object::Own)
        }
        ("GET", "/" | "/events" | "/capacity" | "…/workloads" | "…/clusters" | "…/clusters/{name}/nodes")
        | ("GET", "/nodes" | "…/clusters/{name}/nodes/{node}")
        | ("GET", "…/resourcepools" | "…/ownershiprules" | "…/datalocations")
        | ("POST", "/auth/tokens") => ("viewer", Object::Shared),
        ("GET", "…/W") if !path.ends_with("{name}") => ("viewer", Object::Namespace),
        ("GET", "…/W" | "/explain" | "/forecast" | "/logs" | "/workloads") => ("viewer", Object::Workload),
        ("POST", "…/W" | "…/workloads" | "…/W/{name}/cancel" | "/dashboard") | ("DELETE", "…/W") => {
            ("submitter", Object::Workload)
        }
        ("GET", "…/W/{name}/explain" | "…/W/{name}/forecast" | "…/W/{name}/gpus" | "…/W/{name}/copy") => {
            ("viewer", Object::Workload)
        }
        ("POST", "…/W/{name}/dashboard" | "…/submissions" | "…/namespaces/submissions") => {
            ("submitter", Object::Workload)
        }
        // None of the users has submitted it.
        (_, "…/W/{name}/exec" | "…/W/{name}/attach" | "…/W/{name}/portforward") => ("admin", Object::Workload),
        ("POST" | "PUT", "/code") => ("submitter", Object::Namespace),
        ("GET", "…/W/{name}/tasks") => ("viewer", Object::Workload),
        ("POST", "…/W/{name}/rerun" | "…/W/{name}/copy" | "…/W/{name}/tasks/cancel") => {
            ("submitter", Object::Workload)
        }
        ("POST", "…/W/{name}/forget" | "…/W/{name}/resume") => ("operator", Object::Workload),
        ("GET", "/metrics" | "/restored" | "/upgrade" | "/revocations") | ("POST", "/whatif") => {
            ("viewer", Object::Everything)
        }
        ("POST", "…/clusters/{name}/cordon" | "…/clusters/{name}/uncordon" | "…/clusters/{name}/drain")
        | ("POST", "…/clusters/{name}/nodes/{node}/unquarantine" | "…/clusters/{name}/nodes/{node}/drain")
        | ("POST", "…/clusters/{name}/nodes/{node}/cordon" | "…/clusters/{name}/nodes/{node}/uncordon")
        | ("DELETE", "…/clusters")
        | ("POST" | "PUT" | "PATCH" | "DELETE", "…/datalocations") => ("operator", Object::Everything),
        ("POST" | "PUT" | "PATCH" | "DELETE", "…/resourcepools") => ("admin", Object::Pool),
        ("POST" | "PUT" | "PATCH" | "DELETE", "…/ownershiprules") => ("admin", Object::WholeNamespace),
        ("GET", "…/accessbindings") if !path.ends_with("{name}") => ("admin", Object::Shared),
        ("GET" | "POST" | "PUT" | "PATCH" | "DELETE", "…/accessbindings") => ("admin", Object::Workload),
        ("POST", "…/resourcepools/{name}/reset-balance") => ("admin", Object::Everything),
        ("GET", "/backup" | "/audit") | ("POST", "/upgrade" | "/revocations") | ("DELETE", "/auth/tokens") => {
            ("admin", Object::Everything)
        }
        _ => panic!("{} {} has no entry in the matrix", route.method, route.path),
    }
}

/// Does the same for Ray's Jobs API, whose paths have a namespace only in their prefix.
fn expected_of_ray(route: &Route) -> Option<(&'static str, Object)> {
    let (prefix, path) = route.path.split_once("/api/")?;
    let (role, object) = match (route.method.as_str(), path) {
        ("GET", "version") => return Some(("", Object::Own)),
        ("GET" | "PUT", "packages/gcs/{name}") => ("submitter", Object::Namespace),
        ("GET", "jobs/") => ("viewer", Object::Namespace),
        ("GET", "jobs/{name}" | "jobs/{name}/logs" | "jobs/{name}/logs/tail") => ("viewer", Object::Workload),
        ("POST", "jobs/" | "jobs/{name}/stop") | ("DELETE", "jobs/{name}") => ("submitter", Object::Workload),
        _ => return None,
    };
    Some((role, if prefix.is_empty() { Object::OfDefault } else { object }))
}

fn ray_job(id: &str) -> Value {
    json!({"entrypoint": "train-command", "submission_id": id, "metadata": {"tidewater.dev/pool": "research"}})
}

/// Returns each scope with the objects that it covers, besides shared ones.
fn scopes() -> [(&'static str, Value, &'static [Object]); 6] {
    use Object::{Everything, Namespace, OfDefault, Pool, Stored, WholeNamespace, Workload};
    [
        ("all", json!({}), &[Namespace, WholeNamespace, Stored, Workload, OfDefault, Pool, Everything]),
        ("namespace", json!({"namespaces": ["team-a"]}), &[Namespace, WholeNamespace, Stored, Workload]),
        ("subtree", json!({"pools": ["ml"]}), &[Namespace, Workload, OfDefault, Pool]),
        ("both", json!({"namespaces": ["team-a"], "pools": ["research"]}), &[Namespace, Workload]),
        ("other-namespace", json!({"namespaces": ["team-b"], "pools": ["ml"]}), &[]),
        ("other-pool", json!({"namespaces": ["team-a"], "pools": ["other"]}), &[Namespace]),
    ]
}

/// Returns a valid path and body for a route. `event` is the name of an event.
fn request(route: &Route, event: &str) -> (String, Value) {
    let scope = json!({"role": "viewer", "subjects": [{"kind": "User", "name": "x"}], "namespaces": ["team-a"], "pools": ["research"]});
    let mut new = job("new", json!({"pool": "research"}));
    new["metadata"]["namespace"] = json!("team-a");
    let kind = if route.path.contains("{plural}") { "flocks" } else { route.kind };
    let (name, body) = match (route.verb, kind) {
        (_, "raysubmissions" | "raylogs") => ("Ray_Job", ray_job("new")),
        (_, "raypackages") => ("_ray_pkg_0.zip", Value::Null),
        (_, "workloadkinds") => ("flocks.birds.example", object("WorkloadKind", "flocks.birds.example", flock_kind())),
        (_, "clustertrainingruntimes") => ("torch", native(kind, "torch")),
        (_, "resourcepools") => ("research", object("ResourcePool", "research", json!({"parent": "ml"}))),
        (_, "ownershiprules") => ("team-a", object("OwnershipRule", "team-a", json!({"pool": "research"}))),
        (_, "datalocations") => {
            ("corpus", object("DataLocation", "corpus", json!({"size": "1Gi", "clusters": ["east"]})))
        }
        (_, "accessbindings") => ("guest", object("AccessBinding", "guest", scope)),
        (_, "tokens") => ("robot", json!({"name": "new"})),
        (_, "clusters" | "nodes") => ("east", Value::Null),
        (_, "retention") => ("", json!({"period": "7d"})),
        (_, "revocations") => ("", json!({"identity": "cluster/east"})),
        ("create", "workloads") => ("", json!({"kind": "List", "items": [new]})),
        (_, "namespaces") => ("", json!({"metadata": {"name": "team-a"}})),
        ("get" | "exec" | "attach" | "portforward", "pods") => ("train-0", Value::Null),
        (_, "configmaps" | "services") => (kind, stored(kind, if route.verb == "create" { "new" } else { kind })),
        (_, "events") => (event, Value::Null),
        _ if VIEWS.iter().any(|(_, plural)| *plural == kind) => {
            (kind, native(kind, if route.verb == "create" { "new" } else { kind }))
        }
        ("update", "workloads") => ("train", job("train", json!({}))),
        ("rerun", _) if route.path.ends_with("/copy") => ("train", json!({})),
        ("rerun", _) | (_, "tasks") => ("sweep", json!({"indexes": "1"})),
        ("forget", _) => ("train", json!({"reason": "it is gone"})),
        _ => ("train", Value::Null),
    };
    let body = match route.method.as_str() {
        "POST" | "PUT" => body,
        "PATCH" => json!({"metadata": {"labels": {"changed": "yes"}}}),
        _ => Value::Null,
    };
    let path = route.path.replace("{group}", "birds.example").replace("{version}", "v1").replace("{plural}", kind);
    let path = path.replace("{shape}", "workers=2");
    let mut path = path.replace("{namespace}", "team-a").replace("{name}", name).replace("{node}", "gpu-1");
    if route.verb == "deletecollection" {
        path += &format!("?fieldSelector=metadata.name={name}");
    }
    (path, body)
}

async fn site() -> Site {
    let site = Site::start().await;
    let is_needed = |route: &&Route| {
        route.verb == "update" && ["ownershiprules", "datalocations", "accessbindings"].contains(&route.kind)
    };
    for route in api::routes::table().all().filter(is_needed) {
        site.create(route.kind, request(route, "").1).await;
    }
    site.create_token(&site.root, json!({"name": "robot"})).await;
    site.create("namespaces/team-a/workloads", job("train", json!({"data": [{"name": "corpus"}]}))).await;
    site.core.place().await;
    site.create("namespaces/team-a/workloads", job("covert", json!({"data": [{"name": "corpus"}]}))).await;
    site.finish_upgrade().await;
    site.create("namespaces/team-a/workloads", job("sweep", json!({"array": {"indexes": "0-1"}}))).await;
    site.create("workloadkinds", object("WorkloadKind", "flocks.birds.example", flock_kind())).await;
    let runtimes = "/apis/trainer.kubeflow.org/v1alpha1/clustertrainingruntimes";
    assert_eq!(site.ask(&site.root, "POST", runtimes, &native("clustertrainingruntimes", "torch")).await.code, 201);
    for (root, plural) in VIEWS.iter().filter(|(_, plural)| *plural != "events") {
        let created =
            site.ask(&site.root, "POST", &format!("{root}/namespaces/team-a/{plural}"), &native(plural, plural)).await;
        assert_eq!(created.code, 201, "{}", created.body);
    }
    for plural in ["configmaps", "services"] {
        let path = format!("/api/v1/namespaces/team-a/{plural}");
        assert_eq!(site.ask(&site.root, "POST", &path, &stored(plural, plural)).await.code, 201);
    }
    for path in ["/api/jobs/", "/ray/team-a/api/jobs/"] {
        assert_eq!(site.ask(&site.root, "POST", path, &ray_job("Ray_Job")).await.code, 200);
    }
    site.core.set(|switches| switches.log = vec![Ok(b"train-command".to_vec())]);
    site
}

/// Returns the status and the beginning of a response.
async fn send(site: &Site, token: &str, route: &Route, query: &str) -> (u16, String) {
    let mut event = Value::Null;
    if route.kind == "events" {
        event = site.get(&site.root, "/api/v1/events?fieldSelector=involvedObject.name=train").await.json();
    }
    let (path, body) = request(route, event["items"][0]["metadata"]["name"].as_str().unwrap_or_default());
    if path == "/events" {
        let mut events = site.stream(token, &path).await;
        let mut text = String::new();
        // Parts come in reverse order of their names.
        while events.code == 200 && !text.contains("data: clusters") {
            text += &events.line().await.unwrap();
        }
        return (events.code, text);
    }
    if route.kind == "dashboards" || route.kind == "backups" || route.enters_a_job() {
        let bearer = format!("Bearer {token}");
        let is_stream = route.kind == "pods" || route.verb == "exec";
        let protocol = if is_stream { "SPDY/3.1" } else { api::dashboard::PROTOCOL };
        let headers = [("authorization", bearer.as_str()), ("connection", "upgrade"), ("upgrade", protocol)];
        let path = format!("{path}?command=true&port=80");
        return (site.api.stream_with(route.method.as_str(), &path, &headers).await.code, String::new());
    }
    let path = format!("{path}{}", if path.contains('?') { query.replace('?', "&") } else { query.into() });
    let answer = site.ask(token, route.method.as_str(), &path, &body).await;
    (answer.code, answer.body)
}

/// Returns everything that a request could change.
async fn contents(site: &Site) -> Vec<Value> {
    let mut all =
        vec![site.get(&site.root, "/auth/tokens").await.json(), site.get(&site.root, "/revocations").await.json()];
    for kind in
        ["workloads", "resourcepools", "ownershiprules", "datalocations", "accessbindings", "clusters", "workloadkinds"]
    {
        let list = site.get(&site.root, &format!("…/{kind}")).await.json();
        all.extend(list["items"].as_array().unwrap().iter().map(|item| item["metadata"].clone()));
    }
    all
}

#[tokio::test]
async fn every_route_allows_exactly_its_roles_and_scopes() {
    let site = site().await;
    let mut users = vec![("nobody".to_owned(), None, &[][..])];
    for (rank, role) in ROLES.into_iter().enumerate() {
        for (name, scope, objects) in scopes() {
            users.push((format!("{role}-{name}"), Some(rank), objects));
            site.user(&format!("{role}-{name}"), role, scope).await;
        }
    }
    let (before, mut faults) = (contents(&site).await, vec![]);
    for route in api::routes::table().all() {
        let (role, object) = expected(route);
        let reads_first = route.verb == "patch" || (route.verb == "update" && route.path.ends_with("/status"));
        for (user, rank, objects) in &users {
            let has_role = *rank >= ROLES.iter().position(|known| *known == role);
            let is_allowed = has_role
                && (matches!(object, Object::Public | Object::Own | Object::Shared) || objects.contains(&object));
            let (code, body) = send(&site, &site.token(user), route, if is_allowed { "?dryRun=All" } else { "" }).await;
            // Objects that the user may not see are missing.
            let is_refused = code == 403
                || (code == 404
                    && (matches!(object, Object::Workload | Object::Stored) || reads_first)
                    && !body.contains("has no log"))
                || (route.verb == "deletecollection" && body.contains(r#""items":[]"#));
            let reveals =
                !objects.contains(&Object::Workload) && (body.contains("covert") || body.contains("train-command"));
            let lacks_remedy = code == 403 && !body.is_empty() && !body.contains("needs an AccessBinding");
            if is_refused == is_allowed || reveals || lacks_remedy || (code == 401 && object != Object::Public) {
                faults.push(format!("{user}: {} {}: {code} {body:.300}", route.method, route.path));
            }
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
    assert_eq!(contents(&site).await, before);
}

#[tokio::test]
async fn no_route_accepts_a_bad_credential() {
    let site = site().await;
    let with = |claim: &str, value: Value| {
        let mut claims = site.issuer.claims("root", &[]);
        claims[claim] = value;
        site.issuer.sign(&claims)
    };
    let claims = site.issuer.claims("root", &[]);
    let revoked = site.create_token(&site.root, json!({"name": "root"})).await;
    assert_eq!(site.get(&revoked, "/audit").await.code, 200);
    assert_eq!(site.ask(&site.root, "DELETE", "/auth/tokens/root", &Value::Null).await.code, 200);
    let signed_out = site.token("root");
    assert_eq!(site.ask(&signed_out, "POST", "/auth/logout", &Value::Null).await.code, 200);
    let encode = |text: &str| access::secret::encode(text);
    let credentials = [
        ("missing", String::new()),
        ("expired", with("exp", json!(access::now() - 1))),
        ("not valid yet", with("nbf", json!(access::now() + 3_000))),
        ("wrong audience", with("aud", json!("another-service"))),
        ("foreign issuer", with("iss", json!("https://issuer.invalid"))),
        ("foreign key", DevIssuer::new(String::new()).sign(&claims)),
        ("unsigned", format!("{}.{}.", encode(r#"{"alg":"none"}"#), encode(&claims.to_string()))),
        ("revoked", revoked),
        ("guessed", access::secret::new_token("robot")),
        ("signed out", signed_out),
    ];
    let before = contents(&site).await;
    for route in api::routes::table().all().filter(|route| expected(route).1 != Object::Public) {
        for (kind, token) in &credentials {
            assert_eq!(send(&site, token, route, "").await.0, 401, "{kind}: {} {}", route.method, route.path);
        }
    }
    assert_eq!((site.get("", "/no/such/path").await.code, site.get("", "/healthz").await.code), (401, 200));
    assert_eq!(contents(&site).await, before);
}

#[tokio::test]
async fn access_reviews_cover_submissions_and_subresources() {
    let site = Site::start().await;
    for role in ["viewer", "submitter"] {
        let token = site.user(role, role, json!({"namespaces": ["team-a"]})).await;
        for (verb, resource, part) in [
            ("get", "workloads", "explain"),
            ("get", "workloads", "forecast"),
            ("create", "workloads", "dashboard"),
            ("get", "workloads", "tasks"),
            ("create", "workloads", "tasks"),
            ("create", "workloads", "rerun"),
            ("create", "submissions", ""),
            ("create", "submissions.tidewater.dev", ""),
        ] {
            let attributes = json!({"namespace": "team-a", "verb": verb, "resource": resource, "subresource": part});
            let review = json!({"spec": {"resourceAttributes": attributes}});
            let answer =
                site.ask(&token, "POST", "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews", &review).await;
            assert_eq!(answer.json()["status"]["allowed"], verb == "get" || role == "submitter", "{}", answer.body);
        }
    }
}

#[tokio::test]
async fn audit_log_names_the_workloads_of_ray_jobs() {
    let site = site().await;
    let token = site.user("owner", "submitter", json!({"namespaces": ["team-a"]})).await;
    for (method, rest) in [("POST", ""), ("POST", "own/stop"), ("DELETE", "own")] {
        let path = format!("/ray/team-a/workers=2/api/jobs/{rest}");
        assert_eq!(site.ask(&token, method, &path, &ray_job("own")).await.code, 200);
    }
    let refusal = site.ask(&token, "POST", "/api/jobs/", &ray_job("own")).await;
    assert!(refusal.code == 403 && !refusal.body.starts_with('{'), "{}", refusal.body);
    let events = site.get(&site.root, "/audit?user=owner").await.json();
    let lines: Value = events
        .as_array()
        .unwrap()
        .iter()
        .map(|event| json!([event["action"], event["object"], event["code"]]))
        .collect();
    let done = |verb: &str| json!([format!("{verb} raysubmissions"), "team-a/own", 200]);
    assert_eq!(lines, json!([done("create"), done("cancel"), done("delete"), ["create raysubmissions", "", 403]]));
}

#[tokio::test]
async fn audit_log_names_cancelled_and_rerun_indexes() {
    let site = site().await;
    let token = site.user("owner", "submitter", json!({"namespaces": ["team-a"]})).await;
    for action in ["tasks/cancel", "rerun"] {
        let path = format!("…/namespaces/team-a/workloads/sweep/{action}");
        assert_eq!(site.ask(&token, "POST", &path, &json!({"indexes": "1"})).await.code, 200);
    }
    let events = site.get(&site.root, "/audit?user=owner").await.json();
    let lines: Value =
        events.as_array().unwrap().iter().map(|event| json!([event["action"], event["object"]])).collect();
    assert_eq!(lines, json!([["cancel tasks", "team-a/sweep[1]"], ["rerun workloads", "team-a/sweep[1]"]]));
}
