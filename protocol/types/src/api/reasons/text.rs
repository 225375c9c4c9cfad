//! The wording of reasons. Their codes and numbers are decided elsewhere.

use std::fmt;

use super::{
    Avoided, Basis, Borrower, Candidate, Copies, Grouped, Obstacle, QuotaBound, ScoreTerm, Shortfall, UnmetDependency,
    WaitCause, WaitDetail, WaitRule, Waiting,
};
use crate::capacity::Sharing;
use crate::control::AttemptState;
use crate::errors::FailureClass;
use crate::failure;
use crate::ids::Zone;
use crate::ids::{AttemptNumber, ClusterName};
use crate::pool::{DEFAULT, Resource};
use crate::resources::{Cpu, Gpus, Memory, Resources};
use crate::sku::Sku;
use crate::workload::{Spread, native_kind};

/// The most borrowing pools that a summary names.
const NAMED_BORROWERS: usize = 4;

fn list<T: fmt::Display>(items: &[T], between: &str) -> String {
    items.iter().map(ToString::to_string).collect::<Vec<_>>().join(between)
}

/// Returns "member" or "members".
pub fn members(count: u32) -> &'static str {
    if count == 1 { "member" } else { "members" }
}

/// Names the zones to which members are limited.
fn within(zones: &[Zone]) -> String {
    if zones.is_empty() { String::new() } else { format!(" in {}", list(zones, " or ")) }
}

/// Describes how members are spread.
fn apart(spread: Spread) -> &'static str {
    match spread {
        Spread::None => "",
        Spread::Nodes => ", each on its own node",
    }
}

/// Describes what one member needs, scarcest first: `8 free H100 (…)` or `4 cpu and 16Gi`.
fn amount(each: &Resources, sku: Option<&Sku>) -> String {
    match sku {
        Some(sku) => {
            format!("{} free {sku} ({} cpu, {})", Gpus(each.gpu_milli), Cpu(each.cpu_milli), Memory(each.memory_mib))
        }
        None => format!("{} cpu and {}", Cpu(each.cpu_milli), Memory(each.memory_mib)),
    }
}

/// Returns the largest GPU share that these modes offer, in thousandths of a GPU.
pub fn largest_share(given: &[Sharing]) -> u64 {
    given.iter().map(|way| u64::from(way.part_milli())).max().unwrap_or(0)
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Obstacle::ClusterLost { .. } => f.write_str("is unreachable"),
            Obstacle::NoCapacityYet => f.write_str("has not reported its capacity yet"),
            Obstacle::StaleCapacity { age_ms, bound_ms } => {
                write!(f, "its capacity report is {age_ms} ms old; the limit is {bound_ms} ms")
            }
            Obstacle::WrongRegion { region, required } => {
                write!(f, "is in {region}; {} is required", list(required, " or "))
            }
            Obstacle::WrongCluster { required } if required.is_empty() => {
                f.write_str("is avoided by the workload (spec.placement.clusters)")
            }
            Obstacle::WrongCluster { required } => {
                write!(f, "the workload requires {} (spec.placement.clusters)", list(required, " or "))
            }
            Obstacle::WrongZone { zones, required } if zones.is_empty() => {
                write!(f, "its nodes have no zone labels; {} is required", list(required, " or "))
            }
            Obstacle::WrongZone { zones, required } => {
                write!(f, "has nodes in {}; {} is required", list(zones, " and "), list(required, " or "))
            }
            Obstacle::NoManifests { framework } => {
                write!(f, "does not run Kubernetes {} manifests (spec.manifest)", native_kind(*framework))
            }
            Obstacle::NoKind { wanted, operator } => {
                write!(f, "does not run {wanted}, which needs {operator} and an agent with the rights for it")
            }
            Obstacle::NoFeature { feature } => {
                write!(f, "does not support {feature}, which needs {}", feature.supported_by())
            }
            Obstacle::ClaimElsewhere { cluster } => {
                write!(f, "does not have the files that an earlier attempt wrote to its volume claim in {cluster}")
            }
            Obstacle::NoSecrets => f.write_str("does not provide secrets (spec.secrets)"),
            Obstacle::NoFence => {
                f.write_str("can't end attempts by itself when it loses contact (spec.onClusterLoss: failover)")
            }
            Obstacle::NoRuntime { framework } => write!(f, "does not run {framework}"),
            Obstacle::NoSku { group, accepted } if accepted.is_empty() => {
                write!(f, "has no whole GPUs, which group {group} needs")
            }
            Obstacle::NoSku { group, accepted } => {
                write!(f, "has no {}, which group {group} needs", list(accepted, " or "))
            }
            Obstacle::TooSmall { needs, holds, domains: Some(domains), .. } => {
                let even = if domains.known.is_empty() { "too small, even empty: it " } else { "" };
                write!(f, "{even}{}", domains.text(*needs, *holds))
            }
            Obstacle::TooSmall { group, holds: 0, zones, excluded: None, domains: None, .. } => {
                write!(f, "too small: no node{} has room for one member of group {group}", within(zones))
            }
            Obstacle::TooSmall { group, needs, holds, spread, zones, excluded, domains: None } => {
                let (members, apart, within) = (members(*needs), apart(*spread), within(zones));
                write!(
                    f,
                    "too small: group {group} needs {needs} {members}{apart}{within}; even empty, it fits only {holds}"
                )?;
                excluded.iter().try_for_each(|excluded| write!(f, "; {excluded}"))
            }
            Obstacle::NoRoom {
                group,
                each,
                sku,
                spread,
                zones,
                needs,
                fits,
                held_by_ghosts,
                held_by_sick,
                held_by_foreign,
                held_by_attempts,
                on_avoided,
                avoided,
                excluded,
                domains,
            } => {
                let (amount, apart, within) = (amount(each, sku.as_ref()), apart(*spread), within(zones));
                match domains {
                    Some(domains) => domains.text(*needs, *fits).fmt(f)?,
                    None => write!(f, "group {group} needs {needs} x {amount}{apart}{within}; {fits} fit")?,
                }
                let held = [
                    (held_by_ghosts, "blocked by unknown processes on GPUs"),
                    (held_by_sick, "blocked by faulty GPUs"),
                    (held_by_foreign, "used by other pods"),
                    (held_by_attempts, "used by running workloads"),
                ];
                held.iter().filter(|(n, _)| **n > 0).try_for_each(|(n, by)| write!(f, "; {n} more {by}"))?;
                excluded.iter().try_for_each(|excluded| write!(f, "; {excluded}"))?;
                match avoided {
                    Some(avoided) => write!(f, "; {on_avoided} more on avoided nodes: {avoided}"),
                    None => Ok(()),
                }
            }
            Obstacle::UnusableObject { object, problem } => write!(f, "{object} {problem}"),
            Obstacle::TooDear { most, least } => {
                write!(f, "costs at least {least} per hour; the workload pays at most {most}")
            }
            Obstacle::NoPrice { group, models } => {
                write!(f, "has no price for {}, and group {group} has a cost limit", list(models, " or "))
            }
            Obstacle::ElsewhereThan { workload, cluster } => {
                write!(f, "it must run in the same cluster as {workload}, which is in {cluster}")
            }
            Obstacle::Avoided(avoided) => {
                write!(f, "is avoided, because it could not run the workload after all: {avoided}")
            }
            Obstacle::NoCopy { data, size, copies } => write!(f, "has no copy of {data} ({size}); it is in {copies}"),
            Obstacle::Cordoned { since, reason, drained } => {
                let how = if *drained { "drained" } else { "cordoned" };
                let said = if reason.is_empty() { String::new() } else { format!(", {reason}") };
                write!(f, "is {how} (since {}{said})", since.date())
            }
            Obstacle::OtherSharing { group, asked, given } => {
                let asks = if asked.0 < 1000 { format!("{asked} of a GPU") } else { format!("{asked} whole GPUs") };
                match largest_share(given) {
                    0 => write!(f, "offers whole GPUs only; group {group} requests {asks}"),
                    _ if asked.0 >= 1000 => {
                        write!(f, "offers GPU shares only ({}); group {group} requests {asks}", list(given, " or "))
                    }
                    most => {
                        write!(f, "offers shares of at most {} of a GPU; group {group} requests {asks}", Gpus(most))
                    }
                }
            }
            Obstacle::BeyondEntitlement(short) => match &short.resource {
                Resource::Model(sku) => write!(f, "has {sku}, but {short}"),
                _ => short.fmt(f),
            },
            Obstacle::BehindOthers { first, .. } => {
                write!(f, "its free capacity is earmarked for {first}, which is ahead in the queue")
            }
        }
    }
}

impl fmt::Display for super::ExcludedNodes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "nodes that would fit {} ({} of them)", self.cause, self.nodes)
    }
}

impl fmt::Display for Copies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut places: Vec<String> = self.clusters.iter().map(ToString::to_string).collect();
        places.extend(self.regions.iter().map(|region| format!("region {region}")));
        if self.more > 0 {
            places.push(format!("{} more", self.more));
        }
        f.pad(&places.join(", "))
    }
}

impl fmt::Display for Avoided {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { until, attempt, failures, is_quarantine, is_refusal } = self;
        match failures {
            _ if *is_refusal => write!(f, "the scheduler refused members there; avoided until {}", until.date()),
            _ if *is_quarantine => write!(f, "{failures} workloads failed there; quarantined until {}", until.date()),
            1 => write!(f, "attempt {attempt} failed there; avoided until {}", until.date()),
            _ => write!(
                f,
                "{failures} attempts in a row failed there, most recently attempt {attempt}; avoided until {}",
                until.date()
            ),
        }
    }
}

impl fmt::Display for Basis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Basis::Declared => f.write_str("declared by its submitter"),
            Basis::Learnt { runs } => write!(f, "based on its last {runs} similar runs"),
            Basis::Ending => f.write_str("it is saving its work, at most until the end of its grace period"),
            Basis::Shrinking => f.write_str("some of its members are ending"),
        }
    }
}

impl fmt::Display for Candidate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.obstacle {
            Some(obstacle) => write!(f, "{}: {obstacle}", self.cluster),
            None => write!(f, "{}: {}", self.cluster, list(&self.score().collect::<Vec<_>>(), ", ")),
        }
    }
}

impl fmt::Display for super::OmittedClusters {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Other clusters: {} feasible with a worse score, {} not feasible.", self.feasible, self.infeasible)
    }
}

impl fmt::Display for ScoreTerm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, value, unit } = self;
        if *value == i64::MAX {
            return write!(f, "{name} unknown");
        }
        write!(f, "{name} {value}")?;
        if unit.is_empty() { Ok(()) } else { write!(f, " {unit}") }
    }
}

impl fmt::Display for WaitCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            WaitCause::NoClusters => f.write_str("no cluster has joined"),
            WaitCause::Impossible => f.write_str("no cluster could hold it, even empty"),
            WaitCause::Backoff { until } => write!(f, "the next attempt starts after {}", until.date()),
            WaitCause::Dependencies { awaited } => {
                write!(f, "it waits for its dependencies: {}", list(awaited, ", "))
            }
            WaitCause::Companion { workload, phase: Some(phase) } => {
                write!(f, "it must run in the same cluster as {workload}, which is {phase} and was never placed")
            }
            WaitCause::Companion { workload, phase: None } => {
                write!(f, "it must run in the same cluster as {workload}, which does not exist")
            }
            WaitCause::InDoubt { as_of, unheard } => {
                write!(f, "it was restored from a backup of {}, and may have run since", as_of.date())?;
                if unheard.is_empty() {
                    Ok(())
                } else {
                    write!(f, "; no contact since then with {}", list(unheard, ", "))
                }
            }
            WaitCause::OverBudget { budget } => f.write_str(budget),
            WaitCause::Held => f.write_str("it is on hold"),
            WaitCause::UnknownData { data } => {
                write!(f, "unknown data location: {} (see `tidewater data apply`)", list(data, ", "))
            }
            WaitCause::NoTokens => f.write_str(
                "no coordinator issues workload tokens (spec.tokens): set `tidewater coordinator --workload-issuer`",
            ),
            WaitCause::NoRoom => f.write_str("no cluster has enough free capacity for the whole gang"),
            WaitCause::BehindOthers { ahead: 1, first } => {
                write!(f, "{first} is ahead and waits for the same capacity")
            }
            WaitCause::BehindOthers { ahead, first } => {
                let ahead = Grouped(*ahead);
                write!(f, "{ahead} workloads are ahead and wait for the same capacity, starting with {first}")
            }
            WaitCause::BeingPlaced => f.write_str("it has been placed, and is about to start"),
            WaitCause::Quota(short) => short.fmt(f),
        }
    }
}

impl fmt::Display for UnmetDependency {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { workload, phase, ended } = self;
        match (phase, ended) {
            (Some(phase), _) => write!(f, "{workload} is {phase}"),
            (None, Some(ended)) => write!(f, "{workload} ended {ended}, and its record was deleted"),
            (None, None) => write!(f, "{workload} does not exist"),
        }
    }
}

impl fmt::Display for Shortfall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { pool, bound, resource, most, held, kept, needs } = self;
        let kept = match kept {
            0 => String::new(),
            kept => format!(", with {} more earmarked for workloads ahead", resource.show(*kept)),
        };
        let (most, held, needs) = (resource.show(*most), resource.show(*held), resource.show(*needs));
        match bound {
            QuotaBound::Entitlement => {
                write!(
                    f,
                    "pool {pool} is entitled to {most} {resource} now and uses {held}{kept}, and this workload needs {needs}"
                )
            }
            QuotaBound::Limit => {
                write!(
                    f,
                    "pool {pool} is limited to {most} {resource} and uses {held}{kept}, and this workload needs {needs}"
                )
            }
            QuotaBound::Reservation => write!(
                f,
                "non-preemptible workloads must fit into the reservation: pool {pool} reserves {most} {resource}, and {held} \
                 are used by such workloads{kept}; this one needs {needs}"
            ),
        }
    }
}

impl fmt::Display for Borrower {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { pool, resource, held, entitled } = self;
        let (held, entitled) = (resource.show(*held), resource.show(*entitled));
        write!(f, "pool {pool} uses {held} {resource} and is entitled to {entitled}")
    }
}

impl Waiting {
    /// Returns the beginning of its text: the position, the cause, and each cluster's obstacle.
    pub(super) fn lead(&self) -> String {
        let mut text = format!("queued, position {} of {}", Grouped(self.place), Grouped(self.of));
        if self.pool != *DEFAULT {
            text += &format!(" in pool {}", self.pool);
        }
        if let Some(tasks) = self.tasks_ahead {
            text += &format!(", behind {} {} of arrays", Grouped(tasks), if tasks == 1 { "task" } else { "tasks" });
        }
        text += &format!(": {}", self.cause);
        if self.cause != WaitCause::BeingPlaced && !self.candidates.is_empty() {
            text += &format!(" ({})", list(&self.candidates, "; "));
        }
        text
    }
}

impl fmt::Display for Waiting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.lead())?;
        if !self.lent.is_empty() {
            write!(f, "; {}", list(&self.lent[..self.lent.len().min(NAMED_BORROWERS)], ", "))?;
        }
        if let more @ 1.. = self.lent.len().saturating_sub(NAMED_BORROWERS) {
            write!(f, ", and {more} more pools borrow")?;
        }
        match &self.rule {
            Some(WaitRule::StaticReservation { pool, resource }) => {
                write!(f, "; the free {resource} is kept for the STATIC reservation of pool {pool}")
            }
            Some(WaitRule::MinRunTime { until }) => {
                write!(f, "; the workloads in its way have a minimum run time or a turn, until {}", until.date())
            }
            Some(WaitRule::Handover { until }) => {
                write!(f, "; that capacity is being handed over, which takes until {} at most", until.date())
            }
            Some(WaitRule::NoVictims) => f.write_str("; no permitted preemption would make room for it"),
            Some(WaitRule::ReclaimDelay { .. }) | None => Ok(()),
        }?;
        self.details.iter().try_for_each(|detail| match detail {
            WaitDetail::Turn { at } => {
                write!(f, "; its pool has had less than its share, so it gets a turn at {}", at.date())
            }
            WaitDetail::CannotSave => {
                f.write_str("; on the earmarked nodes it would be stopped before it could finish or save")
            }
            WaitDetail::KeepsNodes { until } => {
                write!(f, "; it keeps the healthy nodes of its failed attempt until {}", until.date())
            }
            WaitDetail::NonPreemptible { workloads } => {
                write!(f, "; non-preemptible workloads are in its way: {}", workloads.join(", "))
            }
            WaitDetail::Unknown => Ok(()),
        })
    }
}

/// Describes an attempt's state, as the predicate of a sentence.
pub fn state_text(state: &AttemptState) -> String {
    if let Some(why) = state.unconfirmed() {
        return format!("may still run, although its cluster has no objects of it any more: {why}");
    }
    if let Some(why) = state.why_ending() {
        return format!("is ending: {why}");
    }
    match state {
        AttemptState::Accepted => "was accepted".into(),
        AttemptState::Starting { waiting_for } if waiting_for.is_empty() => "is starting".into(),
        AttemptState::Starting { waiting_for } => format!("is starting, {}", wait_text(waiting_for)),
        AttemptState::Running => "is running".into(),
        AttemptState::Succeeded => "succeeded".into(),
        AttemptState::Failed { class, message, exit_code } => {
            let code = exit_code.map(|c| format!(", exit code {c}")).unwrap_or_default();
            format!("failed ({class}{code}): {}", failure::headline(*class, message, *exit_code))
        }
        AttemptState::Stopped => "was stopped".into(),
    }
}

/// Joins the two parts of a [`group_wait`]. Agents of all releases send both in one field.
const GROUP_WAITS_FOR: &str = " up, waiting for ";

/// Describes how many members of a group are up, and what the others wait for.
pub fn group_wait(up: usize, wanted: usize, group: &str, waiting_for: &str) -> String {
    format!("{up} of {wanted} {group}{GROUP_WAITS_FOR}{waiting_for}")
}

/// Describes the wait of a starting attempt. Agents report either a noun, or a [`group_wait`].
pub fn wait_text(waiting_for: &str) -> String {
    if waiting_for.contains(GROUP_WAITS_FOR) { waiting_for.to_owned() } else { format!("waiting for {waiting_for}") }
}

/// Describes a failed attempt in one line that begins with the cause. `None` for other states.
pub fn failure_text(state: &AttemptState, number: AttemptNumber, cluster: &ClusterName) -> Option<String> {
    let AttemptState::Failed { class, message, exit_code } = state else { return None };
    let blame = if *class == FailureClass::User { String::new() } else { format!("{class} failure of ") };
    Some(format!("{} ({blame}attempt {number} on {cluster})", failure::headline(*class, message, *exit_code)))
}
