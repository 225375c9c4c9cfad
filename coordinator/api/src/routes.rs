//! All routes, each with the role that it needs. A route can only be added together with that role.

use std::collections::HashMap;

use axum::Router;
use axum::handler::Handler;
use axum::http::Method;
use axum::routing::{MethodFilter, on};
use protocol::access::Role::{self, Admin, Operator, Submitter, Viewer};

use self::Needs::{Everywhere, InNamespace, Nothing, SignIn, Somewhere};
use crate::config::pools;
use crate::fleet::{nodes, relay};
use crate::operations::{retention, revocations, upgrade, upkeep};
use crate::sign_in::{audit, identity, tokens, web};
use crate::workloads::{bulk, enter, forecast};
use crate::{
    Api, ROOT, backup, capacity, clusters, cordons, dashboard, explain, forget, health, issuer, kubernetes, logs,
    metrics, pages, past, quarantines, ray, restored, workloads,
};

/// The requirement for running a handler. Reads then leave out the workloads that the caller may not
/// see, and the engine checks each change against its object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Needs {
    /// No credential.
    Nothing,
    /// A valid credential.
    SignIn,
    /// The role `admin` in any scope, or an entry in the `access.admin` of any pool.
    PoolAdmin,
    /// This role in any scope.
    Somewhere(Role),
    /// This role in the request's namespace.
    InNamespace(Role),
    /// This role for all namespaces and pools.
    Everywhere(Role),
}

/// A route.
#[derive(Debug, Clone)]
pub struct Route {
    /// Its method.
    pub method: Method,
    /// Its path, with placeholders in braces.
    pub path: String,
    /// The name of its action in `auth can-i` and the audit log.
    pub verb: &'static str,
    /// The kind of its object.
    pub kind: &'static str,
    /// The credential or role that it requires.
    pub needs: Needs,
}

impl Route {
    /// Returns the namespace of its requests if its path names none.
    pub(crate) fn default_namespace(&self) -> Option<&'static str> {
        ray::has_path(&self.path).then_some(ray::DEFAULT_NAMESPACE)
    }

    /// Returns true if it ends or pauses workloads.
    pub(crate) fn stops_work(&self) -> bool {
        ["cancel", "hold", "delete", "deletecollection", "drain"].contains(&self.verb)
    }

    /// Returns true if clients need it to select the workloads that they stop.
    pub(crate) fn finds_work(&self) -> bool {
        ["get", "list"].contains(&self.verb) && ["workloads", "sessions"].contains(&self.kind)
    }

    /// Returns true if it leads into a running job. Such a request may change anything, even if it is a GET.
    pub fn enters_a_job(&self) -> bool {
        protocol::tunnel::Subresource::ALL.iter().any(|subresource| subresource.name() == self.verb)
    }
}

/// The routes by path.
#[derive(Debug, Default)]
pub struct RouteTable(HashMap<String, Vec<Route>>);

impl RouteTable {
    /// Returns all routes.
    pub fn all(&self) -> impl Iterator<Item = &Route> {
        self.0.values().flatten()
    }

    /// Returns the routes of a path, which has its placeholders.
    pub(crate) fn at(&self, path: &str) -> &[Route] {
        self.0.get(path).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn find(&self, method: &Method, path: &str) -> Option<&Route> {
        let method = if method == Method::HEAD { &Method::GET } else { method };
        self.at(path).iter().find(|route| route.method == method)
    }
}

/// Collects handlers and their entries.
#[derive(Default)]
pub(crate) struct Routes {
    pub(crate) router: Router<Api>,
    pub(crate) table: RouteTable,
}

impl Routes {
    /// Adds a route. `request` is its method and path.
    pub(crate) fn on<T: 'static>(
        mut self,
        request: &str,
        (verb, kind): (&'static str, &'static str),
        needs: Needs,
        handler: impl Handler<T, Api>,
    ) -> Self {
        let (method, path) = request.split_once(' ').expect("a route has a method and a path");
        let (method, path) = (method.parse::<Method>().expect("the method is valid"), path.replace('…', ROOT));
        let filter = MethodFilter::try_from(method.clone()).expect("the method is a standard one");
        self.router = self.router.route(&path, on(filter, handler));
        self.table.0.entry(path.clone()).or_default().push(Route { method, path, verb, kind, needs });
        self
    }

    /// Adds a route and its aliases, with one handler and one role.
    pub(crate) fn on_all<T: 'static>(
        self,
        requests: impl IntoIterator<Item = impl AsRef<str>>,
        action: (&'static str, &'static str),
        needs: Needs,
        handler: impl Handler<T, Api>,
    ) -> Self {
        requests.into_iter().fold(self, |routes, request| routes.on(request.as_ref(), action, needs, handler.clone()))
    }
}

/// Returns the entries of all routes.
pub fn table() -> RouteTable {
    all().table
}

pub(crate) fn all() -> Routes {
    let groups: [fn(Routes) -> Routes; 8] = [
        kubernetes::routes,
        ray::routes,
        of_workloads,
        of_fleet,
        of_coordinators,
        of_sign_in,
        past::routes,
        pages::routes,
    ];
    groups.into_iter().fold(Routes::default(), |routes, add| add(routes))
}

#[rustfmt::skip]
fn of_workloads(routes: Routes) -> Routes {
    let one = |method: &str, rest: &str| format!("{method} …/namespaces/{{namespace}}/workloads/{{name}}{rest}");
    let aliased = |method: &str, rest: &str| [one(method, rest), format!("{method} {rest}/{{namespace}}/{{name}}")];
    let submissions = "POST …/namespaces/{namespace}/submissions";
    routes
        .on_all(["POST …/submissions", "POST …/workloads"], ("create", "workloads"), Somewhere(Submitter), bulk::create)
        .on(submissions, ("create", "workloads"), InNamespace(Submitter), workloads::create)
        .on(&one("POST", "/hold"), ("hold", "workloads"), InNamespace(Submitter), workloads::hold::hold)
        .on(&one("POST", "/release"), ("release", "workloads"), InNamespace(Submitter), workloads::hold::release)
        .on(&one("POST", "/cancel"), ("cancel", "workloads"), InNamespace(Submitter), workloads::cancel)
        .on(&one("POST", "/forget"), ("forget", "workloads"), InNamespace(Operator), forget::post)
        .on(&one("POST", "/resume"), ("resume", "workloads"), InNamespace(Operator), restored::resume)
        .on_all(aliased("GET", "/explain"), ("explain", "workloads"), InNamespace(Viewer), explain::get)
        .on_all(aliased("GET", "/forecast"), ("forecast", "workloads"), InNamespace(Viewer), forecast::get_forecast)
        .on(&one("GET", "/copy"), ("get", "workloads"), InNamespace(Viewer), workloads::copy)
.on(&one("POST", "/copy"), ("rerun", "workloads"), InNamespace(Submitter), workloads::rerun::submit_copy)
        .on(&one("GET", "/tasks"), ("list", "tasks"), InNamespace(Viewer), workloads::tasks::list::get)
        .on(&one("POST", "/tasks/cancel"), ("cancel", "tasks"), InNamespace(Submitter), workloads::tasks::cancel)
        .on(&one("POST", "/rerun"), ("rerun", "workloads"), InNamespace(Submitter), workloads::tasks::rerun)
        .on("POST /code/{namespace}", ("upload", "code"), InNamespace(Submitter), workloads::code::register)
        .on("PUT /code/{namespace}/{name}", ("upload", "chunks"), InNamespace(Submitter), workloads::code::put)
        .on("GET /logs/{namespace}/{name}", ("get", "logs"), InNamespace(Viewer), logs::get)
        .on_all(aliased("POST", "/dashboard"), ("open", "dashboards"), InNamespace(Submitter), dashboard::post)
        .on(&one("GET", "/exec"), ("exec", "workloads"), InNamespace(Submitter), enter::exec)
        .on(&one("POST", "/portforward"), ("portforward", "workloads"), InNamespace(Submitter), enter::forward_port)
}

fn of_fleet(routes: Routes) -> Routes {
    routes
        .on("GET /capacity", ("get", "capacity"), Somewhere(Viewer), capacity::get)
        .on("POST /whatif", ("simulate", "changes"), Everywhere(Viewer), forecast::post_whatif)
        .on("GET …/clusters/{name}/nodes", ("list", "nodes"), Somewhere(Viewer), clusters::nodes)
        .on("DELETE …/clusters/{name}", ("delete", "clusters"), Everywhere(Operator), cordons::remove)
        .on("POST …/clusters/{name}/cordon", ("cordon", "clusters"), Everywhere(Operator), cordons::cordon)
        .on("POST …/clusters/{name}/uncordon", ("uncordon", "clusters"), Everywhere(Operator), cordons::uncordon)
        .on("POST …/clusters/{name}/drain", ("drain", "clusters"), Everywhere(Operator), cordons::drain)
        .on("GET /nodes", ("list", "nodes"), Somewhere(Viewer), nodes::list)
        .on("GET …/clusters/{name}/nodes/{node}", ("get", "nodes"), Somewhere(Viewer), nodes::get)
        .on(
            "POST …/clusters/{name}/nodes/{node}/cordon",
            ("cordon", "nodes"),
            Everywhere(Operator),
            cordons::cordon_node,
        )
        .on(
            "POST …/clusters/{name}/nodes/{node}/uncordon",
            ("uncordon", "nodes"),
            Everywhere(Operator),
            cordons::uncordon_node,
        )
        .on("POST …/clusters/{name}/nodes/{node}/drain", ("drain", "nodes"), Everywhere(Operator), cordons::drain_node)
        .on(
            "POST …/clusters/{name}/nodes/{node}/unquarantine",
            ("unquarantine", "nodes"),
            Everywhere(Operator),
            quarantines::lift,
        )
        .on(
            "POST …/resourcepools/{name}/reset-balance",
            ("reset-balance", "resourcepools"),
            Everywhere(Admin),
            pools::reset_balance,
        )
}

fn of_coordinators(routes: Routes) -> Routes {
    routes
        .on("GET /backup", ("get", "backups"), Everywhere(Admin), backup::get)
        .on("GET /restored", ("get", "restores"), Everywhere(Viewer), restored::get)
        .on("GET /upgrade", ("get", "upgrades"), Everywhere(Viewer), upgrade::get)
        .on("POST /upgrade", ("finish", "upgrades"), Everywhere(Admin), upgrade::post)
        .on("GET /warnings", ("list", "warnings"), Somewhere(Viewer), upkeep::get)
        .on("GET /retention", ("get", "retention"), Somewhere(Viewer), retention::get)
        .on("PUT /retention", ("update", "retention"), Everywhere(Admin), retention::put)
        .on("GET /revocations", ("list", "revocations"), Everywhere(Viewer), revocations::get)
        .on("POST /revocations", ("create", "revocations"), Everywhere(Admin), revocations::post)
        .on("GET /metrics", ("get", "metrics"), Everywhere(Viewer), metrics::negotiate)
        .on("GET /agents/quic/{name}", ("connect", "agents"), Nothing, relay::get)
        .on("GET /healthz", ("get", "health"), Nothing, health::healthz)
        .on("GET /readyz", ("get", "health"), Nothing, health::readyz)
        .on(&format!("GET {}", issuer::CONFIGURATION), ("get", "keys"), Nothing, issuer::configuration)
        .on(&format!("GET {}", issuer::KEYS), ("get", "keys"), Nothing, issuer::keys)
}

fn of_sign_in(routes: Routes) -> Routes {
    routes
        .on("GET /auth/issuers", ("list", "issuers"), Nothing, web::issuers)
        .on("GET /auth/login", ("begin", "sessions"), Nothing, web::login)
        .on("GET /auth/callback", ("begin", "sessions"), Nothing, web::callback)
        .on("POST /auth/logout", ("end", "sessions"), SignIn, web::logout)
        .on("GET /auth/whoami", ("get", "sessions"), SignIn, identity::whoami)
        .on("GET /auth/can-i", ("get", "permissions"), SignIn, identity::can_i)
        .on("GET /auth/tokens", ("list", "tokens"), SignIn, tokens::list)
        .on("POST /auth/tokens", ("create", "tokens"), Somewhere(Viewer), tokens::create)
        .on("DELETE /auth/tokens/{name}", ("revoke", "tokens"), SignIn, tokens::revoke)
        .on("GET /audit", ("get", "audit"), Everywhere(Admin), audit::search)
}
