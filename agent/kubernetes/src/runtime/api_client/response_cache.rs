//! Shares responses of the API server among requests that are sent at about the same time.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tokio::sync::{OwnedRwLockWriteGuard, RwLock};
use tokio::time::Instant;

/// A response is used for this many times as long as it took: the controllers of a slow API server
/// are slow as well, and more requests would slow it down further.
pub(crate) const AGE_FACTOR: u32 = 10;

/// Recent responses by request.
pub(crate) struct ResponseCache<K, V> {
    min_age: Duration,
    max_age: Duration,
    responses: Mutex<BTreeMap<K, CachedResponse<V>>>,
    /// Locks that are held while a request is in flight.
    in_flight: Mutex<BTreeMap<K, Arc<RwLock<()>>>>,
}

struct CachedResponse<V> {
    expires: Instant,
    value: V,
}

/// Held while a request is in flight, so that others wait for its response. `None` for those who
/// waited in vain: they all send the request at once.
type InFlight = Option<OwnedRwLockWriteGuard<()>>;

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no holder of this lock panics")
}

impl<K: Ord + Clone, V: Clone> ResponseCache<K, V> {
    /// Creates a cache whose responses are used for a time between these two, counted from the
    /// request.
    pub(crate) fn new(min_age: Duration, max_age: Duration) -> Self {
        Self { min_age, max_age, responses: Mutex::default(), in_flight: Mutex::default() }
    }

    /// Returns a recent response, or sends the request once `permit` is acquired. `None` is not
    /// cached.
    pub(crate) async fn get_or_send<P, E, F>(
        &self,
        key: &K,
        permit: impl Future<Output = P>,
        request: impl FnOnce(P) -> F,
    ) -> Result<Option<V>, E>
    where
        F: Future<Output = Result<Option<V>, E>>,
    {
        let (permit, _in_flight) = match self.find(key, permit).await {
            Ok(value) => return Ok(Some(value)),
            Err(missing) => missing,
        };
        let sent = Instant::now();
        let response = request(permit).await?;
        if let Some(value) = &response {
            self.insert(key.clone(), value.clone(), sent, Instant::now());
        }
        Ok(response)
    }

    fn get(&self, key: &K) -> Option<V> {
        let now = Instant::now();
        lock(&self.responses).get(key).filter(|cached| now < cached.expires).map(|cached| cached.value.clone())
    }

    /// Returns a recent response, also one that comes while this waits. Otherwise the caller has to
    /// send the request.
    async fn find<P>(&self, key: &K, permit: impl Future<Output = P>) -> Result<V, (P, InFlight)> {
        if let Some(value) = self.get(key) {
            return Ok(value);
        }
        let request = {
            let mut all = lock(&self.in_flight);
            all.retain(|_, request| Arc::strong_count(request) > 1);
            all.entry(key.clone()).or_default().clone()
        };
        let first = request.clone().try_write_owned().ok();
        if first.is_none() {
            drop(request.read().await);
            if let Some(value) = self.get(key) {
                return Ok(value);
            }
        }
        let permit = permit.await;
        // Another one that waited in vain may have got its permit and a response earlier.
        self.get(key).ok_or((permit, first))
    }

    /// Stores a response, and drops expired ones.
    fn insert(&self, key: K, value: V, sent: Instant, received: Instant) {
        let age = (AGE_FACTOR * received.duration_since(sent)).clamp(self.min_age, self.max_age);
        let mut responses = lock(&self.responses);
        responses.retain(|_, cached| received < cached.expires);
        responses.insert(key, CachedResponse { expires: sent + age, value });
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    const MIN_AGE: Duration = Duration::from_secs(1);
    const MAX_AGE: Duration = Duration::from_secs(30);

    fn cache() -> ResponseCache<u8, ()> {
        ResponseCache::new(MIN_AGE, MAX_AGE)
    }

    /// Returns whether a response is still used that was requested so long ago and took so long.
    fn is_used(ago: Duration, took: Duration) -> bool {
        let cache = cache();
        let sent = Instant::now() - ago;
        cache.insert(1, (), sent, sent + took);
        cache.get(&1).is_some()
    }

    #[test]
    fn cache_lifetime_scales_with_latency() {
        assert!(is_used(MIN_AGE / 2, Duration::ZERO) && !is_used(MIN_AGE, Duration::ZERO));
        assert!(is_used(MIN_AGE * 15, MIN_AGE * 2) && !is_used(MIN_AGE * 20, MIN_AGE * 2));
        assert!(!is_used(MAX_AGE, MAX_AGE / 2));
    }

    #[test]
    fn insert_evicts_expired_responses() {
        let cache = cache();
        let now = Instant::now();
        cache.insert(1, (), now - MIN_AGE, now - MIN_AGE);
        cache.insert(2, (), now, now);
        assert_eq!(lock(&cache.responses).len(), 1);
    }

    /// Stores a response that took no time.
    fn respond(cache: &ResponseCache<u8, ()>) {
        cache.insert(1, (), Instant::now(), Instant::now());
    }

    #[tokio::test]
    async fn concurrent_lookups_share_one_request() {
        let cache = cache();
        let ((), first) = cache.find(&1, async {}).await.unwrap_err();
        assert!(first.is_some());
        assert!(cache.find(&2, async {}).await.is_err(), "that is another request");
        let response = async {
            tokio::task::yield_now().await;
            respond(&cache);
            drop(first);
        };
        let (second, third, ()) = tokio::join!(cache.find(&1, async {}), cache.find(&1, async {}), response);
        assert!(second.is_ok() && third.is_ok());
    }

    #[tokio::test]
    async fn response_cached_while_waiting_avoids_request() {
        let cache = cache();
        assert!(cache.find(&1, async { respond(&cache) }).await.is_ok());
    }

    #[tokio::test]
    async fn failed_request_releases_all_waiters() {
        let cache = cache();
        let ((), first) = cache.find(&1, async {}).await.unwrap_err();
        let error = async {
            tokio::task::yield_now().await;
            drop(first);
        };
        let (second, third, ()) = tokio::join!(cache.find(&1, async {}), cache.find(&1, async {}), error);
        assert!(second.is_err() && third.is_err());
    }
}
