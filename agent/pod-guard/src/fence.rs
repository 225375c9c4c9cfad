//! The deadline of an attempt that has to end itself when its cluster is cut off.
//!
//! The guard repeatedly asks for permission, by way of the agent. Nothing starts before the first
//! permission, and the attempt ends once the last one has expired. A permission counts from when
//! the guard *asked* for it, so it expires before the coordinator expects that.
//!
//! Pure: all times are inputs, in ms of a clock that includes the time for which the machine is
//! suspended.

/// The time between two requests, in ms. A quarter of the attempt's time limit, if that is less.
const ASK_EVERY_MS: u64 = 5_000;
/// The same before the first permission.
const ASK_FIRST_EVERY_MS: u64 = 1_000;

/// The time between SIGTERM and SIGKILL for an attempt whose permission has expired, in ms. The
/// coordinator waits longer.
pub const GRACE_MS: u64 = 10_000;

/// The guard's permission to run the attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Permission {
    /// There has been no permission yet: nothing may start.
    NotYet,
    /// The attempt may run.
    Granted,
    /// The permission has expired, or none came in time: the attempt has to end.
    Over,
}

/// The deadline of an attempt.
#[derive(Debug)]
pub struct Fence {
    limit_ms: u64,
    created: u64,
    until: Option<u64>,
    asked: Option<u64>,
}

impl Fence {
    /// Returns the deadline of an attempt that runs for `limit_ms` at most without a new
    /// permission. If the first one doesn't come within that time, the attempt never starts.
    pub fn new(limit_ms: u64, now: u64) -> Self {
        Self { limit_ms, created: now, until: None, asked: None }
    }

    /// True if a request is due, which then counts as sent. `now` identifies it: the response
    /// repeats it.
    pub fn request_due(&mut self, now: u64) -> bool {
        let due = self.asked.is_none_or(|asked| now >= asked.saturating_add(self.interval()));
        if due {
            self.asked = Some(now);
        }
        due
    }

    fn interval(&self) -> u64 {
        let interval = if self.until.is_some() { ASK_EVERY_MS } else { ASK_FIRST_EVERY_MS };
        interval.min(self.limit_ms / 4)
    }

    /// Returns the time of the last request.
    pub fn asked(&self) -> Option<u64> {
        self.asked
    }

    /// Takes a permission of `ttl_ms` in response to the request made at `asked`. It never lasts
    /// longer than the attempt's limit, and a late response never shortens a newer one. Responses
    /// to requests that were not made are ignored.
    pub fn grant(&mut self, asked: u64, ttl_ms: u64) {
        if asked >= self.created && self.asked.is_some_and(|last| asked <= last) {
            self.until = self.until.max(Some(asked.saturating_add(ttl_ms.min(self.limit_ms))));
        }
    }

    /// Returns the permission at this time. At the deadline itself it has expired.
    pub fn permission(&self, now: u64) -> Permission {
        match self.until {
            Some(until) if now < until => Permission::Granted,
            None if now < self.created.saturating_add(self.limit_ms) => Permission::NotYet,
            _ => Permission::Over,
        }
    }

    /// Returns the time of the next request or of the deadline, whichever is first.
    pub fn next(&self) -> u64 {
        let ask = self.asked.map_or(self.created, |asked| asked.saturating_add(self.interval()));
        ask.min(self.deadline())
    }

    /// Returns the time for SIGKILL. The coordinator counts the grace period from the deadline, so a
    /// guard that notices the expiry late must not extend it.
    pub fn grace_end(&self) -> u64 {
        self.deadline().saturating_add(GRACE_MS)
    }

    fn deadline(&self) -> u64 {
        self.until.unwrap_or_else(|| self.created.saturating_add(self.limit_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn permission_needs_grant_and_counts_from_request() {
        let mut fence = Fence::new(60_000, 1_000);
        assert_eq!(fence.permission(1_000), Permission::NotYet);
        assert!(fence.request_due(1_000) && !fence.request_due(1_999), "one question at a time");
        fence.grant(1_000, 50_000);
        assert_eq!(fence.permission(50_999), Permission::Granted);
        assert_eq!(fence.permission(51_000), Permission::Over);
        assert_eq!(fence.grace_end(), 61_000);
    }

    #[test]
    fn unsolicited_grant_is_ignored() {
        let mut fence = Fence::new(60_000, 1_000);
        fence.grant(2_000, 50_000);
        assert!(fence.request_due(3_000));
        fence.grant(999, 50_000);
        fence.grant(3_001, 50_000);
        assert_eq!(fence.permission(3_002), Permission::NotYet);
    }

    #[test]
    fn permission_is_capped_and_never_shortened() {
        let mut fence = Fence::new(60_000, 0);
        assert!(fence.request_due(0) && fence.request_due(4_000));
        fence.grant(4_000, 900_000);
        fence.grant(0, 60_000);
        assert_eq!((fence.permission(63_999), fence.permission(64_000)), (Permission::Granted, Permission::Over));
    }

    #[test]
    fn fence_expires_without_first_grant() {
        let fence = Fence::new(60_000, 1_000);
        assert_eq!((fence.permission(60_999), fence.permission(61_000)), (Permission::NotYet, Permission::Over));
    }

    #[test]
    fn next_wakeup_is_earliest_deadline() {
        let mut fence = Fence::new(60_000, 1_000);
        assert_eq!(fence.next(), 1_000);
        fence.request_due(1_000);
        assert_eq!(fence.next(), 1_000 + ASK_FIRST_EVERY_MS);
        fence.grant(1_000, 3_000);
        assert_eq!(fence.next(), 4_000, "the end comes before the next question");
    }
}
