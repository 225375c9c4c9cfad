//! Tells a user what to do about a queued workload. Each cure is an imperative sentence.

use protocol::api::reasons::Exclusion;
use protocol::ids::UnixMs;
use protocol::resources::Gpus;
use protocol::topology::noun;
use protocol::workload::{Spread, native_kind};

use super::explain::key_argument;
use super::explain::left;
use crate::state::State;
use crate::state::planner_memory::PlannerMemory;
use crate::state::reasons::{
    Borrower, Candidate, Obstacle, QuotaBound, Shortfall, WaitCause, WaitDetail, WaitRule, Waiting, largest_share,
};
use crate::state::{UnmetDependency, Workload};

/// Lists what would let a workload start, without duplicates: several clusters may have the same
/// obstacle.
pub(super) fn cures(waiting: &Waiting, now: UnixMs) -> Vec<String> {
    let mut cures: Vec<String> = vec![];
    let of_rule = waiting.rule.as_ref().and_then(|rule| rule_cure(rule, now));
    let turn = waiting.details.iter().find_map(|detail| match detail {
        WaitDetail::Turn { at } => Some(format!("wait until its pool gets a turn, in {}", left(*at, now))),
        _ => None,
    });
    for cure in every_cure(waiting, now).into_iter().chain(of_rule).chain(turn) {
        if !cures.contains(&cure) {
            cures.push(cure);
        }
    }
    cures
}

fn every_cure(waiting: &Waiting, now: UnixMs) -> Vec<String> {
    match &waiting.cause {
        WaitCause::NoClusters => vec!["add a cluster: `tidewater join`".into()],
        WaitCause::Backoff { until } => vec![format!("wait until its retry delay ends, in {}", left(*until, now))],
        WaitCause::Dependencies { awaited } => awaited.iter().filter_map(meet_dependency).collect(),
        WaitCause::InDoubt { unheard, .. } => unheard
            .iter()
            .map(|cluster| format!("wait until contact with {cluster} is restored, and it runs there"))
            .collect(),
        WaitCause::Companion { workload, phase: Some(_) } => vec![format!("wait until {workload} is placed")],
        WaitCause::Companion { workload, .. } => vec![format!("submit {workload}")],
        WaitCause::UnknownData { data } => {
            data.iter().map(|name| format!("create the data location {name}: `tidewater data apply -f FILE`")).collect()
        }
        WaitCause::NoTokens => {
            vec!["remove spec.tokens, or ask an administrator to enable workload tokens (--workload-issuer)".to_owned()]
        }
        WaitCause::BeingPlaced | WaitCause::Held | WaitCause::OverBudget { .. } => vec![],
        WaitCause::BehindOthers { first, .. } => {
            let mut cures = vec![format!("wait until {first}, which is ahead of it, starts or is cancelled")];
            let until = waiting.candidates.iter().filter_map(|c| match c.obstacle.as_deref() {
                Some(Obstacle::BehindOthers { until, .. }) => *until,
                _ => None,
            });
            cures.extend(until.max().map(|until| {
                format!(
                    "set spec.expectedDuration to at most {}, so that it ends before {first} can start",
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
pub(super) fn consolidation(memory: &PlannerMemory, workload: &Workload, now: UnixMs) -> Option<String> {
    let has_claim = || memory.claimed().any(|(uid, _)| uid == workload.uid);
    let from = memory.consolidation_from(workload.uid).filter(|from| *from > now && !has_claim())?;
    Some(format!("wait until smaller workloads move to other nodes for it, in {}", left(from, now)))
}

/// Explains how a dependency gets met. [`rerun_blocker`] has the remedy for one that has failed.
fn meet_dependency(awaited: &UnmetDependency) -> Option<String> {
    let UnmetDependency { workload, phase, .. } = awaited;
    match phase {
        Some(phase) if phase.is_terminal() => None,
        Some(_) => Some(format!("wait until {workload} ends")),
        None => Some(format!("submit {workload}, or cancel this workload")),
    }
}

/// Explains how the failed stage of a workload's pipeline can still succeed.
pub(super) fn rerun_blocker(state: &State, workload: &Workload) -> Option<String> {
    let blocker = state.blocker(workload)?;
    let key = workload.key.sibling(&blocker.workload);
    let name = &key.name;
    let argument = key_argument(&key);
    Some(match state.workload(&key).and_then(|failed| failed.spec.array.as_ref()) {
        Some(array) if blocker.cancelled => {
            let last = array.indexes.ranges().last().map_or(0, |range| *range.end());
            format!("run the cancelled tasks of {name} again: `tidewater rerun {argument} --index 0-{last}`")
        }
        Some(_) => {
            format!("run the failed tasks of {name} again: `tidewater rerun {argument}`, with --code for new code")
        }
        None if state.find(&key).is_none() => format!("submit {name}, or cancel this workload"),
        None => format!("run {name} again: `tidewater rerun {argument} --replace`, with --code for new code"),
    })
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
            format!(": they are reclaimed in {}", left(*until, now))
        }
        _ => String::new(),
    };
    format!("wait until pool {pool} returns the {more} {resource} that it borrowed{when}")
}

/// Explains how a rule stops keeping a workload waiting.
fn rule_cure(rule: &WaitRule, now: UnixMs) -> Option<String> {
    match rule {
        WaitRule::StaticReservation { pool, resource } => {
            Some(format!("ask an administrator to let pool {pool} lend its unused {resource} (type: ELASTIC)"))
        }
        WaitRule::MinRunTime { until } => {
            Some(format!("wait until the workloads in its way reach their minimum run time, in {}", left(*until, now)))
        }
        WaitRule::ReclaimDelay { .. } | WaitRule::NoVictims | WaitRule::Handover { .. } => None,
    }
}

/// Explains how a workload would get enough quota.
fn quota_cure(short: &Shortfall) -> String {
    let Shortfall { pool, bound, resource, most, held, kept, needs } = short;
    let more = resource.show(held.saturating_add(*needs).saturating_sub(*most));
    match bound {
        QuotaBound::Entitlement if *kept > 0 && held.saturating_add(*needs) <= *most => {
            format!("wait until the workloads ahead of it in pool {pool} start or are cancelled")
        }
        QuotaBound::Limit if *kept > 0 && held.saturating_add(*needs) <= *most => {
            format!("wait until the workloads ahead of it in pool {pool} end or are cancelled")
        }
        QuotaBound::Entitlement if needs > most => format!(
            "wait until other pools need less, or ask an administrator to reserve {more} more {resource} for pool {pool}"
        ),
        QuotaBound::Entitlement => {
            format!("wait until pool {pool} frees {more} {resource}, or ask an administrator for more quota")
        }
        QuotaBound::Limit if needs > most => format!(
            "request at most {} {resource}, or ask an administrator to raise the limit of pool {pool}",
            resource.show(*most)
        ),
        QuotaBound::Limit => {
            format!("wait until pool {pool} frees {more} {resource}, or ask an administrator to raise its limit")
        }
        QuotaBound::Reservation => {
            format!(
                "make the workload preemptible, or ask an administrator to reserve {more} more {resource} for pool {pool}"
            )
        }
    }
}

fn cure(candidate: &Candidate, now: UnixMs) -> Option<String> {
    let cluster = &candidate.cluster;
    Some(match candidate.obstacle.as_deref()? {
        Obstacle::ClusterLost { .. } => format!("wait until contact with {cluster} is restored"),
        Obstacle::NoCapacityYet => format!("wait until {cluster} reports its capacity"),
        Obstacle::StaleCapacity { .. } => format!("wait until {cluster} reports its current capacity"),
        Obstacle::WrongRegion { region, .. } => format!("add {region} to its required regions"),
        Obstacle::WrongCluster { .. } => format!("allow {cluster} in spec.placement.clusters"),
        Obstacle::WrongZone { zones, .. } => match zones.first() {
            Some(zone) => format!("add {zone} to its required zones"),
            None => format!(
                "ask an administrator to give the nodes of {cluster} zone labels (topology.kubernetes.io/zone, or zone in its fleet file)"
            ),
        },
        Obstacle::NoManifests { framework } => {
            let (kind, written) = (native_kind(*framework), format!("spec.{framework}"));
            format!("use {written} instead of a manifest, or a Kubernetes cluster that has the kind {kind}")
        }
        Obstacle::NoKind { wanted, operator } => {
            format!("ask an administrator to set up {operator} for {wanted} in {cluster} (see `tidewater kinds`)")
        }
        Obstacle::NoFeature { feature } => format!("remove {feature}, or use {}", feature.supported_by()),
        Obstacle::ClaimElsewhere { cluster } => {
            format!("change spec.placement.clusters to avoid {cluster}: it then starts without the files there")
        }
        Obstacle::UnusableObject { object, .. } => {
            format!("create or repair {object} in {cluster}")
        }
        Obstacle::NoSecrets => {
            "remove spec.secrets, or wait until a Kubernetes cluster has enough free capacity".to_owned()
        }
        Obstacle::NoFence => {
            format!(
                "set spec.onClusterLoss to wait, or ask an administrator to enable failover in {cluster} (--listen-guards)"
            )
        }
        Obstacle::NoRuntime { framework } => format!("ask an administrator to install {framework} in {cluster}"),
        Obstacle::OtherSharing { group, asked, given } if asked.0 < 1000 => {
            let less = match largest_share(given) {
                0 => "whole GPUs".to_owned(),
                most => format!("{} of a GPU or less", Gpus(most)),
            };
            format!(
                "request {less} for group {group}, or ask an administrator for GPU shares of {asked} or more in {cluster}"
            )
        }
        Obstacle::OtherSharing { group, .. } => {
            format!("request a share of a GPU for group {group}, which is all that {cluster} offers")
        }
        Obstacle::NoSku { group, accepted } if accepted.is_empty() => {
            format!("name a GPU model or slice of {cluster} for group {group}, if `tidewater capacity` lists any")
        }
        Obstacle::NoSku { group, .. } => {
            format!("accept more GPU models for group {group}: `tidewater capacity` lists them")
        }
        Obstacle::TooSmall { domains: Some(domains), .. } if !domains.known.is_empty() => {
            format!(
                "name a level that {cluster} has in spec.placement.topology: its nodes have no labels for {}",
                domains.level
            )
        }
        Obstacle::TooSmall { domains: Some(domains), .. } => {
            let change = match domains.segment {
                Some(_) => "use smaller segments".to_owned(),
                None => format!("allow more than one {}", noun(&domains.level)),
            };
            format!("{change} in spec.placement.topology, or request fewer members")
        }
        Obstacle::NoRoom { domains: Some(domains), needs, fits, .. } => {
            let (more, domain) = (needs.saturating_sub(*fits).max(1), noun(&domains.level));
            match domains.segment {
                Some(size) => {
                    let segments = more.div_ceil(size.max(1));
                    format!(
                        "wait until capacity for {segments} x {size} more becomes free in {cluster}, each in one {domain}"
                    )
                }
                None => format!("wait until capacity for {more} more becomes free in the best {domain} of {cluster}"),
            }
        }
        Obstacle::TooSmall { group, needs, excluded: Some(excluded), .. }
            if excluded.exclusion == Exclusion::OtherZone =>
        {
            format!("request no EFA, or fewer members: no zone of {cluster} has nodes for all {needs} of group {group}")
        }
        Obstacle::TooSmall { group, excluded: Some(excluded), .. } => {
            format!(
                "change the scheduling rules of group {group}: the nodes of {cluster} that would fit {}",
                excluded.cause
            )
        }
        Obstacle::TooSmall { group, holds: 0, .. } => {
            format!("request less for each member of group {group}, so that it fits on one node")
        }
        Obstacle::TooSmall { group, needs, holds, spread, .. } if *spread != Spread::None => format!(
            "remove spec.placement.spread: {cluster} lacks nodes for {} more of group {group}",
            needs.saturating_sub(*holds)
        ),
        Obstacle::TooSmall { group, needs, holds, zones, .. } => {
            let more = if zones.is_empty() { "" } else { ", or accept more zones" };
            format!("make group {group} smaller{more}: {cluster} could hold {holds} of its {needs} members")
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
                (held_by_ghosts, "unknown processes on its GPUs end"),
                (held_by_sick, "its faulty GPUs are repaired"),
                (held_by_foreign, "other pods on its GPUs end"),
            ];
            let mends: Vec<&str> = mends.iter().filter(|(held, _)| **held > 0).map(|(_, mend)| *mend).collect();
            let mend =
                if mends.is_empty() { String::new() } else { format!(" (for example when {})", mends.join(", or ")) };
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
            let is_cordoned = excluded.as_ref().is_some_and(|excluded| excluded.exclusion == Exclusion::Cordoned);
            let open = if is_cordoned { ", or nodes are uncordoned (`tidewater nodes --cordoned`)" } else { "" };
            format!(
                "wait until capacity for {more} more of group {group} becomes free in {cluster}{usable}{mend}{again}{open}"
            )
        }
        Obstacle::Avoided(avoided) => {
            format!(
                "wait until {cluster}, which could not run it after all, is used again, in {}",
                left(avoided.until, now)
            )
        }
        Obstacle::TooDear { least, .. } => {
            format!("raise its maxCostPerHour to {least}, which {cluster} costs")
        }
        Obstacle::NoPrice { models, .. } => {
            let models: Vec<String> = models.iter().map(ToString::to_string).collect();
            format!(
                "remove its maxCostPerHour, or ask an administrator to give {cluster} a price for {}",
                models.join(" or ")
            )
        }
        Obstacle::NoCopy { data, .. } => {
            format!("register a copy of {data} in {cluster} (`tidewater data apply`), or stop requiring that data")
        }
        Obstacle::Cordoned { .. } => {
            format!("ask an operator to reopen {cluster}: `tidewater cluster uncordon {cluster}`")
        }
        Obstacle::BeyondEntitlement(short) => quota_cure(short),
        Obstacle::BehindOthers { .. } | Obstacle::ElsewhereThan { .. } => return None,
    })
}
