//! Explains the state of a serving workload: its readiness, and what its rollout or its growth waits for.

use protocol::workload::{GroupNeed, NativeManifest, Preemptible};

use crate::quota::admission::{held_in_tree, over_limit, over_reservation};
use crate::state::usage::needs;
use crate::state::{State, Workload};

/// Describes the pods of a serving workload's live attempt.
pub fn describe_serving(workload: &Workload) -> Option<String> {
    let report = workload.adjustable_attempt()?.object.as_deref()?;
    let desired = workload.spec.desired_pods();
    let mut parts = vec![format!("{} of {desired} pods are ready", report.ready_pods)];
    let lacking = workload.lacking_members().into_iter();
    parts.extend(lacking.map(|group| format!("{} more of group {} wait for room", group.count, group.name)));
    parts.extend(report.problem.as_ref().map(|problem| format!("its last change is not applied: {problem}")));
    Some(parts.join(", "))
}

/// Returns what would get a serving workload the members that it lacks.
pub(super) fn cures(state: &State, workload: &Workload) -> Vec<String> {
    let lacking = workload.lacking_members();
    let Some((attempt, first)) = workload.live_attempt().zip(lacking.first()) else { return vec![] };
    let one = needs(&[GroupNeed { count: 1, ..first.clone() }]);
    let pool = &workload.pool;
    let firm = state.pools.spec(pool).zip(state.usage(pool)).filter(|_| workload.spec.preemptible == Preemptible::No);
    let short = over_limit(&state.pools, &held_in_tree(&state.pools, &state.indices.usage), pool, &one)
        .or_else(|| firm.and_then(|(spec, usage)| over_reservation(spec, pool, &usage.non_preemptible, &one)));
    let room = match short {
        Some(short) => format!("wait until pool {pool} gets more quota, or other workloads of it end ({short})"),
        None => format!(
            "wait until cluster {} has room for group {} that no other pool is entitled to: nothing is preempted for more pods",
            attempt.cluster, first.name
        ),
    };
    let revision = workload.spec.manifest.as_ref().map_or(0, NativeManifest::revision);
    let less = match attempt.object.as_ref().is_some_and(|report| report.revision != revision) {
        true => "undo its last change: that and all later ones wait until one new pod has room",
        false => "ask for fewer pods at once: lower its replicas, or roll out without surge (maxSurge: 0)",
    };
    let key = &workload.key;
    let restart = format!(
        "restart and queue it as a whole, with downtime: `tidewater hold -n {0} {1}`, then `tidewater release -n {0} {1}`",
        key.namespace, key.name
    );
    let can_restart = over_limit(&state.pools, &Default::default(), pool, &needs(&workload.gang())).is_none();
    [room, less.into()].into_iter().chain(can_restart.then_some(restart)).collect()
}
