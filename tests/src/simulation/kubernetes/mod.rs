//! The simulation of the agent's Kubernetes mode: whole agent processes against a model of an API
//! server, its controllers and its nodes, with a real coordinator on the other side.
//!
//! The agents run all of their production code, from `agent::run::prepare` on. Only the connections
//! to the API server and to the coordinator are replaced (`agent::simulated`), and time is virtual
//! ([`virtual_time`]). Guards in pods and devices that claims allocate are not simulated.

mod api_server;
mod autoscaler;
mod controllers;
mod coordinator;
mod ends;
mod faults;
mod judge;
mod kubelets;
mod links;
mod process;
mod requests;
mod store;
mod strikes;
mod virtual_time;
mod watches;
mod workloads;
mod world;

pub use faults::{HAZARDS, Hazard, SWITCHED_OFF};

use std::collections::BTreeSet;

use super::{Report, Variation};
use world::World;

/// Simulates a seed. `trace` prints the story while it runs.
pub fn run(seed: u64, trace: bool) -> Report {
    run_with(seed, trace, None)
}

/// Simulates a seed that has this hazard, even if it is switched off.
pub fn run_with(seed: u64, trace: bool, hazard: Option<Hazard>) -> Report {
    let bug = protocol::planted::selected();
    // A new thread has no state of earlier seeds, such as the keys of hash maps.
    let simulated = std::thread::scope(|scope| {
        let simulation = scope.spawn(|| {
            protocol::planted::select(bug);
            virtual_time::set(Some(0));
            let mut world = World::new(seed, trace, hazard);
            world.run();
            let mut digest = world.judge.digest;
            digest.number(world.events);
            let report = Report {
                seed,
                variation: Variation::default(),
                situations: BTreeSet::new(),
                coverage: Default::default(),
                occurrences: Default::default(),
                drained_from_nodes: 0,
                hash: digest.0,
                virtual_us: world.now_us,
                faults: std::mem::take(&mut world.struck),
                events: world.events,
                violation: world.judge.violation.take(),
                planned: world.schedule.faults.iter().map(|(at_us, fault)| (*at_us, format!("{fault:?}"))).collect(),
            };
            drop(world);
            virtual_time::set(None);
            report
        });
        simulation.join()
    });
    simulated.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}
