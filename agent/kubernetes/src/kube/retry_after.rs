//! Passes the header `Retry-After` on to the sender of a request. `kube`'s errors don't have it.

use std::cell::Cell;
use std::time::Duration;

use http::HeaderMap;

/// The longest delay that is respected. It is the longest that API Priority and Fairness asks for.
const LONGEST: Duration = Duration::from_secs(32);

tokio::task_local! {
    static ASKED: Cell<Option<Duration>>;
}

/// Returns the delay that a response asks for.
pub(super) fn of(headers: &HeaderMap) -> Option<Duration> {
    let seconds = headers.get(http::header::RETRY_AFTER)?.to_str().ok()?.trim().parse().ok()?;
    Some(Duration::from_secs(seconds))
}

/// Notes the delay that a response asks for, if [`with_retry_after`] waits for it.
pub(super) fn note(headers: &HeaderMap) {
    let _ = ASKED.try_with(|asked| asked.set(of(headers)));
}

/// Returns the result of a request, and how long the server wants to be left alone.
pub(crate) async fn with_retry_after<T>(request: impl Future<Output = T>) -> (T, Option<Duration>) {
    let observed = async { (request.await, ASKED.with(Cell::get).map(|asked| asked.min(LONGEST))) };
    ASKED.scope(Cell::new(None), observed).await
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn retry_after_is_parsed_and_capped() {
        for (header, seconds) in [("8", Some(8)), ("3600", Some(32)), ("soon", None)] {
            let headers = HeaderMap::from_iter([(http::header::RETRY_AFTER, header.parse().unwrap())]);
            let ((), asked) = with_retry_after(async { note(&headers) }).await;
            assert_eq!(asked, seconds.map(Duration::from_secs));
        }
    }
}
