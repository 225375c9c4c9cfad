//! One simulated federation: 3 coordinator replicas, 3 clusters with an agent each, clients, a
//! network and disks. Everything runs in virtual time, event by event, on a single thread.

use std::collections::BTreeSet;

use agent::cluster::{AgentConfig, DeclaredNode, Input as AgentInput};
use coordinator::raft::SimDisk;
use engine::lifecycle::Phase;
use engine::state::State;
use protocol::control::{ClusterInfo, CoordinatorMessage, Order, StopCause, StopOrder};
use protocol::ids::{
    AttemptId, AttemptNumber, ClusterName, CommandNumber, Incarnation, NodeName, Region, ReplicaId, Term, Uid,
};
use protocol::sku::Sku;
use protocol::workload::{Features, Framework};

use super::agents::AgentProcess;
use super::busy;
use super::clients::Clients;
use super::clock::{Clock, MS, SECOND};
use super::cron;
use super::facts::{Fact, Short};
use super::faults::Fault;
use super::hazards::{Hazard, Hazards};
use super::invariants::holds::HoldsAndLimits;
use super::invariants::indexes::Indexes;
use super::invariants::promises::Promises;
use super::invariants::ticks::Ticks;
use super::invariants::{Layout, NodeLayout};
use super::judge::Judge;
use super::links::Links;
use super::machine_faults::JUMP_US;
use super::network::Network;
use super::planted::{self, plant_on_disk};
use super::process::{AGENTS, Machine, Process, REPLICAS};
use super::queue::{Queue, SimulationEvent};
use super::random::{Dice, Random};
use super::replicas::{HeldBinding, ReplicaInbox, ReplicaProcess};
use super::runtime::Runtime;
use super::schedule::Schedule;
use super::settings::{ReplicaSettings, speed_up};
use super::tasks;
use super::variation::{Scenario, Variation};

/// The time limit for all work after the last fault, without the time that is skipped.
const REST_US: u64 = 150 * SECOND;
/// The most time that may be skipped. A date that jumped forward adds to it, because it delays
/// retries.
const MOST_SKIPPED_US: u64 = 300 * SECOND + JUMP_US;
/// One in this number of simulations has agents that served other coordinators before.
const WORLDS_AN_OLDER_FEDERATION: u64 = 5;
/// The term of those coordinators.
const OLDER_TERM: Term = Term(50);
/// The interval of checks whether all work is done.
const LOOK_US: u64 = 500 * MS;
/// Waiting is skipped except for this time before the next retry, in ms.
const SKIP_MARGIN_MS: u64 = 1_000;

/// A simulated federation.
pub(crate) struct Simulation {
    pub seed: u64,
    /// All faults of the seed by number, including those that are left out.
    pub faults: Vec<(u64, Fault)>,
    pub now_us: u64,
    pub queue: Queue,
    pub dice: Dice,
    pub net: Network,
    pub links: Links,
    pub replicas: Vec<ReplicaProcess>,
    pub agents: Vec<AgentProcess>,
    pub runtimes: Vec<Runtime>,
    pub clients: Clients,
    pub schedule: Schedule,
    pub judge: Judge,
    pub held_binding: Option<HeldBinding>,
    pub calm: bool,
    pub scenario: Scenario,
    /// The processes that stay dead after the last fault.
    pub dead: BTreeSet<Process>,
    /// The dead clusters whose machines are switched off.
    pub switched_off: BTreeSet<ClusterName>,
    /// True if attempts describe at length what they wait for.
    pub has_long_texts: bool,
    /// The faults that occurred, in order.
    pub struck: Vec<Fault>,
    pub hazards: Hazards,
    /// The time that was skipped because everything waited for a date.
    skipped_us: u64,
    pub events: u64,
    done: bool,
}

fn clock(random: &mut Random) -> Clock {
    Clock {
        started_us: 0,
        fast_ppm: random.between(0, 2_000) as i64 - 1_000,
        ahead_ms: random.between(0, 1_000) as i64 - 500,
        skipped_us: 0,
    }
}

fn config(place: usize, scenario: Scenario, random: &mut Random) -> AgentConfig {
    let has_tasks = scenario == Scenario::Tasks;
    let cluster = ClusterInfo {
        name: ClusterName::new(format!("cluster-{}", place + 1)).expect("it is a name"),
        region: Region::new(["north", "south"][place % 2]).expect("it is a name"),
        frameworks: vec![Framework::Batch, Framework::Ray],
        fences: true,
        secrets: true,
        manifests: Vec::from_iter(has_tasks.then_some(Framework::Batch)),
        prices: vec![],
        separates_jobs: false,
        autoscaling: None,
        named_only: Default::default(),
        features: Features { arrays: has_tasks, run_policy: has_tasks, ..Features::default() },
        kinds: Default::default(),
    };
    let nodes = (1..=random.between(2, 3)).map(|n| DeclaredNode {
        name: NodeName::new(format!("node-{n}")).expect("it is a name"),
        sku: Some(Sku::parse("H100").expect("it is a model")),
        devices: 4,
        cpu_milli: 24_000,
        memory_mib: 32 * 1024,
        zone: None,
        domains: vec![],
    });
    speed_up(AgentConfig::new(cluster, nodes.collect()))
}

fn layout(configs: &[AgentConfig]) -> Layout {
    let node = |n: &DeclaredNode| NodeLayout {
        name: n.name.clone(),
        sku: n.sku.clone().expect("every node here has a model"),
        devices: n.devices,
        cpu_milli: n.cpu_milli,
        memory_mib: n.memory_mib,
    };
    configs.iter().map(|c| (c.cluster.name.clone(), c.nodes.iter().map(node).collect())).collect()
}

impl Simulation {
    /// Prepares the simulation of a seed.
    pub fn new(seed: u64, trace: bool, variation: &Variation) -> Self {
        let mut dice = Dice::new(seed);
        let hazards = Hazards::new(&variation.included);
        let scenario = variation.scenario;
        let is_busy = scenario == Scenario::Busy;
        let setup = &mut dice.setup;
        let configs: Vec<AgentConfig> = (0..AGENTS).map(|place| config(place, scenario, setup)).collect();
        let mut settings = ReplicaSettings::new(setup, hazards);
        if is_busy {
            settings.limits = Default::default();
        }
        let election_seed = setup.number();
        let replicas = (0..REPLICAS).map(|place| {
            let machine = Machine::new(SimDisk::new(), clock(setup));
            ReplicaProcess::new(place, machine, election_seed, &settings)
        });
        let replicas = replicas.collect();
        let layout = layout(&configs);
        let mut judge = Judge::new(&layout, trace);
        if is_busy {
            judge.add(Promises::new(&layout, settings.reclaim_after_ms));
        } else if scenario == Scenario::Tasks {
            judge.add(Indexes::default());
            judge.add(HoldsAndLimits::default());
        } else if scenario == Scenario::Schedules {
            judge.add(Ticks::default());
        }
        let agents = configs.into_iter().enumerate().map(|(place, config)| {
            let disk = SimDisk::new();
            plant_on_disk(Process::Agent(place), &disk);
            AgentProcess {
                machine: Machine::new(disk, clock(setup)),
                core: None,
                config,
                incarnation: Incarnation(place as u128 + 1),
                inbox: Default::default(),
            }
        });
        let agents = agents.collect();
        let schedule = match scenario {
            Scenario::Gangs => Schedule::new(&mut dice.faults),
            Scenario::Busy => busy::SCHEDULE,
            Scenario::Tasks => tasks::SCHEDULE,
            Scenario::Schedules => cron::FAULTS,
        };
        let (clients, acts) = match scenario {
            Scenario::Gangs => Clients::new(&mut dice.clients, schedule, hazards),
            Scenario::Busy => busy::clients(&mut dice.clients),
            Scenario::Tasks => tasks::clients(&mut dice.clients),
            Scenario::Schedules => cron::clients(&mut dice.clients),
        };
        let mut queue = Queue::default();
        for (at, event) in acts {
            queue.add(at, event);
        }
        let faults = if is_busy {
            busy::faults(&mut dice.faults)
        } else {
            schedule.faults(&mut dice.faults, hazards, &variation.changed)
        };
        let kept = faults.iter().enumerate().filter(|(number, _)| !variation.without.contains(number));
        for (number, (at, fault)) in kept {
            queue.add(*at, SimulationEvent::Fault(number, *fault));
        }
        queue.add(schedule.calm_us, SimulationEvent::Calm);
        queue.add(0, SimulationEvent::TendLinks);
        queue.add(0, SimulationEvent::Operator);
        Self {
            seed,
            faults,
            now_us: 0,
            queue,
            dice,
            net: Network::new(),
            links: Links::default(),
            replicas,
            agents,
            runtimes: (0..AGENTS).map(|_| Runtime::default()).collect(),
            clients,
            schedule,
            judge,
            held_binding: None,
            calm: false,
            scenario,
            dead: BTreeSet::new(),
            switched_off: BTreeSet::new(),
            has_long_texts: !is_busy && hazards.has(Hazard::SmallEntries),
            struck: vec![],
            hazards,
            skipped_us: 0,
            events: 0,
            done: false,
        }
    }

    /// Returns true in the scenario of [`busy`], where nothing fails except by a scheduled fault.
    pub fn is_busy(&self) -> bool {
        self.scenario == Scenario::Busy
    }

    /// Runs until all work is done or an invariant is violated.
    pub fn run(&mut self) {
        if !self.is_busy() {
            planted::take_rare_paths(Some((self.seed, self.hazards.forbidden_paths())));
        }
        self.plan_upgrades();
        for process in Process::all() {
            self.start(process);
        }
        if self.scenario == Scenario::Gangs
            && self.hazards.has(Hazard::NewCoordinators)
            && self.seed.is_multiple_of(WORLDS_AN_OLDER_FEDERATION)
        {
            (0..AGENTS).for_each(|agent| self.recall_federation(agent));
        }
        while !self.done && self.judge.violation.is_none() {
            let Some((at_us, event)) = self.queue.next() else { break };
            self.now_us = at_us;
            self.events += 1;
            self.judge.digest.number(at_us);
            self.dispatch(event);
        }
    }

    fn dispatch(&mut self, event: SimulationEvent) {
        match event {
            SimulationEvent::Tick { process, life } => self.tick(process, life),
            SimulationEvent::Flush { replica, life } => self.flush(replica, life),
            SimulationEvent::Peer { from, to, frame } => {
                let from = self.replicas[from].id;
                self.replica_takes(to, ReplicaInbox::Input(coordinator::replica::Input::Peer(from, frame)));
            }
            SimulationEvent::Own { replica, life, input } => {
                if self.replicas[replica].machine.life == life {
                    self.replica_takes(replica, ReplicaInbox::Input(input));
                }
            }
            SimulationEvent::Carry { link, up } => self.carry(link, up),
            SimulationEvent::Opened { link, at_agent } => self.opened(link, at_agent),
            SimulationEvent::Closed { link, at_agent } => self.closed(link, at_agent),
            SimulationEvent::TendLinks => self.tend_links(),
            SimulationEvent::TakeOrder { cluster, life } => self.take_order(cluster, life),
            SimulationEvent::MemberEnds { cluster, attempt, member } => self.member_ends(cluster, attempt, member),
            SimulationEvent::PodEnds { cluster, attempt, member } => self.pod_ends(cluster, attempt, member),
            SimulationEvent::Fence { cluster, attempt } => self.fence(cluster, attempt),
            SimulationEvent::Run { cluster, attempt, state } => self.run_on(cluster, attempt, state),
            SimulationEvent::Agent { agent, life, input } => {
                if self.agents[agent].machine.life == life {
                    self.agent_takes(agent, input);
                }
            }
            SimulationEvent::Client { client } => self.client_acts(client),
            SimulationEvent::Ask { operation, replica } => self.replica_takes(replica, ReplicaInbox::Ask(operation)),
            SimulationEvent::Hear { operation, answer } => self.client_hears(operation, answer),
            SimulationEvent::GiveUp { operation, attempt } => self.gives_up(operation, attempt),
            SimulationEvent::Fault(number, fault) => self.strike(number, fault),
            SimulationEvent::Trouble { trouble, until_us } => self.trouble(trouble, until_us),
            SimulationEvent::MeasureDisk { agent } => self.measure_disk(agent),
            SimulationEvent::Heal(number) => self.net.heal(number),
            SimulationEvent::Resume { process, life } => self.resume(process, life),
            SimulationEvent::Restart { process } => self.restart(process),
            SimulationEvent::Readings { agent, life } => self.send_readings(agent, life),
            SimulationEvent::PutBack { process, disk, down_us, generation } => {
                self.put_back(process, disk, down_us, generation)
            }
            SimulationEvent::SwitchOff { cluster } => self.switch_off(cluster),
            SimulationEvent::Release { replica, level } => self.change_release(replica, level),
            SimulationEvent::Operator => self.operator_looks(),
            SimulationEvent::Calm => self.calm_down(),
            SimulationEvent::Look => self.look(),
        }
    }

    fn look(&mut self) {
        let Some(left) = self.left() else {
            let states: Vec<&State> = self.replicas.iter().filter_map(|r| r.core.as_ref()).map(|c| c.state()).collect();
            let missing = self.replicas.iter().map(ReplicaProcess::missing_records).collect();
            self.judge.record_fact(self.now_us, &Fact::Done { states, missing });
            self.done = true;
            return;
        };
        if self.now_us > self.schedule.calm_us + REST_US || self.skipped_us > MOST_SKIPPED_US {
            return self.judge.record_fact(self.now_us, &Fact::Stuck { left });
        }
        if self.coordinators_are_rejected() {
            // The leader names the cluster and the commands that an operator has to run now. What
            // comes after that, a test of real processes shows.
            self.done = true;
            return;
        }
        self.skip_waiting();
        self.queue.add(self.now_us + LOOK_US, SimulationEvent::Look);
    }

    /// Returns true if a leader has found a cluster that knows more than the coordinators do.
    fn coordinators_are_rejected(&self) -> bool {
        let mut cores = self.replicas.iter().filter_map(|replica| replica.core.as_ref());
        self.hazards.has(Hazard::NewCoordinators) && cores.any(|core| core.status().newer_cluster.is_some())
    }

    /// Lets an agent hear the term of coordinators that don't exist any more.
    fn recall_federation(&mut self, agent: usize) {
        let replica = ReplicaId(1);
        let attempt = AttemptId { workload: Uid(0), number: AttemptNumber(1) };
        // An agent has carried out number 0 from the beginning, so this has no other effect.
        let order = Order::Stop(StopOrder { attempt, cause: StopCause::Cancelled, grace_ms: 0 });
        let message = CoordinatorMessage::Command { number: CommandNumber(0), term: OLDER_TERM, order };
        self.agent_takes(agent, AgentInput::Connected { replica });
        self.agent_takes(agent, AgentInput::FromCoordinator { replica, message });
        self.agent_takes(agent, AgentInput::Disconnected { replica });
    }

    /// Lets time pass at once, for all clocks, if everything that is left waits for a retry.
    fn skip_waiting(&mut self) {
        if self.clients_left().is_some() || self.runs_left().is_some() {
            return;
        }
        let now_ms = Process::all().map(|process| self.machine(process).clock.unix(self.now_us).0).max();
        let states = self.replicas.iter().filter_map(|r| r.core.as_ref()).map(|core| core.state());
        // While the federation's time is ahead of all dates, it continues at half speed.
        if states.clone().any(|state| Some(state.now.0) > now_ms) {
            return;
        }
        let open =
            states.flat_map(|state| state.workloads.values()).filter(|w| !w.phase.is_terminal() && w.tasks.is_none());
        let retries: Option<Vec<u64>> =
            open.map(|w| w.not_before.filter(|_| w.phase == Phase::Queued).map(|at| at.0)).collect();
        let next_ms = retries.and_then(|retries| retries.into_iter().min());
        let waits_ms = next_ms.zip(now_ms).map_or(0, |(next, now)| next.saturating_sub(now));
        let skipped_us = waits_ms.saturating_sub(SKIP_MARGIN_MS) * MS;
        if skipped_us == 0 {
            return;
        }
        self.skipped_us += skipped_us;
        for process in Process::all() {
            let clock = &mut self.machine_mut(process).clock;
            clock.skipped_us += skipped_us;
            clock.ahead_ms += (skipped_us / MS) as i64;
        }
    }

    /// Describes what isn't done yet.
    fn left(&self) -> Option<String> {
        self.clients_left().or_else(|| self.runs_left()).or_else(|| self.states_left())
    }

    fn states_left(&self) -> Option<String> {
        let states: Vec<&State> = self.replicas.iter().filter_map(|r| r.core.as_ref()).map(|c| c.state()).collect();
        let dead = self.dead.iter().filter(|process| matches!(process, Process::Replica(_))).count();
        if states.len() + dead < REPLICAS {
            return Some("not every replica is up".into());
        }
        let ended = |phase| matches!(phase, Phase::Succeeded | Phase::Failed | Phase::Cancelled);
        for (place, state) in states.iter().enumerate() {
            let open: Vec<String> = state
                .workloads
                .values()
                .filter(|w| !ended(w.phase))
                .map(|w| {
                    let attempt = w.attempts.last().map(|a| (a.number, &a.cluster, &a.reported, a.stop.is_some()));
                    format!("{} is {} ({attempt:?}, not before {:?})", Short(w.uid), w.phase, w.not_before)
                })
                .collect();
            if !open.is_empty() {
                return Some(format!("replica {} at {}: {}", place + 1, state.applied, open.join("; ")));
            }
        }
        let indices: Vec<u64> = states.iter().map(|state| state.applied.0).collect();
        (indices.iter().any(|index| *index != indices[0])).then(|| format!("replicas have applied to {indices:?}"))
    }
}
