//! Explains a workload's state in any phase: the answer to `why`.

use protocol::control::AttemptState;
use protocol::ids::{UnixMs, WorkloadKey};
use protocol::placement::all_members;
use protocol::resources::{Gpus, Span};
use protocol::workload::{Spread, native_kind};

use crate::capacity::Capacity;
use crate::commands::forget::is_abandoned;
use crate::lifecycle::Phase;
use crate::placement::exclusions::{CORDONED, OTHER_ZONES};
use crate::placement::plan_cache::PlanCache;
use crate::plan::stops::{awaited_victims, time_left};
use crate::plan::warnings::permanent_obstacles;
use crate::queue::SchedulingPass;
use crate::state::planner_memory::PlannerMemory;
use crate::state::reasons::{
    AwaitedEnd, Basis, Borrower, Candidate, Explanation, Grouped, Obstacle, QuotaBound, ReservationHolder, Reserved,
    Shortfall, WaitCause, WaitRule, Waiting, largest_share, state_text,
};
use crate::state::{Attempt, DrainEffect, ElasticSize, State, TimelineEntry, TimelineEvent, UnmetDependency, Workload};

/// The most changes of size that a summary mentions.
const MOST_CHANGES: usize = 3;

/// Explains a workload's state in any phase. `None` if no such workload is in memory.
///
/// For a queued workload this runs a scheduling pass, so that it gets the reason that the
/// planner would give with the same memory.
pub fn explain(
    state: &State,
    capacity: &Capacity,
    memory: &PlannerMemory,
    at: UnixMs,
    key: &WorkloadKey,
) -> Option<Explanation> {
    Some(explain_workload(state, capacity, memory, at, state.workload(key)?))
}

/// Explains a workload like [`explain`]; it may be archived.
pub fn explain_workload(
    state: &State,
    capacity: &Capacity,
    memory: &PlannerMemory,
    at: UnixMs,
    workload: &Workload,
) -> Explanation {
    let now = state.now.max(at);
    let waiting = (workload.phase == Phase::Queued).then(|| waiting(state, (capacity, memory), at, workload)).flatten();
    Explanation {
        phase: workload.phase,
        summary: [
            Some(summary(workload, waiting.as_ref(), now)),
            awaited_victims(state, workload, now),
            time_left(workload, now),
            restarted(workload),
            workload.explain_refusals(now),
            size(workload, now),
            backfilled(state, workload),
            blocks_drain(state, workload),
        ]
        .into_iter()
        .flatten()
        .collect::<Vec<_>>()
        .join("; "),
        cures: match &waiting {
            Some(waiting) => {
                let cures = cures(waiting, now).into_iter().chain(consolidation(memory, workload, now));
                cures.chain(resume(workload)).collect()
            }
            None if is_abandoned(state, workload) => vec![forget(workload)],
            None => vec![],
        },
        decision: workload.attempts.last().filter(|_| waiting.is_none()).map(|a| (*a.decision).clone()),
        waiting,
    }
}

fn waiting(
    state: &State,
    (capacity, memory): (&Capacity, &PlannerMemory),
    at: UnixMs,
    workload: &Workload,
) -> Option<Waiting> {
    let capacity = crate::closed_nodes::usable(state, capacity, at);
    let told = SchedulingPass::new(state, &capacity, memory, PlanCache::default(), at).explain(workload)?;
    // More quota would not help a gang that no cluster could hold.
    let nowhere = || permanent_obstacles(state, &capacity, &workload.spec);
    Some(match matches!(told.cause, WaitCause::Quota(_)).then(nowhere).flatten() {
        Some(candidates) => Waiting { cause: WaitCause::Impossible, candidates, lent: vec![], reserved: None, ..told },
        None => told,
    })
}

fn summary(workload: &Workload, waiting: Option<&Waiting>, now: UnixMs) -> String {
    let attempt = workload.attempts.last();
    match workload.phase {
        Phase::Queued => {
            let why = match waiting {
                Some(Waiting { place, of, cause: WaitCause::Backoff { until }, .. }) => {
                    format!(
                        "queued, position {} of {}: the next attempt starts in {}",
                        Grouped(*place),
                        Grouped(*of),
                        left(*until, now)
                    )
                }
                Some(told @ Waiting { reserved: Some(reserved), .. }) => {
                    format!("{told}; {}", reservation(reserved, reclaimable(told), now))
                }
                Some(waiting) => waiting.to_string(),
                None => String::new(),
            };
            match last_failure(workload) {
                Some(failure) => format!("{why}; {failure}"),
                None => why,
            }
        }
        Phase::Bound => at(attempt, "is bound, but its agent has not confirmed it yet"),
        Phase::Launching => at(attempt, "is being launched by its agent"),
        Phase::Starting | Phase::Succeeded | Phase::Failed => match workload.given_up().or(workload.failed_idle()) {
            Some(why) => format!("{}; {why}", at(attempt, &word(attempt))),
            None => at(attempt, &word(attempt)),
        },
        Phase::Running => at(attempt, "is running with all its members"),
        Phase::Draining => draining(workload),
        Phase::Unknown => unknown(workload),
        Phase::Cancelled if attempt.is_none() => "it was cancelled before it was placed".into(),
        Phase::Cancelled => format!("it was cancelled; {}", at(attempt, &word(attempt))),
    }
}

/// Describes the size of a live elastic workload, and its latest changes.
fn size(workload: &Workload, now: UnixMs) -> Option<String> {
    // The size of an attempt that was found after a restore is unknown.
    let attempt = workload.live_attempt().filter(|attempt| !attempt.placement.is_empty())?;
    let ElasticSize { members, min, max } = workload.elastic_size()?;
    let resized = |what: &TimelineEvent| {
        matches!(what, TimelineEvent::Grew { .. } | TimelineEvent::Shrunk { .. } | TimelineEvent::Missing { .. })
    };
    let lately = workload.timeline.iter().rev().take_while(|m| m.at >= attempt.bound_at);
    let changes = lately.filter(|m| resized(&m.what)).take(MOST_CHANGES).map(|m| {
        let ago = Span(now.0.saturating_sub(m.at.0)).about();
        match &m.what {
            TimelineEvent::Grew { by, .. } => format!("grew by {by} {ago} ago"),
            TimelineEvent::Shrunk { members, by, .. } => format!("shrank by {members} for {by} {ago} ago"),
            TimelineEvent::Missing { members, .. } => format!("lost {members} members {ago} ago"),
            _ => String::new(),
        }
    });
    let mut told = vec![format!("it has {members} of {min} to {max} members")];
    told.extend(changes);
    let leaving = all_members(attempt.leaving());
    if leaving > 0 {
        told.push(format!("{leaving} more are ending"));
    }
    Some(told.join(", "))
}

/// Names the waiting workloads whose reserved capacity a backfilled workload uses.
fn backfilled(state: &State, workload: &Workload) -> Option<String> {
    let attempt = workload.live_attempt().filter(|attempt| attempt.stop.is_none())?;
    let waits = |holder: &&ReservationHolder| {
        state.workload(&holder.workload).is_some_and(|w| w.uid == holder.uid && w.phase == Phase::Queued)
    };
    let all: Vec<String> = attempt.decision.bypassed.iter().filter(waits).map(|p| p.workload.to_string()).collect();
    let first = if all.len() == 1 { "that workload" } else { "one of them" };
    (!all.is_empty())
        .then(|| format!("it was backfilled ahead of {}, and ends when {first} can start in its place", all.join(", ")))
}

/// Explains that a drain of its cluster or of a node waits for this workload.
fn blocks_drain(state: &State, workload: &Workload) -> Option<String> {
    let attempt = workload.live_attempt()?;
    let cluster = &attempt.cluster;
    let joined = state.clusters.get(cluster)?;
    let node = std::iter::once(None).chain(attempt.nodes().map(Some)).find(|node| {
        let drain = joined.cordon_of(*node).and_then(|cordon| cordon.drain);
        drain.is_some_and(|drain| drain.effect_at(*node, workload, attempt) == DrainEffect::RunsToCompletion)
    })?;
    let command = if node.is_some() { "nodes" } else { "cluster" };
    let place = node.map_or_else(|| cluster.to_string(), |node| format!("{cluster}/{node}"));
    Some(format!(
        "the drain of {place} waits for it, because it is non-preemptible: `tidewater {command} drain {place} --force` ends it"
    ))
}

/// Describes the nodes that are reserved for a workload, and when it is expected to start.
fn reservation(reserved: &Reserved, lent: &[Borrower], now: UnixMs) -> String {
    let Reserved { cluster, nodes, at, last } = reserved;
    let what = match nodes {
        1 => format!("a node of {cluster} is reserved for it"),
        nodes => format!("{nodes} nodes of {cluster} are reserved for it"),
    };
    match (last, at) {
        (Some(AwaitedEnd { workload, basis: Some(Basis::Shrinking) }), _) => {
            format!("{what}: it can start when {workload} has released the members that it gives up")
        }
        (Some(AwaitedEnd { workload, basis: Some(basis) }), Some(at)) => {
            format!("{what}: it can start in {}, when {workload} ends ({basis})", left(*at, now))
        }
        (Some(AwaitedEnd { workload, .. }), _) => match lent.first() {
            Some(Borrower { pool, .. }) => {
                format!("{what}: it can start when {workload} ends, or when pool {pool} returns what it borrowed")
            }
            None => format!("{what}: it can start when {workload} ends; no expected end time is known"),
        },
        (None, _) => what,
    }
}

fn left(until: UnixMs, now: UnixMs) -> Span {
    Span(until.0.saturating_sub(now.0)).about()
}

fn at(attempt: Option<&Attempt>, does: &str) -> String {
    match attempt {
        Some(a) => format!("attempt {} in {} {does}", a.number, a.cluster),
        None => format!("no attempt {does}"),
    }
}

fn word(attempt: Option<&Attempt>) -> String {
    attempt.and_then(|a| a.reported.as_ref()).map_or_else(|| "has not reported a state".into(), state_text)
}

fn draining(workload: &Workload) -> String {
    let lost = workload.timeline.iter().rev().find_map(|m| match &m.what {
        preempted @ TimelineEvent::Preempted { .. } if !workload.cancel_requested => Some(preempted.to_string()),
        drained @ TimelineEvent::Drained { .. } if !workload.cancel_requested => Some(drained.to_string()),
        idle @ TimelineEvent::Idle { .. } if !workload.cancel_requested => Some(idle.to_string()),
        TimelineEvent::ClusterReplaced { .. } | TimelineEvent::ClusterLost { .. } => Some(m.what.to_string()),
        TimelineEvent::ClusterReturned { .. } | TimelineEvent::Bound { .. } => Some(String::new()),
        _ => None,
    });
    let more = match lost {
        Some(lost) if !lost.is_empty() => format!(" ({lost})"),
        _ => String::new(),
    };
    at(workload.attempts.last(), &format!("is ending, and still present{more}"))
}

fn unknown(workload: &Workload) -> String {
    let why = workload.timeline.iter().rev().find_map(|m| match &m.what {
        TimelineEvent::ClusterLost { .. } | TimelineEvent::ClusterReplaced { .. } => Some(m.what.to_string()),
        _ => None,
    });
    let why = why.unwrap_or_else(|| "there is no contact with its cluster".into());
    let then = match workload.spec.fence() {
        None => "it is not restarted elsewhere, so that it never runs twice".to_owned(),
        Some(after) => format!(
            "without contact it ends itself after {after} (spec.failoverAfter), and is restarted elsewhere only when that is \
             certain"
        ),
    };
    let does = format!("may still run: {why}; {then}");
    at(workload.attempts.last(), &does)
}

/// Explains how to resolve an attempt that no agent can observe any more.
fn forget(workload: &Workload) -> String {
    let agent = match workload.live_attempt().is_some_and(Attempt::is_unconfirmed) {
        true => "its agent gets proof that the attempt has ended",
        false => "its agent recovers its records and reports the attempt",
    };
    format!(
        "{agent}, or a user who has checked that nothing of it is left runs \
         `tidewater forget {} --reason TEXT`",
        argument(workload)
    )
}

/// Explains how to release a workload that may have run since the backup it was restored from.
fn resume(workload: &Workload) -> Option<String> {
    workload.in_doubt.then(|| {
        format!(
            "a user who knows that it did not run since, or may run twice, runs `tidewater resume {}`",
            argument(workload)
        )
    })
}

/// Formats a workload as the argument of a command.
fn argument(workload: &Workload) -> String {
    let WorkloadKey { namespace, name } = &workload.key;
    if namespace.as_str() == "default" { name.to_string() } else { format!("{name} -n {namespace}") }
}

/// Explains why a live workload was restarted.
fn restarted(workload: &Workload) -> Option<String> {
    workload.live_attempt()?;
    let before = workload.attempts.iter().rev().nth(1)?;
    let why = match (ended_for_others(workload, before), &before.reported) {
        (Some(moment), _) => moment.what.to_string(),
        (None, Some(state)) => at(Some(before), &state_text(state)),
        (None, None) => return None,
    };
    Some(format!("it was restarted: {why}"))
}

/// Finds the timeline entry of an attempt that was preempted or drained.
fn ended_for_others<'a>(workload: &'a Workload, attempt: &Attempt) -> Option<&'a TimelineEntry> {
    let number = attempt.is_preempted().then_some(attempt.number)?;
    workload.timeline.iter().rev().find(|moment| match &moment.what {
        TimelineEvent::Preempted { attempt, .. } | TimelineEvent::Drained { attempt, .. } => *attempt == number,
        _ => false,
    })
}

/// Explains why a queued workload's last attempt ended.
fn last_failure(workload: &Workload) -> Option<String> {
    let attempt = workload.attempts.last()?;
    if attempt.is_preempted() {
        let given = ended_for_others(workload, attempt);
        let place = match workload.late_ms {
            0 => "it keeps its position in the queue".into(),
            late => format!("it is queued {} later, because of the GPU time it has received from its pool", Span(late)),
        };
        return given.map(|moment| format!("{place}: {}", moment.what));
    }
    let state = attempt.reported.as_ref().filter(|s| !matches!(s, AttemptState::Succeeded))?;
    Some(at(Some(attempt), &state_text(state)))
}

/// Lists what would let a workload start, without duplicates: several clusters may have the same
/// obstacle.
fn cures(waiting: &Waiting, now: UnixMs) -> Vec<String> {
    let mut cures: Vec<String> = vec![];
    for cure in every_cure(waiting, now).into_iter().chain(waiting.rule.as_ref().and_then(|rule| rule_cure(rule, now)))
    {
        if !cures.contains(&cure) {
            cures.push(cure);
        }
    }
    cures
}

fn every_cure(waiting: &Waiting, now: UnixMs) -> Vec<String> {
    match &waiting.cause {
        WaitCause::NoClusters => vec!["a cluster joins".into()],
        WaitCause::Backoff { until } => vec![format!("its retry delay ends, in {}", left(*until, now))],
        WaitCause::Dependencies { awaited } => awaited.iter().map(succeeds).collect(),
        WaitCause::InDoubt { unheard, .. } => {
            unheard.iter().map(|cluster| format!("contact with {cluster} is restored, and it runs there")).collect()
        }
        WaitCause::Companion { workload, phase: Some(_) } => vec![format!("{workload} is placed")],
        WaitCause::Companion { workload, .. } => vec![format!("{workload} is submitted and placed")],
        WaitCause::UnknownData { data } => {
            data.iter().map(|name| format!("data location {name} is created: `tidewater data apply -f FILE`")).collect()
        }
        WaitCause::NoTokens => {
            vec!["a coordinator issues workload tokens (--workload-issuer), or spec.tokens is removed".to_owned()]
        }
        WaitCause::BeingPlaced => vec![],
        WaitCause::BehindOthers { first, .. } => {
            let mut cures = vec![format!("{first}, which is ahead of it, starts or is cancelled")];
            let until = waiting.candidates.iter().filter_map(|c| match c.obstacle.as_deref() {
                Some(Obstacle::BehindOthers { until, .. }) => *until,
                _ => None,
            });
            cures.extend(until.max().map(|until| {
                format!(
                    "its spec.expectedDuration is at most {}, so that it ends before {first} can start",
                    left(until, now)
                )
            }));
            cures.extend(waiting.candidates.iter().filter_map(|c| cure(c, now)));
            cures
        }
        WaitCause::Quota(short) => vec![quota_cure(short)],
        WaitCause::Impossible | WaitCause::NoRoom => {
            let cures = waiting.candidates.iter().filter_map(|c| cure(c, now));
            cures.chain(reclaimable(waiting).iter().map(|lent| returns(lent, waiting.rule.as_ref(), now))).collect()
        }
    }
}

/// Explains when smaller workloads move to other nodes for this one.
fn consolidation(memory: &PlannerMemory, workload: &Workload, now: UnixMs) -> Option<String> {
    let from = memory.consolidation_from(workload.uid).filter(|from| *from > now)?;
    Some(format!(
        "smaller workloads move to other nodes for it, in {}: by then that costs less than its wait",
        left(from, now)
    ))
}

/// Explains how a dependency can still succeed. One that failed stays failed, so only a new workload
/// of the same name can.
fn succeeds(awaited: &UnmetDependency) -> String {
    let UnmetDependency { workload, phase, ended } = awaited;
    match (phase, ended) {
        (Some(phase), _) if phase.is_terminal() => {
            format!("{workload}, which is {phase}, is deleted and submitted again, and succeeds; or delete this one")
        }
        (Some(_), _) => format!("{workload} succeeds"),
        (None, _) => format!("{workload} is submitted and succeeds; or delete this one"),
    }
}

/// Returns the borrowers whose capacity may help a workload.
fn reclaimable(waiting: &Waiting) -> &[Borrower] {
    if waiting.rule == Some(WaitRule::NoVictims) { &[] } else { &waiting.lent }
}

fn returns(lent: &Borrower, rule: Option<&WaitRule>, now: UnixMs) -> String {
    let Borrower { pool, resource, held, entitled } = lent;
    let more = resource.show(held.saturating_sub(*entitled));
    let when = match rule {
        Some(WaitRule::ReclaimDelay { until }) => {
            format!(": they are reclaimed in {} if that makes room", left(*until, now))
        }
        _ => String::new(),
    };
    format!("pool {pool} returns the {more} {resource} that it borrowed{when}")
}

/// Explains how a rule stops keeping a workload waiting.
fn rule_cure(rule: &WaitRule, now: UnixMs) -> Option<String> {
    match rule {
        WaitRule::StaticReservation { pool, resource } => {
            Some(format!("pool {pool} lends its unused {resource} (type: ELASTIC)"))
        }
        WaitRule::MinRunTime { until } => {
            Some(format!("the workloads in its way reach their minimum run time, in {}", left(*until, now)))
        }
        WaitRule::ReclaimDelay { .. } | WaitRule::NoVictims => None,
    }
}

/// Explains how a workload would get enough quota.
fn quota_cure(short: &Shortfall) -> String {
    let Shortfall { pool, bound, resource, most, held, kept, needs } = short;
    let more = resource.show(held.saturating_add(*needs).saturating_sub(*most));
    match bound {
        QuotaBound::Entitlement if *kept > 0 && held.saturating_add(*needs) <= *most => {
            format!("the workloads ahead of it in pool {pool} start or are cancelled")
        }
        QuotaBound::Limit if *kept > 0 && held.saturating_add(*needs) <= *most => {
            format!("the workloads ahead of it in pool {pool} end or are cancelled")
        }
        QuotaBound::Entitlement if needs > most => format!(
            "pool {pool} is entitled to {more} more {resource}: other pools request less, its reservation or share grows, \
             or the fleet does"
        ),
        QuotaBound::Entitlement => {
            format!("pool {pool} frees {more} {resource}, or is entitled to that much more")
        }
        QuotaBound::Limit => format!("pool {pool} frees {more} {resource}, or its limit grows by that much"),
        QuotaBound::Reservation => {
            format!("pool {pool} reserves {more} more {resource}, or the workload becomes preemptible")
        }
    }
}

fn cure(candidate: &Candidate, now: UnixMs) -> Option<String> {
    let cluster = &candidate.cluster;
    Some(match candidate.obstacle.as_deref()? {
        Obstacle::ClusterLost { .. } => format!("contact with {cluster} is restored"),
        Obstacle::NoCapacityYet => format!("{cluster} reports its capacity"),
        Obstacle::StaleCapacity { .. } => format!("{cluster} reports its current capacity"),
        Obstacle::WrongRegion { region, .. } => format!("{region} is added to its required regions"),
        Obstacle::WrongCluster { .. } => format!("spec.placement.clusters allows {cluster}"),
        Obstacle::WrongZone { zones, .. } => match zones.first() {
            Some(zone) => format!("{zone} is added to its required zones"),
            None => format!(
                "the nodes of {cluster} get zone labels (topology.kubernetes.io/zone, or zone in its fleet file)"
            ),
        },
        Obstacle::NoManifests { framework } => {
            let (kind, written) = (native_kind(*framework), format!("spec.{framework}"));
            format!(
                "{cluster} is a Kubernetes cluster that has the kind {kind}, or the workload uses {written} instead"
            )
        }
        Obstacle::NoFeature { feature } => format!("{feature} is removed, or {cluster} is {}", feature.supported_by()),
        Obstacle::ClaimElsewhere { cluster } => {
            format!("spec.placement.clusters is changed to avoid {cluster}: it then starts without the files there")
        }
        Obstacle::UnusableObject { object, .. } => {
            format!("{object} is created or repaired in {cluster}")
        }
        Obstacle::NoSecrets => "spec.secrets is removed, or a Kubernetes cluster has enough free capacity".to_owned(),
        Obstacle::NoFence => {
            format!("spec.onClusterLoss is wait, or the agent of {cluster} gets guards for its pods (--listen-guards)")
        }
        Obstacle::NoRuntime { framework } => format!("{cluster} gets a runtime for {framework}"),
        Obstacle::OtherSharing { group, asked, given } if asked.0 < 1000 => {
            let less = match largest_share(given) {
                0 => "whole GPUs".to_owned(),
                most => format!("{} of a GPU or less", Gpus(most)),
            };
            format!(
                "group {group} requests {less}, or nodes of {cluster} offer shares (time-slicing, MPS) of {asked} or more"
            )
        }
        Obstacle::OtherSharing { group, .. } => {
            format!("group {group} requests a share, or {cluster} gets nodes that offer whole GPUs")
        }
        Obstacle::NoSku { group, .. } => format!("{cluster} gets nodes of a model that group {group} accepts"),
        Obstacle::TooSmall { group, needs, excluded: Some(excluded), .. } if excluded.cause == OTHER_ZONES => {
            format!("one zone of {cluster} gets nodes for all {needs} members of group {group}, or it requests no EFA")
        }
        Obstacle::TooSmall { group, excluded: Some(excluded), .. } => {
            format!("{cluster} gets nodes that suit group {group}, or its rules change: others {}", excluded.cause)
        }
        Obstacle::TooSmall { group, holds: 0, .. } => {
            format!("members of group {group} request less: none fits on any node of {cluster}, even empty")
        }
        Obstacle::TooSmall { group, needs, holds, spread, .. } if *spread != Spread::None => format!(
            "{cluster} gets nodes for {} more of group {group}, or spec.placement.spread is removed",
            needs.saturating_sub(*holds)
        ),
        Obstacle::TooSmall { group, needs, holds, zones, .. } => {
            let more = if zones.is_empty() { "" } else { ", or more zones are accepted" };
            format!("group {group} is made smaller: {cluster} could hold {holds} of its {needs} members{more}")
        }
        Obstacle::NoRoom {
            group,
            needs,
            fits,
            held_by_ghosts,
            held_by_sick,
            held_by_foreign,
            avoided,
            excluded,
            ..
        } => {
            let more = needs.saturating_sub(*fits).max(1);
            let mends = [
                (held_by_ghosts, "the processes on its ghost GPUs end"),
                (held_by_sick, "its sick GPUs are repaired"),
                (held_by_foreign, "other pods on its GPUs end"),
            ];
            let mends: Vec<&str> = mends.iter().filter(|(held, _)| **held > 0).map(|(_, mend)| *mend).collect();
            let mend = if mends.is_empty() { String::new() } else { format!(" ({})", mends.join(", ")) };
            let again = match avoided {
                Some(avoided) if avoided.is_quarantine => {
                    format!(", or a quarantined node is tried again, in {}", left(avoided.until, now))
                }
                Some(avoided) => {
                    format!(", or a node where it failed recently is used again, in {}", left(avoided.until, now))
                }
                None => String::new(),
            };
            let usable = if excluded.is_some() { ", on nodes that it may use" } else { "" };
            let is_cordoned = excluded.as_ref().is_some_and(|excluded| excluded.cause.starts_with(CORDONED));
            let open = if is_cordoned { ", or nodes are uncordoned (`tidewater nodes --cordoned`)" } else { "" };
            format!("capacity for {more} more of group {group} becomes free in {cluster}{usable}{mend}{again}{open}")
        }
        Obstacle::Avoided(avoided) => {
            format!("{cluster}, which could not run it after all, is used again, in {}", left(avoided.until, now))
        }
        Obstacle::TooDear { least, .. } => {
            format!("its maxCostPerHour is at least {least}, or {cluster} becomes cheaper")
        }
        Obstacle::NoPrice { models, .. } => {
            let models: Vec<String> = models.iter().map(ToString::to_string).collect();
            format!("{cluster} declares a price for {}", models.join(" or "))
        }
        Obstacle::NoCopy { data, .. } => format!(
            "data location {data} lists a copy in {cluster} (`tidewater data apply`), or the workload does not require it"
        ),
        Obstacle::Cordoned { .. } => format!("{cluster} is uncordoned: `tidewater cluster uncordon {cluster}`"),
        Obstacle::BeyondEntitlement(short) => quota_cure(short),
        Obstacle::BehindOthers { .. } | Obstacle::ElsewhereThan { .. } => return None,
    })
}
