//! Warnings for a submitter. The workload is accepted all the same: clusters join and grow.

use std::collections::BTreeSet;

use itertools::Itertools;
use protocol::resources::{Cpu, Gpus, Memory};
use protocol::workload::{Framework, GroupNeed, WorkloadSpec};

use crate::autoscaling::{self, PossibleFleet};
use crate::capacity::{Capacity, ClusterCapacity, NodeCapacity};
use crate::placement::clusters::{ModelOrder, TargetCluster};
use crate::placement::filters::members_on_empty;
use crate::placement::free_resources::FreeResources;
use crate::placement::obstacles::{is_permanent, obstacle_to_cluster, too_small};
use crate::placement::profiles::mismatch;
use crate::placement::zones::needs_one_zone;
use crate::requirements::Requirements;
use crate::requirements::unmet_requirement;
use crate::state::State;
use crate::state::reasons::{Candidate, Obstacle};

/// Returns what the submitter should know, such as that no cluster could hold the gang even if it
/// were empty.
pub fn warnings(state: &State, capacity: &Capacity, spec: &WorkloadSpec) -> Vec<String> {
    if let Some(warnings) = quick_warnings(state, capacity, spec) {
        return warnings;
    }
    let mut warnings = unknown_data(state, spec);
    warnings.extend(spec.placement.topology.prefer.as_ref().and_then(|level| {
        Some(format!("{}: it is placed without regard to that preference", super::unknown_level(capacity, level)?))
    }));
    if let Some(candidates) = permanent_obstacles(state, capacity, spec) {
        let obstacles: Vec<String> = candidates.iter().map(ToString::to_string).collect();
        let obstacles = oversized_member(state, capacity, spec, &candidates).unwrap_or_else(|| obstacles.join("; "));
        warnings.push(format!("no cluster could hold it, even empty ({obstacles}): it waits until one can"));
        warnings.extend(unnamed_models(state, spec));
    }
    warnings
}

/// Returns the [`warnings`], unless all nodes of every cluster have to be searched for them. Each
/// submission needs them, and the first nodes nearly always suffice.
pub fn quick_warnings(state: &State, capacity: &Capacity, spec: &WorkloadSpec) -> Option<Vec<String>> {
    let mut warnings = unknown_data(state, spec);
    if state.clusters.is_empty() {
        warnings.push("no cluster has joined yet: it waits until one does".into());
        return Some(warnings);
    }
    let (Ok(framework), Ok(requirements)) = (spec.framework(), Requirements::of(state, spec)) else {
        return Some(warnings);
    };
    let is_certain = spec.placement.topology.prefer.is_none();
    (is_certain && surely_fits(state, capacity, &requirements, framework, &spec.gang())).then_some(warnings)
}

/// Returns the obstacle of each cluster if none could hold the gang even if it were empty and fully grown. Returns
/// `None` if one could, or if that is unknown.
pub(crate) fn permanent_obstacles(state: &State, capacity: &Capacity, spec: &WorkloadSpec) -> Option<Vec<Candidate>> {
    let (framework, gang) = (spec.framework().ok()?, spec.gang());
    let requirements = Requirements::of(state, spec).ok()?;
    let fits = |capacity| surely_fits(state, capacity, &requirements, framework, &gang);
    // Growing the fleet copies its nodes, and can only help.
    if fits(capacity) {
        return None;
    }
    let grown = autoscaling::is_configured(state).then(|| PossibleFleet::for_spec(state, capacity, spec));
    match grown.as_ref().map(|fleet| &fleet.capacity) {
        Some(grown) if fits(grown) => None,
        grown => evaluate_all(state, grown.unwrap_or(capacity), &requirements, framework, &gang),
    }
}

/// Names the resource of which a member needs more than any node has, with the size of the largest node.
pub(super) fn oversized_member(
    state: &State,
    capacity: &Capacity,
    spec: &WorkloadSpec,
    candidates: &[Candidate],
) -> Option<String> {
    candidates.iter().find(|candidate| matches!(candidate.obstacle.as_deref(), Some(Obstacle::TooSmall { .. })))?;
    let grown = autoscaling::is_configured(state).then(|| PossibleFleet::for_spec(state, capacity, spec));
    let clusters = &grown.as_ref().map_or(capacity, |fleet| &fleet.capacity).clusters;
    spec.gang().iter().find_map(|need| {
        let GroupNeed { name, each, count, .. } = need;
        let has_model =
            |node: &&NodeCapacity| each.gpu_milli == 0 || node.sku.as_ref().is_some_and(|sku| state.accepts(need, sku));
        let nodes = clusters.values().flat_map(|cluster| cluster.nodes.iter()).filter(has_model);
        let largest = nodes.map(|node| node.total).reduce(|largest, node| largest.most(&node))?;
        let (wanted, available) = if each.gpu_milli > largest.gpu_milli && largest.gpu_milli > 0 {
            let gpus = Gpus(largest.gpu_milli);
            let members = each.gpu_milli.div_ceil(gpus.0).saturating_mul((*count).into());
            (format!("{} GPUs", Gpus(each.gpu_milli)), format!("{gpus}: try --count {members} --gpus {gpus}"))
        } else if each.memory_mib > largest.memory_mib {
            (format!("{} of memory", Memory(each.memory_mib)), Memory(largest.memory_mib).to_string())
        } else if each.cpu_milli > largest.cpu_milli {
            (format!("{} cores", Cpu(each.cpu_milli)), Cpu(largest.cpu_milli).to_string())
        } else {
            return None;
        };
        Some(format!("each member of group {name} needs {wanted}, but the largest suitable node has {available}"))
    })
}

/// Names the GPU models that a workload can't use only because it names none.
pub(super) fn unnamed_models(state: &State, spec: &WorkloadSpec) -> Option<String> {
    let models = BTreeSet::from_iter(state.clusters.values().flat_map(|cluster| &cluster.info.named_only));
    let takes_any = |need: &GroupNeed| need.each.gpu_milli > 0 && need.skus.is_empty();
    (!models.is_empty() && spec.gang().iter().any(takes_any))
        .then(|| format!("only workloads that name {} may use such GPUs", models.iter().join(" or ")))
}

/// Warns of data that nobody knows: the name may be a typing error, or the data may come later.
fn unknown_data(state: &State, spec: &WorkloadSpec) -> Vec<String> {
    let unknown = spec.data.iter().filter(|need| state.data.find(&need.data).is_none());
    let warnings = unknown.map(|need| match need.require {
        true => format!("no data location {} is known: it waits until one is: tidewater data apply", need.data),
        false => format!("no data location {} is known: it is placed without regard to it", need.data),
    });
    warnings.collect()
}

/// Returns true if some cluster surely holds the gang when it is empty, or if too little is known
/// of one that may.
fn surely_fits(
    state: &State,
    capacity: &Capacity,
    requirements: &Requirements<'_>,
    framework: Framework,
    gang: &[GroupNeed],
) -> bool {
    if requirements.spec.placement.max_cost_per_hour.is_some()
        || needs_one_zone(gang)
        || gang.iter().any(GroupNeed::requires_domains)
    {
        return false;
    }
    state.clusters.iter().any(|(name, cluster)| {
        if unmet_requirement(&cluster.info, requirements, framework).is_some() {
            return false;
        }
        match capacity.clusters.get(name) {
            Some(frame) if cluster.lost_since.is_none() => surely_holds(state, frame, gang),
            _ => true,
        }
    })
}

/// Returns true if the empty cluster has separate nodes for each group. It may hold a gang although
/// this returns false: groups may share nodes.
fn surely_holds(state: &State, cluster: &ClusterCapacity, gang: &[GroupNeed]) -> bool {
    let mut left: Vec<&NodeCapacity> = cluster.nodes.iter().collect();
    gang.iter().all(|need| {
        let is_accepted = |node: &NodeCapacity| match &node.sku {
            _ if need.each.gpu_milli == 0 => true,
            Some(sku) => state.accepts(need, sku),
            None => false,
        };
        // All members of a group with GPUs get one model: that of the first node that holds any of
        // them.
        let Some(first) = left.iter().position(|node| is_accepted(node) && members(cluster, node, need) > 0) else {
            return false;
        };
        let model = left[first].sku.clone();
        let (mut missing, mut index) = (u64::from(need.count), first);
        while missing > 0 && index < left.len() {
            let node = left[index];
            let has_model = need.each.gpu_milli == 0 || node.sku == model;
            let fitting = if has_model { need.spread.most(members(cluster, node, need)) } else { 0 };
            missing = missing.saturating_sub(fitting);
            if fitting > 0 {
                left.swap_remove(index);
            } else {
                index += 1;
            }
        }
        missing == 0
    })
}

fn members(cluster: &ClusterCapacity, node: &NodeCapacity, need: &GroupNeed) -> u64 {
    let pod = need.constraints.as_deref();
    if !need.zones.allow(node.zone.as_ref()) || mismatch(pod, node.traits.as_deref()).is_some() {
        return 0;
    }
    let admitted = pod.map_or(u64::MAX, |pod| members_on_empty(pod, &cluster.nodes, node));
    FreeResources::of_empty(node).members(&need.each).min(admitted)
}

/// Evaluates every empty cluster. Returns `None` as soon as the gang may fit in one.
fn evaluate_all(
    state: &State,
    capacity: &Capacity,
    requirements: &Requirements<'_>,
    framework: Framework,
    gang: &[GroupNeed],
) -> Option<Vec<Candidate>> {
    let mut candidates = vec![];
    for (name, cluster) in &state.clusters {
        let obstacle = unmet_requirement(&cluster.info, requirements, framework).or_else(|| {
            let mut target = TargetCluster::alone(state, cluster, capacity.clusters.get(name));
            let shapes = target.shapes(gang, ModelOrder::InOrder, None);
            obstacle_to_cluster(&target, requirements, framework, gang)
                .or_else(|| too_small(&mut target, None, gang, &shapes))
        });
        let obstacle = Some(obstacle.filter(is_permanent)?);
        candidates.push(Candidate::new(name.clone(), obstacle));
    }
    Some(candidates)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use proptest::prelude::*;
    use protocol::capacity::Source;
    use protocol::control::ClusterInfo;
    use protocol::ids::{ClusterName, CommandNumber, GroupName, Incarnation, LogIndex, NodeName, Region, UnixMs};
    use protocol::resources::Resources;
    use protocol::sku::Sku;
    use protocol::workload::{BatchSpec, GroupSpec, OnClusterLoss, Spread};

    use super::*;
    use crate::commands::Command;

    const MODELS: [&str; 2] = ["H100", "L4"];

    fn node(name: usize, (cpu, gpus, model): (u64, u64, usize)) -> NodeCapacity {
        let total = Resources { cpu_milli: cpu * 1000, memory_mib: 1024, gpu_milli: gpus * 1000 };
        NodeCapacity::untouched(
            NodeName::new(format!("n-{name}")).unwrap(),
            (gpus > 0).then(|| Sku::parse(MODELS[model]).unwrap()),
            Source::Declared,
            total,
        )
    }

    fn group(name: usize, (count, cpu, gpus, models): (u32, u64, u64, usize)) -> GroupSpec {
        GroupSpec {
            name: GroupName::new(format!("g-{name}")).unwrap(),
            count: Some(count),
            min: None,
            max: None,
            cpu: Cpu(cpu * 1000),
            memory: Memory(1),
            gpus: Gpus(gpus * 1000),
            gpu: if gpus > 0 { MODELS[..models].iter().map(|m| Sku::parse(m).unwrap()).collect() } else { vec![] },
        }
    }

    proptest! {
            /// The quick look never says that a gang can start where the thorough one warns, and
            /// settles what it is there for.
            #[test]
            fn fast_fit_check_agrees_with_full_evaluation(
                nodes in proptest::collection::vec((0..5u64, 0..3u64, 0..2usize), 0..6),
                groups in proptest::collection::vec((1..4u32, 0..4u64, 0..3u64, 0..3usize), 1..3),
                (fences, fails_over, spread) in any::<(bool, bool, bool)>(),
            ) {
                let name = ClusterName::new("c").unwrap();
                let region = Region::new("r").unwrap();
                let info = ClusterInfo { name: name.clone(), region, frameworks: vec![Framework::Batch], fences, secrets: true, manifests: vec![],
    prices: vec![], separates_jobs: false, autoscaling: None, named_only: Default::default(), features: Default::default(), kinds: Default::default(),};
                let join = Command::Join {
                    info, incarnation: Incarnation(1), last_command: CommandNumber(0), attempts: vec![],
                };
                let mut state = State::default();
                state.apply(LogIndex(1), &join, UnixMs(1)).outcome.unwrap();
                let nodes = nodes.into_iter().enumerate().map(|(i, n)| node(i, n)).collect();
                let there = ClusterCapacity { sequence: 1, watermark: CommandNumber(0), age_ms: 0, fresh: true, nodes };
                let capacity = Capacity { clusters: [(name, there)].into() };
                let groups: Vec<_> = groups.into_iter().enumerate().map(|(i, g)| group(i, g)).collect();
                let single = groups.len() == 1;
                let batch = BatchSpec { command: vec!["true".into()], image: None, groups, launcher: None };
                let mut spec = WorkloadSpec { batch: Some(batch), ..WorkloadSpec::default() };
                spec.on_cluster_loss = if fails_over { OnClusterLoss::Failover } else { OnClusterLoss::Wait };
                spec.placement.spread = if spread { Spread::Nodes } else { Spread::None };
                let (gang, requirements) = (spec.gang(), Requirements::without_data(&spec));
                let quick = surely_fits(&state, &capacity, &requirements, Framework::Batch, &gang);
                let warned = evaluate_all(&state, &capacity, &requirements, Framework::Batch, &gang);
                prop_assert!(!quick || warned.is_none(), "{warned:?}");
                // A gang of one group on one model is settled by the quick look alone.
                let one_model = gang.iter().all(|g| g.each.gpu_milli == 0 || g.skus.len() == 1);
                prop_assert!(quick || warned.is_some() || !(single && one_model), "the quick look missed {gang:?}");
            }
        }
}
