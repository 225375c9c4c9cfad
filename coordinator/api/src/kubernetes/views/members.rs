//! Which pods an attempt is shown with. Agents report on whole attempts and on a Job's progress, but not on pods.

use std::collections::BTreeMap;

use engine::state::{Attempt, Workload};
use protocol::control::GroupPlacement;
use protocol::ids::{GroupName, NodeName};
use protocol::progress::JobVerdict;
use protocol::resources::Resources;
use protocol::workload::{GroupNeed, IndexSet, is_fixed};

use super::job;

/// The number of completed indexes that are shown, and of failed ones, unless the gang is larger. A watch makes all
/// pods again after each change.
const SHOWN_INDEXES: usize = 100;

/// The most members of a queued gang that are shown.
const SHOWN_QUEUED: usize = 1_000;

pub(super) struct Member<'a> {
    /// Its index, or else its position, with Ray's head or Spark's driver first.
    pub number: u32,
    pub group: &'a GroupName,
    pub each: Resources,
    pub node: Option<&'a NodeName>,
    /// `None` if it has the state of its attempt.
    pub end: Option<End>,
}

#[derive(Clone, Copy)]
pub(super) enum End {
    Succeeded,
    Failed,
}

/// Returns the number of indexes if a workload's attempts run a whole Indexed Job.
pub fn index_count(workload: &Workload) -> Option<u32> {
    let is_one_index = workload.task.as_ref().is_some_and(|task| task.is_job_index);
    workload.spec.run_policy().filter(|policy| policy.is_indexed && !is_one_index)?.completions
}

pub(super) fn of<'a>(workload: &Workload, attempt: &'a Attempt) -> Vec<Member<'a>> {
    match (index_count(workload), attempt.full_placement()) {
        (Some(count), [group]) => by_index(workload, attempt, group, count),
        _ => by_position(attempt),
    }
}

/// Returns the members of a queued gang, after the indexes that have completed before.
pub(super) fn queued<'a>(workload: &Workload, gang: &'a [GroupNeed]) -> Vec<Member<'a>> {
    let member =
        |group: &'a GroupNeed, number, end| Member { number, group: &group.name, each: group.each, node: None, end };
    if let (Some(count), [group]) = (index_count(workload), gang) {
        let progress = workload.job_progress().unwrap_or_default();
        let open = IndexSet::below(count).difference(&progress.completed_indexes).difference(&progress.failed_indexes);
        let done =
            progress.completed_indexes.iter().rev().take(SHOWN_INDEXES).map(|index| (index, Some(End::Succeeded)));
        let next = open.iter().take(SHOWN_QUEUED.min(group.count as usize)).map(|index| (index, None));
        let mut members = Vec::from_iter(done.chain(next).map(|(index, end)| member(group, index, end)));
        members.sort_by_key(|member| member.number);
        return members;
    }
    let mut groups: Vec<_> = gang.iter().collect();
    groups.sort_by_key(|group| !is_fixed(&group.name));
    let all = groups.into_iter().flat_map(|group| (0..group.count).map(move |_| group)).take(SHOWN_QUEUED);
    all.zip(0..).map(|(group, number)| member(group, number, None)).collect()
}

fn nodes(group: &GroupPlacement) -> impl Iterator<Item = &NodeName> {
    group.nodes.iter().flat_map(|share| (0..share.members).map(|_| &share.node))
}

fn by_position(attempt: &Attempt) -> Vec<Member<'_>> {
    let mut kept = BTreeMap::<_, i64>::new();
    attempt.placement.iter().flat_map(nodes).for_each(|node| *kept.entry(node).or_default() += 1);
    let mut returned = job::members(attempt.full_placement()).saturating_sub(job::members(&attempt.placement));
    let mut groups: Vec<_> = attempt.full_placement().iter().collect();
    groups.sort_by_key(|group| !is_fixed(&group.group));
    let mut members = vec![];
    for group in groups {
        for node in nodes(group) {
            let kept = kept.entry(node).or_default();
            *kept -= 1;
            let is_returned = *kept < 0 && returned > 0;
            returned -= u32::from(is_returned);
            let end = is_returned.then_some(End::Succeeded);
            let number = members.len() as u32;
            members.push(Member { number, group: &group.group, each: group.each, node: Some(node), end });
        }
    }
    members
}

fn by_index<'a>(workload: &Workload, attempt: &Attempt, group: &'a GroupPlacement, count: u32) -> Vec<Member<'a>> {
    let nodes: Vec<_> = nodes(group).collect();
    let member = |number: u32, end| {
        // A later index runs wherever an earlier one has made room.
        let position = if group.nodes.len() == 1 { 0 } else { number as usize };
        Member { number, group: &group.group, each: group.each, node: nodes.get(position).copied(), end }
    };
    let mut members = vec![];
    let mut open = IndexSet::below(count);
    if let Some(progress) = &attempt.progress {
        for (indexes, end) in [(&progress.completed_indexes, End::Succeeded), (&progress.failed_indexes, End::Failed)] {
            let shown = indexes.intersection(&open);
            members
                .extend(shown.iter().rev().take(SHOWN_INDEXES.max(nodes.len())).map(|index| member(index, Some(end))));
            open = open.difference(indexes);
        }
    }
    // Tasks have their own pods, and Kubernetes deletes those that a success policy has made unnecessary.
    let has_enough = workload.job_verdict() == Some(JobVerdict::SuccessPolicy);
    if workload.tasks.is_none() && !has_enough {
        // The Job controller starts the lowest indexes first.
        members.extend(open.iter().take(nodes.len()).map(|index| member(index, None)));
    }
    members.sort_by_key(|member| member.number);
    members
}
