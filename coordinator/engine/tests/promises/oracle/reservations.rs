//! No job takes what another pool has reserved as STATIC.

use engine::state::Workload;
use protocol::control::GroupPlacement;
use protocol::ids::{PoolName, WorkloadKey};
use protocol::pool::{Lending, Resource};

use super::quotas::{kept_from, path, spec};
use super::snapshot::{Snapshot, amounts};
use super::{Promise, Trial, Violation};

/// A plan's bindings are applied before its preemptions, which may make up for them within this time.
const SAME_PLAN_MS: u64 = 1_000;

/// A placement that left too little of a resource free.
struct Intrusion {
    workload: WorkloadKey,
    pool: PoolName,
    resource: Resource,
    at_ms: u64,
}

#[derive(Default)]
pub struct StaticReservations(Vec<Intrusion>);

impl StaticReservations {
    pub fn placed(&mut self, snapshot: &Snapshot, workload: &Workload, members: &[GroupPlacement]) -> Option<Trial> {
        let pool = &workload.pool;
        let mut trial = None;
        for resource in members.iter().flat_map(|group| amounts(group.each, group.sku.as_ref()).0.into_keys()) {
            if kept_from(snapshot.state, pool, &snapshot.held, &resource) > 0 {
                trial = Some(Trial::StaticReservation);
            }
            if intrudes(snapshot, pool, &resource) {
                self.0.push(Intrusion {
                    workload: workload.key.clone(),
                    pool: pool.clone(),
                    resource,
                    at_ms: snapshot.now_ms,
                });
            }
        }
        trial
    }

    pub fn observe(&mut self, snapshot: &Snapshot) -> Result<(), Violation> {
        self.0.retain(|intrusion| intrudes(snapshot, &intrusion.pool, &intrusion.resource));
        match self.0.iter().find(|intrusion| snapshot.now_ms > intrusion.at_ms + SAME_PLAN_MS) {
            Some(Intrusion { workload, resource, at_ms, .. }) => {
                Promise::StaticReservationsStayFree.broken(format!("{workload} took reserved {resource} at {at_ms} ms"))
            }
            None => Ok(()),
        }
    }
}

fn intrudes(snapshot: &Snapshot, pool: &PoolName, resource: &Resource) -> bool {
    let Snapshot { fleet, state, held, .. } = snapshot;
    let is_own = path(state, pool).any(|pool| {
        let quota = spec(state, pool).quota(resource);
        quota.lending == Lending::Static && held.of(pool, resource) <= quota.reservation
    });
    let used = fleet.sum(snapshot.used_later.iter().copied().enumerate());
    !is_own && fleet.total.of(resource).saturating_sub(used.of(resource)) < kept_from(state, pool, held, resource)
}
