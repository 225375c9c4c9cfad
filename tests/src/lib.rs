//! The simulation of a federation with faults.

pub mod simulation;
