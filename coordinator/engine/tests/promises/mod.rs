//! The promises of a full fleet: owed capacity arrives, no GPU is idle, and no preemption is wasted.
//!
//! `world` runs the planner against simulated agents in virtual time, and `oracle` judges every run.

mod agent;
mod cases;
mod explanations;
mod fair_share;
mod forecasts;
mod generated;
mod handover;
mod lanes;
mod moves;
mod oracle;
#[cfg(feature = "planted")]
mod planted;
mod recovery;
mod reservations;
mod reviewer;
mod sizes;
mod story;
mod turns;
mod victims;
mod world;

use crate::support::reference_division;
