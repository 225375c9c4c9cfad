//! How the fleet is divided among resource pools, and what follows from it for a gang.
//!
//! `division` gives each pool its entitlement by demand, and `ledger` tracks what pools hold of it. `admission`
//! decides whether a gang fits its pool's quota, `lending` what it may borrow beyond that, and `reclaim` whose
//! workloads may be preempted for it. Asked by the planner, and again by commands when they are applied. After the
//! elastic hierarchical pools of Uber's Peloton.

pub mod admission;
pub mod division;
pub mod ledger;
mod lending;
pub mod ratio;
pub mod reclaim;
