//! Until when reserved nodes are open to backfills, in a plan that only places. A full pass works that out for each gang
//! that it visits. Here it follows from the last review, and from the attempts that have ended since.

use std::collections::BTreeSet;

use protocol::ids::Uid;

use super::cycle::Cycle;
use super::occupants::Occupants;
use super::reservations::ReservationAccess;
use super::survey::on_rows;
use crate::state::Workload;
use crate::state::planner_memory::Reservation;

impl Cycle<'_> {
    pub(super) fn limit_backfills(&mut self, occupants: &Occupants) {
        let now = self.context.now;
        let with_ends = self.holders_with_ends();
        for holder in Vec::from_iter(self.reservations.holders()) {
            if let Some(start) = self.memory.local.reviewed.starts.get(&holder.uid) {
                self.reservations.expect_start(&holder.pool, start.filter(|start| *start > now));
            }
            // The next review stops the gang's backfills, so another would start in vain.
            if with_ends.contains(&holder.uid) && self.is_drained(holder, occupants) {
                self.reservations.limit_backfill(&holder.pool, now);
            }
            self.limit_backfill_for(holder);
        }
    }

    /// Shortens the time for backfills if a gang has reserved nodes and may soon preempt.
    pub(super) fn limit_backfill_for(&mut self, gang: &Workload) {
        let Some(queued) = self.queued_of(gang) else { return };
        let Some(entry) = self.entry(queued) else { return };
        self.limit_backfill(queued.pool, entry, self.memory.blocked_since(gang.uid).is_some());
    }

    /// Returns the gangs on whose reserved nodes an obstacle has ended since the last review.
    fn holders_with_ends(&mut self) -> BTreeSet<Uid> {
        let state = self.context.state;
        let mut holders = BTreeSet::new();
        for (_, ended) in self.memory.local.reviewed.at.into_iter().flat_map(|at| state.ended_since(at.plus(1))) {
            let Some(target) = self.placer.targets.get_mut(&ended.cluster) else { continue };
            let rows = target.node_rows();
            let rows = ended.placement.iter().flat_map(|group| on_rows(&rows, group));
            let marks = rows.filter_map(|(row, _)| target.free_capacity.reserved_for(row));
            let waiting = marks.filter_map(|id| self.reservations.holder_against(Some(id), &ReservationAccess::NONE));
            holders.extend(waiting.filter(|holder| !ended.ends_for(holder.uid)).map(|holder| holder.uid));
        }
        holders
    }

    /// Returns true if only backfills and ending attempts are left on a gang's reserved nodes.
    fn is_drained(&self, holder: &Workload, occupants: &Occupants) -> bool {
        self.reservations.of(holder).is_some_and(|active| {
            let Reservation { cluster, nodes, .. } = &*active.stored;
            let mut attempts = nodes.iter().flat_map(|node| occupants.on_node(cluster, node));
            attempts.all(|(_, attempt)| attempt.stop.is_some() || attempt.ends_for(holder.uid))
        })
    }
}
