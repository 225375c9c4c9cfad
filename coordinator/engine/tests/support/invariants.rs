//! Invariants that hold after every command. They are checked with the public fields of the state
//! and the command, and share no code with what they check.

use std::collections::{BTreeMap, BTreeSet};

use engine::commands::{Applied, Binding, Command, Refusal, Remains};
use engine::data::DataLocation;
use engine::state::{ArchivedWorkload, Attempt, KEPT_ARRIVALS, Workload, WorkloadRecord};
use engine::{Phase, State};
use protocol::capacity::NodeState;
use protocol::control::{AttemptReport, AttemptState, GroupPlacement, Order, StopCause};
use protocol::data::DataKey;
use protocol::errors::FailureClass;
use protocol::ids::*;
use protocol::pool::QueueOrder;
use protocol::resources::Resources;
use protocol::workload::DataNeed;

use super::{Fleet, reference_pools};

type Check = Result<(), String>;

macro_rules! ensure {
    ($condition:expr, $($text:tt)+) => {
        if !$condition { return Err(format!($($text)+)); }
    };
}

/// Checks all invariants of one step.
pub fn check_step(before: &State, command: &Command, applied: &Applied, after: &State) -> Check {
    check_refusal(before, applied, after)?;
    ensure!(after.term >= before.term && after.now >= before.now, "term or time went back");
    for workload in after.workloads() {
        check_workload(workload)?;
    }
    check_archive(before, command, applied, after)?;
    for old in before.workloads() {
        if applied.archived.iter().any(|archived| archived.workload.uid == old.uid) {
            continue;
        }
        let new = after.workload(&old.key).filter(|w| w.uid == old.uid);
        check_change(old, new, command, before, after.now)?;
        let announced = applied.changed.workloads.contains(&old.key);
        ensure!(announced || new == Some(old), "{} changed, but is not listed as changed", old.key);
    }
    for (name, old) in &before.clusters {
        let removed =
            matches!((command, &applied.outcome), (Command::RemoveCluster { cluster, .. }, Ok(_)) if cluster == name);
        let Some(new) = after.clusters.get(name) else {
            ensure!(removed && after.removed.contains_key(name), "cluster {name} disappeared");
            continue;
        };
        ensure!(new.last_command >= old.last_command, "{name}: command numbers went back");
    }
    if let (Command::Bind(binding), Ok(_)) = (command, &applied.outcome) {
        reference_pools::check_bound(after, &after.workloads[&binding.key], &binding.placement)?;
        check_avoided(before, binding, after.now)?;
        check_data(before, binding)?;
    }
    check_cordons(before, command, applied, after)?;
    if let (Command::Grow(growth), Ok(_)) = (command, &applied.outcome) {
        reference_pools::check_limits(after, &after.workloads[&growth.key], &growth.members)?;
    }
    if let (Command::Preempt(preemption), Ok(_)) = (command, &applied.outcome) {
        super::reference_preemptions::check_preemption(before, preemption, after.now)?;
        for victim in &preemption.victims {
            let attempt = before.workload(&victim.key).filter(|w| w.uid == victim.uid).and_then(Workload::live_attempt);
            if attempt.is_none_or(|attempt| attempt.number != victim.attempt || attempt.stop.is_some()) {
                ensure!(
                    after.workload(&victim.key) == before.workload(&victim.key),
                    "{} changed, although the victim had ended",
                    victim.key
                );
                continue;
            }
            let phase = after.workloads[&victim.key].phase;
            ensure!(phase == Phase::Draining, "{} is {phase} after it was preempted", victim.key);
        }
    }
    reference_pools::check_tree(after)?;
    super::accounts::check(before, applied, after)?;
    check_views(after)
}

/// Checks that nothing is placed in a cordoned cluster, that attempts are ended for a drain only
/// where there is one, and that all live attempts are in clusters that exist.
fn check_cordons(before: &State, command: &Command, applied: &Applied, after: &State) -> Check {
    for live in after.workloads().filter_map(|w| w.live_attempt()) {
        ensure!(
            after.clusters.contains_key(&live.cluster),
            "an attempt is live in {}, which does not exist",
            live.cluster
        );
    }
    for name in after.removed.keys() {
        ensure!(!after.clusters.contains_key(name), "{name} was removed, but still exists");
    }
    if applied.outcome.is_err() {
        return Ok(());
    }
    let open = |cluster: &ClusterName| before.clusters[cluster].cordon.is_none();
    let live = |key: &WorkloadKey| before.workloads[key].live_attempt().unwrap();
    match command {
        Command::Bind(binding) => {
            ensure!(open(&binding.cluster), "{} is bound to a cordoned cluster", binding.key)
        }
        Command::Grow(growth) => {
            ensure!(open(&live(&growth.key).cluster), "{} grows in a cordoned cluster", growth.key)
        }
        Command::Join { info, .. } => {
            let removed = before.removed.get(&info.name).is_some_and(|removal| !removal.readmitted);
            ensure!(!removed, "{} joined although it was removed", info.name);
            let cordon = before.clusters.get(&info.name).map(|c| &c.cordon);
            let same = cordon.is_none_or(|cordon| *cordon == after.clusters[&info.name].cordon);
            ensure!(same, "{} lost its cordon by joining", info.name);
        }
        Command::EndDrained(end) => {
            let (old, new) = (&before.workloads[&end.key], &after.workloads[&end.key]);
            let member = &before.clusters[&live(&end.key).cluster];
            let drain = member
                .cordon
                .as_ref()
                .and_then(|cordon| cordon.drain)
                .ok_or("an attempt is ended for a drain that does not exist")?;
            let non_preemptible = old.spec.preemptible == protocol::workload::Preemptible::No;
            ensure!(end.term == before.term, "{} is ended by an earlier leader", end.key);
            ensure!(drain.force || !non_preemptible, "{} is non-preemptible, but is ended for a drain", end.key);
            ensure!(new.phase == Phase::Draining, "{} is {} after it was ended for a drain", end.key, new.phase);
            let stopped =
                |w: &&Workload| w.live_attempt().is_some_and(|a| a.stop.is_some() && a.cluster == end.cluster);
            let ending = after.workloads().filter(stopped).count();
            let most = drain.max_at_once.map_or(usize::MAX, |most| most as usize);
            ensure!(ending <= most, "{ending} attempts are ending at the same time, and the limit is {most}");
        }
        _ => {}
    }
    Ok(())
}

/// Returns whether a workload failed so recently on a node or in a cluster that it avoids it: for a
/// minute after the first failure there, and twice as long after each further one in a row.
pub fn is_avoided(w: &Workload, cluster: &ClusterName, node: Option<&NodeName>, now: UnixMs) -> bool {
    let class = |a: &Attempt| match &a.reported {
        Some(AttemptState::Failed { class, .. }) if a.stop.is_none() => Some(*class),
        _ => None,
    };
    let was_there = |a: &&Attempt| {
        let on = |n: &NodeName| a.placement.iter().flat_map(|g| &g.nodes).any(|s| s.node == *n);
        // An attempt that found no capacity was never on a node.
        a.cluster == *cluster && node.is_none_or(|n| on(n) && class(a) != Some(FailureClass::Capacity))
    };
    let wanted = if node.is_some() { FailureClass::Infrastructure } else { FailureClass::Capacity };
    let failures: Vec<&Attempt> =
        w.attempts.iter().filter(was_there).rev().take_while(|a| class(a) == Some(wanted)).collect();
    let Some(last) = failures.first().and_then(|a| a.ended_at) else { return false };
    let minutes = (1u64 << (failures.len() - 1).min(20)).min(60);
    now.0 < last.0 + minutes * 60_000
}

fn check_avoided(before: &State, binding: &Binding, now: UnixMs) -> Check {
    let w = &before.workloads[&binding.key];
    let mut nodes = binding.placement.iter().flat_map(|g| &g.nodes).map(|s| &s.node);
    let avoided =
        is_avoided(w, &binding.cluster, None, now) || nodes.any(|n| is_avoided(w, &binding.cluster, Some(n), now));
    ensure!(!avoided || binding.decision.despite.is_some(), "{} is bound where it failed recently", w.key);
    Ok(())
}

/// Checks that a workload is bound where its required data is, in the cluster itself or in its
/// region.
fn check_data(before: &State, binding: &Binding) -> Check {
    let (w, info) = (&before.workloads[&binding.key], &before.clusters[&binding.cluster].info);
    for need in w.spec.data.iter().filter(|need| need.require) {
        let data = location_of(before, &need.data).map(|(_, data)| &data.spec);
        let copy = data.is_some_and(|d| d.clusters.iter().any(|c| *c == info.name) || d.regions.contains(&info.region));
        ensure!(copy, "{} is bound to {}, which has no copy of {}", w.key, info.name, need.data);
    }
    Ok(())
}

/// Returns the data location to which a workload refers: the one with the longest URI above that of
/// the workload.
pub fn location_of<'a>(state: &'a State, data: &DataKey) -> Option<(&'a DataName, &'a DataLocation)> {
    let begins = |location: &DataLocation| match (data, &location.spec.uri) {
        (DataKey::Uri(uri), Some(above)) => format!("{uri}/").starts_with(&format!("{above}/")),
        _ => false,
    };
    let is_match = |(name, location): &(&DataName, &DataLocation)| match data {
        DataKey::Name(named) => *name == named,
        DataKey::Uri(_) => begins(location),
    };
    state.data.all().iter().filter(is_match).max_by_key(|(_, location)| location.spec.uri.clone())
}

fn check_refusal(before: &State, applied: &Applied, after: &State) -> Check {
    let Err(refusal) = &applied.outcome else { return Ok(()) };
    let mut same = before.clone();
    (same.applied, same.now) = (after.applied, after.now);
    if let Refusal::StrayReport { cluster, .. } = refusal {
        let number = after.clusters[cluster].last_command;
        same.clusters.get_mut(cluster).ok_or("a stray report from an unknown cluster")?.last_command = number;
    }
    ensure!(same == *after, "a rejected command changed the state: {refusal}");
    ensure!(applied.changed.is_empty(), "a rejected command lists changes");
    Ok(())
}

fn check_workload(w: &Workload) -> Check {
    let open: Vec<&Attempt> = w.attempts.iter().filter(|a| a.ended_at.is_none()).collect();
    ensure!(open.len() <= 1, "{} has {} live attempts", w.key, open.len());
    ensure!(open.is_empty() || w.attempts.last().is_some_and(|a| a.ended_at.is_none()), "an earlier attempt is live");
    let alive = !matches!(w.phase, Phase::Queued | Phase::Succeeded | Phase::Failed | Phase::Cancelled);
    ensure!(alive != open.is_empty(), "{} is {} with {} live attempts", w.key, w.phase, open.len());
    ensure!(w.attempts.windows(2).all(|p| p[0].number < p[1].number), "{}: attempt numbers do not increase", w.key);
    ensure!(w.attempts.len() <= 16 && w.timeline.len() <= 64, "{}: too many attempts or timeline entries", w.key);
    ensure!(!(w.delete_requested && is_terminal(w.phase)), "{} should have been deleted", w.key);
    ensure!(w.ended_at.is_some() == is_terminal(w.phase), "{} is {} and ended {:?}", w.key, w.phase, w.ended_at);
    ensure!(w.awaits.is_empty() || w.attempts.is_empty(), "{} was placed before its dependencies succeeded", w.key);
    for attempt in &w.attempts {
        for need in w.spec.gang() {
            let group = attempt.placement.iter().find(|g| g.group == need.name).ok_or("a group is not placed")?;
            let has: u32 = group.nodes.iter().map(|share| share.members).sum();
            let workers = w.spec.ray.iter().flat_map(|ray| &ray.workers).find(|g| g.name == need.name);
            let most = workers.and_then(|g| g.max).unwrap_or(need.count);
            ensure!((need.count..=most).contains(&has), "{} has {has} of {} to {most}", w.key, need.count);
        }
    }
    ensure!(w.timeline.last().is_none_or(|m| m.phase == w.phase), "{}: the timeline ends with another phase", w.key);
    Ok(())
}

/// Checks that workloads are archived completely and can still be found, and that archived ones are
/// deleted only on request.
fn check_archive(before: &State, command: &Command, applied: &Applied, after: &State) -> Check {
    for ArchivedWorkload { number, workload } in &applied.archived {
        let old = before.workload(&workload.key);
        ensure!(
            old == Some(&**workload) && is_terminal(workload.phase),
            "{} was changed when it was archived",
            workload.key
        );
        let found = after.find(&workload.key).ok_or_else(|| format!("{} can't be found", workload.key))?;
        let last = workload.attempts.last().map(|attempt| &attempt.cluster);
        let same = (workload.uid, workload.phase, workload.version, last)
            == (found.uid(), found.phase(), found.version(), found.cluster());
        ensure!(same, "{} has another summary since it was archived", workload.key);
        ensure!(*number >= before.archive.next_number(), "{}: its number was used before", workload.key);
    }
    for (key, old) in before.archive.all() {
        let new = after.archive.get(key);
        let is_due = matches!(command, Command::Expire { .. }) && old.expires_at.is_some_and(|at| at <= after.now);
        let asked = is_due || matches!(command, Command::Delete { key: asked } if asked == key);
        let is_relabelled = matches!(command, Command::Edit(edit) if edit.key == *key)
            && new.is_some_and(|new| (new.number, new.uid, new.phase) == (old.number, old.uid, old.phase));
        ensure!(new == Some(old) || is_relabelled || (new.is_none() && asked), "{key} changed in the archive");
        let announced = applied.gone.iter().any(|gone| gone.remains == Remains::Archived(old.number));
        ensure!(new.is_some() || announced, "{key} left the archive, but is not listed as deleted");
    }
    Ok(())
}

fn is_terminal(phase: Phase) -> bool {
    matches!(phase, Phase::Succeeded | Phase::Failed | Phase::Cancelled)
}

fn check_change(old: &Workload, new: Option<&Workload>, command: &Command, before: &State, now: UnixMs) -> Check {
    let Some(new) = new else {
        let ttl = old.spec.ttl_after_finished.map_or(u64::MAX, |ttl| ttl.0);
        let last = old.timeline.last().map_or(0, |m| m.at.0);
        let is_due = is_terminal(old.phase) && last.saturating_add(ttl) <= now.0;
        let expired = is_due && matches!(command, Command::Expire { uid, .. } if *uid == old.uid);
        let asked = expired || old.delete_requested || matches!(command, Command::Delete { key } if *key == old.key);
        let over = old.live_attempt().is_none() || ends(old, command, before);
        ensure!(asked && over, "the record of {} was deleted without a request, or while it was live", old.key);
        return Ok(());
    };
    if is_terminal(old.phase) {
        ensure!(new.phase == old.phase && new.attempts == old.attempts, "{} left the phase {}", old.key, old.phase);
    }
    if old.cancel_requested {
        ensure!(new.cancel_requested, "{}: the cancellation was forgotten", old.key);
        ensure!(
            matches!(new.phase, Phase::Draining | Phase::Cancelled),
            "{}: {} after a cancellation",
            old.key,
            new.phase
        );
    }
    for name in old.awaits.keys().filter(|name| !new.awaits.contains_key(*name)) {
        // A dependency is removed only by the command with which it succeeds.
        let other = WorkloadKey { namespace: old.key.namespace.clone(), name: name.clone() };
        let proof = before.workload(&other).is_some_and(|w| w.live_attempt().is_some() && ends(w, command, before));
        ensure!(proof, "{} no longer waits for {other}, which did not end", old.key);
    }
    let last = |w: &Workload| w.attempts.last().map_or(0, |a| a.number.0);
    ensure!(last(new) == last(old) || last(new) == last(old) + 1, "{}: attempt numbers jump", old.key);
    if last(new) > last(old) {
        let Command::Bind(binding) = command else { return Err(format!("{}: bound by another command", old.key)) };
        ensure!(binding.term == before.term, "{}: bound by an earlier leader", old.key);
        ensure!(old.live_attempt().is_none(), "{}: bound while an attempt is live", old.key);
        let launch = new.attempts.last().map(|a| a.launch);
        ensure!(launch > Some(before.clusters[&binding.cluster].last_command), "a command number was used twice");
    }
    if let (Some(was), Some(is)) = (old.live_attempt(), new.live_attempt()) {
        let by = match command {
            Command::Grow(growth) => growth.uid == old.uid && growth.term == before.term,
            Command::Preempt(p) => p.shrinks.iter().any(|s| s.uid == old.uid) && p.term == before.term,
            Command::Report { report, .. } => report.resized.is_some(),
            Command::Join { .. } => true,
            _ => false,
        };
        ensure!(was.placement == is.placement || by, "{}: its size changed without a command", old.key);
        let numbers = (was.resize.as_ref().map(|r| r.number), is.resize.as_ref().map(|r| r.number));
        ensure!(numbers.0 <= numbers.1, "{}: a resize was forgotten", old.key);
        let fresh = numbers.1 > Some(before.clusters[&is.cluster].last_command);
        ensure!(numbers.0 == numbers.1 || fresh, "{}: a resize has a number that was used before", old.key);
    }
    if let Some(live) = old.live_attempt() {
        let ended = new.attempts.iter().any(|a| a.number == live.number && a.ended_at.is_some());
        ensure!(!ended || ends(old, command, before), "{}: its attempt ended without proof", old.key);
        if ended && live.stop.is_some_and(|(_, cause)| cause == StopCause::Drained) && !old.cancel_requested {
            ensure!(new.user_failures == old.user_failures, "{}: a drain cost a retry", old.key);
            ensure!(new.order == old.order, "{}: a drain changed its position in the queue", old.key);
            let goes_on = matches!(new.phase, Phase::Queued | Phase::Succeeded);
            ensure!(goes_on && new.not_before.is_none(), "{}: {} after a drain", old.key, new.phase);
        }
    }
    Ok(())
}

/// Returns whether a command proves that the live attempt is gone.
fn ends(workload: &Workload, command: &Command, before: &State) -> bool {
    let Some(live) = workload.live_attempt() else { return false };
    let id = AttemptId { workload: workload.uid, number: live.number };
    let reports_end = |r: &AttemptReport| r.attempt == id && r.state.is_final();
    match command {
        Command::Report { cluster, report } => *cluster == live.cluster && reports_end(report),
        Command::Join { info, incarnation, last_command, attempts } => {
            let is_missing = attempts.iter().all(|r| r.attempt != id);
            let had_launch = live.incarnation == *incarnation && live.launch <= *last_command;
            info.name == live.cluster && (attempts.iter().any(reports_end) || (is_missing && had_launch))
        }
        // A user can declare that, but only if the agent can't observe the attempt.
        Command::Forget { attempt, .. } => {
            *attempt == id && before.clusters.get(&live.cluster).is_none_or(|c| c.incarnation != live.incarnation)
        }
        // The leader can declare that if the attempt ends itself and no agent observes it.
        Command::Fence(fence) => {
            let member = before.clusters.get(&live.cluster);
            let seen = member.is_some_and(|c| c.lost_since.is_none() && c.incarnation == live.incarnation);
            let ends_itself = workload.spec.on_cluster_loss == protocol::workload::OnClusterLoss::Failover;
            ends_itself
                && !seen
                && fence.term == before.term
                && (fence.uid, fence.attempt) == (workload.uid, live.number)
        }
        // A user can declare that a lost cluster never comes back.
        Command::RemoveCluster { cluster, lost_for_good: true, .. } => {
            *cluster == live.cluster && before.clusters[cluster].lost_since.is_some()
        }
        _ => false,
    }
}

/// Compares the indices of the state with slow computations.
fn check_views(state: &State) -> Check {
    let mut queued: Vec<&Workload> = state.workloads().filter(|w| w.phase == Phase::Queued).collect();
    queued.sort_by_key(|w| (-i64::from(w.spec.priority), w.submitted_at.0 + late_ms(state, w), w.order));
    queued.sort_by_key(|workload| workload.blocked_by.as_ref().map(|_| workload.order));
    if state.level >= engine::Level(8) {
        let is_current = |workload: &&Workload| workload.blocked_by.as_deref() == state.blocker(workload).as_ref();
        ensure!(queued.iter().all(is_current), "the recorded blocker of a workload is out of date");
    }
    let queue: Vec<&WorkloadKey> = state.waiting().collect();
    ensure!(
        queue == queued.iter().map(|w| &w.key).collect::<Vec<_>>(),
        "the queue does not have the queued workloads in order"
    );
    for name in state.data.all().keys() {
        let is_match = |need: &DataNeed| location_of(state, &need.data).is_some_and(|(meant, _)| meant == name);
        let reads = |w: &&Workload| !is_terminal(w.phase) && w.spec.data.iter().any(is_match);
        let readers: Vec<&WorkloadKey> = state.workloads().filter(reads).map(|w| &w.key).collect();
        ensure!(state.readers(name).into_iter().collect::<Vec<_>>() == readers, "readers({name}) is wrong");
    }
    let listed: Vec<WorkloadRecord<'_>> = state.list(None, None).collect();
    ensure!(listed.is_sorted_by_key(|one| one.key()), "the list is not in order");
    ensure!(listed.len() == state.workloads.len() + state.archive.all().len(), "the list is incomplete");
    for namespace in listed.iter().map(|one| &one.key().namespace) {
        let count = listed.iter().filter(|one| one.key().namespace == *namespace).count();
        ensure!(state.count(Some(namespace)) == count, "count({namespace}) is wrong");
    }
    let mut phases: BTreeMap<Phase, u64> = BTreeMap::new();
    listed.iter().for_each(|one| *phases.entry(one.phase()).or_default() += 1);
    ensure!(phases == *state.phases(), "phases() is wrong");
    let uids: Vec<(Uid, &WorkloadKey)> = state.by_uid.iter().map(|(uid, key)| (*uid, key)).collect();
    let mut known: Vec<(Uid, &WorkloadKey)> = listed.iter().map(|one| (one.uid(), one.key())).collect();
    known.sort_unstable();
    ensure!(uids == known, "by_uid is wrong");
    for (name, cluster) in &state.clusters {
        let open: Vec<(&Workload, &Attempt)> = state
            .workloads()
            .flat_map(|w| w.attempts.iter().map(move |a| (w, a)))
            .filter(|(_, a)| a.cluster == *name && a.ended_at.is_none())
            .collect();
        let live: BTreeSet<Uid> = state.live_in(name).map(|(w, _)| w.uid).collect();
        ensure!(live == open.iter().map(|(w, _)| w.uid).collect(), "live_in({name}) is wrong");
        ensure!(state.live_count(name) == open.len(), "live_count({name}) is wrong");
        let mut expected = BTreeMap::new();
        for (w, a) in open.iter().filter(|(_, a)| a.incarnation == cluster.incarnation) {
            if a.revision == 0 && a.stop.is_none() {
                expected.insert(a.launch, ("launch", w.uid, a.number));
            }
            if let Some(resize) = a.resize.as_ref().filter(|r| !r.settled && a.stop.is_none()) {
                expected.insert(resize.number, ("resize", w.uid, a.number));
                // Earlier resizes are sent again as well, because the agent may have received only
                // some of them.
                for added in a.arrivals.iter().map(|arrival| arrival.number).filter(|n| *n > a.launch) {
                    expected.insert(added, ("resize", w.uid, a.number));
                }
            }
            if let Some((number, _)) = a.stop {
                expected.insert(number, ("stop", w.uid, a.number));
            }
            let added = summed(a.arrivals.iter().flat_map(|arrival| &arrival.placement));
            let all_kept = (1..KEPT_ARRIVALS).contains(&a.arrivals.len());
            ensure!(
                !all_kept || added == summed(a.held()),
                "{} does not hold the members that were added: {a:?}",
                w.key
            );
        }
        let announced: Vec<_> = state.outstanding(name).iter().map(|(n, o)| (*n, named(o))).collect();
        ensure!(announced == expected.into_iter().collect::<Vec<_>>(), "outstanding({name}) is wrong: {announced:?}");
        ensure!(announced.iter().all(|(n, _)| *n <= cluster.last_command), "a command has a number above the last one");
    }
    Ok(())
}

/// Returns the members by group and node.
fn summed<'a>(groups: impl Iterator<Item = &'a GroupPlacement>) -> BTreeMap<(&'a GroupName, &'a NodeName), u32> {
    let mut sum = BTreeMap::new();
    for group in groups {
        group.nodes.iter().for_each(|share| *sum.entry((&group.group, &share.node)).or_default() += share.members);
    }
    sum
}

fn named(order: &Order) -> (&'static str, Uid, AttemptNumber) {
    match order {
        Order::Launch(l) => ("launch", l.attempt.workload, l.attempt.number),
        Order::Resize(r) => ("resize", r.attempt.workload, r.attempt.number),
        Order::Stop(s) => ("stop", s.attempt.workload, s.attempt.number),
    }
}

/// Checks that all live attempts together hold no more of a node than it has.
pub fn check_nodes(state: &State, fleet: &Fleet) -> Check {
    let mut held: BTreeMap<(ClusterName, NodeName), Resources> = BTreeMap::new();
    for attempt in state.workloads().filter_map(|w| w.live_attempt()) {
        let leaving = attempt.resize.iter().flat_map(|resize| &resize.leaving);
        for group in attempt.placement.iter().chain(leaving) {
            for share in &group.nodes {
                let at = (attempt.cluster.clone(), share.node.clone());
                *held.entry(at).or_default() += group.each.times(u64::from(share.members));
            }
        }
    }
    for ((cluster, name), held) in held {
        let node = fleet.capacity.clusters.get(&cluster).and_then(|c| c.nodes.iter().find(|n| n.name == name));
        let node = node.ok_or_else(|| format!("node {cluster}/{name} does not exist"))?;
        ensure!(node.state == NodeState::Ready, "{cluster}/{name} is not ready, but has members");
        ensure!(held.fits_in(&node.total), "{cluster}/{name}: {held} held of {}", node.total);
    }
    Ok(())
}

/// Returns by how much later than its submission a workload is queued, in ms.
fn late_ms(state: &State, w: &Workload) -> u64 {
    let serves_least_first = state.pools.spec(&w.pool).is_some_and(|s| s.order == QueueOrder::LeastServed);
    if serves_least_first { super::reference_queue::counts_as(w, state.now) * 36_000_000 } else { 0 }
}
