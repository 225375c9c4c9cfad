//! A tighter form of the bound of `room` on free capacity: it leaves out the reserved nodes on which a workload would be
//! stopped before it could finish or save. On a full fleet most free GPUs are there, and thousands of gangs would fit.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use protocol::ids::{PoolName, UnixMs};
use protocol::resources::Resources;

use super::cycle::Cycle;
use super::estimates::time_to_progress;
use super::order::Queued;
use super::room::Room;
use crate::state::{Family, WorkloadKind};

/// The properties that decide how long a gang takes to make progress.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Duration<'a> {
    declared: Option<u64>,
    has_lost_work: bool,
    learns_from: Option<&'a WorkloadKind>,
}

/// The room of one family for workloads that make progress at the same time.
struct OpenRoom<'a> {
    /// The version of the family's room, and the number of reservations, from which it was made.
    made_from: (usize, usize),
    room: Room,
    /// The pools for which the other nodes are reserved. Their own workloads may be allowed there.
    holders: BTreeSet<&'a PoolName>,
}

#[derive(Default)]
pub(super) struct OpenRooms<'a> {
    /// When workloads that start now have finished or saved.
    progress_at: BTreeMap<Duration<'a>, Option<UnixMs>>,
    rooms: BTreeMap<(*const Family, Option<UnixMs>), OpenRoom<'a>>,
}

impl<'a> Cycle<'a> {
    /// Returns false if a gang certainly does not fit now, even if each member of its main group requested only `each`.
    pub(super) fn may_fit_on_open_nodes(&mut self, queued: Queued<'a>, each: &Resources) -> bool {
        let class = queued.class;
        let count = class.main.1;
        match self.rooms.last_free(class) {
            Some(room) if !room.may_hold_members(each, count, |_| false) => return false,
            Some(room) if room.has_reserved_nodes() => {}
            _ => return true,
        }
        let progress_at = self.progress_at(queued);
        let Some((version, room)) = self.rooms.last_free_with_version(class) else { return true };
        let closer = |id| self.reservations.closer(id, progress_at);
        let made_from = (version, self.reservations.len());
        let key = (Arc::as_ptr(&class.family), progress_at);
        if self.open_rooms.rooms.get(&key).is_none_or(|open| open.made_from != made_from) {
            let mut holders = BTreeSet::new();
            let room = room.without(|id| closer(id).inspect(|holder| _ = holders.insert(&holder.pool)).is_some());
            self.open_rooms.rooms.insert(key, OpenRoom { made_from, room, holders });
        }
        match &self.open_rooms.rooms[&key] {
            open if open.holders.contains(&class.pool) => {
                room.may_hold_members(each, count, |id| closer(id).is_some_and(|holder| holder.pool != class.pool))
            }
            open => open.room.may_hold_members(each, count, |_| false),
        }
    }

    /// Returns the earliest time at which a workload like this one has finished or saved, if it ever has.
    fn progress_at(&mut self, queued: Queued<'a>) -> Option<UnixMs> {
        let class = queued.class;
        let context = self.context;
        let estimate = || {
            let state = context.state;
            let ms = time_to_progress(state, state.workload(&state.queue_entry(&class.pool, queued.position)?.key)?)?;
            // Others of its class may declare a slightly shorter time.
            Some(context.now.plus(class.progress.map_or(ms, |rounded| rounded.min(ms))))
        };
        let duration = Duration {
            declared: class.progress,
            has_lost_work: class.has_lost_work,
            learns_from: class.learns_from.as_ref(),
        };
        *self.open_rooms.progress_at.entry(duration).or_insert_with(estimate)
    }
}
