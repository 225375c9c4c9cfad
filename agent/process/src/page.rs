//! Tunnels into attempts on this machine. Ray and Spark serve their pages on configured loopback
//! ports.

use std::io;
use std::net::Ipv4Addr;
use std::time::Duration;

use agent_runtime::guard::record::GuardRecord;
use agent_runtime::page::{Page, PageError, REACH, name_of};
use protocol::control::AttemptState;
use protocol::ids::AttemptId;
use protocol::tunnel::{Service, Target};
use protocol::workload::Framework;
use tokio::net::TcpStream;

use crate::{AttemptOrder, Inner, blocking, exec, frameworks, logs};

/// Time that a page may take to finish its response after the client closed its direction. After a
/// longer silence, the connection is closed.
const LINGER: Duration = Duration::from_secs(30);

/// The address of a page.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct PageAddress {
    /// The port on the loopback interface.
    pub port: u16,
    /// The token that the page requires, if any.
    pub token: Option<String>,
}

pub(super) async fn open(inner: &Inner, attempt: AttemptId) -> Result<Page, PageError> {
    let handle = inner.handle(attempt).ok_or(PageError::NoAttempt)?;
    let state = handle.state.borrow().clone();
    if state.is_final() {
        return Err(PageError::NoAttempt);
    }
    let record = inner.record(attempt);
    let found = blocking(move || find(&record)).await.map_err(|error| PageError::Record(error.to_string()))?;
    let (framework, place) = found.ok_or(PageError::NoAttempt)?;
    let whose = name_of(framework)?;
    let not_yet = |missing: String| PageError::NotYet { whose, missing };
    let waits_for = match state {
        AttemptState::Starting { waiting_for } => Some(format!("the attempt waits for {waiting_for}")),
        _ => None,
    };
    let Some(place) = place else {
        return Err(not_yet(waits_for.unwrap_or_else(|| "the attempt is being prepared".to_owned())));
    };
    match (connect(place.port).await, waits_for) {
        (Ok(stream), _) => Ok(Page::new(stream, place.token, LINGER)),
        (Err(_), Some(waits_for)) => Err(not_yet(waits_for)),
        (Err(cause), None) => Err(PageError::Unreachable { whose, cause: format!("its port {}: {cause}", place.port) }),
    }
}

pub(super) async fn enter(inner: &Inner, attempt: AttemptId, target: Target) -> Result<Page, PageError> {
    inner.handle(attempt).filter(|handle| !handle.state.borrow().is_final()).ok_or(PageError::NoAttempt)?;
    let record = inner.record(attempt);
    match target.service {
        // All members share this machine's ports.
        Service::Port(port) => {
            let connected = connect(port.try_into().unwrap_or_default()).await;
            let stream = connected.map_err(|cause| PageError::Refused(format!("port {port}: {cause}")))?;
            Ok(Page::new(stream, None, LINGER))
        }
        Service::Stream(stream) => {
            let member = target.worker.map(|number| logs::worker(&record, number)).transpose();
            exec::open(record, member.map_err(|error| PageError::Record(error.to_string()))?, stream).await
        }
    }
}

async fn connect(port: u16) -> io::Result<TcpStream> {
    let stream = tokio::time::timeout(REACH, TcpStream::connect((Ipv4Addr::LOCALHOST, port))).await??;
    // Data is forwarded without delay.
    let _ = stream.set_nodelay(true);
    Ok(stream)
}

/// Returns the attempt's framework and the address of its page, which is `None` until the attempt
/// is prepared. Blocks.
fn find(record: &GuardRecord) -> io::Result<Option<(Framework, Option<PageAddress>)>> {
    let order: Option<AttemptOrder> = AttemptOrder::read(record)?;
    let Some(framework) = order.and_then(|order| order.launch.spec.framework().ok()) else { return Ok(None) };
    let place = frameworks::page(framework, record)?;
    Ok(Some((framework, place)))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use serde_json::{Value, json};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;
    use tokio::sync::mpsc;

    use super::*;
    use crate::{JobUsers, ProcessConfig, ProcessRuntime};

    fn attempt() -> AttemptId {
        "00000000-0000-0000-0000-00000000000a-1".parse().unwrap()
    }

    /// A runtime with one attempt of this specification.
    struct AttemptFixture {
        runtime: ProcessRuntime,
        folder: tempfile::TempDir,
    }

    impl AttemptFixture {
        fn new(spec: Value) -> Self {
            let folder = tempfile::tempdir().unwrap();
            let place = folder.path().to_owned();
            let config = ProcessConfig {
                data_dir: place.clone(),
                cache_dir: place.clone(),
                runtime_dir: place,
                guard: vec![],
                cluster: "c".parse().unwrap(),
                log_retention: Duration::ZERO,
                users: JobUsers::Agent,
            };
            let runtime = ProcessRuntime::new(config, mpsc::channel(1).0).unwrap();
            let fixture = Self { runtime, folder };
            let launch = json!({
                "attempt": {"workload": "00000000-0000-0000-0000-00000000000a", "number": 1},
                "key": {"namespace": "a", "name": "b"}, "spec": spec, "placement": [],
            });
            fixture.write("order.json", &json!({"launch": launch, "devices": {"by_group": {}}}));
            fixture.is(AttemptState::Running);
            fixture
        }

        fn write(&self, name: &str, value: &Value) {
            let record = self.folder.path().join("attempts").join(attempt().to_string());
            std::fs::create_dir_all(&record).unwrap();
            std::fs::write(record.join(name), value.to_string()).unwrap();
        }

        fn is(&self, state: AttemptState) {
            self.runtime.reserve(attempt()).0.state.send_replace(state);
        }

        async fn page_error(&self) -> String {
            self.runtime.page(attempt()).await.err().unwrap().to_string()
        }
    }

    fn ray() -> Value {
        let each = json!({"cpu": 1, "memory": "1Gi"});
        json!({"ray": {"entrypoint": "true", "head": each, "workers": [{"name": "w", "count": 1, "cpu": 1, "memory": "1Gi"}]}})
    }

    #[tokio::test]
    async fn dashboard_uses_recorded_address_and_token() {
        let fixture = AttemptFixture::new(ray());
        fixture.is(AttemptState::Starting { waiting_for: "Python".into() });
        assert_eq!(fixture.page_error().await, "Ray's dashboard is not up yet: the attempt waits for Python");
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let cluster = json!({
            "python": "p", "node_program": "n", "gcs": 1, "dashboard": port, "temp": "t", "scratch": "s",
            "env": {"RAY_AUTH_TOKEN": "secret"},
        });
        fixture.write("ray.json", &cluster);
        fixture.is(AttemptState::Running);
        let mut page = fixture.runtime.page(attempt()).await.unwrap();
        assert_eq!(page.token.as_deref(), Some("secret"));
        let (mut served, _) = listener.accept().await.unwrap();
        page.write_all(b"question").await.unwrap();
        page.shutdown().await.unwrap();
        let mut heard = String::new();
        served.read_to_string(&mut heard).await.unwrap();
        assert_eq!(heard, "question");
        drop((served, listener));
        let page_error = fixture.page_error().await;
        assert!(
            page_error.starts_with(&format!("Ray's dashboard can't be reached: its port {port}: ")),
            "{page_error}"
        );
    }

    #[tokio::test]
    async fn batch_and_ended_attempts_have_no_dashboard() {
        let group = json!({"name": "w", "count": 1, "cpu": 1, "memory": "1Gi"});
        let fixture = AttemptFixture::new(json!({"batch": {"command": ["true"], "groups": [group]}}));
        assert_eq!(fixture.page_error().await, "batch has no page of its own; Ray and Spark have");
        let ended = fixture.runtime.ended(attempt());
        fixture.is(AttemptState::Stopped);
        ended.await;
        assert!(fixture.page_error().await.starts_with("the attempt is not running"));
        fixture.runtime.release(attempt());
        assert!(fixture.page_error().await.starts_with("the attempt is not running"));
        fixture.runtime.ended(attempt()).await;
    }
}
