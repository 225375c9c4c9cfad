//! The phases of each kind of pass, in their order.

use std::sync::Arc;

use protocol::ids::UnixMs;

use super::acceptance::Acceptance;
use super::arrivals::ArrivedNodes;
use super::consolidation::Consolidation;
use super::cycle::Cycle;
use super::elastic::Grower;
use super::handovers::{Handovers, Moment};
use super::occupants::Occupants;
use super::placing::Placing;
use super::proposals::{Proposals, ProposedClaim};
use super::recovery::Recovery;
use super::rounds::Rounds;
use super::search::{Search, Searched, Surveys};
use super::turns::Turns;
use super::waits::Explainer;
use crate::capacity::Capacity;
use crate::plan::{Plan, PlanCache, PlanLimits, PlannerMemory, SMALL_FLEET, Verdicts, size};
use crate::state::reasons::Waiting;
use crate::state::{QueueKey, State, Workload};

/// The kind of a pass.
#[derive(Clone, Copy)]
pub(crate) enum Pass<'p> {
    /// Visits every class, and makes all searches.
    Full,
    /// Visits every class, and makes no searches.
    Unsearched,
    /// Visits only the classes that may fit.
    Placing(Option<&'p Proposals>),
}

#[derive(Clone, Copy)]
pub(crate) struct PassInput<'a> {
    pub(crate) pass: Pass<'a>,
    pub(crate) state: &'a State,
    pub(crate) capacity: &'a Capacity,
    pub(crate) memory: &'a PlannerMemory,
    pub(crate) at: UnixMs,
    pub(crate) limits: PlanLimits,
}

pub(crate) struct PassOutcome {
    pub(crate) plan: Plan,
    /// False if it has left the rest of the queues to the next plan.
    pub(crate) is_complete: bool,
    /// The claims that its searches have made.
    pub(crate) claims: Vec<ProposedClaim>,
}

/// Makes a pass. The input's capacity must be without closed nodes.
pub(crate) fn run(input: PassInput<'_>, cache: &mut PlanCache) -> PassOutcome {
    let PassInput { pass, state, capacity, memory, at, limits } = input;
    let mut occupants = std::mem::take(&mut cache.occupants);
    let changed_attempts = occupants.update(state);
    if matches!(pass, Pass::Placing(_)) {
        Arc::make_mut(&mut cache.queued).keep_index();
    }
    let mut cycle = Cycle::new(state, capacity, memory, std::mem::take(cache), at);
    cycle.decisions.max_bindings = limits.bindings;
    cycle.work.attempts += changed_attempts;
    let mut surveys =
        Surveys::new(&occupants, if matches!(pass, Pass::Full) { Searched::All } else { Searched::Only(None) });
    let verdicts = match pass {
        Pass::Placing(proposals) => placing_pass(&mut cycle, capacity, &occupants, proposals),
        Pass::Full | Pass::Unsearched => {
            full_pass(&mut cycle, capacity, &mut surveys);
            Verdicts::default()
        }
    };
    cycle.next.balances = cycle.next_balances();
    Grower { cycle: &mut cycle }.grow();
    let is_complete = !cycle.is_cut_short();
    let waiting = Explainer { cycle: &mut cycle, surveys: &mut surveys }.explain_queues(limits.explained);
    cycle.work.nodes += surveys.work as u64;
    let claims = surveys.proposed;
    let plan = Plan { waiting, verdicts, ..cycle.finish(cache) };
    cache.occupants = occupants;
    PassOutcome { plan, is_complete, claims }
}

/// Explains a workload after a full pass. Returns `None` if the workload is not queued.
pub(crate) fn explain(
    state: &State,
    (capacity, memory): (&Capacity, &PlannerMemory),
    at: UnixMs,
    workload: &Workload,
) -> Option<Waiting> {
    let position = QueueKey::of(workload);
    let entry = state.queue_entry(&workload.pool, position)?;
    let occupants = Occupants::of(state);
    let mut cycle = Cycle::new(state, capacity, memory, PlanCache::default(), at);
    cycle.focus = Some(entry);
    let searched =
        if size(state, capacity) <= SMALL_FLEET { Searched::All } else { Searched::Only(Some(&entry.class)) };
    let mut surveys = Surveys::new(&occupants, searched);
    full_pass(&mut cycle, capacity, &mut surveys);
    Explainer { cycle: &mut cycle, surveys: &mut surveys }.explain(entry, position)
}

/// Serves the gangs that go before the queues. `surveys` is `None` in a pass that only places.
fn serve_claims<'a>(cycle: &mut Cycle<'a>, capacity: &'a Capacity, mut surveys: Option<&mut Surveys<'a>>) {
    let arrived = ArrivedNodes::hold(cycle, capacity);
    let checks_all = surveys.as_ref().is_some_and(|surveys| surveys.covers_all());
    // Failed gangs go first, or a claim that waits on one of their nodes would take what their failure has freed.
    Recovery { cycle, surveys: None }.keep_nodes_of_failed_gangs();
    Handovers { cycle }.restore_claims(checks_all);
    Handovers { cycle }.start_claimants_elsewhere(Moment::BeforeQueues);
    Recovery { cycle, surveys: surveys.as_deref_mut() }.recover_failed_gangs();
    // A survey also verifies the claims.
    if let Some(surveys) = surveys.as_deref_mut().filter(|_| checks_all && cycle.claims.iter().next().is_some()) {
        Search::new(cycle, surveys).survey_fleet();
    }
    arrived.start_gangs(cycle);
    Grower { cycle }.grow_serving(false);
    Turns { cycle }.pass_on_turns(surveys);
}

fn full_pass<'a>(cycle: &mut Cycle<'a>, capacity: &'a Capacity, surveys: &mut Surveys<'a>) {
    cycle.next.local.reviewed.at = Some(cycle.context.now);
    serve_claims(cycle, capacity, Some(surveys));
    let mut rounds = Rounds { cycle, surveys };
    rounds.serve_entitled();
    rounds.backfill_quotas();
    rounds.lend_idle_capacity();
    if !cycle.is_cut_short() && cycle.focus.is_none() && surveys.covers_all() {
        Turns { cycle }.give_turns(surveys);
        Consolidation::new(cycle, surveys).consolidate();
    }
    // Starting elsewhere makes a preemption needless, so these get only what nobody else wants.
    Handovers { cycle }.start_claimants_elsewhere(Moment::AfterQueues);
    if cycle.focus.is_none() {
        Rounds { cycle, surveys }.remember_blocked();
    }
}

fn placing_pass<'a>(
    cycle: &mut Cycle<'a>,
    capacity: &'a Capacity,
    occupants: &Occupants,
    proposals: Option<&Proposals>,
) -> Verdicts {
    let memory = cycle.memory;
    cycle.next.blocked.clone_from(&memory.blocked);
    cycle.next.blocked_pools.clone_from(&memory.blocked_pools);
    let reviewed = &memory.local.reviewed;
    cycle.next.local.reviewed.clone_from(reviewed);
    cycle.contended.extend(reviewed.contended.iter().filter_map(|name| cycle.placer.targets.index_of(name)));
    serve_claims(cycle, capacity, None);
    cycle.limit_backfills(occupants);
    let mut verdicts = Verdicts::default();
    if let Some(proposals) = proposals {
        verdicts.rejected = Acceptance::run(cycle, occupants, proposals);
        verdicts.accepted = proposals.claims.len() as u64 - verdicts.rejected;
    }
    let queued = Arc::clone(&cycle.usage.queued);
    if let Some(index) = queued.index.as_ref().filter(|_| !cycle.placer.targets.is_empty()) {
        let mut placing = Placing::new(cycle, &queued, index);
        placing.run();
        verdicts.missed = proposals.map_or(0, |proposals| placing.repair(&proposals.starts));
    }
    Handovers { cycle }.start_claimants_elsewhere(Moment::AfterQueues);
    verdicts
}
