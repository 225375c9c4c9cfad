//! The tracing span of an attempt.

use protocol::control::LaunchOrder;
use protocol::ids::AttemptId;
use tracing::Span;
use tracing::field::display;

/// Returns the span for an attempt's task. Its level is that of errors, so that every log line that passes the filter
/// names the workload, even one from a library.
pub fn of_attempt(attempt: AttemptId, order: Option<&LaunchOrder>) -> Span {
    let workload = order.map(|order| display(&order.key));
    tracing::error_span!(parent: None, "attempt", id = %attempt, workload)
}
