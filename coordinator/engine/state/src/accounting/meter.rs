//! The spending of one user in one pool in the current periods. A meter has the rate at which live attempts spend, so
//! reading it takes no look at them.

use protocol::budget::{DAY_MS, Period, Unit};
use protocol::ids::UnixMs;
use record::Record;

use super::Holding;

const HOUR_MS: u128 = 3_600_000;

/// Thousandths of a GPU, and the same times their prices in thousandths: as a rate, or multiplied by ms.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Record)]
struct Spending {
    gpus: u128,
    cost: u128,
}

impl Spending {
    fn rate_of(holding: &Holding) -> Self {
        let gpus = u128::from(holding.gpu_milli);
        Self { gpus, cost: gpus * u128::from(holding.price_milli.unwrap_or(0)) }
    }

    fn plus(self, other: Self, times: u64) -> Self {
        let add = |sum: u128, each: u128| sum.saturating_add(each.saturating_mul(times.into()));
        Self { gpus: add(self.gpus, other.gpus), cost: add(self.cost, other.cost) }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Record)]
pub(super) struct Meter {
    /// The time up to which the sums count.
    at: UnixMs,
    rate: Spending,
    /// The sums of the periods that contain `at`, in the order of [`Period::ALL`].
    sums: Vec<Spending>,
}

impl Meter {
    fn sum(&self, period: Period, now: UnixMs) -> Spending {
        let start = if self.at.0 / DAY_MS == now.0 / DAY_MS { self.at } else { period.start(now) };
        let earlier = self.sums.get(period as usize).copied().filter(|_| start <= self.at).unwrap_or_default();
        earlier.plus(self.rate, now.0.saturating_sub(start.max(self.at).0))
    }

    /// Returns what was spent in the current period, in thousandths of a unit times ms, so that sums are exact.
    pub(super) fn spent(&self, period: Period, unit: Unit, now: UnixMs) -> u128 {
        let sum = self.sum(period, now);
        if unit == Unit::Cost { sum.cost / 1000 } else { sum.gpus }
    }

    pub(super) fn advance(&mut self, now: UnixMs) {
        let sums = Period::ALL.map(|period| self.sum(period, now));
        self.sums.clear();
        self.sums.extend(sums);
        self.at = now;
    }

    pub(super) fn start(&mut self, holdings: &[Holding]) {
        self.rate = holdings.iter().map(Spending::rate_of).fold(self.rate, |rate, more| rate.plus(more, 1));
    }

    pub(super) fn stop(&mut self, holdings: &[Holding]) {
        for less in holdings.iter().map(Spending::rate_of) {
            self.rate.gpus = self.rate.gpus.saturating_sub(less.gpus);
            self.rate.cost = self.rate.cost.saturating_sub(less.cost);
        }
    }

    pub(super) fn is_unused_since(&self, time: UnixMs) -> bool {
        self.rate.gpus == 0 && self.at < time
    }
}

/// Converts a result of [`Meter::spent`] to thousandths of its unit.
pub(super) fn milli(spent: u128) -> u64 {
    (spent / HOUR_MS).try_into().unwrap_or(u64::MAX)
}
