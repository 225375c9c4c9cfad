//! A leader and its clusters in virtual time. It plans when a coordinator would, and the oracle sees every step.

use std::collections::BTreeMap;

use engine::ahead::{Forecast, forecast};
use engine::capacity::{Capacity, NodeCapacity};
use engine::commands::{Binding, Command, Expect};
use engine::plan::{MAX_BINDINGS, PlanCache, PlanLimits, PlannerMemory, explain, place, plan_again, plan_on};
use engine::reasons::{Decision, Explanation, Waiting};
use engine::state::Workload;
use engine::{Level, State};
use protocol::control::{ClusterInfo, GroupPlacement, NodeShare, Price};
use protocol::ids::*;
use protocol::resources::{Cpu, Memory, Span};

use super::agent::{Agent, Lags, Program};
use super::oracle::{Node, Oracle, Violation};
use super::reviewer::Reviewer;
use crate::support::{cluster, info, key, node, price, resources, script, uid};

const TICK_MS: u64 = 100;
/// The coordinator's time between plans while nothing changes.
const IDLE_MS: u64 = 1_000;
/// The time after a change in which [`World::run_long`] skips nothing.
const SETTLING_MS: u64 = 8_000;
const MOST_RESTLESS_PLANS: u32 = 20;
/// The number of events that a failure shows.
const STORY_LINES: usize = 400;

/// Frames that arrive with, after and before the reports.
pub const LAGS: [Lags; 3] = [
    Lags { frame_ms: 0, report_ms: 0, plan_ms: 0, review_ms: None },
    Lags { frame_ms: 400, report_ms: 0, plan_ms: 100, review_ms: None },
    Lags { frame_ms: 0, report_ms: 400, plan_ms: 100, review_ms: None },
];

/// Two lanes, with reviews that take two ticks.
pub const TWO_LANES: Lags = Lags { frame_ms: 0, report_ms: 0, plan_ms: 0, review_ms: Some(200) };

pub struct World {
    pub state: State,
    pub now_ms: u64,
    pub oracle: Oracle,
    /// The first violation. Nothing is checked after it.
    pub violation: Option<Violation>,
    /// The number of attempts that were preempted or shrunk.
    pub victims: usize,
    /// The number of proposed claims that no longer held.
    pub rejected: u64,
    /// The number of jobs that only a review found to fit.
    pub missed: u64,
    /// When each job was first bound.
    pub started_ms: BTreeMap<Uid, u64>,

    agents: Vec<Agent>,
    programs: BTreeMap<Uid, Program>,
    capacity: Capacity,
    pub memory: PlannerMemory,
    cache: PlanCache,
    reviewer: Reviewer,
    lags: Lags,
    planned_ms: u64,
    /// The plans in a row that have asked for another at once, although nothing had changed.
    restless_plans: u32,
    /// The commands of the last plan, until they are applied.
    proposed: Option<Vec<Command>>,
    has_changed: bool,
    changed_ms: u64,
    observed: LogIndex,
    story: Vec<String>,
}

fn option(words: &[&str], name: &str) -> Option<u64> {
    words.iter().find_map(|word| word.strip_prefix(name)?.strip_prefix('=')?.parse().ok())
}

/// Parses nodes like `2xH100 1xcpu`. Each has 64 cores, and 8 GPUs unless its model is `cpu`.
fn nodes_of(text: &str) -> Vec<NodeCapacity> {
    let kinds = text.split_whitespace().map(|word| word.split_once('x').unwrap());
    let models = kinds.flat_map(|(count, model)| std::iter::repeat_n(model, count.parse().unwrap()));
    let numbered = |(number, model)| match model {
        "cpu" => node(&format!("n{number}"), None, resources(64, 1024, 0)),
        _ => node(&format!("n{number}"), Some(model), resources(64, 1024, 8)),
    };
    models.enumerate().map(numbered).collect()
}

impl World {
    /// Creates the clusters `c0`, `c1`, … in the regions `r0`, `r1`, …, with the nodes `n0`, `n1`, ….
    pub fn new(clusters: &[impl AsRef<str>], reclaim_after_ms: u64, lags: Lags) -> Self {
        let mut agents = vec![];
        let mut fleet = vec![];
        for (number, nodes) in clusters.iter().enumerate() {
            let cluster = cluster(&format!("c{number}"));
            let nodes = nodes_of(nodes.as_ref());
            for NodeCapacity { name, sku, total, .. } in nodes.iter().cloned() {
                fleet.push(Node { cluster: cluster.clone(), name, model: sku, total });
            }
            agents.push(Agent::new(cluster, nodes, lags));
        }
        let mut world = Self {
            state: State::default(),
            now_ms: 0,
            oracle: Oracle::new(fleet, reclaim_after_ms),
            violation: None,
            victims: 0,
            rejected: 0,
            missed: 0,
            started_ms: BTreeMap::new(),

            agents,
            programs: BTreeMap::new(),
            capacity: Capacity::default(),
            memory: PlannerMemory::new(reclaim_after_ms),
            cache: PlanCache::default(),
            reviewer: Reviewer::default(),
            lags,
            planned_ms: 0,
            restless_plans: 0,
            proposed: None,
            has_changed: true,
            changed_ms: 0,
            observed: LogIndex(0),
            story: vec![],
        };
        world.tell(format!("reclaim delay {reclaim_after_ms} ms, {lags:?}"));
        world.require(Command::RaiseLevel { to: Level::LATEST });
        world.require(Command::BeginTerm { term: Term(1) });
        for (number, nodes) in clusters.iter().enumerate() {
            world.tell(format!("cluster c{number} {}", nodes.as_ref()));
            world.join(number, vec![]);
        }
        world
    }

    fn join(&mut self, number: usize, prices: Vec<Price>) {
        let info = ClusterInfo { prices, ..info(&format!("c{number}"), &format!("r{number}")) };
        let last_command = CommandNumber(0);
        self.require(Command::Join { info, incarnation: Incarnation(1), last_command, attempts: vec![] });
    }

    /// Sets the price of a model in a cluster that has had no job yet.
    pub fn set_price(&mut self, cluster: usize, model: &str, milli: u64) {
        self.join(cluster, vec![price(model, milli)]);
    }

    /// Sets a pool in the words of scripts.
    pub fn pool(&mut self, name: &str, text: &str) {
        self.tell(format!("pool {name} {text}"));
        let words: Vec<&str> = text.split_whitespace().collect();
        let spec = Box::new(script::pool_of(&words));
        self.require(Command::SetPool { name: script::pool(name), spec, expect: Expect::Any });
    }

    /// Submits a job in the words of scripts, with 4 cores for each GPU and a grace period of a second by default.
    /// `mib=N` is the memory of each member. `runs=MS` and `exits=MS` are its [`Program`]: by default it runs for ever,
    /// and uses all of its grace period. `user=NAME` is its namespace.
    pub fn submit(&mut self, name: &str, text: &str) {
        self.tell(format!("submit {name} {text}"));
        let words: Vec<&str> = text.split_whitespace().collect();
        let mut spec = script::spec_of(&words);
        let workers = spec.ray.iter_mut().flat_map(|ray| &mut ray.workers);
        for group in spec.batch.iter_mut().flat_map(|batch| &mut batch.groups).chain(workers) {
            group.memory = option(&words, "mib").map_or(group.memory, Memory);
            if group.gpus.0 > 0 {
                group.cpu = Cpu(group.gpus.0 * 4);
            }
        }
        let grace_ms = spec.grace_period.get_or_insert(Span(1_000)).0;
        let program =
            Program { runs_ms: option(&words, "runs"), exits_ms: option(&words, "exits").unwrap_or(grace_ms) };
        self.programs.insert(uid(name), program);
        let namespace = words.iter().find_map(|word| word.strip_prefix("user=")).unwrap_or("default");
        let key = WorkloadKey { namespace: Namespace::new(namespace).unwrap(), ..key(name) };
        self.require(Command::Submit { key, uid: uid(name), spec: spec.into() });
    }

    /// Submits jobs whose names are the prefix and a number.
    pub fn submit_many(&mut self, prefix: &str, count: usize, text: &str) {
        (0..count).for_each(|number| self.submit(&format!("{prefix}{number}"), text));
    }

    /// Submits a job, and binds it to a node of the first cluster.
    pub fn start_on(&mut self, node: usize, name: &str, text: &str) {
        self.submit(name, text);
        let group = self.state.workloads[&key(name)].spec.gang().remove(0);
        let nodes = vec![NodeShare { node: NodeName::new(format!("n{node}")).unwrap(), members: group.count }];
        self.require(Command::Bind(Box::new(Binding {
            key: key(name),
            uid: uid(name),
            attempt: AttemptNumber(1),
            term: self.state.term,
            cluster: cluster("c0"),
            placement: vec![GroupPlacement {
                group: group.name,
                each: group.each,
                sku: group.skus.first().cloned(),
                nodes,
            }],
            decision: Decision::default().into(),
        })));
    }

    /// Cancels a job, unless it has ended.
    pub fn cancel(&mut self, name: &str) {
        self.tell(format!("cancel {name}"));
        self.apply(Command::Cancel { key: key(name) });
    }

    /// Ends a job's attempt through no fault of its own, if it has one.
    pub fn evict(&mut self, name: &str) {
        self.tell(format!("evict {name}"));
        let workload = self.workload(name);
        if let Some(attempt) = workload.live_attempt().map(|attempt| workload.attempt_id(attempt.number)) {
            self.agents.iter_mut().for_each(|agent| agent.evict(attempt));
        }
    }

    /// Removes a node of the first cluster, which must be in use.
    pub fn lose_node(&mut self, node: &NodeName) {
        self.tell(format!("lose {node}"));
        self.agents[0].lose(node);
        self.oracle.lose(&cluster("c0"), node);
    }

    pub fn workload(&self, name: &str) -> &Workload {
        self.state.workload_by_uid(uid(name)).unwrap()
    }

    /// Runs like [`Self::run`], but skips quiet times. The planner then gets only the plans that it asks for.
    pub fn run_long(&mut self, ms: u64) {
        let until_ms = self.now_ms + ms;
        while self.now_ms < until_ms && self.violation.is_none() {
            if self.proposed.is_none() && self.now_ms > self.changed_ms + SETTLING_MS {
                let next_ms = self.next_event_ms().map_or(until_ms, |at_ms| at_ms.min(until_ms));
                self.now_ms = self.now_ms.max(next_ms.next_multiple_of(TICK_MS).saturating_sub(TICK_MS));
            }
            self.tick();
        }
    }

    /// Runs as a forecast assumes: agents and the planner react at once, and to the millisecond. After each change the
    /// planner also gets its plan of every second for a while, which a forecast does not make.
    pub fn run_without_delays(&mut self, ms: u64) {
        let until_ms = self.now_ms + ms;
        while self.violation.is_none() {
            self.hear_agents();
            if self.is_plan_due() {
                self.plan_and_apply();
            } else if self.now_ms < until_ms {
                let periodic_ms = (self.now_ms < self.changed_ms + SETTLING_MS).then_some(self.planned_ms + IDLE_MS);
                self.now_ms = self.next_event_ms().into_iter().chain(periodic_ms).fold(until_ms, u64::min);
            } else {
                break;
            }
        }
    }

    fn next_event_ms(&self) -> Option<u64> {
        let of_workload = |workload: &Workload| {
            let Some(attempt) = workload.live_attempt() else {
                return workload.not_before.filter(|at| at.0 > self.now_ms);
            };
            let program = self.programs[&workload.uid].resumed(workload);
            let exit = attempt.stopping.as_ref().map(|stop| stop.at.plus(program.exits_ms));
            exit.into_iter().chain(program.runs_ms.map(|ms| attempt.bound_at.plus(ms))).min()
        };
        let asked = self.memory.next_plan().into_iter().chain(self.reviewer.next_event(self.now_ms));
        self.state.workloads().filter_map(of_workload).chain(asked).map(|at| at.0).min()
    }

    /// Returns a pool's balance of GPUs in GPU-hours, as `pools` shows it.
    pub fn balance(&self, pool: &str) -> i128 {
        let mut state = self.state.clone();
        state.memory = self.memory.clone();
        let pools = engine::plan::pools(&state, &self.capacity, UnixMs(self.now_ms));
        pools[&script::pool(pool)].balances[&protocol::pool::Resource::Gpu] / 3_600_000_000
    }

    /// Runs for this long, or until a promise is broken.
    pub fn run(&mut self, ms: u64) {
        let until_ms = self.now_ms + ms;
        while self.now_ms < until_ms && self.violation.is_none() {
            self.tick();
        }
    }

    /// Runs until something is preempted.
    #[track_caller]
    pub fn run_until_preemption(&mut self) {
        let victims = self.victims;
        let deadline_ms = self.now_ms + 300_000;
        while self.victims == victims {
            assert!(self.now_ms < deadline_ms, "nothing is preempted\n{}", self.story());
            self.tick();
        }
    }

    /// Lets no more jobs end by themselves, and runs until nothing has been preempted for this long.
    pub fn settle(&mut self, quiet_ms: u64) {
        self.tell("jobs stop ending".into());
        self.programs.values_mut().for_each(|program| program.runs_ms = None);
        // The oracle limits repeated preemptions, so this ends.
        while self.violation.is_none() {
            let victims = self.victims;
            self.run(quiet_ms);
            if self.victims == victims {
                break;
            }
        }
    }

    /// Returns how many jobs with this prefix are bound and not being stopped.
    pub fn running(&self, prefix: &str) -> usize {
        let named = self.state.workloads().filter(|workload| workload.key.name.as_str().starts_with(prefix));
        named.filter(|workload| workload.live_attempt().is_some_and(|attempt| attempt.stop.is_none())).count()
    }

    /// Asserts that all promises were kept, and that this many jobs with the prefix are running.
    #[track_caller]
    pub fn assert_running(&self, prefix: &str, count: usize) {
        assert!(self.violation.is_none(), "{}", self.story());
        assert_eq!(self.running(prefix), count, "running jobs named {prefix}*\n{}", self.story());
    }

    /// Returns true if the running review will propose a claim.
    pub fn expects_claims(&self) -> bool {
        self.reviewer.expects_claims()
    }

    /// Returns the explanations of a plan that is made now.
    pub fn waiting(&self) -> BTreeMap<Uid, Waiting> {
        plan_on(&self.state, &self.capacity, &self.memory, UnixMs(self.now_ms), MAX_BINDINGS).waiting
    }

    /// Returns the answer of `why`.
    pub fn why(&self, name: &str) -> Explanation {
        explain(&self.state, &self.capacity, &self.memory, UnixMs(self.now_ms), &key(name)).unwrap()
    }

    /// Returns the answer of `forecast`.
    pub fn forecast(&self, name: &str) -> Forecast {
        let now = UnixMs(self.now_ms);
        forecast(self.state.clone(), self.capacity.clone(), self.memory.clone(), now, &key(name)).unwrap()
    }

    /// Returns the last events, up to the violation if there is one.
    pub fn story(&self) -> String {
        self.story[self.story.len().saturating_sub(STORY_LINES)..].join("\n")
    }

    fn tick(&mut self) {
        self.now_ms += TICK_MS;
        self.hear_agents();
        self.plan_and_apply();
    }

    fn hear_agents(&mut self) {
        for index in 0..self.agents.len() {
            let agent = &mut self.agents[index];
            agent.advance(&self.state, &self.programs, self.now_ms);
            let cluster = agent.cluster.clone();
            let (frame, reports) = agent.receive(self.now_ms);
            self.has_changed |= frame.is_some();
            self.capacity.clusters.extend(frame.map(|frame| (cluster.clone(), frame)));
            for report in reports {
                self.require(Command::Report { cluster: cluster.clone(), report });
            }
        }
        if self.observed < self.state.applied || self.now_ms.is_multiple_of(IDLE_MS) {
            self.observe();
        }
    }

    fn plan_and_apply(&mut self) {
        if let Some(took_ms) = self.lags.review_ms.filter(|_| self.proposed.is_none()) {
            self.reviewer.begin_if_due(&self.state, &self.capacity, &self.memory, self.now_ms, took_ms);
        }
        if self.proposed.is_none() && self.is_plan_due() {
            self.plan();
        }
        for command in self.proposed.take_if(|_| self.now_ms >= self.planned_ms + self.lags.plan_ms).unwrap_or_default()
        {
            self.apply(command);
        }
        if self.observed < self.state.applied {
            self.observe();
        }
    }

    fn is_plan_due(&self) -> bool {
        let is_requested = self.memory.next_plan().is_some_and(|at| at.0 <= self.now_ms);
        is_requested
            || self.reviewer.has_finished(self.now_ms)
            || self.has_changed
            || self.now_ms >= self.planned_ms + IDLE_MS
    }

    fn plan(&mut self) {
        let limits = PlanLimits { bindings: MAX_BINDINGS, explained: 0 };
        let before = (&self.memory, &mut self.cache);
        let now = UnixMs(self.now_ms);
        let plan = match self.lags.review_ms {
            Some(_) => {
                place(&self.state, &self.capacity, before, self.reviewer.take(self.now_ms).as_ref(), now, MAX_BINDINGS)
            }
            None => plan_again(&self.state, &self.capacity, before, now, limits),
        };
        self.missed += plan.verdicts.missed;
        self.rejected += plan.verdicts.rejected;
        if plan.verdicts.rejected > 0 {
            self.tell(format!("{} proposals are rejected", plan.verdicts.rejected));
        }
        let bindings = plan.bindings.into_iter().map(Box::new).map(Command::Bind);
        let preemptions = plan.preemptions.into_iter().map(Box::new).map(Command::Preempt);
        let growths = plan.growths.into_iter().map(Box::new).map(Command::Grow);
        self.proposed = Some(bindings.chain(preemptions).chain(growths).collect());
        self.memory = plan.memory;

        let is_restless = !self.has_changed && self.memory.next_plan() == Some(now.plus(1));
        self.restless_plans = if is_restless { self.restless_plans + 1 } else { 0 };
        assert!(self.restless_plans < MOST_RESTLESS_PLANS, "the planner does not come to rest\n{}", self.story());
        self.planned_ms = self.now_ms;
        self.has_changed = false;
    }

    fn observe(&mut self) {
        self.observed = self.state.applied;
        if self.violation.is_none() {
            let verdict = self.oracle.observe(&self.state, self.now_ms);
            self.record(verdict);
        }
    }

    pub fn require(&mut self, command: Command) {
        assert!(self.apply(command), "{}", self.story());
    }

    /// Applies a command, and returns whether it succeeded. That of a late plan may be refused.
    fn apply(&mut self, command: Command) -> bool {
        if let Some(line) = super::story::describe(&command, &self.state) {
            self.tell(line);
        }
        self.has_changed = true;
        self.changed_ms = self.now_ms;
        let index = LogIndex(self.state.applied.0 + 1);
        if let Err(refusal) = self.state.apply(index, &command, UnixMs(self.now_ms)).outcome {
            self.tell(format!("refused: {refusal}"));
            return false;
        }
        if let Command::Bind(binding) = &command {
            self.started_ms.entry(binding.uid).or_insert(self.now_ms);
        }
        if let Command::Preempt(preemption) = &command {
            self.victims += preemption.victims.len() + preemption.shrinks.len();
        }
        let verdict = self.oracle.applied(&command, &self.state);
        self.record(verdict);
        true
    }

    fn record(&mut self, verdict: Result<(), Violation>) {
        if let Err(violation) = verdict {
            self.tell(format!("VIOLATION {violation}"));
            self.violation.get_or_insert(violation);
        }
    }

    fn tell(&mut self, line: String) {
        if self.violation.is_none() {
            self.story.push(format!("{:>7} {line}", self.now_ms));
        }
    }
}
