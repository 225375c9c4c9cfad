//! Sends the logs that coordinators request, each on a stream of its own.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use protocol::control::{LogRequest, NO_LOG, NO_WORKER_LOG};
use quinn::{Connection, SendStream, VarInt};

use crate::runtime::any::{AnyLog, AnyLogError, AnyRuntime};

/// How often, and at which interval, a followed log is looked for before it exists.
const TRIES: u32 = 100;
const WAIT: Duration = Duration::from_millis(100);
/// The code with which a stream is reset if its log may exist, but can't be read.
const LOG_FAILED: u32 = 1;

/// The bytes of logs that may wait for the network, and the interval at which a sender looks for room.
const MAX_BACKLOG: u64 = 8 << 20;
const BACKLOG_INTERVAL: Duration = Duration::from_millis(10);
/// A connection that sends no more than these bytes in this time has only leases and acknowledgements to send.
const IDLE_TIME: Duration = Duration::from_secs(2);
const IDLE_BYTES: u64 = 8 * 1024;

/// The bytes of logs that a connection has accepted and not sent. QUIC would accept a MiB for each stream, and its own
/// limit on all streams would block the leases too.
#[derive(Clone)]
pub(super) struct Backlog {
    connection: Connection,
    /// The count of sent bytes at which all that was written so far has left.
    drained_at: Arc<AtomicU64>,
}

impl Backlog {
    pub(super) fn of(connection: &Connection) -> Self {
        Self { connection: connection.clone(), drained_at: Arc::default() }
    }

    fn sent(&self) -> u64 {
        self.connection.stats().udp_tx.bytes
    }

    fn add(&self, bytes: usize) {
        self.drained_at.fetch_max(self.sent(), Ordering::Relaxed);
        self.drained_at.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Waits for room, or until the connection sends nothing: a stream that was reset has dropped its bytes.
    async fn wait_for_room(&self) {
        let mut sent = self.sent();
        let mut since = Instant::now();
        while self.drained_at.load(Ordering::Relaxed) > sent + MAX_BACKLOG {
            tokio::time::sleep(BACKLOG_INTERVAL).await;
            if self.sent() > sent + IDLE_BYTES {
                since = Instant::now();
                sent = self.sent();
            } else if since.elapsed() > IDLE_TIME {
                self.drained_at.store(sent, Ordering::Relaxed);
            }
        }
    }
}

/// A stream that is reset unless its log has ended. Dropping a plain one would end it as if the log were complete.
struct LogSender {
    stream: SendStream,
    reset_code: Option<u32>,
}

impl Drop for LogSender {
    fn drop(&mut self) {
        if let Some(code) = self.reset_code {
            let _ = self.stream.reset(VarInt::from_u32(code));
        }
    }
}

/// Sends a log until it ends, the coordinator stops reading, or the connection is lost.
pub(super) async fn serve(runtime: AnyRuntime, request: LogRequest, stream: SendStream, backlog: Backlog) {
    let stopped = stream.stopped();
    let mut sender = LogSender { stream, reset_code: Some(LOG_FAILED) };
    tokio::select! {
        reset_code = send(&runtime, &request, &mut sender.stream, &backlog) => sender.reset_code = reset_code,
        _ = stopped => {}
    }
}

/// Returns the code of a failure.
async fn send(runtime: &AnyRuntime, request: &LogRequest, stream: &mut SendStream, backlog: &Backlog) -> Option<u32> {
    let mut log = match open(runtime, request).await {
        Ok(log) if request.timestamps => log.with_times(),
        Ok(log) => log,
        Err(error) => {
            tracing::debug!(attempt = %request.attempt, %error, "no log");
            return Some(match error {
                _ if error.is_missing_worker() => NO_WORKER_LOG,
                _ if error.is_missing() => NO_LOG,
                _ => LOG_FAILED,
            });
        }
    };
    while let Some(piece) = log.next().await {
        let piece =
            piece.inspect_err(|error| tracing::warn!(attempt = %request.attempt, %error, "a log was interrupted"));
        let Ok(bytes) = piece else { return Some(LOG_FAILED) };
        let mut rest = &bytes[..];
        while !rest.is_empty() {
            backlog.wait_for_room().await;
            let Ok(written) = stream.write(rest).await else { return Some(LOG_FAILED) };
            backlog.add(written);
            rest = &rest[written..];
        }
    }
    stream.finish().err().map(|_| LOG_FAILED)
}

/// Opens a log. A log to be followed may appear shortly after its attempt was accepted.
async fn open(runtime: &AnyRuntime, request: &LogRequest) -> Result<AnyLog, AnyLogError> {
    let mut tries = if request.follow { TRIES } else { 0 };
    loop {
        match runtime.read_log(request).await {
            Err(_) if tries > 0 => tries -= 1,
            opened => return opened,
        }
        tokio::time::sleep(WAIT).await;
    }
}
