//! Limits the requests that are in flight at once.
//!
//! An overloaded API server delays everybody's responses, including those to the renewals of the
//! agent's own Lease, without which the agent must exit. That happened with 2,000 workloads on
//! 1,000 nodes. So the limit shrinks while responses are slow, and grows again once they are fast.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The highest limit. With about this many requests in flight an API server creates the most
/// objects per second; more would only queue there, each with a connection.
const MAX: usize = 64;
/// The lowest limit. It still makes good use of an API server that is slow for another reason, such
/// as an admission webhook.
const MIN: usize = 16;
/// A response that takes longer lowers the limit by one.
const SLOW: Duration = Duration::from_secs(1);
/// A response that takes less raises the limit by one.
const FAST: Duration = Duration::from_millis(250);

/// A limit on the requests in flight. All clones share it.
#[derive(Clone)]
pub(crate) struct RequestLimit {
    free: Arc<Semaphore>,
    limit: Arc<AtomicUsize>,
}

/// The permission to send one request, returned when it is dropped.
pub(crate) struct RequestPermit {
    permit: OwnedSemaphorePermit,
    limit: RequestLimit,
}

impl RequestLimit {
    pub(crate) fn new() -> Self {
        Self { free: Arc::new(Semaphore::new(MAX)), limit: Arc::new(AtomicUsize::new(MAX)) }
    }

    /// Waits until another request may be sent.
    pub(crate) async fn acquire(&self) -> RequestPermit {
        let permit = self.free.clone().acquire_owned().await.expect("the semaphore is never closed");
        RequestPermit { permit, limit: self.clone() }
    }

    /// Returns whether the limit changed.
    fn update(&self, change: impl Fn(usize) -> Option<usize>) -> bool {
        self.limit.fetch_update(Ordering::Relaxed, Ordering::Relaxed, change).is_ok()
    }
}

impl RequestPermit {
    /// Returns the permit, and adjusts the limit to the time that the request took.
    pub(crate) fn release(self, took: Duration) {
        let RequestPermit { permit, limit } = self;
        if took > SLOW && limit.update(|limit| (limit > MIN).then(|| limit - 1)) {
            permit.forget();
        } else if took < FAST && limit.update(|limit| (limit < MAX).then(|| limit + 1)) {
            limit.free.add_permits(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn take(limit: &RequestLimit, times: usize, took: Duration) {
        for _ in 0..times {
            limit.acquire().await.release(took);
        }
    }

    #[tokio::test]
    async fn request_limit_adapts_to_latency() {
        let limit = RequestLimit::new();
        take(&limit, 10, SLOW * 2).await;
        assert_eq!(limit.free.available_permits(), MAX - 10);
        take(&limit, 200, SLOW * 2).await;
        assert_eq!(limit.free.available_permits(), MIN);
        take(&limit, 200, (FAST + SLOW) / 2).await;
        assert_eq!(limit.free.available_permits(), MIN, "neither slow nor fast");
        take(&limit, 200, FAST / 2).await;
        assert_eq!(limit.free.available_permits(), MAX);
        drop(limit.acquire().await);
        assert_eq!(limit.free.available_permits(), MAX, "an unused permit is returned");
    }
}
