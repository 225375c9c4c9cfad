//! The HTTP API and the web pages: routes, the state that handlers share, and the checks that apply
//! to every request. Handlers read and change the federation only through [`Handle`]. The only
//! state of their own is a buffer of recent events for watches, a few caches, and the crate `history`.
//!
//! Requests are JSON or YAML, responses JSON. `kubernetes` has the verbs of all resources.
//! `routes` has the role that each route needs, and `sign_in` enforces it.

pub mod config;
mod fleet;
pub mod format;
mod http;
mod kubernetes;
pub mod logs;
pub mod objects;
mod operations;
pub mod pages;
mod past;
mod ray;
pub mod ring;
pub mod routes;
mod shares;
pub mod sign_in;
pub mod workloads;

pub use self::fleet::{capacity, clusters, cordons, quarantines, supply};
/// The name of [`mod@format`] up to 0.2.0.
pub use self::format as words;
pub use self::http::{body, client, dry_run, errors, origin, paging, params, server};
pub use self::operations::{backup, health, issuer, metrics, restored};
pub use self::workloads::{archive, dashboard, explain, forget, listing, watch};

use std::net::SocketAddr;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::HttpBody;
use axum::extract::{DefaultBodyLimit, FromRequestParts, MatchedPath, Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderValue, Method, Uri};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use futures_util::{FutureExt, TryFutureExt};
use protocol::workload::DefaultRequests;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tracing::Instrument;

use self::client::Client;
use self::errors::ApiError;
use self::metrics::{HttpMetrics, PoolMetrics};
use self::ring::Ring;
use self::routes::RouteTable;
use self::server::ConnectionLimits;
use self::sign_in::{Gate, Session};
use self::workloads::reasons::Reasons;
use coordinator::code::CodeStore;
use coordinator::handle::{Consistency, Handle, View};
use coordinator::identity::workload_tokens::IssuerUrl;
use coordinator::run::{Installation, Running};
use coordinator::transport::Relay;
use history::Samples;
use history::logs::{Backlog, LogStore};

/// The path below which the resources of Tidewater are.
pub const ROOT: &str = "/apis/tidewater.dev/v1";

/// Settings of the API.
#[derive(Debug, Clone)]
pub struct Settings {
    /// The time limit of a change or a read, including retries.
    pub timeout: Duration,
    /// The time between the bookmarks of a watch.
    pub heartbeat: Duration,
    /// The number of recent events that are kept for watches.
    pub ring: usize,
    /// The issuer of workload tokens; `None` if no tokens are issued.
    pub issuer: Option<IssuerUrl>,
    /// Host names under which the API is reached, besides those that no other web site can have.
    pub allowed_hosts: Vec<String>,
    /// The requests of pods in manifests that have none.
    pub default_requests: DefaultRequests,
    /// Sign-in; with `None`, everybody may do everything.
    pub gate: Option<Arc<Gate>>,
    /// The resources of the replica, for warnings before they run out.
    pub installation: Option<Installation>,
    /// The store for uploaded code; with `None`, workloads with code are refused.
    pub code: Option<CodeStore>,
    /// The relay for agents without UDP; with `None`, their WebSockets are refused.
    pub relay: Option<Relay>,
    /// The measurements of the past.
    pub samples: Samples,
    /// The logs of ended attempts; with `None`, only their agents have them.
    pub logs: Option<LogStore>,
    /// The logs that are not there yet.
    pub log_backlog: Option<Backlog>,
    /// The most logs that clients of Ray's Jobs API may follow at once.
    pub max_ray_tails: usize,
    /// Ends long-lived responses (watches, logs, events, tunnels) when it is cancelled.
    pub stopping: CancellationToken,
}

impl Default for Settings {
    fn default() -> Self {
        Self::with(Samples::in_memory())
    }
}

impl Settings {
    fn with(samples: Samples) -> Self {
        Self {
            timeout: Duration::from_secs(5),
            heartbeat: Duration::from_secs(10),
            ring: 4096,
            issuer: None,
            allowed_hosts: vec![],
            default_requests: DefaultRequests::default(),
            gate: None,
            installation: None,
            code: None,
            relay: None,
            samples,
            logs: None,
            log_backlog: None,
            max_ray_tails: 4096,
            stopping: CancellationToken::new(),
        }
    }
}

/// State that all handlers share, and the session and client of one request. It is cheap to clone.
#[derive(Clone)]
pub struct Api(Arc<Inner>, Option<Arc<Session>>, Client);

impl FromRequestParts<Api> for Api {
    type Rejection = std::convert::Infallible;

    async fn from_request_parts(parts: &mut Parts, api: &Api) -> Result<Self, Self::Rejection> {
        Ok(Self(api.0.clone(), parts.extensions.get().cloned(), Client::of(parts)))
    }
}

struct Inner {
    handle: Handle,
    settings: Settings,
    routes: RouteTable,
    ring: Arc<Ring>,
    metrics: HttpMetrics,
    collector: Arc<tokio::sync::Mutex<metrics::Collector>>,
    reasons: Arc<Reasons>,
    pool_summaries: Arc<config::PoolSummaries>,
    pages: crate::pages::PageCache,
    shares: Arc<shares::Shares>,
}

impl Api {
    fn new(handle: Handle, settings: Settings) -> Self {
        let reasons = Arc::<Reasons>::default();
        let ring = Ring::follow(handle.clone(), &settings, reasons.clone());
        let inner = Inner {
            handle,
            settings,
            routes: routes::table(),
            ring,
            metrics: HttpMetrics::default(),
            collector: Arc::default(),
            reasons,
            pool_summaries: Arc::default(),
            pages: crate::pages::PageCache::default(),
            shares: Arc::default(),
        };
        let api = Self(Arc::new(inner), None, Client::Other);
        if let Some(gate) = &api.settings().gate {
            tokio::spawn(gate.clone().follow(api.clone()));
        }
        api
    }

    fn routes(&self) -> &RouteTable {
        &self.0.routes
    }

    /// Returns the kind of program that has sent the request.
    pub fn client(&self) -> Client {
        self.2
    }

    /// Returns the handle to the coordinator.
    pub fn handle(&self) -> &Handle {
        &self.0.handle
    }

    /// Returns the settings.
    pub fn settings(&self) -> &Settings {
        &self.0.settings
    }

    /// Returns the buffer of recent events.
    pub fn ring(&self) -> &Arc<Ring> {
        &self.0.ring
    }

    /// Returns the counters of the API.
    pub fn metrics(&self) -> &HttpMetrics {
        &self.0.metrics
    }

    /// Returns the cache of reasons why workloads are queued.
    pub fn reasons(&self) -> &Arc<Reasons> {
        &self.0.reasons
    }

    /// Returns the cached usage of pools.
    pub fn pool_summaries(&self) -> &Arc<config::PoolSummaries> {
        &self.0.pool_summaries
    }

    /// Returns the cached renderings of the pages.
    pub fn pages(&self) -> &crate::pages::PageCache {
        &self.0.pages
    }

    fn shares(&self) -> &Arc<shares::Shares> {
        &self.0.shares
    }

    /// Returns the API as the handlers of this session's request get it.
    fn of_session(&self, session: Arc<Session>) -> Self {
        Self(self.0.clone(), Some(session), self.2)
    }

    /// Reads the state within the time limit. `look` must be short, because it runs on the core's thread.
    pub async fn read<T: Send + 'static>(
        &self,
        consistency: Consistency,
        look: impl FnOnce(&View<'_>) -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        // The session began with an older copy of the state, which may lack a revocation.
        let session = self.session().cloned();
        let look =
            move |view: &View<'_>| session.map_or(Ok(()), |session| session.check(view.state)).map(|()| look(view));
        match tokio::time::timeout(self.settings().timeout, self.handle().read(consistency, look)).await {
            Ok(answer) => answer?,
            Err(_) => Err(coordinator::handle::ReadError::NoQuorum.into()),
        }
    }
}

/// Returns the routes of the API and the pages. It must be called within a Tokio runtime, because
/// it starts the task that collects events for watches. That task ends with `settings.stopping` or
/// with the router.
pub fn router(handle: Handle, settings: Settings) -> Router {
    routes(Api::new(handle, settings))
}

/// Returns the routes for probes and metrics alone, so that they can have an address of their own.
fn probes(api: Api, pool_metrics: PoolMetrics) -> Router {
    Router::new()
        .route("/warnings", get(operations::upkeep::of_replica))
        .route("/healthz", get(health::healthz))
        .route("/readyz", get(health::readyz))
        .route("/metrics", get(move |api, headers| metrics::for_anybody(api, headers, pool_metrics)))
        .with_state(api)
}

fn routes(api: Api) -> Router {
    routes::all()
        .router
        .fallback(unknown_path)
        .method_not_allowed_fallback(unsupported_method)
        .layer(middleware::from_fn_with_state(api.clone(), wrap_request))
        .layer(middleware::from_fn(pages::show_errors))
        .with_state(api)
}

/// The sockets of a coordinator's API, and the settings that its operator chooses.
#[derive(Debug)]
pub struct Listeners {
    /// The socket of the API and the pages.
    pub http: std::net::TcpListener,
    /// Another socket for probes and metrics alone.
    pub probes: Option<std::net::TcpListener>,
    /// Host names under which the API is reached ([`Settings::allowed_hosts`]).
    pub allowed_hosts: Vec<String>,
    /// The requests of pods that have none ([`Settings::default_requests`]).
    pub default_requests: DefaultRequests,
    /// Sign-in ([`Settings::gate`]).
    pub gate: Option<Arc<Gate>>,
}

/// Serves the API and the pages of a coordinator in this process until the coordinator stops.
/// Returns the address.
///
/// # Errors
/// A socket can't be used.
pub fn serve_beside(running: &Running, listeners: Listeners) -> std::io::Result<SocketAddr> {
    let logs = LogStore::open(Default::default(), &running.installation.data_dir).map_err(std::io::Error::other)?;
    serve_beside_with(running, listeners, PoolMetrics::Private, logs)
}

/// Serves like [`serve_beside`], with a choice of who gets the metrics of pools, and of where logs are kept.
///
/// # Errors
/// A socket can't be used.
pub fn serve_beside_with(
    running: &Running,
    listeners: Listeners,
    pool_metrics: PoolMetrics,
    logs: LogStore,
) -> std::io::Result<SocketAddr> {
    let listen = |socket: std::net::TcpListener| {
        socket.set_nonblocking(true)?;
        TcpListener::from_std(socket)
    };
    let (http, probes_socket) = (listen(listeners.http)?, listeners.probes.map(listen).transpose()?);
    let address = http.local_addr()?;
    let (handle, issuer) = (running.handle.clone(), running.workload_issuer.clone());
    let installation = Some(running.installation.clone());
    let code = Some(running.code.clone());
    let relay = Some(running.relay.clone());
    let samples = Samples::open(&running.installation.data_dir);
    running.spawn_beside(|stopping| past::sampler::run(handle.clone(), samples.clone(), stopping));
    let (collecting, log_backlog) = history::logs::collect(handle.clone(), logs.clone());
    running.spawn_beside(|stopping| stopping.run_until_cancelled_owned(collecting));
    running.spawn_beside(|stopping| async move {
        let tls = listeners.gate.as_ref().and_then(|gate| gate.tls());
        let settings = Settings {
            stopping: stopping.clone(),
            gate: listeners.gate,
            installation,
            code,
            relay,
            logs: Some(logs),
            log_backlog: Some(log_backlog),
            issuer,
            allowed_hosts: listeners.allowed_hosts,
            default_requests: listeners.default_requests,
            ..Settings::with(samples)
        };
        let (api, limits) = (Api::new(handle, settings), ConnectionLimits::default());
        tokio::spawn(stopping.clone().run_until_cancelled_owned(operations::upkeep::log(api.clone())));
        let serving = server::serve(http, tls, routes(api.clone()), limits, stopping.clone());
        match probes_socket {
            Some(socket) => {
                let (served, probed) =
                    tokio::join!(serving, server::serve(socket, None, probes(api, pool_metrics), limits, stopping));
                served.and(probed)
            }
            None => serving.await,
        }
    });
    Ok(address)
}

/// Applies what all requests have in common: it rejects requests from other web sites, limits the
/// size of the body, counts and traces the request, and limits the time until the response begins, including
/// the upload of the body. Responses that have begun may go on. This is a single layer because each
/// layer costs every request a copy of the service and a heap allocation.
async fn wrap_request(State(api): State<Api>, mut request: Request, next: Next) -> Response {
    let takes_lists = ["/workloads", "/submissions"].iter().any(|end| request.uri().path().ends_with(end));
    let is_of_ray = ray::has_path(request.uri().path());
    let (max_body, limit) = match request.uri().path().starts_with(workloads::code::PATH) {
        true => (code_archive::MAX_CHUNK, workloads::code::TIME_LIMIT),
        false if is_of_ray => (body::MAX_BODY, ray::time_limit(request.uri().path())),
        false => (if takes_lists { protocol::api::MAX_LIST_BYTES } else { body::MAX_BODY }, api.settings().timeout * 2),
    };
    DefaultBodyLimit::max(max_body).apply(&mut request);
    let counted = metrics::RequestTimer::begin(&request);
    let span = counted.span();
    let is_upgrade = request.headers().contains_key(axum::http::header::UPGRADE);
    let response = async {
        match (&api.settings().gate, origin::check(&request, &api.settings().allowed_hosts)) {
            (_, Err(refused)) => refused.into_response(),
            (Some(gate), Ok(())) => Box::pin(sign_in::guard::run(&api, gate, request, next)).await,
            (None, Ok(())) => next.run(request).await,
        }
    };
    let response = AssertUnwindSafe(response).catch_unwind().unwrap_or_else(|_| ApiError::Internal.into_response());
    let response = tokio::time::timeout(limit, response.instrument(span.clone())).await.unwrap_or_else(|_| {
        let text = format!("no response within {}", format::span(limit.as_millis() as u64));
        // Clients repeat a request after status 503, and a command must not run twice.
        if is_upgrade { ApiError::Conflict(text) } else { ApiError::Unavailable(text) }.into_response()
    });
    let mut response = if is_of_ray { Box::pin(ray::with_plain_error(response)).await } else { response };
    // nginx would hold back the first kilobytes of a followed log or a watch, which may take hours to fill.
    if response.body().size_hint().exact().is_none() {
        response.headers_mut().insert("x-accel-buffering", HeaderValue::from_static("no"));
    }
    span.record("status", response.status().as_u16());
    span.in_scope(|| tracing::debug!("responded"));
    counted.end(api.metrics(), &response);
    response
}

async fn unknown_path(uri: Uri) -> ApiError {
    // Ray's client blames status 404 on the server's version.
    if uri.path().ends_with("/api/version") {
        let remedy =
            "write SERVER, SERVER/ray/NAMESPACE or SERVER/ray/NAMESPACE/KEY=VALUE, with %2F for a / in a value";
        return ApiError::Malformed(format!("this is no address for Ray: {remedy}"));
    }
    // kubectl and Helm ask for these when a file has a kind that is not served, and show only this error.
    if uri.path().ends_with("/customresourcedefinitions") {
        return ApiError::NotFound(format!(
            "there are no CRDs, and only the kinds of `kubectl api-resources` are served. For another, such as a \
             ServiceAccount, a Role or a volume claim: {}",
            manifest::OTHER_ADVICE
        ));
    }
    ApiError::NotFound(format!(
        "path {} does not exist; workloads are at {ROOT}/workloads, pools at {ROOT}/resourcepools, data at {ROOT}/datalocations",
        uri.path()
    ))
}

async fn unsupported_method(api: Api, method: Method, uri: Uri, path: MatchedPath) -> ApiError {
    // These routes match any group, whether or not an administrator has added it.
    if path.as_str().contains("{group}") {
        return unknown_path(uri).await;
    }
    let routes = api.routes().at(path.as_str());
    let remedy = match routes.first().map(|route| route.kind) {
        Some("events") => "events only show a workload: change or delete that instead".to_owned(),
        Some("namespaces") if method == Method::DELETE => {
            "every namespace exists: empty one with `kubectl delete wl --all -n NAME`".to_owned()
        }
        _ => format!("use {}", Vec::from_iter(routes.iter().map(|route| route.method.as_str())).join(" or ")),
    };
    ApiError::MethodNotAllowed(format!("{method} is not allowed for {}; {remedy}", uri.path()))
}
