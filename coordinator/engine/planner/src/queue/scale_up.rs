//! Decides for which gangs nodes are requested, in a pass over a fleet that has all possible nodes.
//!
//! Gangs with a scale-up are placed on its nodes first. The others follow in the usual order, and each takes what is
//! left on requested nodes before it asks for its own. So small jobs share nodes.

use std::collections::{BTreeMap, BTreeSet};

use protocol::autoscaling::GroupDemand;
use protocol::capacity::NodeState;
use protocol::ids::{ClusterName, Uid, UnixMs};
use protocol::resources::Resources;
use protocol::workload::GroupNeed;

use super::candidates::would_hold;
use super::cycle::Cycle;
use super::node_market::{Market, Quote, close, open};
use super::order::{Next, PoolQueues, Queued, all_heads};
use super::request::PlacementRequest;
use super::step::Step;
use crate::autoscaling::{Arrivals, PossibleFleet};
use crate::capacity::Capacity;
use crate::commands::{Scale, ScaleStep};
use crate::placement::evaluation::allocate;
use crate::placement::plan_cache::PlanCache;
use crate::state::planner_memory::PlannerMemory;
use crate::state::reasons::{QuotaBound, Shortfall};
use crate::state::{MAX_SCALE_UPS, ScaleUp, State, Workload};

/// The outcome of the search for growth, for one gang.
pub(crate) enum Prospect {
    /// It gets nodes of its own.
    Requests(ScaleUp),
    /// It fits on the nodes that others have requested in this cluster.
    Shares(ClusterName),
    /// It has a claim or a reservation that is faster.
    StartsSooner,
    /// It fits on existing nodes, from which something else keeps it for now.
    NeedsNone,
    /// Its pool may not hold it.
    OverLimit(Shortfall),
}

/// The results of the pass.
#[derive(Default)]
pub(crate) struct Scaling {
    pub(crate) changes: Vec<Scale>,
    /// That of the workload in focus; `None` if it has none.
    pub(crate) prospect: Option<Prospect>,
}

/// The progress of the pass.
struct Purchases<'f, 'a> {
    market: Market<'f, 'a>,
    /// For each stock, the vacant nodes that no scale-up holds, with what is free on them.
    vacant: Vec<BTreeMap<u32, Resources>>,
    /// The rows of all clusters that are requested or held.
    requested: BTreeSet<(usize, u32)>,
    open: usize,
    focus: Option<Uid>,
    result: Scaling,
}

impl Purchases<'_, '_> {
    fn note(&mut self, workload: &Workload, prospect: impl FnOnce() -> Prospect) {
        if self.focus == Some(workload.uid) {
            self.result.prospect = Some(prospect());
        }
    }
}

pub(crate) struct ScaleSearch<'a> {
    pub(super) cycle: Cycle<'a>,
}

impl<'a> ScaleSearch<'a> {
    pub(crate) fn new(state: &'a State, capacity: &'a Capacity, memory: &'a PlannerMemory, at: UnixMs) -> Self {
        Self { cycle: Cycle::new(state, capacity, memory, PlanCache::default(), at) }
    }

    /// Runs the pass. It must have been made for the capacity of `fleet`.
    pub(crate) fn plan_scale_ups(mut self, fleet: &PossibleFleet<'a>, focus: Option<Uid>) -> Scaling {
        self.cycle.inputs.is_scaling = true;
        let state = self.cycle.context.state;
        let vacant = fleet.inventory.stocks.iter().map(|stock| stock.vacant.iter().copied());
        let mut purchases = Purchases {
            market: self.market(fleet),
            vacant: vacant.map(Iterator::collect).collect(),
            requested: BTreeSet::new(),
            open: state.scale_ups.open.len(),
            focus,
            result: Scaling::default(),
        };
        self.exclude_claims(&mut purchases);
        let mut incoming = fleet.incoming.clone();
        let mut own_rows = vec![];
        for arrivals in &fleet.inventory.arrivals {
            let mut rows: Vec<u32> = arrivals.rows().collect();
            for (demand, (stock, arrived)) in arrivals.scale_up.demands.iter().zip(&arrivals.by_demand) {
                rows.extend(incoming[*stock].by_ref().take(demand.nodes as usize - arrived.len()));
            }
            if let Some(cluster) = self.cycle.placer.targets.index_of(&arrivals.scale_up.cluster) {
                close(&mut self.cycle.placer.targets.at_mut(cluster).free_capacity, arrivals.held_rows());
                own_rows.push((arrivals, cluster, rows));
            }
        }
        for (arrivals, cluster, rows) in own_rows {
            self.review_scale_up(&mut purchases, arrivals, cluster, &rows);
        }
        let mut queues =
            PoolQueues::new(state, &self.cycle.ledger, &self.cycle.users, None, |_, classes| all_heads(classes));
        while purchases.result.prospect.is_none()
            && let Some(queued) = queues.next()
        {
            if self.grow_for(&mut purchases, queued) == Next::SameClass {
                queues.continue_class(queued, &self.cycle.ledger, &self.cycle.users);
            }
        }
        purchases.result
    }

    /// Leaves their nodes and quota to the gangs that have claims.
    fn exclude_claims(&mut self, purchases: &mut Purchases<'_, 'a>) {
        let memory = self.cycle.memory;
        // A failed gang that keeps some nodes may need new ones for the rest.
        for claim in memory.claims.iter().filter(|claim| claim.kept_until.is_none()) {
            let Some(gang) = self.cycle.context.state.workload_by_uid(claim.uid) else { continue };
            let Some(target) = self.cycle.placer.targets.get_mut(&claim.cluster) else { continue };
            let rows = target.node_rows();
            let shares = claim.placement.iter().flat_map(|group| &group.nodes);
            close(&mut target.free_capacity, shares.filter_map(|share| rows.get(&share.node).copied()));
            self.cycle.ledger.claim(gang, &gang.holds(&claim.placement));
            self.cycle.decisions.placed.insert(gang.uid);
            purchases.note(gang, || Prospect::StartsSooner);
        }
    }

    /// Places a gang on the nodes of its scale-up. That grows if others have taken the capacity that it was to share.
    fn review_scale_up(&mut self, purchases: &mut Purchases<'_, 'a>, own: &Arrivals<'a>, cluster: usize, rows: &[u32]) {
        let workload = own.workload;
        self.cycle.decisions.placed.insert(workload.uid);
        // A cluster without contact may still be buying nodes, so no other one is asked before the deadline.
        let target = self.cycle.placer.targets.at(cluster);
        if target.cluster.lost_since.is_some() {
            return;
        }
        let wanted =
            self.cycle.request_of(workload).filter(|request| request.permits(self.cycle.placer.targets.at(cluster)));
        let allowed = wanted.and_then(|request| Some((self.gang_within_limits(&request).ok()?, request)));
        let Some((gang, request)) = allowed else {
            let close = Scale { term: self.cycle.context.state.term, uid: workload.uid, step: ScaleStep::Close };
            return purchases.result.changes.push(close);
        };
        open(&mut self.cycle.placer.targets.at_mut(cluster).free_capacity, rows.iter().copied());
        let nodes = self.cycle.placer.targets.at(cluster).nodes();
        let mut open_rows = rows.iter().filter(|row| nodes[**row as usize].state == NodeState::Ready);
        let quote = self.cheapest(&purchases.market, &request, &gang, Some(cluster)).filter(|quote| {
            let is_used = |row: &u32| quote.place.assignments.iter().any(|group| group.nodes.contains_key(row));
            // More nodes would not help a gang that can't use those it has.
            quote.new_nodes.is_empty() || open_rows.all(is_used)
        });
        match quote {
            Some(quote) => {
                purchases.requested.extend(rows.iter().map(|row| (cluster, *row)));
                self.purchase(purchases, &request, &gang, &quote, Some(own.scale_up));
            }
            None => {
                close(&mut self.cycle.placer.targets.at_mut(cluster).free_capacity, rows.iter().copied());
                self.cycle.ledger.allocate(&workload.pool, &request.needs, request.class.preemptible);
            }
        }
    }

    fn grow_for(&mut self, purchases: &mut Purchases<'_, 'a>, queued: Queued<'a>) -> Next {
        if !self.cycle.may_fit_now(queued, self.cycle.rooms.last_free(queued.class).is_none()) {
            return Next::OtherClass;
        }
        self.with_request(queued, |step, request| {
            let workload = request.workload;
            let gang = match step.gang_within_limits(request) {
                Ok(gang) => gang,
                Err(shortfall) => {
                    let focus = purchases.focus.and_then(|uid| step.cycle.context.state.workload_by_uid(uid));
                    let focus = focus.and_then(|focus| step.cycle.request_of(focus));
                    if focus.is_some_and(|focus| std::ptr::eq(focus.class, request.class)) {
                        purchases.result.prospect = Some(Prospect::OverLimit(shortfall));
                    }
                    return Next::OtherClass;
                }
            };
            let quote = step.cheapest(&purchases.market, request, &gang, None);
            let Some(quote) = quote.filter(|quote| quote.new_nodes.is_empty() || purchases.open < MAX_SCALE_UPS) else {
                return Next::OtherClass;
            };
            let stocks = &purchases.market.fleet.inventory.stocks;
            let boot_time = quote.new_nodes.iter().map(|(stock, _)| stocks[*stock].group.boot_time.0).max();
            let now = step.cycle.context.now;
            let start = step.cycle.reservations.of(workload).and_then(|reserved| reserved.stored.start);
            if start.zip(boot_time).is_some_and(|(start, boot_time)| now < start && start <= now.plus(boot_time)) {
                purchases.note(workload, || Prospect::StartsSooner);
            } else {
                step.purchase(purchases, request, &gang, &quote, None);
            }
            Next::SameClass
        })
    }

    /// Returns a gang with the models that its pool's limits allow.
    fn gang_within_limits(&self, request: &PlacementRequest<'a>) -> Result<Vec<GroupNeed>, Shortfall> {
        self.cycle.allowed_models(request, request.admission.borrowing()).map(|allowed| allowed.gang)
    }

    fn cheapest(
        &mut self,
        market: &Market<'_, 'a>,
        request: &PlacementRequest<'a>,
        gang: &[GroupNeed],
        only: Option<usize>,
    ) -> Option<Quote> {
        let mut quotes = vec![];
        for (cluster, stocks) in market.clusters.iter().filter(|(cluster, _)| only.is_none_or(|only| only == *cluster))
        {
            quotes.extend(self.quotes(market, (*cluster, stocks), request, gang));
        }
        let is_allowed = |quote: &Quote| {
            let held = would_hold(self.cycle.placer.targets.at(quote.cluster), gang, &quote.place.assignments);
            let shortfall = self.cycle.ledger.shortfall(&request.class.pool, &held, request.admission.borrowing());
            quote.cost <= market.allowance && shortfall.is_none_or(|short| short.bound == QuotaBound::Entitlement)
        };
        quotes.into_iter().filter(is_allowed).min()
    }

    /// Allocates a quote's capacity, and requests its new nodes.
    fn purchase(
        &mut self,
        purchases: &mut Purchases<'_, 'a>,
        request: &PlacementRequest<'a>,
        gang: &[GroupNeed],
        quote: &Quote,
        earlier: Option<&ScaleUp>,
    ) {
        let workload = request.workload;
        let target = self.cycle.placer.targets.at_mut(quote.cluster);
        let mut load = BTreeMap::<u32, Resources>::new();
        for (need, assignment) in gang.iter().zip(&quote.place.assignments) {
            assignment
                .nodes
                .iter()
                .for_each(|(row, members)| *load.entry(*row).or_default() += need.each.times(*members));
        }
        let new_rows: Vec<u32> =
            quote.new_nodes.iter().flat_map(|(stock, count)| purchases.market.first_rows(*stock, *count)).collect();
        open(&mut target.free_capacity, new_rows.iter().copied());
        allocate(target, Some(workload), gang, &quote.place.assignments);
        let held = would_hold(target, gang, &quote.place.assignments);
        self.cycle.ledger.allocate(&workload.pool, &held, request.class.preemptible);
        self.cycle.users.serve(workload, request.class.total);
        self.cycle.decisions.placed.insert(workload.uid);
        if new_rows.is_empty() {
            let shares = load.keys().any(|row| purchases.requested.contains(&(quote.cluster, *row)));
            let cluster = quote.place.cluster.clone();
            return purchases.note(workload, || if shares { Prospect::Shares(cluster) } else { Prospect::NeedsNone });
        }
        purchases.requested.extend(new_rows.into_iter().map(|row| (quote.cluster, row)));
        let scale_up = self.scale_up(purchases, workload, quote, &load, earlier);
        purchases.market.allowance -= quote.cost;
        purchases.open += usize::from(earlier.is_none());
        purchases.note(workload, || Prospect::Requests(scale_up.clone()));
        let step = ScaleStep::Open(scale_up);
        purchases.result.changes.push(Scale { term: self.cycle.context.state.term, uid: workload.uid, step });
    }

    /// Takes a quote's nodes off the market, and returns the request for them. `load` is what the gang puts on each row.
    fn scale_up(
        &self,
        purchases: &mut Purchases<'_, 'a>,
        workload: &Workload,
        quote: &Quote,
        load: &BTreeMap<u32, Resources>,
        earlier: Option<&ScaleUp>,
    ) -> ScaleUp {
        let now = self.cycle.context.now;
        let mut scale_up = earlier.cloned().unwrap_or_else(|| ScaleUp {
            attempt: workload.next_attempt(),
            cluster: quote.place.cluster.clone(),
            demands: vec![],
            requested_at: now,
            expected_at: now,
            deadline: now,
        });
        for (stock, count) in &quote.new_nodes {
            let group = purchases.market.fleet.inventory.stocks[*stock].group;
            let rows = purchases.market.first_rows(*stock, *count);
            purchases.market.offered[*stock].start = rows.end;
            let index = scale_up.demands.iter().position(|demand| demand.group == group.name).unwrap_or_else(|| {
                let each = Resources { gpu_milli: group.shape.gpu_milli, ..Resources::ZERO };
                scale_up.demands.push(GroupDemand { group: group.name.clone(), nodes: 0, each });
                scale_up.demands.len() - 1
            });
            let demand = &mut scale_up.demands[index];
            load.range(rows).for_each(|(_, load)| demand.each += load.saturating_sub(&demand.each));
            // Placeholders land on vacant nodes before an autoscaler sees them, even on those that the gang can't use.
            let vacant = purchases.vacant[*stock].extract_if(.., |_, free| demand.each.fits_in(free)).count();
            demand.nodes += count + vacant as u32;
            scale_up.expected_at = scale_up.expected_at.max(now.plus(group.boot_time.0));
            scale_up.deadline = scale_up.deadline.max(now.plus(group.timeout.0));
        }
        scale_up
    }

    /// Returns the stocks that could hold a gang if they had no limits, each with the number of nodes.
    pub(crate) fn needed_growth(&mut self, fleet: &PossibleFleet<'a>, workload: &Workload) -> Vec<(usize, u32)> {
        let market = self.market(fleet);
        let Some(request) = self.cycle.request_of(workload) else { return vec![] };
        let mut quotes = vec![];
        for arrivals in &fleet.inventory.arrivals {
            if let Some(target) = self.cycle.placer.targets.get_mut(&arrivals.scale_up.cluster) {
                close(&mut target.free_capacity, arrivals.held_rows());
            }
        }
        for (cluster, stocks) in &market.clusters {
            quotes.extend(self.quotes(&market, (*cluster, stocks), &request, &request.gang));
        }
        quotes.sort();
        quotes.into_iter().flat_map(|quote| quote.new_nodes).collect()
    }

    /// Returns true if a queued workload would fit somewhere once all attempts have ended.
    pub(crate) fn could_ever_hold(&mut self, workload: &Workload) -> bool {
        self.cycle.request_of(workload).is_some_and(|request| self.cycle.could_ever_fit(&request))
    }
}

impl<'a> Step<'a> for ScaleSearch<'a> {
    fn cycle(&mut self) -> &mut Cycle<'a> {
        &mut self.cycle
    }
}
