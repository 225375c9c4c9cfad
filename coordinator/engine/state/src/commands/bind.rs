//! Binds a workload to the placement that the planner proposed.
//!
//! The state may have changed between proposal and commit, so everything that it shows is checked
//! again. Only the planner can check free capacity, because that is not in the log.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};

use protocol::control::{GroupPlacement, NodeShare};
use protocol::ids::{ClusterName, PoolName, UnixMs};
use protocol::pool::{Amounts, PoolSpec};
use protocol::workload::{GroupNeed, Preemptible, native_kind};

use super::context::CommandContext;
use super::{Binding, Outcome, Refusal};
use crate::lifecycle::{LifecycleEvent, Phase};
use crate::quota::admission::{over_limit, over_reservation};
use crate::requirements::Requirements;
use crate::state::outstanding::launch_order;
use crate::state::{Attempt, Cluster, State, TimelineEvent, Workload};

impl CommandContext<'_> {
    pub(super) fn bind(&mut self, binding: &Binding) -> Result<Outcome, Refusal> {
        let stale = |why: String| Refusal::StaleBinding { key: binding.key.clone(), why };
        self.state.check_planned_in(binding.term).map_err(|error| stale(error.to_string()))?;
        let workload =
            self.state.workload(&binding.key).ok_or_else(|| stale("the workload no longer exists".into()))?;
        check_workload(workload, binding, self.now).map_err(stale)?;
        let cluster = self.state.clusters.get(&binding.cluster);
        let cluster = cluster.ok_or_else(|| stale(format!("cluster {} has not joined", binding.cluster)))?;
        check_cluster(workload, cluster).map_err(stale)?;
        if let Some(node) = cluster.first_cordoned(&binding.placement) {
            return Err(stale(format!("node {}/{node} is cordoned", binding.cluster)));
        }
        check_beside(self.state, workload, &binding.cluster).map_err(stale)?;
        check_data(self.state, workload, cluster).map_err(stale)?;
        check_placement(&workload.gang(), &binding.placement).map_err(stale)?;
        check_avoids(workload, binding, self.now).map_err(stale)?;
        check_quota(self.state, workload, binding).map_err(stale)?;

        let attempt_id = workload.attempt_id(binding.attempt);
        let (placement, decision) = (binding.placement.clone(), binding.decision.clone());
        let held = (cluster.incarnation, cluster.last_command.next());
        let mut attempt = Attempt::begun(binding.attempt, binding.cluster.clone(), held, placement, decision, self.now);
        attempt.max_grace_period = self.state.pools.max_grace_period(&workload.pool);
        attempt.copied_objects = self.state.objects_for(workload);
        self.state.contents.keep(&binding.key.namespace, &mut attempt.copied_objects);
        let order = self.has_effects.then(|| launch_order(self.state, &self.state.workloads[&binding.key], &attempt));
        let launch = self.next_number(&binding.cluster).expect("the cluster was found above");
        let level = self.state.level;
        self.change(&binding.key, |w, now| {
            w.begin(attempt, level);
            let what = TimelineEvent::Bound { attempt: binding.attempt, cluster: binding.cluster.clone() };
            w.enter(LifecycleEvent::Bind, what, now);
        });
        if let Some(order) = order {
            self.send(&binding.cluster, launch, order);
        }
        Ok(Outcome::Bound { attempt: attempt_id, launch })
    }
}

fn check_workload(workload: &Workload, binding: &Binding, now: UnixMs) -> Result<(), String> {
    if workload.uid != binding.uid {
        return Err(format!("another workload has the name now (uid {})", workload.uid));
    }
    if workload.phase != Phase::Queued {
        return Err(format!("the workload is {}, not Queued", workload.phase));
    }
    if workload.delegates() {
        return Err("its tasks or runs are placed instead".into());
    }
    if workload.cancel_requested || workload.delete_requested {
        return Err("it was cancelled or deleted".into());
    }
    if workload.spec.hold {
        return Err("it is on hold".into());
    }
    if workload.is_over_budget {
        return Err("its budget is used up".into());
    }
    if workload.spec.awaits_parts() {
        return Err("its executors are not known yet".into());
    }
    if let Some((_, limit)) = workload.times_out_at().filter(|(at, _)| *at <= now) {
        return Err(format!("it has exceeded its {limit}"));
    }
    if workload.in_doubt {
        return Err("it may have run since the backup from which it was restored".into());
    }
    if let Some((first, _)) = workload.awaits.first_key_value() {
        return Err(format!("it depends on {first}, which has not succeeded"));
    }
    let next = workload.next_attempt();
    if binding.attempt != next {
        return Err(format!("its next attempt is {next}, not {}", binding.attempt));
    }
    match workload.not_before {
        Some(until) if now < until => Err(format!("it is not retried before {until}, and it is {now} now")),
        _ => Ok(()),
    }
}

fn check_cluster(workload: &Workload, cluster: &Cluster) -> Result<(), String> {
    let (name, spec) = (&cluster.info.name, &workload.spec);
    if cluster.lost_since.is_some() {
        return Err(format!("cluster {name} is lost"));
    }
    if !cluster.accepts_members() {
        return Err(format!("cluster {name} is cordoned"));
    }
    if spec.fence().is_some() && !cluster.info.fences {
        return Err(format!("attempts in cluster {name} can't end themselves when contact with it is lost"));
    }
    if !spec.secrets.is_empty() && !cluster.info.secrets {
        return Err(format!("cluster {name} does not provide secrets"));
    }
    if let Some(feature) = spec.features().first_missing_in(cluster.info.features) {
        return Err(format!("cluster {name} does not support {feature}"));
    }
    if !spec.placement.clusters.allow(name) {
        return Err(format!("the workload does not accept cluster {name}"));
    }
    if !spec.placement.regions.allow(Some(&cluster.info.region)) {
        return Err(format!("cluster {name} is in region {}, which the workload does not accept", cluster.info.region));
    }
    match spec.framework() {
        Ok(framework) if !cluster.info.frameworks.contains(&framework) => {
            Err(format!("cluster {name} does not run {framework}"))
        }
        Ok(framework) if spec.needs_operator() && !cluster.info.manifests.contains(&framework) => {
            Err(format!("cluster {name} does not run Kubernetes {} manifests", native_kind(framework)))
        }
        Ok(_) => Ok(()),
        Err(e) => Err(e.to_string()),
    }
}

fn check_beside(state: &State, workload: &Workload, chosen: &ClusterName) -> Result<(), String> {
    match state.companion(workload) {
        Ok(Some((other, cluster))) if cluster != *chosen => {
            Err(format!("it must run in the same cluster as {other}, which is in {cluster}, not in {chosen}"))
        }
        Ok(_) => Ok(()),
        Err(cause) => Err(cause.to_string()),
    }
}

fn check_data(state: &State, workload: &Workload, chosen: &Cluster) -> Result<(), String> {
    let requirements = Requirements::of_workload(state, workload).map_err(|cause| cause.to_string())?;
    match requirements.missing_data(&chosen.info) {
        Some(lacking) => Err(format!("cluster {} {lacking}", chosen.info.name)),
        None => Ok(()),
    }
}

/// Checks that the workload has not failed there recently. The planner may make an exception
/// (`despite`) if the workload could run nowhere else, but not for a node that the scheduler refused.
fn check_avoids(workload: &Workload, binding: &Binding, now: UnixMs) -> Result<(), String> {
    if let Some(refusals) = workload.refusals_at(now)
        && let Some(node) = refusals.first_in(&binding.cluster, &binding.placement)
    {
        return Err(format!("node {node} of {}: {}", binding.cluster, refusals.avoided()));
    }
    if binding.decision.despite.is_some() {
        return Ok(());
    }
    match workload.avoids(now).first_avoided(&binding.cluster, &binding.placement) {
        Some((Some(node), avoided)) => Err(format!("node {node} of {}: {avoided}", binding.cluster)),
        Some((None, avoided)) => Err(format!("cluster {}: {avoided}", binding.cluster)),
        None => Ok(()),
    }
}

/// Checks the limits and reservations of the pool. Only the planner can check its entitlement.
fn check_quota(state: &State, workload: &Workload, binding: &Binding) -> Result<(), String> {
    let (pools, usage, pool) = (&state.pools, &state.indices.usage, &workload.pool);
    let more = LazyCell::new(|| workload.holds(&binding.placement));
    let has_limit = |spec: &PoolSpec| {
        spec.resources.0.iter().any(|(resource, quota)| quota.limit.is_some() && more.0.contains_key(resource))
    };
    let limited = pools.with_ancestors(pool).filter(|above| pools.spec(above).is_some_and(has_limit));
    let held: BTreeMap<_, _> = limited.map(|above| (above.clone(), held_in_subtree(state, above))).collect();
    if !held.is_empty()
        && let Some(short) = over_limit(pools, &held, pool, &more)
    {
        return Err(short.to_string());
    }
    match pools.spec(pool).filter(|_| workload.spec.preemptible == Preemptible::No) {
        Some(spec) => {
            let non_preemptible = usage.get(pool).map(|u| u.non_preemptible.clone()).unwrap_or_default();
            over_reservation(spec, pool, &non_preemptible, &more).map_or(Ok(()), |short| Err(short.to_string()))
        }
        None => Ok(()),
    }
}

/// Returns what a pool and those below it hold.
fn held_in_subtree(state: &State, root: &PoolName) -> Amounts {
    if state.pools.is_leaf(root) {
        return state.usage(root).map(|usage| usage.held.clone()).unwrap_or_default();
    }
    let mut held = Amounts::default();
    for (pool, usage) in &state.indices.usage {
        if state.pools.with_ancestors(pool).any(|above| above == root) {
            held.add_all(&usage.held);
        }
    }
    held
}

/// Checks that the placement is complete: it has each group once, with all its members.
fn check_placement(gang: &[GroupNeed], placement: &[GroupPlacement]) -> Result<(), String> {
    if placement.len() != gang.len() {
        return Err(format!("{} groups are placed, but the gang has {}", placement.len(), gang.len()));
    }
    for need in gang {
        let mut placed = placement.iter().filter(|p| p.group == need.name);
        let (Some(group), None) = (placed.next(), placed.next()) else {
            return Err(format!("group {} is not placed exactly once", need.name));
        };
        check_group(need, group)?;
    }
    Ok(())
}

fn check_group(need: &GroupNeed, group: &GroupPlacement) -> Result<(), String> {
    let name = &need.name;
    if group.each != need.each {
        return Err(format!("each member of group {name} gets {}, but requests {}", group.each, need.each));
    }
    let members: u64 = group.nodes.iter().map(|n| u64::from(n.members)).sum();
    if members != u64::from(need.count) {
        return Err(format!("{members} members of group {name} are placed, but it has {}", need.count));
    }
    let distinct: BTreeSet<_> = group.nodes.iter().filter(|n| n.members > 0).map(|n| &n.node).collect();
    if distinct.len() != group.nodes.len() {
        return Err(format!("group {name} lists a node twice, or without members"));
    }
    let most = |n: &NodeShare| need.spread.most(u64::from(n.members));
    if let Some(crowded) = group.nodes.iter().find(|n| most(n) < u64::from(n.members)) {
        return Err(format!(
            "group {name} has {} members on node {}, but each needs its own node",
            crowded.members, crowded.node
        ));
    }
    match &group.sku {
        None if need.each.gpu_milli > 0 => Err(format!("group {name} requests GPUs, but no model was chosen")),
        Some(sku) if need.each.gpu_milli == 0 => Err(format!("group {name} requests no GPUs, but {sku} was chosen")),
        Some(sku) if !need.accepts(sku) => Err(format!("group {name} does not accept {sku}")),
        _ => Ok(()),
    }
}
