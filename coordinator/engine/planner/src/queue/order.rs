//! The order in which queued workloads are handled: first the pool that uses the smallest part of its entitlement, or
//! for borrowing the one that is furthest behind, and in it the first workload of its queue. The same pool is next until
//! one of its workloads gets capacity. In a fair-share pool each user has a lane, and the same applies to these.
//!
//! Only the first workload of each equivalence class is visited, until the caller asks for the next one. So a round
//! costs nothing for the rest of a class that does not fit.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use protocol::ids::PoolName;

use super::balances::ahead_ms;
use super::users::{Standing, Users};
use crate::quota::ledger::Ledger;
use crate::quota::ratio::Ratio;
use crate::state::balances::Balances;
use crate::state::{EquivalenceClass, PoolClasses, QueueKey, State, Tenant};

/// A workload that a round visits.
#[derive(Clone, Copy)]
pub(super) struct Queued<'a> {
    /// The index of its pool among those with a queue.
    pub(super) pool: usize,
    pub(super) position: QueueKey,
    pub(super) class: &'a EquivalenceClass,
}

/// The workload that a round visits next.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Next {
    /// The rest of the workload's class may get capacity.
    SameClass,
    /// The rest of the class has to wait like the workload.
    OtherClass,
}

/// The rank of a pool among those with queued workloads. The lowest is next.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PoolRank {
    /// How far ahead the pool is. It counts only for borrowing.
    ahead_ms: i128,
    /// Which part of its entitlement the pool uses.
    ratio: Ratio,
    /// The submission number of its queue's first workload at the start of the plan.
    first: u64,
}

impl PoolRank {
    pub(super) fn of(state: &State, ledger: &Ledger<'_>, balances: Option<&Balances>, pool: &PoolName) -> Self {
        let first = state.usage(pool).and_then(|usage| usage.queue.get_min());
        Self {
            ahead_ms: balances.map_or(0, |balances| ahead_ms(balances, ledger, pool)),
            ratio: ledger.ratio(pool),
            first: first.map_or(u64::MAX, |(key, _)| key.order()),
        }
    }
}

/// The first workloads of some classes of one pool, in the order of its queue.
pub(super) type Heads<'a> = Vec<(QueueKey, &'a EquivalenceClass)>;

pub(super) fn all_heads(classes: &PoolClasses) -> Heads<'_> {
    classes.heads.iter().map(|(key, class)| (*key, &**class)).collect()
}

/// The workloads of a pool, or of one of its users, that have yet to be visited.
#[derive(Default)]
struct Lane<'a> {
    standing: Standing,
    /// The first workloads of classes, the next one last.
    heads: Vec<(QueueKey, &'a EquivalenceClass)>,
    /// The workloads that were added during the round.
    followers: BTreeMap<QueueKey, &'a EquivalenceClass>,
}

/// The rank of a lane in its pool. The lowest is next.
type LaneRank = (Reverse<i32>, Standing, QueueKey);

impl<'a> Lane<'a> {
    fn peek(&self) -> Option<(QueueKey, &'a EquivalenceClass)> {
        let follower = self.followers.first_key_value().map(|(key, class)| (*key, *class));
        self.heads.last().copied().into_iter().chain(follower).min_by_key(|(key, _)| *key)
    }

    fn pop(&mut self) -> Option<(QueueKey, &'a EquivalenceClass)> {
        let (next, _) = self.peek()?;
        self.heads.pop_if(|(key, _)| *key == next).or_else(|| self.followers.pop_first())
    }

    fn rank(&self) -> Option<LaneRank> {
        self.peek().map(|(key, class)| (Reverse(class.priority), self.standing, key))
    }
}

struct PoolQueue<'a> {
    classes: &'a PoolClasses,
    /// The lane of the last workload.
    current: Lane<'a>,
    others: BTreeMap<LaneRank, Lane<'a>>,
}

impl<'a> PoolQueue<'a> {
    fn new(pool: &PoolName, classes: &'a PoolClasses, mut heads: Heads<'a>, users: &Users<'_>) -> Self {
        heads.reverse();
        if !users.share(pool) {
            return Self { classes, current: Lane { heads, ..Lane::default() }, others: BTreeMap::new() };
        }
        let mut lanes: BTreeMap<&Tenant, Lane<'a>> = BTreeMap::new();
        for (key, class) in heads {
            let new = || Lane { standing: users.standing(pool, &class.tenant), ..Lane::default() };
            lanes.entry(&class.tenant).or_insert_with(new).heads.push((key, class));
        }
        let others = lanes.into_values().filter_map(|lane| Some((lane.rank()?, lane))).collect();
        Self { classes, current: Lane::default(), others }
    }

    fn next(&mut self) -> Option<(QueueKey, &'a EquivalenceClass)> {
        if let Some(other) = self.others.first_entry()
            && self.current.rank().is_none_or(|own| *other.key() < own)
        {
            let lane = std::mem::replace(&mut self.current, other.remove());
            self.others.extend(lane.rank().map(|rank| (rank, lane)));
        }
        self.current.pop()
    }
}

/// The queues of all pools during one round.
pub(super) struct PoolQueues<'a> {
    /// In the order of the pools' names.
    queues: Vec<Option<PoolQueue<'a>>>,
    /// The queues that are not at their end, each with its index. The first is that of the last workload.
    order: BTreeSet<(PoolRank, usize)>,
    state: &'a State,
    /// `None` in the round of entitled work.
    balances: Option<Rc<Balances>>,
}

impl<'a> PoolQueues<'a> {
    /// Begins a round with the classes that `heads_of` returns for each pool and its index.
    pub(super) fn new(
        state: &'a State,
        ledger: &Ledger<'_>,
        users: &Users<'_>,
        balances: Option<Rc<Balances>>,
        mut heads_of: impl FnMut(usize, &'a PoolClasses) -> Heads<'a>,
    ) -> Self {
        let mut all = Self { queues: vec![], order: BTreeSet::new(), state, balances };
        for (index, (pool, classes)) in state.indices.equivalence_classes.by_pool().enumerate() {
            let heads = heads_of(index, classes);
            let queue = (!heads.is_empty()).then(|| PoolQueue::new(pool, classes, heads, users));
            let rank = queue.as_ref().map(|_| PoolRank::of(state, ledger, all.balances.as_deref(), pool));
            all.order.extend(rank.map(|rank| (rank, index)));
            all.queues.push(queue);
        }
        all
    }

    pub(super) fn next(&mut self) -> Option<Queued<'a>> {
        loop {
            let (_, pool) = *self.order.first()?;
            if let Some((position, class)) = self.queues[pool].as_mut().and_then(PoolQueue::next) {
                return Some(Queued { pool, position, class });
            }
            self.order.pop_first();
        }
    }

    /// Adds another class of the last workload's pool and user.
    pub(super) fn add_class(&mut self, Queued { pool, position, class }: Queued<'a>) {
        if let Some(queue) = &mut self.queues[pool] {
            queue.current.followers.insert(position, class);
        }
    }

    /// Adds the workload that follows the last one in its class. The last one may have got capacity, so its
    /// pool and its user are ranked again.
    pub(super) fn continue_class(&mut self, last: Queued<'a>, ledger: &Ledger<'_>, users: &Users<'_>) {
        let Queued { pool, position, class } = last;
        let Some(queue) = &mut self.queues[pool] else { return };
        queue.current.followers.extend(queue.classes.after(class, position).map(|key| (key, class)));
        if !queue.others.is_empty() {
            queue.current.standing = users.standing(&class.pool, &class.tenant);
        }
        if let Some((_, pool)) = self.order.pop_first() {
            self.order.insert((PoolRank::of(self.state, ledger, self.balances.as_deref(), &class.pool), pool));
        }
    }
}
