//! Attained service: how much GPU time a workload has had, and how much later in the queue that
//! puts it.
//!
//! Used in pools that serve the least served first (`protocol::pool::QueueOrder`). A workload that
//! has run long is likely to run much longer, and most workloads are short. Letting the short ones
//! go first costs the long ones little, and saves the short ones nearly all of their wait. It needs
//! no estimate (Gu et al., "Tiresias: A GPU Cluster Manager for Distributed Deep Learning", NSDI
//! 2019, which also counts GPU time in coarse steps, so that two long workloads do not take turns
//! forever).
//!
//! Unlike there, waiting is bounded by arrival: for each hour of its step a workload is [`DELAY`]
//! hours later in the queue. So it is overtaken only by workloads that are submitted in that time.

use protocol::control::GroupPlacement;
use protocol::ids::UnixMs;
use protocol::placement::members;
use protocol::pool::{PoolSpec, QueueOrder};
use protocol::resources::Resources;
use protocol::workload::GroupNeed;

use super::pools::Pools;
use super::{Attempt, Workload};

/// The first step, in GPU-ms: less than an hour of one GPU counts as nothing.
const FIRST_STEP: u64 = 3_600_000;
/// Each step is this many times the one before.
const STEP_FACTOR: u64 = 4;
/// How much later a workload is in the queue, in ms for each GPU-ms of its step.
const DELAY: u64 = 10;

/// How long an attempt runs before it gives way to others of its pool, in ms. Large gangs reach a
/// step in minutes, and one that ends so soon has achieved little.
const QUANTUM_MS: u64 = 1_800_000;

/// Returns how much members hold: thousandths of a GPU, or of a core if they hold no GPUs.
pub fn size(placement: &[GroupPlacement]) -> u64 {
    size_of_members(placement.iter().map(|group| (&group.each, members(group))))
}

/// Returns how much a gang will hold, in the same unit.
pub fn size_of_gang(gang: &[GroupNeed]) -> u64 {
    size_of_members(gang.iter().map(|group| (&group.each, group.count)))
}

/// Returns the same for the sum of all members.
pub(crate) fn size_of(total: &Resources) -> u64 {
    size_of_members(std::iter::once((total, 1)))
}

fn size_of_members<'a>(groups: impl Iterator<Item = (&'a Resources, u32)>) -> u64 {
    let (gpus, cores) = groups.fold((0u64, 0u64), |(gpus, cores), (each, members)| {
        let all = each.times(u64::from(members));
        (gpus.saturating_add(all.gpu_milli), cores.saturating_add(all.cpu_milli))
    });
    if gpus > 0 { gpus } else { cores }
}

fn gpu_ms(size: u64, ms: u64) -> u64 {
    u64::try_from(u128::from(size) * u128::from(ms) / 1000).unwrap_or(u64::MAX)
}

/// Returns the service that an attempt has attained since it began to run or changed its size, in
/// GPU-ms; in core-ms if it has no GPUs.
pub(crate) fn attained_by(attempt: &Attempt, now: UnixMs) -> u64 {
    let since = attempt.sized_at().map_or(0, |since| now.0.saturating_sub(since.0));
    gpu_ms(size(&attempt.placement), since)
}

/// Returns the step of a service in GPU-ms: the largest of 0 and 1, 4, 16, … GPU-hours that it
/// reaches.
pub fn step(service: u64) -> u64 {
    let steps = std::iter::successors(Some(FIRST_STEP), |step| step.checked_mul(STEP_FACTOR));
    steps.take_while(|step| *step <= service).last().unwrap_or(0)
}

impl Workload {
    /// Returns the service that it has attained, in GPU-ms; in core-ms if it has no GPUs.
    pub fn attained_service(&self, now: UnixMs) -> u64 {
        self.served.saturating_add(self.live_attempt().map_or(0, |attempt| attained_by(attempt, now)))
    }

    /// Returns its expected length, in GPU-ms: the rest of what it declares. If it declares
    /// nothing, or has exceeded that, its attained service is the best estimate.
    pub fn length(&self, now: UnixMs) -> u64 {
        let attained = self.attained_service(now);
        let declared = self.spec.expected_duration.map(|d| gpu_ms(size_of_gang(&self.spec.gang()), d.0));
        declared.filter(|all| *all > attained).map_or(attained, |all| all - attained)
    }

    /// Returns when a running attempt has had its quantum, or else reaches its next step.
    pub fn next_step_at(&self, attempt: &Attempt, now: UnixMs) -> Option<UnixMs> {
        let quantum_end = attempt.running_at?.plus(QUANTUM_MS);
        if quantum_end > now {
            return Some(quantum_end);
        }
        let attained = self.attained_service(now);
        let missing = step(attained).checked_mul(STEP_FACTOR)?.max(FIRST_STEP) - attained;
        Some(now.plus(missing.saturating_mul(1_000).div_ceil(size(&attempt.placement).max(1))))
    }

    /// Returns by how much its service delays it in its pool's queue, in ms.
    pub(crate) fn queue_delay(&self, pools: &Pools, now: UnixMs) -> u64 {
        pools.spec(&self.pool).map_or(0, |pool| self.delay_in(pool, now))
    }

    fn delay_in(&self, pool: &PoolSpec, now: UnixMs) -> u64 {
        match pool.order {
            QueueOrder::Submitted | QueueOrder::FairShare => 0,
            QueueOrder::LeastServed => step(self.length(now)).saturating_mul(DELAY),
        }
    }

    /// Returns whether it may be preempted for a waiting workload of its pool: it has run for a
    /// while, is longer by a step, and is behind the other in the queue for that.
    pub(crate) fn gives_way_to(&self, by: &Workload, pool: &PoolSpec, now: UnixMs) -> bool {
        let place = |w: &Workload| (w.submitted_at.0.saturating_add(w.delay_in(pool, now)), w.order);
        let since = || self.live_attempt().and_then(|attempt| attempt.running_at);
        pool.order == QueueOrder::LeastServed
            && since().is_none_or(|since| now.0.saturating_sub(since.0) >= QUANTUM_MS)
            && self.spec.priority <= by.spec.priority
            && step(self.length(now)) > step(by.length(now))
            && place(self) > place(by)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_grow_fourfold_from_an_hour() {
        let hour = FIRST_STEP;
        assert_eq!([0, hour - 1, hour, 4 * hour - 1, 4 * hour].map(step), [0, 0, hour, hour, 4 * hour]);
        assert_eq!(step(u64::MAX) % hour, 0);
    }

    #[test]
    fn service_counts_gpus_or_else_cores() {
        let each = |gpu_milli| Resources { cpu_milli: 2000, memory_mib: 1, gpu_milli };
        let (gpus, cores) = (each(500), each(0));
        assert_eq!(gpu_ms(size_of_members([(&gpus, 4), (&cores, 1), (&gpus, 1)].into_iter()), 1000), 2500);
        assert_eq!(gpu_ms(size_of_members([(&cores, 2)].into_iter()), 1000), 4000);
        assert_eq!(gpu_ms(u64::MAX, u64::MAX), u64::MAX);
    }
}
