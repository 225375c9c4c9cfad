//! Checks that a preemption lets its gang start, and that nothing is preempted in vain.

use engine::Phase;
use engine::commands::{Preemption, Shrink, Victim};
use engine::state::{Attempt, TimelineEvent, Workload};
use protocol::control::GroupPlacement;
use protocol::ids::*;
use protocol::pool::Lending;
use protocol::resources::Resources;

use super::History;
use crate::support::reference_pools;

impl History {
    /// Checks that the gang fits after the preemption, and that it would not without any one of the
    /// victims, unless its pool would lack quota then.
    pub(super) fn check_preemption_effect(&self, p: &Preemption) -> Result<(), String> {
        let by = &self.state.workloads[&p.by];
        // The head of a Ray workload is tiny, so only the workers count.
        let need = by.spec.gang().pop().unwrap();
        // Victims in other clusters may return quota.
        let claim = self.memory.claimed().find(|(gang, _)| *gang == p.by_uid);
        let (_, (cluster, claimed)) = claim.ok_or_else(|| format!("{} preempts without a claim", p.by))?;
        let ends = |victims: &[Victim], w: &Workload| {
            victims.iter().any(|v| v.uid == w.uid) || w.attempts.last().is_some_and(|a| a.stop.is_some())
        };
        // The resources that an attempt frees: members that are ending already, and those that this
        // preemption ends.
        let freed = |victims: &[Victim], shrinks: &[Shrink], w: &Workload| -> Vec<GroupPlacement> {
            let last = w.attempts.last().unwrap();
            let leaving = last.resize.iter().flat_map(|r| r.leaving.clone());
            let whole = if ends(victims, w) { last.placement.clone() } else { vec![] };
            let some = shrinks.iter().filter(|s| s.uid == w.uid && whole.is_empty()).flat_map(|s| s.members.clone());
            leaving.chain(whole.clone()).chain(some).collect()
        };
        let on_node = |groups: &[GroupPlacement], node: &NodeName| -> Resources {
            let mut sum = Resources::ZERO;
            for group in groups {
                for share in group.nodes.iter().filter(|s| s.node == *node) {
                    sum += group.each.times(u64::from(share.members));
                }
            }
            sum
        };
        for node in &self.fleet.capacity.clusters[cluster].nodes {
            let mut used = on_node(claimed, &node.name);
            if used == Resources::ZERO {
                continue;
            }
            for w in self.state.workloads() {
                let stays = |attempt: &&Attempt| {
                    w.ends_within_grace_period(attempt, self.state.now.max(UnixMs(self.now))).is_none()
                };
                if let Some(attempt) = w.live_attempt().filter(|attempt| attempt.cluster == *cluster).filter(stays) {
                    let held: Vec<_> = attempt.held().cloned().collect();
                    used += on_node(&held, &node.name)
                        .saturating_sub(&on_node(&freed(&p.victims, &p.shrinks, w), &node.name));
                }
            }
            if !used.fits_in(&node.total) {
                return Err(format!(
                    "{} preempts, and would still not fit: {used:?} on {node:?}, with {claimed:?} after {p:?}",
                    p.by
                ));
            }
        }
        // Nodes that are reserved for other gangs do not count.
        let members = |victims: &[Victim], shrinks: &[Shrink]| -> u64 {
            let Some(frame) = self.fleet.capacity.clusters.get(cluster) else { return 0 };
            let incarnation = self.state.clusters[cluster].incarnation;
            let of_model = frame.nodes.iter().filter(|n| need.each.gpu_milli == 0 || n.sku.is_some());
            of_model
                .filter(|node| !self.is_reserved_for_other(p.by_uid, cluster, &node.name))
                .map(|node| {
                    // The free capacity of the frame, less what it does not include yet, plus what
                    // would be freed.
                    let mut free = node.free;
                    for w in self.state.workloads() {
                        let live = w.attempts.iter().filter(|a| a.ended_at.is_none() && a.cluster == *cluster);
                        for attempt in live {
                            let gone = on_node(&freed(victims, shrinks, w), &node.name);
                            let leaving = attempt.resize.iter().flat_map(|r| r.leaving.clone());
                            let held: Vec<_> = attempt.placement.iter().cloned().chain(leaving).collect();
                            let unseen = match attempt.incarnation == incarnation {
                                true => reference_pools::not_in_frame(attempt, frame.watermark),
                                false => held,
                            };
                            free = (free + gone).saturating_sub(&on_node(&unseen, &node.name));
                        }
                    }
                    let times = |have: u64, each: u64| have.checked_div(each).unwrap_or(u64::MAX);
                    times(free.gpu_milli, need.each.gpu_milli)
                        .min(times(free.cpu_milli, need.each.cpu_milli))
                        .min(times(free.memory_mib, need.each.memory_mib))
                })
                .sum()
        };
        // The planner does not count on an end that is minutes late, or on one that no agent can confirm.
        let is_overdue = |w: &Workload| {
            let ending = w.live_attempt().filter(|a| a.cluster == *cluster && !freed(&[], &[], w).is_empty());
            ending.is_some_and(|attempt| {
                let mut old =
                    w.timeline.iter().filter(|entry| entry.at >= attempt.bound_at && entry.at.0 + 300_000 < self.now);
                attempt.is_unconfirmed()
                    || old.any(|entry| {
                        entry.phase == Phase::Draining || matches!(entry.what, TimelineEvent::Shrunk { .. })
                    })
            })
        };
        if self.state.workloads().any(is_overdue) {
            return Ok(());
        }
        let enough = |victims: &[Victim], shrinks: &[Shrink]| {
            by.spec.batch.is_some() && members(victims, shrinks) >= u64::from(need.count)
        };
        // Other pools hold the gang's quota only through a parent's limit, or if the rest is reserved as STATIC.
        let pools = self.state.pools.all();
        let has_static =
            pools.values().flat_map(|spec| spec.resources.0.values()).any(|quota| quota.lending == Lending::Static);
        let shares_quota = has_static || pools[&by.pool].parent.is_some();
        let other_pool = |key: &WorkloadKey| !shares_quota && self.state.workloads[key].pool != by.pool;
        for spared in p.victims.iter().filter(|v| other_pool(&v.key)) {
            let fewer: Vec<Victim> = p.victims.iter().filter(|v| v.uid != spared.uid).cloned().collect();
            if enough(&fewer, &p.shrinks) {
                return Err(format!("{} is preempted for {} in vain", spared.key, p.by));
            }
        }
        for spared in p.shrinks.iter().filter(|s| other_pool(&s.key)) {
            let fewer: Vec<Shrink> = p.shrinks.iter().filter(|s| s.uid != spared.uid).cloned().collect();
            if enough(&p.victims, &fewer) {
                return Err(format!("{} gives up members for {} in vain", spared.key, p.by));
            }
        }
        Ok(())
    }

    /// Returns whether a node is reserved for another gang.
    fn is_reserved_for_other(&self, uid: Uid, cluster: &ClusterName, node: &NodeName) -> bool {
        let claims = self.memory.claimed().filter(|(gang, (claimed_in, _))| *gang != uid && *claimed_in == cluster);
        let mut claimed = claims.flat_map(|(_, (_, groups))| groups).flat_map(|group| &group.nodes);
        claimed.any(|share| share.node == *node)
            || self
                .memory
                .reserved()
                .any(|(holder, (reserved_in, nodes))| holder != uid && reserved_in == cluster && nodes.contains(node))
    }
}
