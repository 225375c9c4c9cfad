//! The agent's `--probes` port: `/healthz`, `/readyz`, `/metrics` and `/status`.
//!
//! Neither probe depends on coordinators or the Lease. A restart doesn't repair a network, a standby that is never
//! ready would block rollouts, and guards must find a new leader in the Service as soon as it takes over.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use agent::run::{Condition, Health};
use api::metrics::Format;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::registry::Registry;
use protocol::ids::{ClusterName, UnixMs};
use protocol::quic::Credentials;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::agent_status::{AgentStatus, LinkFault, LinkStatus};
use crate::dev::gpu_models::GpuModel;
use crate::local_http::{HEAD_LIMITS, read_head, response, typed_response};

/// The most open connections. Another one replaces the oldest, so idle clients can't lock the kubelet out.
const MAX_CONNECTIONS: usize = 64;
/// The pause after a failed `accept`, which would otherwise spin while file descriptors are exhausted.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);
const VERSION: &str = env!("CARGO_PKG_VERSION");

type Labels = Vec<(&'static str, String)>;

/// The sources of the responses.
pub struct Probes {
    pub cluster: ClusterName,
    pub credentials: Credentials,
    pub health: Health,
    pub gpu_models: Vec<GpuModel>,
    /// Cancelled when the agent begins to stop.
    pub stopping: CancellationToken,
}

impl Probes {
    /// Serves requests until the process ends.
    pub async fn serve(self, listener: TcpListener) {
        let probes = Arc::new(self);
        let mut open = VecDeque::<JoinHandle<_>>::new();
        loop {
            let Ok((connection, _)) = listener.accept().await else {
                tokio::time::sleep(ACCEPT_RETRY).await;
                continue;
            };
            open.retain(|task| !task.is_finished());
            if open.len() == MAX_CONNECTIONS
                && let Some(oldest) = open.pop_front()
            {
                oldest.abort();
            }
            open.push_back(tokio::spawn(tokio::time::timeout(HEAD_LIMITS.1, probes.clone().answer(connection))));
        }
    }

    async fn answer(self: Arc<Self>, mut connection: TcpStream) -> std::io::Result<()> {
        const UNAVAILABLE: &str = "503 Service Unavailable";
        let head = read_head(&mut connection).await?;
        let head = String::from_utf8_lossy(&head);
        let path = head.strip_prefix("GET ").and_then(|rest| rest.split([' ', '?']).next());
        let condition = self.health.condition();
        match path.unwrap_or_default() {
            "/healthz" | "/readyz" if condition.is_stuck(Instant::now()) => {
                response(connection, UNAVAILABLE, "the main loop is stuck").await
            }
            "/readyz" if self.stopping.is_cancelled() => response(connection, UNAVAILABLE, "stopping").await,
            "/healthz" | "/readyz" => response(connection, "200 OK", "ok").await,
            "/metrics" => {
                let mut text = String::new();
                prometheus_client::encoding::text::encode_registry(&mut text, &self.metrics(&condition))
                    .map_err(std::io::Error::other)?;
                let accept = head.lines().find(|line| line.to_ascii_lowercase().starts_with("accept:"));
                let format = Format::for_accept(accept.unwrap_or_default());
                typed_response(connection, "200 OK", format.content_type(), &format.finish(text)).await
            }
            "/status" => {
                let json = serde_json::to_string(&self.status(condition))?;
                typed_response(connection, "200 OK", "application/json", &json).await
            }
            _ => response(connection, "404 Not Found", "GET /healthz, /readyz, /metrics or /status").await,
        }
    }

    fn certificate_expires(&self) -> Option<UnixMs> {
        self.credentials.holder().ok().map(|holder| holder.expires)
    }

    fn status(&self, condition: Condition) -> AgentStatus {
        let stuck = condition.is_stuck(Instant::now());
        let coordinators = condition.links.into_iter().map(|(replica, link)| LinkStatus {
            replica,
            address: link.address.to_string(),
            connected: link.outcome == Some(Ok(())),
            fault: link.outcome.and_then(Result::err).map(|fault| LinkFault {
                cause: fault.cause.name().to_owned(),
                problem: fault.problem,
                remedy: fault.cause.remedy().to_owned(),
            }),
        });
        AgentStatus {
            cluster: self.cluster.clone(),
            version: VERSION.to_owned(),
            active: condition.active,
            stuck,
            now: SystemTime::now().into(),
            certificate_expires: self.certificate_expires(),
            coordinators: coordinators.collect(),
            missing_frameworks: condition.missing_frameworks,
            gpu_model_labels: self.gpu_models.iter().map(|model| model.0.labels.clone()).collect(),
            nodes_connected: condition.nodes,
        }
    }

    fn metrics(&self, condition: &Condition) -> Registry {
        let mut registry = Registry::with_prefix("tidewater_agent");
        let mut gauge = |name, help, value: u64| registry.register(name, help, ConstGauge::new(value as i64));
        gauge("active", "Whether this replica acts for its cluster", condition.active.into());
        gauge("nodes_connected", "Connected node roles", condition.nodes as u64);
        gauge("queued_events", "Events that wait for the main loop", condition.queued_events as u64);
        gauge("loop_stall_seconds", "Time since the main loop's last step", condition.stall(Instant::now()).as_secs());
        if let Some(expires) = self.certificate_expires() {
            gauge("certificate_expiry_timestamp_seconds", "When the agent's certificate expires", expires.0 / 1000);
        }
        let info = Family::<Labels, Gauge>::default();
        info.get_or_create(&vec![("member_cluster", self.cluster.to_string()), ("version", VERSION.to_owned())]).set(1);
        registry.register("info", "The agent's cluster and version", info);

        let connected = Family::<Labels, Gauge>::default();
        let faults = Family::<Labels, Gauge>::default();
        let disconnects = Family::<Labels, Counter>::default();
        for (replica, link) in &condition.links {
            let mut labels = vec![("replica", replica.to_string())];
            connected.get_or_create(&labels).set((link.outcome == Some(Ok(()))).into());
            disconnects.get_or_create(&labels).inc_by(link.disconnects);
            if let Some(Err(fault)) = &link.outcome {
                labels.push(("cause", fault.cause.name().to_owned()));
                faults.get_or_create(&labels).set(1);
            }
        }
        registry.register("coordinator_connected", "Whether the agent is connected to a replica", connected);
        registry.register("coordinator_fault", "Why the agent is not connected to a replica", faults);
        registry.register("coordinator_disconnects", "Lost connections to a replica", disconnects);
        registry
    }
}
