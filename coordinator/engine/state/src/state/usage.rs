//! The usage and demand of each pool. It is derived from the workloads, updated with
//! them, and never stored.

use std::cell::LazyCell;
use std::collections::BTreeMap;

use imbl::OrdMap;
use protocol::control::GroupPlacement;
use protocol::ids::PoolName;
use protocol::placement::members;
use protocol::pool::{Amounts, Resource};
use protocol::resources::Resources;
use protocol::sku::Sku;
use protocol::workload::{GroupNeed, Preemptible};

use crate::state::tasks::Backlog;
use crate::state::{QueueEntry, QueueKey, Tenant, Workload};

/// The usage and demand of one pool.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Usage {
    /// The queued workloads, in order.
    pub queue: OrdMap<QueueKey, QueueEntry>,
    /// Resources that queued gangs need, except those that wait for dependencies.
    pub pending: Amounts,
    /// Resources that live attempts hold.
    pub held: Amounts,
    /// The part of `held` that is being given up.
    pub(crate) ending: Amounts,
    /// Resources that the live attempts of each user hold.
    pub by_user: OrdMap<Tenant, Resources>,
    /// Resources that live attempts hold and that can't be preempted.
    pub non_preemptible: Amounts,
    /// The number of workloads that have not ended.
    pub live: u64,
    /// The number of parents and schedules among `live`.
    pub delegating: u64,
    /// The tasks of each parent that wait for capacity, by the position of the last one that is queued.
    backlogs: OrdMap<QueueKey, Backlog>,
    /// The sum of those that are not queued yet.
    waiting_tasks: u64,
}

/// The tasks of parents that are ahead of a position in the queue.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TasksAhead {
    /// All of them.
    pub all: u64,
    /// The tasks that are not queued yet.
    pub waiting: u64,
}

/// Usage by pool. Pools whose workloads have all ended have no entry.
pub(crate) type UsageByPool = BTreeMap<PoolName, Usage>;

/// Passes what some members use to a function, resource by resource.
fn count(each: &Resources, members: u32, model: Option<&Sku>, mut to: impl FnMut(Resource, u64)) {
    let all = each.times(members.into());
    to(Resource::Cpu, all.cpu_milli);
    to(Resource::Memory, all.memory_mib);
    to(Resource::Gpu, all.gpu_milli);
    if let Some(model) = model {
        to(Resource::Model(model.clone()), all.gpu_milli);
    }
}

/// Returns the local disk that each member of a group requests, in MiB.
fn disk_of(group: &GroupNeed) -> u64 {
    let rules = group.constraints.as_ref().and_then(|constraints| constraints.rules.as_ref());
    rules.and_then(|rules| rules.resources.get("ephemeral-storage")).map_or(0, |bytes| bytes.div_ceil(1 << 20))
}

fn count_needed(group: &GroupNeed, mut to: impl FnMut(Resource, u64)) {
    to(Resource::Disk, disk_of(group).saturating_mul(group.count.into()));
    count(&group.each, group.count, group.skus.first().filter(|_| group.skus.len() == 1), to);
}

/// Calls `to` with the amount of each resource that so many members of a placed group hold.
pub fn count_placed(group: &GroupPlacement, members: u32, to: impl FnMut(Resource, u64)) {
    count(&group.each, members, group.sku.as_ref(), to);
}

/// Returns what a gang needs. A group that accepts several GPU models, or any, counts as `gpu` but
/// as no model, because its model is not known yet.
pub fn needs(gang: &[GroupNeed]) -> Amounts {
    let mut sum = Amounts::default();
    gang.iter().for_each(|group| count_needed(group, |resource, amount| sum.add(resource, amount)));
    sum
}

/// Returns what placed groups hold.
pub fn holds<'a>(placement: impl IntoIterator<Item = &'a GroupPlacement>) -> Amounts {
    let mut sum = Amounts::default();
    for group in placement {
        count_placed(group, members(group), |resource, amount| sum.add(resource, amount));
    }
    sum
}

impl Workload {
    /// Returns what its placed groups hold, with the local disk that only its specification tells.
    pub fn holds<'a>(&self, placement: impl IntoIterator<Item = &'a GroupPlacement>) -> Amounts {
        let placement = Vec::from_iter(placement);
        let mut sum = holds(placement.iter().copied());
        sum.add(Resource::Disk, self.disk_of(placement));
        sum
    }

    fn disk_of<'a>(&self, placement: impl IntoIterator<Item = &'a GroupPlacement>) -> u64 {
        if self.spec.manifest.is_none() && self.spec.pod_template.is_none() {
            return 0;
        }
        let gang = LazyCell::new(|| self.spec.gang());
        let of_group = |placed: &GroupPlacement| {
            let each = gang.iter().find(|group| group.name == placed.group).map_or(0, disk_of);
            each.saturating_mul(members(placed).into())
        };
        placement.into_iter().map(of_group).fold(0, u64::saturating_add)
    }
}

/// Returns true if placed groups hold any of a resource.
pub fn holds_any(placement: &[GroupPlacement], resource: &Resource) -> bool {
    placement.iter().filter(|group| members(group) > 0).any(|group| match resource {
        Resource::Cpu => group.each.cpu_milli > 0,
        Resource::Memory => group.each.memory_mib > 0,
        // A placement does not tell.
        Resource::Disk => true,
        Resource::Gpu => group.each.gpu_milli > 0,
        Resource::Model(sku) => group.each.gpu_milli > 0 && group.sku.as_ref() == Some(sku),
    })
}

/// Returns the requests of all placed members.
pub fn total<'a>(placement: impl IntoIterator<Item = &'a GroupPlacement>) -> Resources {
    placement.into_iter().fold(Resources::ZERO, |sum, group| sum + group.each.times(members(group).into()))
}

impl Usage {
    /// Returns the number of queued workloads, and of the tasks that will join them.
    pub fn full_queue_length(&self) -> u64 {
        self.queue.len() as u64 + self.waiting_tasks
    }

    /// Counts the tasks of the parents that are entirely ahead of a position.
    pub fn tasks_ahead(&self, position: QueueKey) -> TasksAhead {
        self.backlogs.range(..position).fold(TasksAhead::default(), |sum, (_, backlog)| TasksAhead {
            all: sum.all + u64::from(backlog.queued + backlog.waiting),
            waiting: sum.waiting + u64::from(backlog.waiting),
        })
    }

    /// Changes the sum of a workload's user by what its live attempt holds.
    fn update_user(&mut self, workload: &Workload, change: impl Fn(Resources, Resources) -> Resources) {
        let Some(attempt) = workload.live_attempt() else { return };
        let user = Tenant::of(workload);
        match change(self.by_user.get(&user).copied().unwrap_or_default(), total(attempt.held())) {
            Resources::ZERO => self.by_user.remove(&user),
            sum => self.by_user.insert(user, sum),
        };
    }

    /// Changes each sum by what a workload contributes to it.
    fn update(&mut self, workload: &Workload, change: impl Fn(&mut Amounts, Resource, u64)) {
        // A workload that waits for dependencies requests nothing yet.
        if (workload.is_in_queue() || workload.tasks.is_some()) && !workload.is_dependent() {
            for group in workload.tasks.as_ref().map_or_else(|| workload.gang(), |tasks| tasks.waiting_demand()) {
                count_needed(&group, |resource, amount| change(&mut self.pending, resource, amount));
            }
        }
        let Some(attempt) = workload.live_attempt() else { return };
        change(&mut self.held, Resource::Disk, workload.disk_of(attempt.held()));
        change(&mut self.ending, Resource::Disk, workload.disk_of(attempt.ending()));
        for group in attempt.held() {
            count_placed(group, members(group), |resource, amount| change(&mut self.held, resource, amount));
        }
        for group in attempt.ending() {
            count_placed(group, members(group), |resource, amount| change(&mut self.ending, resource, amount));
        }
        for group in attempt.placement.iter().filter(|_| workload.spec.preemptible == Preemptible::No) {
            // Members beyond the minimum can always be preempted.
            let protected = members(group).min(workload.min_members(&group.group));
            count_placed(group, protected, |resource, amount| change(&mut self.non_preemptible, resource, amount));
        }
    }
}

/// Adds a workload to the usage of its pool.
pub(crate) fn add_workload(all: &mut UsageByPool, workload: &Workload) {
    if workload.phase.is_terminal() {
        return;
    }
    let usage = all.entry(workload.pool.clone()).or_default();
    usage.live += 1;
    usage.delegating += u64::from(workload.delegates());
    if let Some((position, backlog)) = workload.backlog() {
        usage.backlogs.insert(position, backlog);
        usage.waiting_tasks += u64::from(backlog.waiting);
    }
    usage.update(workload, Amounts::add);
    usage.update_user(workload, |sum, held| sum + held);
}

/// Removes a workload from the usage of its pool. It must not have changed since it was added.
pub(crate) fn remove_workload(all: &mut UsageByPool, workload: &Workload) {
    if workload.phase.is_terminal() {
        return;
    }
    let Some(usage) = all.get_mut(&workload.pool) else { return };
    usage.live -= 1;
    usage.delegating -= u64::from(workload.delegates());
    if let Some((position, backlog)) = workload.backlog() {
        usage.backlogs.remove(&position);
        usage.waiting_tasks -= u64::from(backlog.waiting);
    }
    usage.update(workload, |sum, resource, amount| sum.take(&resource, amount));
    usage.update_user(workload, |sum, held| sum.saturating_sub(&held));
    if usage.live == 0 {
        all.remove(&workload.pool);
    }
}
