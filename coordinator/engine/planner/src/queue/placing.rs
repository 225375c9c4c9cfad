//! The rounds of a plan that only places. They have the order of the full pass (`rounds`), but start from the free
//! capacity: only the buckets of the `need_index` that may fit are visited, and only until one of their classes shows
//! that none fits. No class is parked, so nothing has to wake one up.

use std::collections::BTreeMap;
use std::rc::Rc;

use protocol::ids::Uid;
use protocol::resources::Resources;
use protocol::workload::Preemptible;

use super::cycle::Cycle;
use super::first_gangs::FirstGangs;
use super::need_index::{Bucket, Buckets, NeedIndex};
use super::order::{Heads, Next, PoolQueues, PoolRank, Queued};
use super::queued_demand::QueuedDemand;
use super::request::PlacementRequest;
use super::room::View;
use super::step::Step;
use crate::state::main_group;
use crate::state::usage::needs;

/// Trying this many buckets of a family costs less than bounding its room on a fleet with many free nodes.
const FEW_BUCKETS: usize = 8;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Round {
    Entitled,
    QuotaBackfill,
    Borrowing,
}

pub(super) struct Placing<'p, 'a> {
    cycle: &'p mut Cycle<'a>,
    index: &'p NeedIndex,
    firsts: FirstGangs<'p>,
}

impl<'p, 'a> Placing<'p, 'a> {
    pub(super) fn new(cycle: &'p mut Cycle<'a>, queued: &'p QueuedDemand, index: &'p NeedIndex) -> Self {
        cycle.rooms.forget_free();
        Self { cycle, index, firsts: FirstGangs::new(queued, index) }
    }

    /// Binds all that fits.
    pub(super) fn run(&mut self) {
        let state = self.cycle.context.state;
        let holders = self.cycle.reservations.holders().filter_map(|holder| self.cycle.queued_of(holder));
        let mut holders = Vec::from_iter(holders);
        holders.retain(|holder| self.cycle.may_fit_now(*holder, self.cycle.rooms.last_free(holder.class).is_none()));
        holders.sort_by_cached_key(|holder| PoolRank::of(state, &self.cycle.ledger, None, &holder.class.pool));
        // Gangs with reservations go first, so that nobody is backfilled on nodes that have just become enough.
        let (first, outranked) =
            holders.into_iter().partition(|holder| self.cycle.goes_first(holder.pool, holder.position));
        self.serve_holders(first);
        self.round(Round::Entitled);
        self.serve_holders(outranked);
        if self.cycle.pools.iter().any(|pool| pool.has_quota_backfill) {
            self.round(Round::QuotaBackfill);
        }
        self.round(Round::Borrowing);
    }

    /// Binds those of a full pass's gangs that fit although [`Self::run`] has not found them, and returns their number.
    pub(super) fn repair(&mut self, gangs: &[Uid]) -> u64 {
        let state = self.cycle.context.state;
        let waiting = gangs.iter().filter(|uid| !self.cycle.decisions.placed.contains(uid));
        let waiting = Vec::from_iter(waiting.filter_map(|uid| self.cycle.queued_of(state.workload_by_uid(*uid)?)));
        // A binding may have released reserved nodes for a gang that was visited before. That is no miss.
        let mut settled_at = 0;
        while !waiting.is_empty() && settled_at < self.cycle.decisions.bindings.len() {
            settled_at = self.cycle.decisions.bindings.len();
            self.run();
        }
        let mut missed = 0;
        for queued in waiting {
            let round = if self.cycle.pools[queued.pool].preempts { Round::Entitled } else { Round::Borrowing };
            self.firsts.name_first(self.cycle, queued, true);
            // The full pass has seen that no gang ahead of it waits for the quota.
            if queued.class.preemptible == Preemptible::No {
                self.cycle.ledger.release_all_reserved(&queued.class.pool);
            }
            let was_allowed = !self.firsts.holds_back(self.cycle, queued);
            let bound = self.cycle.decisions.bindings.len();
            self.place(queued, round);
            missed += u64::from(was_allowed && self.cycle.decisions.bindings.len() > bound);
        }
        missed
    }

    fn serve_holders(&mut self, holders: Vec<Queued<'a>>) {
        for holder in holders {
            // A holder may be owed the quota that its backfills use.
            let backfilled_for = &self.cycle.context.state.indices.backfilled_for;
            let has_backfills = self.cycle.entry(holder).is_some_and(|entry| backfilled_for.contains_key(&entry.uid));
            if has_backfills || self.may_start(holder, holder.class.main.0, Round::Entitled) {
                self.visit(holder, Round::Entitled);
            }
        }
    }

    fn round(&mut self, round: Round) {
        let mut heads = vec![Heads::new(); self.cycle.pools.len()];
        // The bucket of each class that is waiting for its visit.
        let mut buckets = BTreeMap::new();
        for family in self.index.families() {
            for (queued, bucket) in self.promising(family, round) {
                heads[queued.pool].push((queued.position, queued.class));
                buckets.insert(queued.position, bucket);
            }
        }
        heads.iter_mut().for_each(|heads| heads.sort_unstable_by_key(|(position, _)| *position));
        let Cycle { context, ledger, users, balances, .. } = &*self.cycle;
        let balances = (round == Round::Borrowing).then(|| Rc::clone(balances));
        let mut queues =
            PoolQueues::new(context.state, ledger, users, balances, |pool, _| std::mem::take(&mut heads[pool]));
        while !self.cycle.is_cut_short()
            && let Some(queued) = queues.next()
        {
            let bucket: Option<&Bucket> = buckets.remove(&queued.position);
            let least = bucket.map_or(queued.class.main.0, |bucket| bucket.least(queued.class));
            if !self.may_start(queued, least, round) {
                continue;
            }
            let may_fit = self.cycle.may_fit_now(queued, false);
            let next = if may_fit { self.visit(queued, round) } else { Next::OtherClass };
            let mut follow = |cycle: &Cycle<'a>, bucket: &'p Bucket| {
                let following = bucket.after(queued.position).and_then(|head| cycle.queued_at(queued.pool, head));
                if let Some(following) = following {
                    buckets.insert(following.position, bucket);
                    queues.add_class(following);
                }
            };
            match bucket.filter(|bucket| bucket.after(queued.position).is_some()) {
                Some(bucket) if next == Next::SameClass => follow(self.cycle, bucket),
                // Only some of its requests may fit, so each part is judged by its own least request.
                Some(bucket) if !may_fit || self.least_may_fit(queued, least, round) => {
                    bucket.parts().for_each(|part| follow(self.cycle, part));
                }
                _ => {}
            }
            if next == Next::SameClass {
                queues.continue_class(queued, &self.cycle.ledger, &self.cycle.users);
            }
        }
    }

    /// Returns the buckets of a family that may fit, each with its first workload.
    fn promising(&mut self, family: &'p Buckets, round: Round) -> Vec<(Queued<'a>, &'p Bucket)> {
        let mut most_members = u64::MAX;
        let mut found = vec![];
        for ((members, shared), bucket) in family {
            if u64::from(*members) > most_members || self.cycle.is_cut_short() {
                break;
            }
            let takes_part = |pool: &usize| round != Round::QuotaBackfill || self.cycle.pools[*pool].has_quota_backfill;
            let first = self.cycle.pool_index(&shared.pool).filter(takes_part).zip(bucket.first());
            let Some(first) = first.and_then(|(pool, head)| self.cycle.queued_at(pool, head)) else { continue };
            if most_members == u64::MAX && family.len() > FEW_BUCKETS {
                let version = self.cycle.version();
                let Cycle { rooms, placer, .. } = &mut *self.cycle;
                let room = rooms.of((first.class, first.position), &mut placer.targets, View::Free, version);
                most_members = room.most_members().min(u32::MAX.into());
            }
            if self.may_start(first, bucket.least(shared), round) {
                found.push((first, bucket));
            }
        }
        found
    }

    /// Returns false if a gang certainly can't start, even if each member of its main group requested only `each`.
    fn may_start(&mut self, queued: Queued<'a>, each: Resources, round: Round) -> bool {
        let class = queued.class;
        self.cycle.work.requests += 1;
        let pool = &self.cycle.pools[queued.pool];
        let has_quota = match round {
            _ if self.firsts.holds_back(self.cycle, queued) || protocol::planted::is("miss-fitting-workloads") => false,
            Round::Entitled => self.cycle.may_be_within(queued),
            Round::QuotaBackfill => !pool.preempts && self.cycle.may_be_within(queued),
            Round::Borrowing => !pool.preempts && class.total.gpu_milli < pool.denied_gpus,
        };
        has_quota && self.cycle.may_fit_on_open_nodes(queued, &each)
    }

    /// Returns false if a gang that has just found no place would find none with a smaller request either.
    fn least_may_fit(&mut self, queued: Queued<'a>, least: Resources, round: Round) -> bool {
        let Some(request) = self.cycle.entry(queued).and_then(|entry| self.cycle.request(entry).ok()) else {
            return true;
        };
        let mut gang = request.gang.to_vec();
        let Some(main) = main_group(&gang).filter(|main| gang[*main].each != least) else { return false };
        gang[main].each = least;
        let admission = match round {
            Round::Entitled => request.admission,
            Round::QuotaBackfill | Round::Borrowing => request.admission.borrowing(),
        };
        let smaller = PlacementRequest { needs: needs(&gang), gang: gang.into(), is_typical: false, ..request };
        self.cycle
            .find_place(&smaller, admission)
            .inspect_err(|miss| self.cycle.note_miss(queued.pool, &smaller, miss))
            .is_ok()
    }

    fn visit(&mut self, queued: Queued<'a>, round: Round) -> Next {
        if queued.class.preemptible == Preemptible::No {
            self.firsts.keep_guarantee_before(self.cycle, queued);
        }
        self.firsts.name_first(self.cycle, queued, round != Round::Entitled);
        if self.firsts.holds_back(self.cycle, queued) { Next::OtherClass } else { self.place(queued, round) }
    }

    fn place(&mut self, queued: Queued<'a>, round: Round) -> Next {
        self.cycle.with_request(queued, |cycle, request| match round {
            Round::Entitled => {
                if cycle.place_entitled(queued.pool, request).is_ok() {
                    return Next::SameClass;
                }
                cycle.may_fit_now(queued, true);
                Next::OtherClass
            }
            Round::QuotaBackfill => cycle.backfill_quota(queued, request),
            Round::Borrowing => cycle.lend(queued, request),
        })
    }
}
