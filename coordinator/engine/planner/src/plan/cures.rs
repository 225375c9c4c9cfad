//! Explains what would let a queued workload start.

use protocol::api::reasons::Exclusion;
use protocol::ids::UnixMs;
use protocol::resources::Gpus;
use protocol::topology::noun;
use protocol::workload::{Spread, native_kind};

use super::explain::left;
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
        WaitDetail::Turn { at } => Some(format!("its pool gets a turn, in {}", left(*at, now))),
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
        WaitCause::BeingPlaced | WaitCause::Held | WaitCause::OverBudget { .. } => vec![],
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
pub(super) fn consolidation(memory: &PlannerMemory, workload: &Workload, now: UnixMs) -> Option<String> {
    let has_claim = || memory.claimed().any(|(uid, _)| uid == workload.uid);
    let from = memory.consolidation_from(workload.uid).filter(|from| *from > now && !has_claim())?;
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
            format!(": they are reclaimed in {}", left(*until, now))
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
        WaitRule::ReclaimDelay { .. } | WaitRule::NoVictims | WaitRule::Handover { .. } => None,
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
        Obstacle::NoKind { wanted, operator } => {
            format!("{cluster} has {operator}, and its agent may create {wanted} (`tidewater kinds` shows who does)")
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
        Obstacle::TooSmall { domains: Some(domains), .. } if !domains.known.is_empty() => {
            format!(
                "spec.placement.topology names a level that {cluster} has, or its nodes get labels for {}",
                domains.level
            )
        }
        Obstacle::TooSmall { domains: Some(domains), .. } => {
            let change = match domains.segment {
                Some(_) => "has smaller segments".to_owned(),
                None => format!("allows more than one {}", noun(&domains.level)),
            };
            format!("spec.placement.topology {change}, or the gang is made smaller")
        }
        Obstacle::NoRoom { domains: Some(domains), needs, fits, .. } => {
            let (more, domain) = (needs.saturating_sub(*fits).max(1), noun(&domains.level));
            match domains.segment {
                Some(size) => {
                    let segments = more.div_ceil(size.max(1));
                    format!("capacity for {segments} x {size} more becomes free in {cluster}, each in one {domain}")
                }
                None => format!("capacity for {more} more becomes free in the best {domain} of {cluster}"),
            }
        }
        Obstacle::TooSmall { group, needs, excluded: Some(excluded), .. }
            if excluded.exclusion == Exclusion::OtherZone =>
        {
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
            let is_cordoned = excluded.as_ref().is_some_and(|excluded| excluded.exclusion == Exclusion::Cordoned);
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
