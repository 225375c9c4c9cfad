//! The sums of one group. Those from the accounts are integers, so their order does not matter.

use engine::accounting::{End, Row};
use protocol::api::history::Usage;

/// Thousandths of a GPU times ms in a GPU-hour.
const GPU_HOUR: f64 = 3.6e9;

/// Amounts are in thousandths of a GPU times ms.
#[derive(Default)]
pub(super) struct Totals {
    held: u128,
    preempted: u128,
    failed: u128,
    unpriced: u128,
    /// Also times the price in thousandths.
    cost: u128,
    unsized_ms: u64,
    active: f64,
    idle: f64,
    waits_ms: Vec<u64>,
}

impl Totals {
    pub fn add_interval(&mut self, row: &Row, ms: u64, end: End, waited_ms: Option<u64>) {
        self.waits_ms.extend(waited_ms);
        let Some(gpu_milli) = row.gpu_milli else { return self.unsized_ms += ms };
        let held = u128::from(gpu_milli) * u128::from(ms);
        self.held += held;
        match end {
            End::Preempted => self.preempted += held,
            End::Failed => self.failed += held,
            End::Continues | End::Finished => {}
        }
        match row.price_milli {
            Some(price) => self.cost = self.cost.saturating_add(held.saturating_mul(price.into())),
            None => self.unpriced += held,
        }
    }

    pub fn add_activity(&mut self, active: f64, idle: f64) {
        self.active += active;
        self.idle += idle;
    }

    /// A sample stands for some seconds, which may reach beyond the start or the end of an attempt.
    pub fn limit_activity(&mut self) {
        let excess = (self.active + self.idle) / self.held as f64;
        if excess > 1.0 {
            self.active /= excess;
            self.idle /= excess;
        }
    }

    pub fn add(&mut self, other: &Self) {
        self.held += other.held;
        self.preempted += other.preempted;
        self.failed += other.failed;
        self.unpriced += other.unpriced;
        self.cost = self.cost.saturating_add(other.cost);
        self.unsized_ms += other.unsized_ms;
        self.add_activity(other.active, other.idle);
        self.waits_ms.extend(&other.waits_ms);
    }

    /// Returns a percentile of the waits by the nearest rank, in seconds.
    fn wait(&mut self, percent: usize) -> Option<f64> {
        let rank = (self.waits_ms.len() * percent).div_ceil(100).checked_sub(1)?;
        Some(*self.waits_ms.select_nth_unstable(rank).1 as f64 / 1000.0)
    }

    pub fn usage(mut self) -> Usage {
        // Six decimals resolve 4 ms of one GPU, and hide the noise of floating-point sums.
        let hours = |amount: f64| (amount / GPU_HOUR * 1e6).round() / 1e6;
        let is_measured = self.active + self.idle > 0.0;
        Usage {
            gpu_hours: hours(self.held as f64),
            active_gpu_hours: is_measured.then(|| hours(self.active)),
            idle_gpu_hours: is_measured.then(|| hours(self.idle)),
            unmeasured_gpu_hours: hours((self.held as f64 - self.active - self.idle).max(0.0)),
            preempted_gpu_hours: hours(self.preempted as f64),
            failed_gpu_hours: hours(self.failed as f64),
            cost: (self.unpriced < self.held).then(|| hours(self.cost as f64 / 1000.0)),
            unpriced_gpu_hours: hours(self.unpriced as f64),
            starts: self.waits_ms.len() as u64,
            wait_p50_seconds: self.wait(50),
            wait_p95_seconds: self.wait(95),
            unsized_attempt_hours: hours(self.unsized_ms as f64 * 1000.0),
        }
    }
}
