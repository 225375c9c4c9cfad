//! The right to change anything in the cluster, which lasts up to a deadline. It is checked just
//! before each change. So a process that was suspended changes nothing afterwards, whatever it was
//! about to do.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};

use agent_runtime::clock;
use hyper::body::{Body as HttpBody, Bytes, Frame, SizeHint};
use kube::client::Body;
use protocol::ids::MonotonicMs;
use tower::BoxError;

/// The deadline of a gate that never opens again.
const SHUT: u64 = u64::MAX;

/// A gate that is open up to a deadline on [`clock::monotonic`], which also counts while the machine
/// is suspended. It starts shut.
#[derive(Debug)]
pub struct Gate {
    until_ms: AtomicU64,
}

/// The error of a request that would change something while the gate is shut.
#[derive(Debug, thiserror::Error)]
#[error("this replica does not lead, so it changes nothing")]
pub(crate) struct GateShut;

impl Gate {
    pub(super) fn new() -> Self {
        Self { until_ms: AtomicU64::new(0) }
    }

    /// Returns the time on the clock of its deadline.
    pub(super) fn now(&self) -> MonotonicMs {
        clock::monotonic()
    }

    /// True if something may be changed now. False at the deadline itself.
    pub fn is_open(&self) -> bool {
        self.is_open_by(|| self.now())
    }

    /// Reads the clock last, so that a suspension during the check counts.
    fn is_open_by(&self, clock: impl FnOnce() -> MonotonicMs) -> bool {
        let until = self.until_ms.load(Ordering::Acquire);
        until != SHUT && clock().0 < until
    }

    /// Extends the deadline. An earlier one than before changes nothing.
    pub(super) fn open_until(&self, until: MonotonicMs) {
        let later = |known| (known < until.0 && known != SHUT).then_some(until.0);
        let _ = self.until_ms.fetch_update(Ordering::AcqRel, Ordering::Acquire, later);
    }

    /// Shuts the gate for ever.
    pub(super) fn shut(&self) {
        self.until_ms.store(SHUT, Ordering::Release);
    }
}

/// A request's body that fails while the gate is shut. The check is made when a connection is there
/// and the body is written: a server does not carry out a request whose body never arrives.
pub(crate) struct GatedBody {
    body: Body,
    gate: Option<Arc<Gate>>,
}

impl GatedBody {
    pub(crate) fn new(body: Body, gate: Option<Arc<Gate>>) -> Self {
        Self { body, gate }
    }
}

impl HttpBody for GatedBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        if self.gate.as_ref().is_some_and(|gate| !gate.is_open()) {
            return Poll::Ready(Some(Err(GateShut.into())));
        }
        Pin::new(&mut self.body).poll_frame(cx).map_err(Into::into)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gate_cannot_reopen_after_shut() {
        let gate = Gate::new();
        assert!(!gate.is_open());
        gate.open_until(gate.now().plus(60_000));
        gate.open_until(MonotonicMs(1));
        assert!(gate.is_open(), "a late answer to an early request shortens nothing");
        gate.shut();
        gate.open_until(gate.now().plus(120_000));
        assert!(!gate.is_open());
    }

    #[test]
    fn gate_shuts_at_deadline() {
        let gate = Gate::new();
        let start = gate.now();
        gate.open_until(start.plus(30));
        assert!(gate.is_open_by(|| start.plus(29)));
        assert!(!gate.is_open_by(|| start.plus(30)));
        std::thread::sleep(std::time::Duration::from_millis(40));
        assert!(!gate.is_open());
    }

    #[tokio::test]
    async fn shut_gate_blocks_request_bodies() {
        let gate = Arc::new(Gate::new());
        let frame = |mut body: GatedBody| async move {
            std::future::poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await.expect("it has a body")
        };
        let body = || GatedBody::new(Body::from(b"{}".to_vec()), Some(gate.clone()));
        assert!(frame(body()).await.is_err_and(|error| error.is::<GateShut>()));
        gate.open_until(gate.now().plus(60_000));
        assert!(frame(body()).await.is_ok());
        gate.shut();
        assert!(frame(body()).await.is_err());
        assert!(frame(GatedBody::new(Body::from(b"{}".to_vec()), None)).await.is_ok(), "where nobody else can act");
    }
}
