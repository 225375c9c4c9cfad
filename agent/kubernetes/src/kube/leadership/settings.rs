//! Settings of the Lease that an agent's replicas share.

use std::path::PathBuf;
use std::time::Duration;

/// The times of the leader election. The defaults are client-go's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeaseTimes {
    /// How long after the Lease's last change a candidate acquires it.
    pub duration: Duration,
    /// How long a leader may act after it sent its last successful renewal.
    pub renew_deadline: Duration,
    /// The time between two renewals.
    pub retry: Duration,
}

impl Default for LeaseTimes {
    fn default() -> Self {
        let seconds = Duration::from_secs;
        Self { duration: seconds(15), renew_deadline: seconds(10), retry: seconds(2) }
    }
}

impl LeaseTimes {
    /// Checks that a leader stops before others may acquire the Lease, with a margin for clocks of
    /// different speed, and that it can try to renew more than once.
    pub fn check(&self) -> Result<(), String> {
        if self.retry.is_zero() || self.renew_deadline < 2 * self.retry {
            return Err("the renew deadline must be at least twice the time between two renewals".to_owned());
        }
        if self.duration.mul_f64(0.9) < self.renew_deadline {
            return Err("the lease duration must be longer than the renew deadline by a tenth at least".to_owned());
        }
        Ok(())
    }

    pub(super) fn duration_ms(&self) -> u64 {
        ms(self.duration)
    }

    pub(super) fn deadline_ms(&self) -> u64 {
        ms(self.renew_deadline)
    }

    /// Returns the time between a leader's deadline and the first moment at which another may lead,
    /// in ms. By then, requests that were on their way have arrived or are dropped.
    pub(super) fn margin_ms(&self) -> u64 {
        self.duration_ms().saturating_sub(self.deadline_ms())
    }

    pub(super) fn retry_ms(&self) -> u64 {
        ms(self.retry)
    }
}

fn ms(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// Returns the name of the Lease that the agent of a cluster uses.
pub fn lease_name(cluster: &str) -> String {
    format!("agent-{cluster}")
}

/// The Lease of one cluster's agent.
#[derive(Debug, Clone)]
pub struct LeaseSettings {
    /// The agent's own namespace, which has the Lease.
    pub namespace: String,
    /// The Lease's name.
    pub name: String,
    /// True if the agent may create that namespace.
    pub make_namespace: bool,
    /// The times of the leader election.
    pub times: LeaseTimes,
    /// The folder in which a leader saves its name, so that its successor there leads sooner after
    /// a crash.
    pub folder: Option<PathBuf>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn check_rejects_unsafe_lease_times() {
        let seconds = Duration::from_secs;
        assert_eq!(LeaseTimes::default().check(), Ok(()));
        let with = |duration, renew_deadline, retry| LeaseTimes {
            duration: seconds(duration),
            renew_deadline: seconds(renew_deadline),
            retry: seconds(retry),
        };
        assert!(with(10, 10, 2).check().is_err());
        assert!(with(15, 3, 2).check().is_err());
        assert!(with(15, 10, 0).check().is_err());
        assert_eq!(with(3, 2, 1).check(), Ok(()));
    }
}
