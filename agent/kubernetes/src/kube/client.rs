//! The client of the cluster's API server, by a kubeconfig or by the service account of the agent's
//! pod.
//!
//! No request but that for a followed log waits for ever: connecting takes 10 s at most, and a server that is
//! silent for 30 s, before or within a response, counts as gone. Replaced credentials are picked up while the agent
//! runs: the certificate authority's file with the next connection ([`tls`](super::tls)), and a
//! token's file within a minute (by `kube`).

use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use http::Method;
use hyper::body::{Body as HttpBody, Bytes, Frame, Incoming, SizeHint};
use hyper_util::client::legacy::Client as Pool;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use kube::client::{Body, ConfigExt};
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Client, Config};
use tokio::time::{Instant, Sleep, sleep};
use tower::{BoxError, ServiceBuilder, service_fn};

use super::leadership::{Gate, GateShut, GatedBody};
use super::tls::tls_config;

/// How long connecting may take.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the server may be silent. Watches have to be shorter, or they are cut off while nothing
/// changes.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the kernel waits for the acknowledgement of what was sent.
const ACKNOWLEDGE_TIMEOUT: Duration = Duration::from_secs(10);

/// The agent's credentials for its cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Access {
    /// A kubeconfig file.
    Kubeconfig {
        /// The file.
        file: PathBuf,
        /// The context to use; `None` is the file's current one.
        context: Option<String>,
    },
    /// The service account of the pod in which the agent runs.
    InCluster,
}

/// The reason why a client can't be created.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The kubeconfig cannot be used.
    #[error("kubeconfig {file}: {cause}")]
    Kubeconfig {
        /// The file.
        file: PathBuf,
        /// The reason.
        cause: String,
    },
    /// The service account cannot be used.
    #[error("the pod's service account: {cause}; outside of a cluster give a kubeconfig")]
    InCluster {
        /// The reason.
        cause: String,
    },
}

/// Creates a client. Sends nothing yet: the server need not be available.
pub async fn connect(access: &Access) -> Result<Client, ClientError> {
    connect_with(access, READ_TIMEOUT, None).await
}

/// Creates a client that changes something only while the gate is open.
pub async fn connect_behind(access: &Access, gate: Arc<Gate>) -> Result<Client, ClientError> {
    connect_with(access, READ_TIMEOUT, Some(gate)).await
}

/// Creates a client that waits this long for a silent server.
pub(super) async fn connect_with(
    access: &Access,
    read_timeout: Duration,
    gate: Option<Arc<Gate>>,
) -> Result<Client, ClientError> {
    #[cfg(feature = "planted")]
    if let Some(client) = crate::simulated::client(gate.clone()) {
        return Ok(client);
    }
    match access {
        Access::Kubeconfig { file, context } => {
            let wrong = |cause| ClientError::Kubeconfig { file: file.clone(), cause };
            let config = read(file, context.clone()).await.map_err(wrong)?;
            client(&config, read_timeout, gate).map_err(wrong)
        }
        Access::InCluster => {
            let wrong = |cause| ClientError::InCluster { cause };
            let config = Config::incluster().map_err(|e| wrong(with_causes(&e)))?;
            client(&config, read_timeout, gate).map_err(wrong)
        }
    }
}

async fn read(file: &Path, context: Option<String>) -> Result<Config, String> {
    let read = Kubeconfig::read_from(file).map_err(|e| with_causes(&e))?;
    if let Some(context) = &context
        && !read.contexts.iter().any(|known| known.name == *context)
    {
        let known: Vec<&str> = read.contexts.iter().map(|known| &*known.name).collect();
        return Err(format!("it has no context {context:?} (it has {})", known.join(", ")));
    }
    let authority = authority_file(&read, context.as_ref());
    let names_proxy = cluster_of(&read, context.as_ref()).is_some_and(|cluster| cluster.proxy_url.is_some());
    let options = KubeConfigOptions { context, ..KubeConfigOptions::default() };
    let mut config = Config::from_custom_kubeconfig(read, &options).await.map_err(|e| with_causes(&e))?;
    config.root_cert_file = authority;
    // kube takes the proxy from HTTPS_PROXY too, which is meant for the coordinators.
    config.proxy_url.take_if(|_| !names_proxy);
    Ok(config)
}

fn cluster_of<'k>(kubeconfig: &'k Kubeconfig, context: Option<&String>) -> Option<&'k kube::config::Cluster> {
    let context = context.or(kubeconfig.current_context.as_ref())?;
    let context = kubeconfig.contexts.iter().find(|known| known.name == *context)?.context.as_ref()?;
    kubeconfig.clusters.iter().find(|known| known.name == context.cluster)?.cluster.as_ref()
}

/// Returns the file with the cluster's certificate authority, unless the kubeconfig itself has its
/// certificate.
fn authority_file(kubeconfig: &Kubeconfig, context: Option<&String>) -> Option<PathBuf> {
    let cluster = cluster_of(kubeconfig, context)?;
    let inline = cluster.certificate_authority_data.is_some();
    cluster.certificate_authority.as_ref().filter(|_| !inline).map(PathBuf::from)
}

fn client(config: &Config, read_timeout: Duration, gate: Option<Arc<Gate>>) -> Result<Client, String> {
    if config.proxy_url.is_some() {
        return Err("proxy-url is not supported; give an address that can be reached without it".to_owned());
    }
    let mut tcp = HttpConnector::new();
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
    tcp.set_keepalive(Some(READ_TIMEOUT));
    // The kernel drops what is not acknowledged, even after this process has ended: no request
    // arrives much later.
    tcp.set_tcp_user_timeout(Some(ACKNOWLEDGE_TIMEOUT));
    let tls = tls_config(config).map_err(|error| error.to_string())?;
    let https = hyper_rustls::HttpsConnectorBuilder::new().with_tls_config(tls).https_or_http();
    let https = match &config.tls_server_name {
        Some(name) => {
            let name = name.clone().try_into().map_err(|e| format!("its tls-server-name: {e}"))?;
            https.with_server_name_resolver(hyper_rustls::FixedServerNameResolver::new(name)).enable_http1()
        }
        None => https.enable_http1(),
    };
    let pool = Pool::builder(TokioExecutor::new()).pool_timer(TokioTimer::new()).build(https.wrap_connector(tcp));
    let send = move |request: http::Request<Body>| {
        let shut = request.method() != Method::GET && gate.as_ref().is_some_and(|gate| !gate.is_open());
        // A pod may be quiet for days, and its log has no keep-alives. Those of TCP still find a server that is gone.
        let follows_log = request.uri().path().ends_with("/log")
            && request.uri().query().is_some_and(|query| query.split('&').any(|pair| pair == "follow=true"));
        let gate = gate.clone();
        let response = pool.request(request.map(|body| GatedBody::new(body, gate)));
        async move {
            if shut {
                return Err(BoxError::from(GateShut));
            }
            // Includes connecting, since a TLS handshake has no time limit of its own.
            let response = tokio::time::timeout(read_timeout, response).await;
            let response = response.map_err(|_| BoxError::from(ServerSilent(read_timeout)))??;
            super::retry_after::note(response.headers());
            Ok::<_, BoxError>(response.map(|body| TimedBody::new(body, read_timeout, follows_log)))
        }
    };
    let service = ServiceBuilder::new()
        .layer(config.base_uri_layer())
        .option_layer(config.auth_layer().map_err(|e| with_causes(&e))?)
        .map_err(BoxError::from)
        .service(service_fn(send));
    Ok(Client::new(service, config.default_namespace.clone()))
}

/// Returns an error's text with those of its causes: the outer one alone often says nothing.
pub(crate) fn with_causes(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(inner) = cause {
        let inner_text = inner.to_string();
        if !text.contains(&inner_text) {
            text = format!("{text}: {inner_text}");
        }
        cause = inner.source();
    }
    text
}

#[derive(Debug, thiserror::Error)]
#[error("the API server was silent for {} s", .0.as_secs_f32())]
struct ServerSilent(Duration);

/// The body of a response. Fails once the server has been silent for too long.
struct TimedBody {
    body: Incoming,
    read_timeout: Duration,
    deadline: Pin<Box<Sleep>>,
    may_be_silent: bool,
}

impl TimedBody {
    fn new(body: Incoming, read_timeout: Duration, may_be_silent: bool) -> Self {
        Self { body, read_timeout, deadline: Box::pin(sleep(read_timeout)), may_be_silent }
    }
}

impl HttpBody for TimedBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        match Pin::new(&mut self.body).poll_frame(cx) {
            Poll::Ready(frame) => {
                let deadline = Instant::now() + self.read_timeout;
                self.deadline.as_mut().reset(deadline);
                Poll::Ready(frame.map(|frame| frame.map_err(BoxError::from)))
            }
            Poll::Pending if self.may_be_silent => Poll::Pending,
            Poll::Pending => match self.deadline.as_mut().poll(cx) {
                Poll::Ready(()) => Poll::Ready(Some(Err(ServerSilent(self.read_timeout).into()))),
                Poll::Pending => Poll::Pending,
            },
        }
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
