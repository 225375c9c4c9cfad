//! Following an API server with prepared responses: pages, watches, and all their failures.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use agent_cluster::{ClusterNode, KubernetesInput, NodePods};
use protocol::ids::NodeName;
use protocol::kubernetes::ObjectKind;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use super::super::client::{Access, connect, connect_with};
use super::super::{Facts, feed};

/// How long the client waits for a silent server.
const READ_TIMEOUT: Duration = Duration::from_secs(3);

/// The server's response to one request.
enum Response {
    /// A status line, headers and a body.
    Full(&'static str, Vec<String>, String),
    /// Lines of a watch, which then ends.
    Watch(Vec<Value>),
    /// Lines of a watch, then silence.
    Stalled(Vec<Value>),
    /// Half a line of a watch, which then ends.
    Torn,
}

fn list(version: u64, more: Option<&str>, items: Vec<Value>) -> Response {
    let metadata = json!({"resourceVersion": version.to_string(), "continue": more.unwrap_or_default()});
    Response::Full("200 OK", vec![], json!({"metadata": metadata, "items": items}).to_string())
}

fn event(kind: &str, object: Value) -> Value {
    json!({"type": kind, "object": object})
}

fn expired() -> Value {
    event(
        "ERROR",
        json!({"kind": "Status", "status": "Failure", "code": 410, "reason": "Expired", "message": "too old"}),
    )
}

fn node(name: &str, version: u64, cpu: u64) -> Value {
    json!({
        "metadata": {"name": name, "resourceVersion": version.to_string()},
        "status": {"allocatable": {"cpu": cpu.to_string()}, "conditions": [{"type": "Ready", "status": "True"}]},
    })
}

fn pod(uid: &str, version: u64, node: &str, cpu: u64) -> Value {
    json!({
        "metadata": {"name": uid, "namespace": "d", "uid": uid, "resourceVersion": version.to_string()},
        "spec": {"nodeName": node, "containers": [
            {"name": "c", "resources": {"requests": {"cpu": cpu.to_string()}}},
        ]},
        "status": {"phase": "Running"},
    })
}

/// A server with prepared responses for each path, in order. After the last one, watches stay
/// silent and lists are empty.
#[derive(Clone, Default)]
struct Server {
    responses: Arc<Mutex<BTreeMap<&'static str, VecDeque<Response>>>>,
    requests: Arc<Mutex<Vec<(Instant, String)>>>,
}

impl Server {
    fn response(&self, path: &'static str, responses: Vec<Response>) {
        self.responses.lock().unwrap().entry(path).or_default().extend(responses);
    }

    /// Returns the time and the query of each request for a path.
    fn requests(&self, path: &str) -> Vec<(Instant, String)> {
        let requests = self.requests.lock().unwrap();
        let of_path = requests.iter().filter_map(|(at, target)| Some((*at, target.strip_prefix(path)?.to_owned())));
        of_path.collect()
    }

    async fn start(&self) -> std::net::SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let server = self.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let server = server.clone();
                tokio::spawn(async move { server.serve(stream).await });
            }
        });
        address
    }

    async fn serve(&self, stream: TcpStream) {
        let mut stream = BufReader::new(stream);
        let mut first = String::new();
        stream.read_line(&mut first).await.unwrap();
        let mut line = String::new();
        while stream.read_line(&mut line).await.is_ok_and(|n| n > 2) {
            if let Some(token) = line.strip_prefix("authorization: ") {
                self.requests.lock().unwrap().push((Instant::now(), format!("token {}", token.trim())));
            }
            line.clear();
        }
        let Some(target) = first.split(' ').nth(1) else { return };
        self.requests.lock().unwrap().push((Instant::now(), target.to_owned()));
        let path = target.split('?').next().unwrap();
        let response = self.responses.lock().unwrap().get_mut(path).and_then(VecDeque::pop_front);
        let response = response.unwrap_or(if target.contains("watch=true") {
            Response::Stalled(vec![])
        } else {
            list(1, None, vec![])
        });
        let head = |status: &str| format!("HTTP/1.1 {status}\r\nconnection: close\r\n");
        let (text, silent) = match response {
            Response::Full(status, headers, body) => {
                let headers: String = headers.iter().map(|h| format!("{h}\r\n")).collect();
                (format!("{}{headers}content-length: {}\r\n\r\n{body}", head(status), body.len()), false)
            }
            Response::Watch(lines) => (format!("{}\r\n{}", head("200 OK"), text(&lines)), false),
            Response::Stalled(lines) => (format!("{}\r\n{}", head("200 OK"), text(&lines)), true),
            Response::Torn => (format!("{}\r\n{{\"type\":\"ADDED\",\"obj", head("200 OK")), false),
        };
        let mut stream = stream.into_inner();
        // In pieces, as a network may split it.
        for piece in text.as_bytes().chunks(100) {
            if stream.write_all(piece).await.is_err() {
                return;
            }
        }
        if silent {
            tokio::time::sleep(Duration::from_secs(60)).await;
        }
        let _ = stream.shutdown().await;
    }
}

fn text(lines: &[Value]) -> String {
    lines.iter().map(|line| format!("{line}\n")).collect()
}

const NODES: &str = "/api/v1/nodes";
const PODS: &str = "/api/v1/pods";
const GROUP: &str = "/apis/resource.k8s.io/v1";
const SLICES: &str = "/apis/resource.k8s.io/v1/resourceslices";
const CLAIMS: &str = "/apis/resource.k8s.io/v1/resourceclaims";

fn kubeconfig(dir: &std::path::Path, server: &str, user: Value) -> Access {
    kubeconfig_of(dir, json!({"server": server}), user)
}

/// Writes a kubeconfig with one cluster and one user.
pub(super) fn kubeconfig_of(dir: &std::path::Path, cluster: Value, user: Value) -> Access {
    let file = dir.join("kubeconfig");
    let config = json!({
        "apiVersion": "v1", "kind": "Config", "current-context": "here",
        "clusters": [{"name": "c", "cluster": cluster}],
        "users": [{"name": "u", "user": user}],
        "contexts": [{"name": "here", "context": {"cluster": "c", "user": "u"}}],
    });
    std::fs::write(&file, config.to_string()).unwrap();
    Access::Kubeconfig { file, context: None }
}

/// A feed of a server, and the state that its inputs add up to.
struct FeedReader {
    inputs: mpsc::Receiver<KubernetesInput>,
    table: BTreeMap<NodeName, (ClusterNode, NodePods)>,
    ages: Vec<u64>,
    facts: watch::Receiver<Facts>,
    stop: CancellationToken,
}

impl FeedReader {
    async fn of(server: &Server) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let access = kubeconfig(dir.path(), &format!("http://{}", server.start().await), json!({}));
        let client = connect_with(&access, READ_TIMEOUT, None).await.unwrap();
        let (send, inputs) = mpsc::channel(4);
        let stop = CancellationToken::new();
        let (published, facts) = watch::channel(Facts::default());
        let settings = feed::FeedSettings::default();
        tokio::spawn(feed::run_with_facts(client, settings, send, published, watch::channel(true).1, stop.clone()));
        Self { inputs, table: BTreeMap::new(), ages: vec![], facts, stop }
    }

    /// Waits for these nodes, each with its CPUs and how many of them pods take.
    async fn until(&mut self, expected: &[(&str, u64, u64)]) {
        let expected: Vec<(String, u64, u64)> =
            expected.iter().map(|(name, cpu, taken)| ((*name).to_owned(), cpu * 1000, taken * 1000)).collect();
        let row =
            |(node, pods): &(ClusterNode, NodePods)| (node.name.to_string(), node.cpu_milli, pods.others.cpu_milli);
        self.until_rows(row, expected).await;
    }

    async fn until_rows<R: PartialEq + std::fmt::Debug>(
        &mut self,
        row: impl Fn(&(ClusterNode, NodePods)) -> R,
        expected: Vec<R>,
    ) {
        let began = Instant::now();
        loop {
            let now: Vec<_> = self.table.values().map(&row).collect();
            if now == expected {
                return;
            }
            let left = Duration::from_secs(60).saturating_sub(began.elapsed());
            assert!(tokio::time::timeout(left, self.receive()).await.is_ok(), "{now:?} is not {expected:?}");
        }
    }

    async fn next_age(&mut self) -> Duration {
        let known = self.ages.len();
        while self.ages.len() == known {
            tokio::time::timeout(Duration::from_secs(60), self.receive()).await.expect("an age is reported");
        }
        Duration::from_millis(self.ages[known])
    }

    async fn receive(&mut self) {
        match self.inputs.recv().await.expect("the feed runs") {
            KubernetesInput::Changed { nodes, gone } => {
                gone.iter().for_each(|name| drop(self.table.remove(name)));
                self.table.extend(nodes.into_iter().map(|(node, pods)| (node.name.clone(), (node, pods))));
            }
            KubernetesInput::Current { age_ms } => self.ages.push(age_ms),
        }
    }
}

impl Drop for FeedReader {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

#[tokio::test]
async fn feed_joins_pages_and_resumes_watch() {
    let server = Server::default();
    server.response(
        NODES,
        vec![
            list(10, Some("next"), vec![node("a", 3, 1)]),
            list(10, None, vec![node("b", 4, 2)]),
            Response::Watch(vec![
                event("MODIFIED", node("a", 11, 5)),
                event("DELETED", node("b", 12, 2)),
                event("BOOKMARK", json!({"metadata": {"resourceVersion": "20"}})),
            ]),
            Response::Watch(vec![event("ADDED", node("c", 21, 7))]),
        ],
    );
    server.response(
        PODS,
        vec![
            list(10, None, vec![pod("p", 5, "a", 1), pod("q", 6, "c", 2)]),
            // The pod has ended, so it no longer matches the field selector.
            Response::Watch(vec![event("DELETED", pod("p", 13, "a", 1))]),
        ],
    );
    let mut reader = FeedReader::of(&server).await;
    reader.until(&[("a", 5, 0), ("c", 7, 2)]).await;
    let requests: Vec<String> = server.requests(NODES).into_iter().map(|(_, target)| target).collect();
    assert!(requests[0].contains("limit=500") && !requests[0].contains("continue"), "{requests:?}");
    assert!(requests[1].contains("continue=next"), "{requests:?}");
    assert!(requests[2].contains("watch=true") && requests[2].contains("resourceVersion=10"), "{requests:?}");
    assert!(
        requests[2].contains("allowWatchBookmarks=true") && requests[2].contains("timeoutSeconds=15"),
        "{requests:?}"
    );
    assert!(requests[3].contains("resourceVersion=20"), "{requests:?}");
    let pods = &server.requests(PODS)[0].1;
    assert!(pods.contains("fieldSelector=spec.nodeName%21%3D%2Cstatus.phase%21%3DSucceeded"), "{pods}");
    // The server has no ResourceSlices and ResourceClaims, so they are not requested.
    let of_group: Vec<String> = server.requests(GROUP).into_iter().map(|(_, target)| target).collect();
    assert_eq!(of_group, [""]);
}

const VOLUMES: &str = "/api/v1/persistentvolumes";
const RUNTIME_CLASSES: &str = "/apis/node.k8s.io/v1/runtimeclasses";

fn refusal(status: &'static str) -> Response {
    Response::Full(status, vec![], String::new())
}

#[tokio::test]
async fn forbidden_kind_is_unknown_until_permitted() {
    let server = Server::default();
    server.response(NODES, vec![list(10, None, vec![node("a", 3, 1)])]);
    server.response(VOLUMES, vec![refusal("403 Forbidden")]);
    // Capacity waits for the second answer. A kind that is not served has no objects.
    server.response(RUNTIME_CLASSES, vec![refusal("503 Service Unavailable"), refusal("404 Not Found")]);
    let mut reader = FeedReader::of(&server).await;
    reader.until(&[("a", 1, 0)]).await;
    let facts = reader.facts.borrow().clone();
    assert_eq!(facts.nodes.len(), 1);
    assert_eq!(facts.unknown_kinds, [ObjectKind::PersistentVolumeClaim, ObjectKind::StorageClass].into());
    let began = Instant::now();
    while !reader.facts.borrow().unknown_kinds.is_empty() {
        assert!(began.elapsed() < Duration::from_secs(90), "it was not tried again");
        reader.inputs.recv().await.unwrap();
    }
}

#[tokio::test]
async fn failing_kind_does_not_block_capacity() {
    let server = Server::default();
    server.response(NODES, vec![list(10, None, vec![node("a", 3, 1)])]);
    server.response(RUNTIME_CLASSES, (0..100).map(|_| refusal("500 Internal Server Error")).collect());
    let mut reader = FeedReader::of(&server).await;
    let first = tokio::time::timeout(Duration::from_secs(90), reader.inputs.recv()).await.unwrap();
    assert!(matches!(first, Some(KubernetesInput::Changed { .. })));
    assert_eq!(reader.facts.borrow().unknown_kinds, [ObjectKind::RuntimeClass].into());
}

fn slice(name: &str, devices: &[&str]) -> Value {
    let attributes = json!({"type": {"string": "gpu"}, "productName": {"string": "NVIDIA L4"}});
    let devices: Vec<Value> = devices.iter().map(|name| json!({"name": name, "attributes": attributes})).collect();
    let pool = json!({"name": "a", "generation": 1, "resourceSliceCount": 2});
    json!({
        "metadata": {"name": name, "resourceVersion": "3"},
        "spec": {"driver": "gpu.nvidia.com", "nodeName": "a", "pool": pool, "devices": devices},
    })
}

#[tokio::test]
async fn dra_objects_are_watched_while_served() {
    let server = Server::default();
    server.response(NODES, vec![list(10, None, vec![node("a", 3, 1)])]);
    let known = json!({"resources": [{"name": "resourceclaims"}, {"name": "resourceslices"}]}).to_string();
    let refused = || Response::Full("503 Service Unavailable", vec![], String::new());
    server.response(GROUP, vec![refused(), Response::Full("200 OK", vec![], known)]);
    let held = json!({
        "metadata": {"uid": "c", "namespace": "d", "resourceVersion": "12"},
        "status": {"allocation": {"devices": {"results": [{"driver": "gpu.nvidia.com", "pool": "a", "device": "one"}]}}},
    });
    server.response(
        CLAIMS,
        vec![refused(), list(10, None, vec![]), Response::Stalled(vec![expired()]), list(20, None, vec![held])],
    );
    server.response(
        SLICES,
        vec![list(10, Some("next"), vec![slice("s1", &["one", "two"])]), list(10, None, vec![slice("s2", &["three"])])],
    );
    let mut reader = FeedReader::of(&server).await;
    let row = |(node, pods): &(ClusterNode, NodePods)| (node.offer.units, pods.others.gpus());
    reader.until_rows(row, vec![(3, 1)]).await;
    assert!(!server.requests(SLICES)[0].1.contains("fieldSelector"), "facts count the devices of all drivers");
    assert!(server.requests(SLICES).iter().any(|(_, target)| target.contains("watch=true")));
    // The feature is switched off.
    let gone = || Response::Full("404 Not Found", vec![], json!({"code": 404}).to_string());
    server.response(SLICES, vec![gone()]);
    reader.until_rows(row, vec![(0, 0)]).await;
}

#[tokio::test]
async fn relist_drops_vanished_objects() {
    let server = Server::default();
    server.response(
        NODES,
        vec![
            list(10, None, vec![node("a", 3, 1), node("b", 4, 2)]),
            Response::Watch(vec![event("ADDED", node("c", 11, 3)), expired()]),
            list(30, None, vec![node("b", 25, 9)]),
            // The same as a response.
            Response::Full("410 Gone", vec![], json!({"code": 410, "message": "too old"}).to_string()),
            list(40, None, vec![node("b", 25, 9), node("d", 35, 1)]),
        ],
    );
    server.response(
        PODS,
        vec![
            list(10, None, vec![pod("p", 5, "a", 1), pod("q", 6, "b", 2)]),
            Response::Watch(vec![expired()]),
            list(31, None, vec![pod("r", 5, "b", 4)]),
        ],
    );
    let mut reader = FeedReader::of(&server).await;
    reader.until(&[("b", 9, 4), ("d", 1, 0)]).await;
}

#[tokio::test]
async fn feed_retries_failures_and_honours_retry_after() {
    let server = Server::default();
    server.response(
        NODES,
        vec![
            // An overloaded server responds in plain text, with the delay in a header.
            Response::Full("429 Too Many Requests", vec!["retry-after: 5".into()], "Too many requests".into()),
            Response::Full("500 Internal Server Error", vec![], json!({"code": 500, "message": "etcd"}).to_string()),
            Response::Full("200 OK", vec![], "no list".into()),
            list(10, None, vec![node("a", 3, 1)]),
            Response::Torn,
            Response::Stalled(vec![event("MODIFIED", node("a", 11, 2))]),
            Response::Watch(vec![event("MODIFIED", node("a", 12, 3))]),
        ],
    );
    let mut reader = FeedReader::of(&server).await;
    reader.until(&[("a", 3, 0)]).await;
    let requests = server.requests(NODES);
    assert!(requests[1].0 - requests[0].0 >= Duration::from_secs(5), "it was asked to wait");
    assert!(requests[2].0 - requests[1].0 < Duration::from_secs(5));
    assert!(requests[6].0 - requests[5].0 >= READ_TIMEOUT, "the silent one was waited for");
    assert!(
        requests[5].1.contains("resourceVersion=10") && requests[6].1.contains("resourceVersion=11"),
        "{requests:?}"
    );
}

#[tokio::test]
async fn feed_age_tracks_server_outage() {
    let server = Server::default();
    let refused = || Response::Full("503 Service Unavailable", vec![], String::new());
    server.response(NODES, vec![list(10, None, vec![node("a", 3, 1)])]);
    server.response(NODES, (0..5).map(|_| refused()).collect());
    server.response(NODES, vec![Response::Watch(vec![event("MODIFIED", node("a", 11, 2))])]);
    // The pods stay current, but the oldest kind counts.
    server.response(PODS, vec![list(10, None, vec![])]);
    // The pod's CPU count identifies the last response that the feed has applied.
    let pod_watch = |n| Response::Watch(vec![event("MODIFIED", pod("p", 10 + n, "a", n))]);
    server.response(PODS, (1..120).map(pod_watch).collect());
    let mut reader = FeedReader::of(&server).await;
    reader.until_rows(|(node, _)| node.cpu_milli, vec![2_000]).await;
    assert!(reader.ages.iter().max().unwrap() >= &1_000, "{:?}", reader.ages);

    // No information is older than the request for it, however slow the machine is.
    let age = reader.next_age().await;
    let (_, pods) = reader.table.values().next().unwrap();
    let pods_requested = server.requests(PODS)[pods.others.cpu_milli as usize / 1000].0;
    let outage_ended = server.requests(NODES)[6].0;
    let limit = outage_ended.min(pods_requested).elapsed();
    assert!(age <= limit, "{age:?} exceeds {limit:?}");
}

#[tokio::test]
async fn kubeconfig_supplies_token_and_reports_missing_settings() {
    let dir = tempfile::tempdir().unwrap();
    let token = dir.path().join("token");
    std::fs::write(&token, "secret-1").unwrap();
    let server = Server::default();
    let address = format!("http://{}", server.start().await);
    let access = kubeconfig(dir.path(), &address, json!({"tokenFile": token}));
    let client = connect(&access).await.unwrap();
    client.request_text(http::Request::get("/version").body(vec![]).unwrap()).await.unwrap();
    assert_eq!(server.requests("token ")[0].1, "Bearer secret-1");

    let wrong = async |access: Access| connect(&access).await.err().unwrap().to_string();
    let Access::Kubeconfig { file, .. } = access.clone() else { unreachable!() };
    let error = wrong(Access::Kubeconfig { file: file.clone(), context: Some("there".into()) }).await;
    assert_eq!(error, format!("kubeconfig {}: it has no context \"there\" (it has here)", file.display()));
    let error = wrong(kubeconfig(dir.path(), "https://127.0.0.1:1", json!({}))).await;
    assert!(error.ends_with("it has no certificate-authority"), "{error}");
    let error = wrong(Access::Kubeconfig { file: dir.path().join("none"), context: None }).await;
    assert!(error.contains("none") && error.contains("No such file"), "{error}");
    let error = wrong(kubeconfig(dir.path(), &address, json!({"client-key": "/nowhere"}))).await;
    assert!(error.contains("its client-key /nowhere"), "{error}");
    let error = wrong(Access::InCluster).await;
    assert!(error.contains("outside of a cluster give a kubeconfig"), "{error}");
}
