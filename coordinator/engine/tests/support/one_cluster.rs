//! One cluster of equal nodes, with a planner and its memory. Planned bindings are committed, and
//! preempted attempts end at once.

use engine::State;
use engine::ahead::{Forecast, forecast};
use engine::commands::{Command, Expect, Outcome, Preemption, Refusal};
use engine::plan::{Plan, PlannerMemory, plan_on};
use protocol::control::AttemptState;
use protocol::ids::*;
use protocol::workload::WorkloadSpec;

use super::{Fleet, cluster, group, info, key, node, report, resources, script, uid};

#[derive(Clone)]
pub struct OneCluster {
    pub state: State,
    pub fleet: Fleet,
    pub memory: PlannerMemory,
    pub now_ms: u64,
}

impl OneCluster {
    /// Creates the cluster and some pools, which are specified as in scripts.
    pub fn new(nodes: usize, gpus: u64, pools: &[(&str, &str)], reclaim_after_ms: u64) -> Self {
        let (state, memory) = (State::default(), PlannerMemory::new(reclaim_after_ms));
        let mut world = Self { state, fleet: Fleet::default(), memory, now_ms: 0 };
        let whole = resources(gpus * 8, gpus * 64, gpus);
        world.fleet.set("eu-1", (0..nodes).map(|n| node(&format!("n{n}"), Some("H100"), whole)).collect());
        world.apply(Command::BeginTerm { term: Term(1) }).unwrap();
        let (incarnation, last_command) = (Incarnation(1), CommandNumber(0));
        world
            .apply(Command::Join { info: info("eu-1", "eu-west"), incarnation, last_command, attempts: vec![] })
            .unwrap();
        for (name, pool) in pools {
            let spec = Box::new(script::pool_of(&pool.split(' ').collect::<Vec<_>>()));
            world.apply(Command::SetPool { name: script::pool(name), spec, expect: Expect::Any }).unwrap();
        }
        world
    }

    pub fn apply(&mut self, command: Command) -> Result<Outcome, Refusal> {
        let index = LogIndex(self.state.applied.0 + 1);
        self.state.apply(index, &command, UnixMs(self.now_ms)).outcome
    }

    /// Submits a batch workload with `count` members of `gpus` GPUs each. `change` can modify its
    /// specification.
    pub fn submit(&mut self, name: &str, (count, gpus): (u32, u64), change: impl FnOnce(&mut WorkloadSpec)) {
        let mut spec = super::batch(vec![group("w", count, gpus * 8, gpus * 64, gpus, &["H100"])]);
        change(&mut spec);
        self.apply(Command::Submit { key: key(name), uid: uid(name), spec: spec.into() }).unwrap();
    }

    /// Reports a state of a workload's live attempt.
    pub fn report(&mut self, name: &str, state: AttemptState) {
        let attempt = self.state.workloads[&key(name)].live_attempt().unwrap();
        let report = report(name, attempt.number.0, attempt.revision + 1, state);
        self.apply(Command::Report { cluster: cluster("eu-1"), report }).unwrap();
    }

    /// Returns the plan that would be made now.
    pub fn preview_plan(&self) -> Plan {
        plan_on(&self.state, &self.fleet.capacity, &self.memory, UnixMs(self.now_ms), 100)
    }

    /// Returns the forecast for a workload.
    pub fn forecast(&self, name: &str) -> Forecast {
        let (state, capacity, memory) = (self.state.clone(), self.fleet.capacity.clone(), self.memory.clone());
        forecast(state, capacity, memory, UnixMs(self.now_ms), &key(name)).unwrap()
    }

    /// Makes a plan with the current capacity, and commits its bindings.
    pub fn plan(&mut self) -> Plan {
        self.fleet.catch_up(&self.state, "eu-1");
        self.plan_before_next_frame()
    }

    /// Makes a plan with the capacity of the last one, and commits its bindings.
    pub fn plan_before_next_frame(&mut self) -> Plan {
        let plan = self.preview_plan();
        self.memory = plan.memory.clone();
        if plan.reviews_budgets {
            self.apply(Command::ReviewBudgets).unwrap();
            return self.plan_before_next_frame();
        }
        for (key, uid) in plan.timeouts.clone() {
            self.apply(Command::TimeOut { key, uid }).unwrap();
        }
        for binding in plan.bindings.iter().filter(|binding| plan.timeouts.iter().all(|(_, uid)| *uid != binding.uid)) {
            self.apply(Command::Bind(Box::new(binding.clone()))).unwrap();
        }
        plan
    }

    /// Commits a preemption, and lets the victims end at once.
    pub fn preempt(&mut self, preemption: &Preemption) -> Result<Outcome, Refusal> {
        let outcome = self.apply(Command::Preempt(Box::new(preemption.clone())))?;
        preemption.victims.iter().for_each(|v| self.report(v.key.name.as_str(), AttemptState::Stopped));
        Ok(outcome)
    }
}
