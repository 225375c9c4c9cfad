//! The lease: the agent's permission to launch. The agent requests it every few seconds and the
//! leader grants it. It counts from the time of the request, so the agent's deadline is always
//! earlier than the coordinator's. Only the monotonic clock is used.

use std::collections::BTreeMap;

use protocol::ids::{MonotonicMs, ReplicaId};

/// Age after which a request can't grant anything, in ms. It is longer than any lease.
const FORGET_AFTER_MS: u64 = 120_000;

/// The lease and the open requests for it.
#[derive(Debug, Default)]
pub(crate) struct Lease {
    next_nonce: u64,
    sent: BTreeMap<u64, (ReplicaId, MonotonicMs)>,
    until: Option<MonotonicMs>,
}

impl Lease {
    /// Creates the state without a lease. `first_nonce` must differ between process lifetimes, so
    /// that no response to an earlier process matches.
    pub fn new(first_nonce: u64) -> Self {
        Self { next_nonce: first_nonce, ..Self::default() }
    }

    /// Records a request to `replica` and returns its nonce.
    pub fn request(&mut self, replica: ReplicaId, now: MonotonicMs) -> u64 {
        self.sent.retain(|_, (_, at)| now.since(*at) < FORGET_AFTER_MS);
        let nonce = self.next_nonce;
        self.next_nonce += 1;
        self.sent.insert(nonce, (replica, now));
        nonce
    }

    /// Extends the lease after a response from `replica`. It lasts `ttl_ms` from the time of the
    /// request; a late response never shortens it. Returns the time of the request, or `None` if no
    /// such request is open.
    pub fn grant(&mut self, replica: ReplicaId, nonce: u64, ttl_ms: u64) -> Option<MonotonicMs> {
        match self.sent.get(&nonce) {
            Some((asked, at)) if *asked == replica => {
                let at = *at;
                self.until = self.until.max(Some(at.plus(ttl_ms)));
                self.sent.remove(&nonce);
                Some(at)
            }
            _ => None,
        }
    }

    /// Drops the open requests of an ended session. They won't be answered.
    pub fn disconnected(&mut self, replica: ReplicaId) {
        self.sent.retain(|_, (asked, _)| *asked != replica);
    }

    /// Returns true if the agent may launch now. The deadline itself is excluded.
    pub fn is_valid(&self, now: MonotonicMs) -> bool {
        self.until.is_some_and(|until| now < until)
    }

    /// Returns the end of the current or last lease.
    pub fn until(&self) -> Option<MonotonicMs> {
        self.until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const R: ReplicaId = ReplicaId(1);

    #[test]
    fn lease_expiry_counts_from_request() {
        let mut lease = Lease::new(7);
        let nonce = lease.request(R, MonotonicMs(1_000));
        assert!(!lease.is_valid(MonotonicMs(1_000)), "asking grants nothing");
        assert!(lease.grant(R, nonce, 500).is_some());
        assert!(lease.is_valid(MonotonicMs(1_499)));
        assert!(!lease.is_valid(MonotonicMs(1_500)));
    }

    #[test]
    fn late_grant_does_not_shorten_lease() {
        let mut lease = Lease::new(0);
        let early = lease.request(R, MonotonicMs(0));
        let late = lease.request(R, MonotonicMs(100));
        assert!(lease.grant(R, late, 500).is_some());
        assert!(lease.grant(R, early, 500).is_some());
        assert_eq!(lease.until(), Some(MonotonicMs(600)));
    }

    #[test]
    fn grant_must_match_outstanding_request() {
        let mut lease = Lease::new(0);
        let nonce = lease.request(R, MonotonicMs(0));
        assert!(lease.grant(ReplicaId(2), nonce, 500).is_none());
        assert!(lease.grant(R, nonce + 1, 500).is_none());
        lease.disconnected(R);
        assert!(lease.grant(R, nonce, 500).is_none(), "an answer of an ended session counts for nothing");
        let again = lease.request(R, MonotonicMs(0));
        assert!(lease.grant(R, again, 500).is_some());
        assert!(lease.grant(R, again, 500_000).is_none(), "an answer counts once");
        assert!(!lease.is_valid(MonotonicMs(500)));
    }
}
