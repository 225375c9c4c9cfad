//! Adds members to an elastic attempt, in capacity that no queued workload could use. They may be
//! taken away again at any time (`preempt`). A serving workload gets those that it lacks, and keeps them.
//!
//! The state may have changed between proposal and commit, so everything that it shows is checked
//! again: the attempt runs, has the size that the planner saw, and has completed its last resize.
//! The new members belong to its elastic groups, request the same as their other members, and
//! exceed neither the maximum of their group nor the limits of its pools. Only the planner can
//! check free capacity and the pool's entitlement.

use protocol::control::GroupPlacement;
use protocol::ids::{ClusterName, CommandNumber, WorkloadKey};
use protocol::placement::{all_members, members, on_node};

use super::context::CommandContext;
use super::{Growth, Outcome, Refusal};
use crate::lifecycle::Phase;
use crate::quota::admission::{held_in_tree, over_limit};
use crate::state::attained_service::attained_by;
use crate::state::outstanding::resize_order;
use crate::state::{Attempt, ElasticGroup, State, TimelineEvent, Workload};

impl CommandContext<'_> {
    pub(super) fn grow(&mut self, growth: &Growth) -> Result<Outcome, Refusal> {
        let stale = |why: String| Refusal::StaleGrowth { key: growth.key.clone(), why };
        let cluster = check(self.state, growth).map_err(stale)?.cluster.clone();
        let number = self.next_number(&cluster).ok_or_else(|| stale(format!("cluster {cluster} has not joined")))?;
        self.resize(&growth.key, number, (&growth.members, &[]), |w| {
            Some(TimelineEvent::Grew {
                attempt: growth.attempt,
                by: all_members(&growth.members),
                size: w.resizable_members(),
            })
        });
        Ok(Outcome::Done)
    }

    /// Changes the size of a live attempt, and tells its agent. The caller has checked that this is
    /// allowed.
    pub(super) fn resize(
        &mut self,
        key: &WorkloadKey,
        number: CommandNumber,
        (more, less): (&[GroupPlacement], &[GroupPlacement]),
        timeline_event: impl FnOnce(&Workload) -> Option<TimelineEvent>,
    ) {
        self.change(key, |w, now| {
            let Some(attempt) = w.attempts.last_mut() else { return };
            w.served = w.served.saturating_add(attained_by(attempt, now));
            attempt.resize(number, more, less, now);
            if let Some(event) = timeline_event(w) {
                w.remember(event, now);
            }
        });
        let workload = self.state.workload(key);
        let order =
            workload.and_then(|w| Some((w.live_attempt()?.cluster.clone(), resize_order(w, w.live_attempt()?)?)));
        if let Some((cluster, (number, order))) = order {
            self.send(&cluster, number, order);
        }
    }
}

/// Why an attempt can't be resized now.
#[derive(Debug, thiserror::Error)]
pub(super) enum NotResizable {
    #[error("attempt {number} of {key} is no longer live")]
    Ended { key: WorkloadKey, number: protocol::ids::AttemptNumber },
    #[error("{key} is {phase} and can't be resized")]
    Phase { key: WorkloadKey, phase: Phase },
    #[error("cluster {0} is lost")]
    ClusterLost(ClusterName),
}

/// Returns the live attempt of a workload if it can be resized now.
pub(super) fn resizable<'w>(
    state: &State,
    workload: &'w Workload,
    number: protocol::ids::AttemptNumber,
) -> Result<&'w Attempt, NotResizable> {
    let live = workload.live_attempt().filter(|a| a.number == number);
    let live = live.ok_or_else(|| NotResizable::Ended { key: workload.key.clone(), number })?;
    if !workload.can_be_resized() {
        return Err(NotResizable::Phase { key: workload.key.clone(), phase: workload.phase });
    }
    match state.clusters.get(&live.cluster) {
        Some(cluster) if cluster.incarnation == live.incarnation && cluster.lost_since.is_none() => Ok(live),
        _ => Err(NotResizable::ClusterLost(live.cluster.clone())),
    }
}

fn check<'s>(state: &'s State, growth: &Growth) -> Result<&'s Attempt, String> {
    state.check_planned_in(growth.term).map_err(|error| error.to_string())?;
    let workload =
        state.workload(&growth.key).filter(|w| w.uid == growth.uid).ok_or("the workload no longer exists")?;
    let live = resizable(state, workload, growth.attempt).map_err(|error| error.to_string())?;
    if state.clusters.get(&live.cluster).is_some_and(|cluster| !cluster.accepts_members()) {
        return Err(format!("cluster {} is cordoned", live.cluster));
    }
    if let Some(node) = state.clusters.get(&live.cluster).and_then(|cluster| cluster.first_cordoned(&growth.members)) {
        return Err(format!("node {}/{node} is cordoned", live.cluster));
    }
    if live.sized_by() != growth.sized_by {
        return Err(format!("command {} has resized it since", live.sized_by()));
    }
    if live.resize.as_ref().is_some_and(|resize| !resize.settled) {
        return Err("its last resize is not complete yet".into());
    }
    if growth.members.is_empty() {
        return Err("no members are listed".into());
    }
    for (at, group) in growth.members.iter().enumerate() {
        let is_repeated = growth.members[..at].iter().any(|other| other.group == group.group);
        check_group(workload, live, group, is_repeated)?;
    }
    let more = workload.holds(&growth.members);
    match over_limit(&state.pools, &held_in_tree(&state.pools, &state.indices.usage), &workload.pool, &more) {
        Some(short) => Err(short.to_string()),
        None => Ok(live),
    }
}

fn check_group(workload: &Workload, live: &Attempt, group: &GroupPlacement, is_repeated: bool) -> Result<(), String> {
    let name = &group.group;
    let elastic = workload.elastic_groups(live).find(|elastic| elastic.placement.group == *name);
    let (is_alike, spare) = match (elastic, workload.lacking_members().into_iter().find(|need| need.name == *name)) {
        (Some(ElasticGroup { placement, growth, .. }), _) => {
            ((&group.each, &group.sku) == (&placement.each, &placement.sku), growth)
        }
        (None, Some(need)) => {
            let has_model = group.sku.as_ref().map_or(need.each.gpu_milli == 0, |sku| need.accepts(sku));
            (group.each == need.each && has_model, need.count)
        }
        (None, None) => return Err(format!("group {name} is not elastic")),
    };
    if is_repeated {
        return Err(format!("group {name} is listed twice"));
    }
    if !is_alike {
        return Err(format!(
            "the new members of group {name} differ from its existing ones in their resources or GPU model"
        ));
    }
    if members(group) > spare {
        return Err(format!("group {name} would exceed its maximum by {} members", members(group) - spare));
    }
    let spread = workload.spec.placement.spread;
    for (at, share) in group.nodes.iter().enumerate() {
        if share.members == 0 || group.nodes[..at].iter().any(|other| other.node == share.node) {
            return Err(format!("group {name} lists node {} twice, or without members", share.node));
        }
        let all = u64::from(share.members) + u64::from(on_node(&live.placement, name, &share.node));
        if spread.most(all) < all {
            return Err(format!(
                "group {name} would have {all} members on node {}, but each needs its own node",
                share.node
            ));
        }
    }
    Ok(())
}
