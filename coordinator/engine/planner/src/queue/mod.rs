//! Scheduling of queued workloads. A plan is one `cycle`, on which the phases work one after the other. The caller turns
//! its decisions into commands, which are checked again when they are applied.
//!
//! 1. **Claims** (`handovers`): gangs for which capacity was freed start there. Nobody else gets any of it. The same
//!    goes for nodes that were requested for a gang (`arrivals`), and for those of a failed attempt (`recovery`).
//!    Then `serving` workloads get the members that they lack, within their pools' entitlements.
//! 2. **Entitled work** (`rounds`), in the `order` of pools and queues. A gang within its pool's entitlement gets the
//!    best cluster (`candidates`). If none has room, it gets a claim where attempts are ending or can be preempted
//!    (`search`). Failing that, the first such gang of each pool gets nodes reserved (`reserve`). Later gangs of its pool
//!    then backfill its quota.
//! 3. **Borrowing** (`rounds`): whatever still fits starts, beyond entitlements, and on reserved nodes if it can
//!    finish or save there. Pools that are behind (`balances`) go first.
//! 4. Such pools get `turns` for gangs beyond their entitlements, small workloads make way for gangs that need whole
//!    nodes (`consolidation`), and `elastic` workloads take what is left.
//!
//! So owed capacity arrives because every blocked gang has its own search, no GPU stays idle because of step 3, and
//! no preemption is wasted because each has a claim.
//!
//! That is the full pass, whose cost grows with the fleet and the queue. The other of the two `passes` only places:
//! it starts from the free capacity (`placing`), and takes the results of the searches as `proposals` of an earlier
//! full pass (`acceptance`).
//!
//! | Term | Meaning |
//! |---|---|
//! | gang | All members (pods or processes) of a workload, in groups of equal members. They start together |
//! | attempt | One run of a workload. What it holds counts until it is known to be gone |
//! | entitlement | The part of the fleet that a pool is owed now. It depends on all pools' demand and shares |
//! | quota | A pool's limits: its entitlement, its hard limit, and for non-preemptible workloads its guaranteed share (`QuotaBound::Reservation`) |
//! | reservation | Nodes on which a waiting gang goes first. In the ledger: the same for quota |
//! | backfill | A workload on reserved nodes or quota. It ends in time, or is preempted for the gang |
//! | claim | An exact placement that is being freed for a gang |
//! | frame, row | The latest capacity report of a cluster, and the index of a node in it |

mod acceptance;
mod arrivals;
mod backfill_limits;
pub(crate) mod backlog;
mod balances;
mod candidates;
mod claiming;
mod claims;
mod consolidation;
pub(crate) mod cycle;
mod earliest_start;
mod earmarks;
mod elastic;
pub(crate) mod estimates;
mod evaluations;
mod first_gangs;
pub(crate) mod fleet_usage;
mod handovers;
mod models;
mod moves;
mod need_index;
mod node_market;
mod non_preemptible;
pub(crate) mod occupants;
mod open_room;
mod order;
mod outlook;
pub(crate) mod passes;
mod placing;
mod pool_progress;
mod preemption;
pub(crate) mod proposals;
mod prospects;
pub(crate) mod queued_demand;
mod recovery;
mod request;
mod reservations;
mod reserve;
pub(crate) mod room;
mod rounds;
pub(crate) mod scale_up;
mod search;
mod serving;
mod step;
mod survey;
mod turns;
mod users;
mod victims;
mod waits;

use protocol::ids::UnixMs;

use crate::state::State;

/// The state on which a plan is based, and the time at which it is made.
#[derive(Clone, Copy)]
pub(crate) struct PlanContext<'a> {
    pub(crate) state: &'a State,
    pub(crate) now: UnixMs,
}
