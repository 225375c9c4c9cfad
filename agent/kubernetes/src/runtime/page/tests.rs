//! Tests of connections to a pod's port. The test itself acts as the API server: it upgrades to a
//! WebSocket with several channels.
#![allow(clippy::unwrap_used)]

use k8s_openapi::ByteString;
use protocol::workload::WorkloadSpec;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::*;
use crate::kube::labels::GROUP;
use crate::kube::{Access, connect};

/// The channels of the first port, for data and for its error.
const BYTES: u8 = 0;
const ERROR: u8 = 1;
const PORT: u16 = 8265;

/// Accepts a connection and reads the head of its request.
async fn asked(listener: &TcpListener) -> (TcpStream, String) {
    let (mut stream, _) = listener.accept().await.unwrap();
    let mut head = vec![];
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap());
    }
    (stream, String::from_utf8(head).unwrap())
}

/// The API server's end of a WebSocket.
struct Socket(TcpStream);

impl Socket {
    /// Accepts an upgrade request that starts with `asks_for`, and opens both channels.
    async fn accept(listener: &TcpListener, asks_for: &str) -> Self {
        let (mut stream, head) = asked(listener).await;
        assert!(head.starts_with(asks_for), "{head}");
        let key = head.lines().find_map(|line| {
            let (name, value) = line.split_once(": ")?;
            name.eq_ignore_ascii_case("sec-websocket-key").then(|| value.to_owned())
        });
        // RFC 6455, 4.2.2.
        let said = format!("{}258EAFA5-E914-47DA-95CA-C5AB0DC85B11", key.unwrap());
        let digest = ring::digest::digest(&ring::digest::SHA1_FOR_LEGACY_USE_ONLY, said.as_bytes());
        let Value::String(accept) = json!(ByteString(digest.as_ref().to_vec())) else { panic!("no text") };
        let answer = format!(
            "HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
             Sec-WebSocket-Accept: {accept}\r\nSec-WebSocket-Protocol: v4.channel.k8s.io\r\n\r\n"
        );
        stream.write_all(answer.as_bytes()).await.unwrap();
        let mut socket = Self(stream);
        socket.say(BYTES, &PORT.to_le_bytes()).await;
        socket.say(ERROR, &PORT.to_le_bytes()).await;
        socket
    }

    /// Sends a short binary message.
    async fn say(&mut self, channel: u8, bytes: &[u8]) {
        let mut frame = vec![0x82, bytes.len() as u8 + 1, channel];
        frame.extend_from_slice(bytes);
        self.0.write_all(&frame).await.unwrap();
    }

    /// Returns the kind and the bytes of the next short message, or `None` once the connection is
    /// closed.
    async fn hear(&mut self) -> Option<(u8, Vec<u8>)> {
        let kind = self.0.read_u8().await.ok()? & 0x0f;
        let length = self.0.read_u8().await.ok()? & 0x7f;
        let mut mask = [0; 4];
        self.0.read_exact(&mut mask).await.ok()?;
        let mut bytes = vec![0; usize::from(length)];
        self.0.read_exact(&mut bytes).await.ok()?;
        bytes.iter_mut().enumerate().for_each(|(place, byte)| *byte ^= mask[place % 4]);
        Some((kind, bytes))
    }
}

/// Returns a client of an API server at this address.
async fn client(listener: &TcpListener) -> ApiClient {
    let file = tempfile::NamedTempFile::new().unwrap();
    let config = json!({
        "apiVersion": "v1", "kind": "Config", "current-context": "c",
        "contexts": [{"name": "c", "context": {"cluster": "c", "user": "u"}}],
        "users": [{"name": "u", "user": {}}],
        "clusters": [{"name": "c", "cluster": {"server": format!("http://{}", listener.local_addr().unwrap())}}],
    });
    std::fs::write(file.path(), config.to_string()).unwrap();
    let client = connect(&Access::Kubeconfig { file: file.path().to_owned(), context: None }).await.unwrap();
    ApiClient::new(client, Duration::from_secs(5))
}

/// Returns a connection to a pod's port, and the API server's end of it.
async fn opened() -> (PodPort, Socket) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let api = client(&listener).await;
    let asks = format!("GET /api/v1/namespaces/vision/pods/train-head/portforward?&ports={PORT} ");
    let (port, socket) =
        tokio::join!(PodPort::open(&api, "vision", "train-head", PORT), Socket::accept(&listener, &asks));
    (port.unwrap(), socket)
}

#[tokio::test]
async fn port_forwards_bytes_and_ignores_half_close() {
    let (mut port, mut socket) = opened().await;
    port.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
    assert_eq!(socket.hear().await.unwrap(), (2, b"\0GET / HTTP/1.1\r\n\r\n".to_vec()));
    port.shutdown().await.unwrap();
    socket.say(BYTES, b"hello").await;
    let mut heard = [0; 5];
    port.read_exact(&mut heard).await.unwrap();
    assert_eq!(&heard, b"hello");
    drop(port);
    assert_eq!(socket.hear().await, None, "the connection goes with its port");
}

#[tokio::test]
async fn kubelet_error_surfaces_as_read_error() {
    let (mut port, mut socket) = opened().await;
    socket.say(ERROR, b"connection refused").await;
    // The kubelet then sends a message that closes the connection.
    socket.0.write_all(&[0x88, 0]).await.unwrap();
    let error = port.read(&mut [0; 8]).await.unwrap_err();
    assert_eq!(error.to_string(), "connection refused");
}

#[tokio::test]
async fn open_error_includes_api_server_message() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let api = client(&listener).await;
    let refuse = async {
        let (mut stream, _) = asked(&listener).await;
        let status = json!({"kind": "Status", "apiVersion": "v1", "status": "Failure", "code": 403,
            "reason": "Forbidden", "message": "it may not"});
        let body = status.to_string();
        let answer = format!(
            "HTTP/1.1 403 Forbidden\r\ncontent-type: application/json\r\ncontent-length: {}\r\n\r\n{body}",
            body.len()
        );
        stream.write_all(answer.as_bytes()).await.unwrap();
        stream
    };
    let (port, _stream) = tokio::join!(PodPort::open(&api, "vision", "train-head", PORT), refuse);
    assert_eq!(port.err().unwrap().to_string(), "the API server said 403: it may not");
}

#[test]
fn only_ray_and_spark_have_dashboards() {
    let spec = |spec: Value| serde_json::from_value::<WorkloadSpec>(spec).unwrap();
    let server = |spec: &WorkloadSpec| kinds::hook_for(spec).dashboard(spec, &Default::default());
    let each = json!({"cpu": 1, "memory": "1Gi"});
    let group = json!({"name": "w", "count": 1, "cpu": 1, "memory": "1Gi"});
    let ray = spec(json!({"ray": {"entrypoint": "true", "head": each, "workers": [group]}}));
    assert_eq!(server(&ray).unwrap(), Dashboard { group: "head", port: 8265, token: None });
    let spark =
        |conf: Value| spec(json!({"spark": {"main": "a.py", "conf": conf, "driver": each, "executors": group}}));
    let default = Dashboard { group: "driver", port: 4040, token: None };
    assert_eq!(server(&spark(json!({}))).unwrap(), default);
    assert_eq!(server(&spark(json!({"spark.ui.port": "4321"}))).unwrap().port, 4321);
    assert_eq!(server(&spark(json!({"spark.ui.port": "0"}))).unwrap().port, 4040);
    let batch = spec(json!({"batch": {"command": ["true"], "groups": [group]}}));
    assert_eq!(server(&batch), None);
}

#[test]
fn only_running_group_pod_serves_dashboard() {
    let pod = |group: &str, phase: &str, deleted: bool| -> Pod {
        let mut pod = json!({"metadata": {"name": "p", "labels": {GROUP: group}}, "status": {"phase": phase}});
        if deleted {
            pod["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
        }
        serde_json::from_value(pod).unwrap()
    };
    assert!(serves(&pod("head", "Running", false), "head"));
    assert!(!serves(&pod("head", "Pending", false), "head"));
    assert!(!serves(&pod("head", "Running", true), "head"));
    assert!(!serves(&pod("workers", "Running", false), "head"));
}
