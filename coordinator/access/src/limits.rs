//! The limits of each user on one replica: token buckets for requests and bytes, and a count of open requests.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Instant;

use crate::config::Limits;
use crate::lock;

/// The seconds' worth of requests and bytes that may come at once.
const BURST_S: f64 = 10.0;
/// The number of accounts above which those without recent use are forgotten.
const MIN_SWEEP: usize = 4_096;

/// A limit that was reached.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Exceeded {
    /// The limit, with its setting.
    pub limit: String,
    /// The time after which a retry can succeed, in seconds.
    pub retry_after_s: u64,
}

/// The usage of all accounts.
pub struct Limiter {
    limits: Limits,
    accounts: Mutex<Accounts>,
}

#[derive(Default)]
struct Accounts {
    by_name: HashMap<String, Usage>,
    sweep_at: usize,
}

/// Requests and bytes are counted in the seconds that they take at the allowed rate.
struct Usage {
    at: Instant,
    requests_s: f64,
    bytes_s: f64,
    open: u32,
}

impl Usage {
    fn advance(&mut self, now: Instant) {
        let passed = now.saturating_duration_since(std::mem::replace(&mut self.at, now)).as_secs_f64();
        (self.requests_s, self.bytes_s) = ((self.requests_s - passed).max(0.0), (self.bytes_s - passed).max(0.0));
    }
}

/// An open request. It counts until this is dropped.
pub struct Permit {
    limiter: Arc<Limiter>,
    account: String,
}

impl Limiter {
    /// Begins without any usage.
    pub fn new(limits: Limits) -> Arc<Self> {
        Arc::new(Self { limits, accounts: Mutex::default() })
    }

    /// Admits a request of an account.
    ///
    /// # Errors
    /// The account has reached a limit.
    pub fn admit(self: &Arc<Self>, account: &str, now: Instant) -> Result<Permit, Exceeded> {
        let Limits { requests_per_second, bytes_per_second, connections, .. } = self.limits;
        let mut accounts = lock(&self.accounts);
        accounts.sweep(now);
        let new = || Usage { at: now, requests_s: 0.0, bytes_s: 0.0, open: 0 };
        let usage = accounts.by_name.entry(account.to_owned()).or_insert_with(new);
        usage.advance(now);
        let exceeded =
            |limit: String, used_s: f64| Err(Exceeded { limit, retry_after_s: (used_s - BURST_S).max(0.0) as u64 + 1 });
        if usage.requests_s >= BURST_S {
            return exceeded(
                format!("{requests_per_second} requests per second (limits.requestsPerSecond)"),
                usage.requests_s,
            );
        }
        if usage.bytes_s >= BURST_S {
            return exceeded(format!("{bytes_per_second} per second (limits.bytesPerSecond)"), usage.bytes_s);
        }
        if usage.open >= connections {
            return exceeded(format!("{connections} open requests, watches and logs (limits.connections)"), 0.0);
        }
        usage.requests_s += 1.0 / f64::from(requests_per_second);
        usage.open += 1;
        Ok(Permit { limiter: self.clone(), account: account.to_owned() })
    }

    /// Returns true if an account has as many open requests as it may.
    pub fn has_no_connection_left(&self, account: &str) -> bool {
        lock(&self.accounts).by_name.get(account).is_some_and(|usage| usage.open >= self.limits.connections)
    }
}

impl Accounts {
    fn sweep(&mut self, now: Instant) {
        if self.by_name.len() >= self.sweep_at.max(MIN_SWEEP) {
            self.by_name.retain(|_, usage| {
                usage.advance(now);
                usage.open > 0 || usage.requests_s > 0.0 || usage.bytes_s > 0.0
            });
            self.sweep_at = 2 * self.by_name.len();
        }
    }
}

impl Permit {
    /// Counts bytes of the request or its response. They delay the account's next requests.
    pub fn count(&self, bytes: u64) {
        let per_second = self.limiter.limits.bytes_per_second.0 as f64 * 1_048_576.0;
        if let Some(usage) = lock(&self.limiter.accounts).by_name.get_mut(&self.account) {
            usage.advance(Instant::now().max(usage.at));
            usage.bytes_s += bytes as f64 / per_second;
        }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        if let Some(usage) = lock(&self.limiter.accounts).by_name.get_mut(&self.account) {
            usage.open -= 1;
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn limits_are_per_account_and_recover() {
        let limiter = Limiter::new(Limits { requests_per_second: 1, connections: 2, ..Limits::default() });
        let now = Instant::now() + Duration::from_secs(60);
        let refused = |account, at| limiter.admit(account, at).err().map(|exceeded| exceeded.retry_after_s);
        assert_eq!((0..20).filter(|_| refused("fast", now).is_none()).count(), 10);
        assert_eq!(refused("fast", now + Duration::from_secs(1)), None);
        let open = [limiter.admit("open", now).unwrap(), limiter.admit("open", now).unwrap()];
        assert_eq!(refused("open", now), Some(1));
        open[0].count(30 * 16 * 1_048_576);
        drop(open);
        assert_eq!((refused("open", now), refused("open", now + Duration::from_secs(21))), (Some(21), None));
    }
}
