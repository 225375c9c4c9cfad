//! The search for a cheap set of victims that lets a gang start in a cluster.
//!
//! | Module | Content |
//! |---|---|
//! | `candidates` | what could be preempted, and the cost of each loss |
//! | `places` | how a pool's priorities change the order of its own candidates |
//! | `scope` | which of that one gang may take, in which order |
//! | `domains` | the network domains in which a gang that requires some should search |
//! | `selection` | a set of victims that the rights to preempt allow together |
//! | `trial` | the capacity that such a set frees |
//! | `search` | the greedy search over nodes |

mod candidates;
mod domains;
mod places;
mod scope;
mod search;
mod selection;
mod trial;

pub(super) use candidates::{Candidates, Kind};
pub(super) use scope::Scope;
pub(super) use search::{Query, VictimSet};
pub(super) use selection::Pick;
