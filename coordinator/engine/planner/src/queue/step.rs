//! The helpers with which all phases of a plan visit a workload.

use super::cycle::Cycle;
use super::order::{Next, Queued};
use super::request::PlacementRequest;
use crate::placement::clusters::TargetCluster;
use crate::state::reasons::WaitCause;
use crate::state::{AvoidedPlaces, QueueEntry};

/// A phase of a plan.
pub(super) trait Step<'a>: Sized {
    fn cycle(&mut self) -> &mut Cycle<'a>;

    /// Calls `search` while the places are marked where a workload failed recently. If it could run nowhere else, it
    /// takes them last instead of avoiding them, except for refused nodes.
    fn avoiding<T>(&mut self, request: &PlacementRequest<'a>, search: impl FnOnce(&mut Self) -> T) -> T {
        self.avoiding_only(request, &request.avoids, search)
    }

    /// Does the same with other places than its own.
    fn avoiding_only<T>(
        &mut self,
        request: &PlacementRequest<'a>,
        avoids: &AvoidedPlaces,
        search: impl FnOnce(&mut Self) -> T,
    ) -> T {
        if avoids.is_empty() {
            return search(self);
        }
        self.cycle().placer.targets.values_mut().for_each(|target| target.avoid(avoids));
        if !self.cycle().could_ever_fit(request) {
            self.cycle().placer.targets.values_mut().for_each(TargetCluster::avoid_less);
        }
        let result = search(self);
        // The search may have moved the reservation of the workload's pool.
        let cycle = self.cycle();
        let own = cycle.reservations.id_of(&request.class.pool);
        cycle.placer.targets.values_mut().for_each(|target| target.avoid_nothing(Some(own)));
        cycle.reservations.mark(&mut cycle.placer.targets, own);
        result
    }

    /// Calls `visit` with a workload's request, unless the workload is not ready or has got capacity already.
    fn with_request(
        &mut self,
        queued: Queued<'a>,
        visit: impl FnOnce(&mut Self, &PlacementRequest<'a>) -> Next,
    ) -> Next {
        let cycle = self.cycle();
        let is_waiting =
            |entry: &&QueueEntry| !cycle.decisions.placed.contains(&entry.uid) && cycle.claims.of(entry.uid).is_none();
        let Some(entry) = cycle.entry(queued).filter(is_waiting) else { return Next::SameClass };
        match cycle.request(entry) {
            Ok(_) if cycle.is_cut_short() => Next::OtherClass,
            Ok(request) => {
                let next = self.avoiding(&request, |step| visit(step, &request));
                if request.is_typical { next } else { Next::SameClass }
            }
            Err(WaitCause::Backoff { .. }) => Next::SameClass,
            Err(_) => Next::OtherClass,
        }
    }
}

impl<'a> Step<'a> for Cycle<'a> {
    fn cycle(&mut self) -> &mut Cycle<'a> {
        self
    }
}
