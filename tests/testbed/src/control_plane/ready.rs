//! Readiness checks of components. They use the same connection as the component's users.

use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::Duration;

use http::{Request, Uri};
use k8s_openapi::api::core::v1::{Node, ServiceAccount};
use kube::{Api, Client};

use super::credentials::Files;
use super::ports::Ports;
use super::settings::Component;
use super::webhooks;
use crate::client::{self, ClientError};
use crate::fake::is_ready;
use crate::node::{Link, NODE_NAME, PROXY_HEALTH};

/// The interval between two checks.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The time after which an unanswered check is repeated.
const ANSWER: Duration = Duration::from_secs(5);

/// The readiness check of a component.
pub(super) enum Probe {
    /// An HTTP page that must return `ok`.
    Page(Client, &'static str),
    /// The same, and the first objects that controllers create.
    Controllers { page: Client, api: Client },
    /// An HTTP page with any response.
    Answer(Client, &'static str),
    /// Webhooks that must all be served. Operators add them one by one to a running server.
    Webhooks { server: Client, api: Client, port: u16 },
    /// Volcano's default queue must be open. Its scheduler creates the queue, and its controllers
    /// open it.
    Queue(Client),
    /// A file that must exist.
    File(PathBuf),
    /// A Unix socket that must accept connections.
    Socket(PathBuf),
    /// The real node must accept pods.
    Node(Client),
    /// No check.
    Nothing,
}

impl Probe {
    pub(super) async fn of(
        component: Component,
        files: &Files,
        ports: Ports,
        api: &Client,
        link: Option<Link>,
    ) -> Result<Self, ClientError> {
        let page_at = async |scheme: &str, place: String| {
            let address = Uri::builder().scheme(scheme).authority(place).path_and_query("/");
            // A socket address is always a valid URI.
            let address = address.build().unwrap_or_default();
            client::beside(&files.at("kubeconfig"), address).await
        };
        let page = async |scheme: &str, port: u16| page_at(scheme, format!("127.0.0.1:{port}")).await;
        let webhooks = async |port: u16| {
            page("https", port).await.map(|server| Probe::Webhooks { server, api: api.clone(), port })
        };
        Ok(match component {
            Component::ApiServer => Probe::Page(api.clone(), "/readyz"),
            Component::Scheduler => Probe::Page(page("https", ports.scheduler).await?, "/healthz"),
            Component::ControllerManager => {
                Probe::Controllers { page: page("https", ports.controller_manager).await?, api: api.clone() }
            }
            Component::Kwok => Probe::Page(page("http", ports.kwok).await?, "/healthz"),
            Component::Etcd => Probe::Page(page("http", ports.etcd).await?, "/readyz"),
            Component::CoreDns => Probe::Page(page("http", ports.core_dns).await?, "/ready"),
            Component::KubeRay => Probe::Page(page("http", ports.kuberay).await?, "/readyz"),
            Component::SparkOperator => Probe::Page(page("http", ports.spark_operator).await?, "/readyz"),
            Component::TrainingOperator => webhooks(ports.training_operator).await?,
            Component::JobSet => webhooks(ports.jobset).await?,
            Component::LeaderWorkerSet => webhooks(ports.lws).await?,
            Component::MpiOperator => Probe::Answer(page("http", ports.mpi_operator).await?, "/readyz"),
            Component::Trainer => webhooks(ports.trainer).await?,
            Component::VolcanoWebhooks => webhooks(ports.volcano).await?,
            Component::VolcanoScheduler => Probe::Queue(api.clone()),
            Component::NodeNetwork | Component::VolcanoControllers => Probe::Nothing,
            Component::Node => Probe::File(files.node().ready()),
            Component::Containerd => Probe::Socket(files.node().socket()),
            Component::Kubelet => Probe::Node(api.clone()),
            Component::KubeProxy => {
                let node = link.map_or(Ipv4Addr::LOCALHOST, Link::node);
                Probe::Answer(page_at("http", format!("{node}:{PROXY_HEALTH}")).await?, "/healthz")
            }
        })
    }

    /// Runs the check. The error is the actual response.
    pub(super) async fn ask(&self) -> Result<(), String> {
        let answer = tokio::time::timeout(ANSWER, async {
            match self {
                Probe::Page(client, path) => page_says_ok(client, path).await,
                Probe::Controllers { page, api } => {
                    page_says_ok(page, "/healthz").await?;
                    // Without this service account no pod is admitted.
                    let accounts: Api<ServiceAccount> = Api::namespaced(api.clone(), "default");
                    accounts.get_metadata("default").await.map(drop).map_err(|e| e.to_string())
                }
                Probe::Answer(client, path) => page_text(client, path).await.map(drop),
                Probe::Webhooks { server, api, port } => {
                    for path in webhooks::paths(api, *port).await.map_err(|e| e.to_string())? {
                        page_text(server, &path).await?;
                    }
                    Ok(())
                }
                Probe::Queue(api) => {
                    let queue = page_text(api, "/apis/scheduling.volcano.sh/v1beta1/queues/default").await?;
                    let queue: serde_json::Value = serde_json::from_str(&queue).map_err(|e| e.to_string())?;
                    if queue["status"]["state"] == "Open" { Ok(()) } else { Err("the queue is not open".to_owned()) }
                }
                Probe::File(file) => file.metadata().map(drop).map_err(|e| format!("{}: {e}", file.display())),
                Probe::Socket(socket) => {
                    let connected = tokio::net::UnixStream::connect(socket).await;
                    connected.map(drop).map_err(|e| format!("{}: {e}", socket.display()))
                }
                Probe::Node(api) => {
                    let nodes: Api<Node> = Api::all(api.clone());
                    let node = nodes.get(NODE_NAME).await.map_err(|e| e.to_string())?;
                    if is_ready(&node) { Ok(()) } else { Err("the node is there and not ready".to_owned()) }
                }
                Probe::Nothing => Ok(()),
            }
        });
        answer.await.unwrap_or_else(|_| Err(format!("no answer within {} s", ANSWER.as_secs())))
    }
}

async fn page_says_ok(client: &Client, path: &str) -> Result<(), String> {
    let text = page_text(client, path).await?;
    if text.trim().eq_ignore_ascii_case("ok") { Ok(()) } else { Err(failing(&text)) }
}

async fn page_text(client: &Client, path: &str) -> Result<String, String> {
    let request = Request::get(path).body(vec![]).map_err(|e| e.to_string())?;
    client.request_text(request).await.map_err(|error| match error {
        kube::Error::Api(status) => failing(&status.message),
        error => error.to_string(),
    })
}

/// Returns the failed checks of a page with one line for each check.
fn failing(page: &str) -> String {
    let failing: Vec<&str> = page.lines().filter(|line| line.starts_with("[-]")).collect();
    if failing.is_empty() { page.trim().to_owned() } else { failing.join(", ") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_failing_checks_are_reported() {
        let page =
            "[+]ping ok\n[-]poststarthook/rbac/bootstrap-roles failed: reason withheld\n[+]log ok\nreadyz check failed";
        assert_eq!(failing(page), "[-]poststarthook/rbac/bootstrap-roles failed: reason withheld");
        assert_eq!(failing("not found\n"), "not found");
    }
}
