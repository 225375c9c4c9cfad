//! Sends the logs that coordinators request, each on a stream of its own.

use std::time::Duration;

use protocol::control::{LogRequest, NO_LOG, NO_WORKER_LOG};
use quinn::{SendStream, VarInt};

use crate::runtime::any::{AnyLog, AnyLogError, AnyRuntime};

/// How often, and at which interval, a followed log is looked for before it exists.
const TRIES: u32 = 100;
const WAIT: Duration = Duration::from_millis(100);
/// The code with which a stream is reset if its log may exist, but can't be read.
const LOG_FAILED: u32 = 1;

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
pub(super) async fn serve(runtime: AnyRuntime, request: LogRequest, stream: SendStream) {
    let stopped = stream.stopped();
    let mut sender = LogSender { stream, reset_code: Some(LOG_FAILED) };
    tokio::select! {
        reset_code = send(&runtime, &request, &mut sender.stream) => sender.reset_code = reset_code,
        _ = stopped => {}
    }
}

/// Returns the code of a failure.
async fn send(runtime: &AnyRuntime, request: &LogRequest, stream: &mut SendStream) -> Option<u32> {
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
        if stream.write_chunk(bytes).await.is_err() {
            return Some(LOG_FAILED);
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
