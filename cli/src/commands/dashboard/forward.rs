//! Forwarding of local connections to the dashboard of the attempt that is running at that time. If
//! there is none, the browser gets the reason as text.
//!
//! Programs can be run through Ray's dashboard, and a web page can let its own host name resolve to
//! this machine (DNS rebinding). So the first request of each connection must name this machine.

use std::sync::Mutex;
use std::time::Duration;

use protocol::ids::WorkloadKey;
use protocol::relay::relay;
use tidewater_client::{Client, DashboardConnection};
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};

use super::page_name;
use crate::accept::accept_each;
use crate::local_http::{HEAD_LIMITS, read_head, response};
use crate::render::Out;

/// The maximum number of simultaneous connections. Others have to wait.
const MAX_CONNECTIONS: usize = 64;
/// The time that a dashboard may be silent after the browser has closed its side. The agent knows
/// better; this applies if it does not close the connection.
const LINGER: Duration = Duration::from_secs(60);
/// The pause after a connection that could not be accepted, for example because there are too many
/// open files.
const PAUSE: Duration = Duration::from_millis(200);

/// Forwards connections to the dashboard of a workload.
pub(super) struct Forwarder {
    client: Client,
    key: WorkloadKey,
    out: Out,
    reported: Mutex<LastReport>,
}

/// The last printed message, so that it is not repeated.
#[derive(Default)]
struct LastReport {
    attempt: u32,
    problem: String,
}

impl Forwarder {
    pub(super) fn new(client: Client, key: WorkloadKey, out: Out) -> Self {
        Self { client, key, out, reported: Mutex::default() }
    }

    /// Prints the attempt whose dashboard is shown, once for each attempt.
    pub(super) fn report_attempt(&self, page: &DashboardConnection) {
        let mut reported = self.reported.lock().expect("no holder of this lock panics");
        reported.problem.clear();
        if std::mem::replace(&mut reported.attempt, page.attempt) == page.attempt {
            return;
        }
        let whose = page_name(&page.framework);
        self.out.note(&format!("{whose} of {}, attempt {}; press Ctrl-C to stop", self.key, page.attempt));
        if let Some(token) = &page.token {
            self.out.note(&format!("it requires this token: {token}"));
        }
    }

    /// Prints a problem, unless it was the last one printed.
    fn report_problem(&self, problem: &str) {
        let mut reported = self.reported.lock().expect("no holder of this lock panics");
        if reported.problem != problem {
            self.out.warn(problem);
            problem.clone_into(&mut reported.problem);
        }
    }

    /// Forwards connections until the command ends.
    pub(super) async fn serve(&self, listener: TcpListener) -> anyhow::Result<()> {
        let report = |problem: String| self.report_problem(&problem);
        accept_each(&listener, MAX_CONNECTIONS, PAUSE, |connection| self.forward(connection), report).await;
        Ok(())
    }

    async fn forward(&self, mut connection: TcpStream) {
        let Ok(Ok(head)) = tokio::time::timeout(HEAD_LIMITS.1, read_head(&mut connection)).await else { return };
        if let Err(reason) = check_host(&head) {
            let _ = response(connection, "403 Forbidden", &reason).await;
            return;
        }
        match self.client.dashboard(&self.key).await {
            Ok(mut page) => {
                self.report_attempt(&page);
                if page.bytes.write_all(&head).await.is_err() {
                    return;
                }
                // Either side may close the connection at any time, and the other one notices.
                let _ = relay(connection, page.bytes, LINGER).await;
            }
            Err(error) => {
                let reason = error.to_string();
                self.report_problem(&reason);
                let _ = response(connection, "503 Service Unavailable", &reason).await;
            }
        }
    }
}

/// Checks that a request names this machine. The error is for the browser.
fn check_host(head: &[u8]) -> Result<(), String> {
    let head = String::from_utf8_lossy(head);
    let fields = head.lines().skip(1).take_while(|line| !line.is_empty()).filter_map(|line| line.split_once(':'));
    let mut hosts = fields.filter(|(name, _)| name.eq_ignore_ascii_case("host")).map(|(_, host)| host.trim());
    let host = hosts.next().unwrap_or_default();
    // An IPv6 address contains colons itself.
    let name = match host.rsplit_once(':') {
        Some((name, port)) if !port.contains(']') => name,
        _ => host,
    };
    match protocol::api::host::is_local(name) && hosts.next().is_none() {
        true => Ok(()),
        false => {
            Err(format!("host {host:?} may be another web site that leads to this machine: use localhost or 127.0.0.1"))
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use tokio::io::AsyncReadExt;

    use super::*;

    #[tokio::test]
    async fn unavailable_dashboard_returns_503_with_reason() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut browser = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (mut connection, _) = listener.accept().await.unwrap();
        browser.write_all(b"GET /api/version HTTP/1.1\r\nhost: x\r\n\r\n").await.unwrap();
        assert!(read_head(&mut connection).await.unwrap().ends_with(b"host: x\r\n\r\n"));
        response(connection, "503 Service Unavailable", "it is still queued").await.unwrap();
        let mut said = String::new();
        browser.read_to_string(&mut said).await.unwrap();
        assert!(said.starts_with("HTTP/1.1 503 ") && said.ends_with("\r\n\r\nit is still queued\n"), "{said}");
        assert!(said.contains("content-length: 19\r\n"), "{said}");
    }

    #[test]
    fn host_header_must_be_loopback() {
        let is_allowed =
            |host: &str| check_host(format!("GET / HTTP/1.1\r\na: b\r\n{host}\r\n\r\nbody").as_bytes()).is_ok();
        for host in ["Host: localhost:8265", "host:127.0.0.1:8265", "HOST: [::1]:1", "Host: localhost"] {
            assert!(is_allowed(host), "{host}");
        }
        for host in ["Host: evil.example:8265", "X: y", "Host: ", "Host: localhost\r\nHost: evil.example"] {
            assert!(!is_allowed(host), "{host}");
        }
    }
}
