//! Clients: they submit, cancel, delete and read on any replica. Without a response they try again
//! on another one, with the same UID.

use std::collections::{BTreeMap, BTreeSet};

use coordinator::handle::ProposeError;
use engine::commands::{Binding, Command, Cordoning, Edit, Expect, Outcome, Refusal};
use protocol::ids::{AttemptId, ClusterName, GroupName, Namespace, NodeName, PoolName, Uid, WorkloadKey, WorkloadName};
use protocol::pool::{Lending, PoolSpec, QueueOrder, Quota, Quotas, Resource, WithinPool};
use protocol::resources::{Cpu, Gpus, Memory, Span};
use protocol::workload::{
    BatchSpec, GroupSpec, HeadSpec, MIN_FAILOVER_AFTER, MIN_IDLE_TIMEOUT, OnClusterLoss, RaySpec, RetrySpec,
    WorkloadSpec,
};

use super::clock::{MS, SECOND};
use super::facts::{Attempt, Fact};
use super::federation::Simulation;
use super::hazards::{Hazard, Hazards};
use super::operator::GoneConfirmation;
use super::planted;
use super::process::REPLICAS;
use super::queue::SimulationEvent;
use super::random::Random;
use super::schedule::Schedule;

/// A response to a client.
#[derive(Debug)]
pub(crate) enum Answer {
    /// The response to a command.
    Proposed(Result<Outcome, ProposeError>),
    /// A read failed. The result of a successful read is given to the judge directly.
    ReadFailed,
    /// A read succeeded.
    ReadServed,
    /// The replica can't be reached.
    Unreachable,
}

/// An action of a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ClientAction {
    Submit(usize),
    End {
        job: usize,
        delete: bool,
    },
    Read,
    /// An operator, not a client, confirms that an attempt is gone.
    Forget(GoneConfirmation),
    /// An operator, not a client, cordons, drains or uncordons a cluster or one of its nodes.
    Cordon {
        cluster: ClusterName,
        node: Option<NodeName>,
        to: Cordoning,
    },
    /// An operator, not a client, removes a cluster that has no attempts or is lost for good.
    Remove {
        cluster: ClusterName,
        lost_for_good: bool,
    },
    /// An operator, not a client, finishes an upgrade, or uses a new feature.
    Upgrade(Box<Command>),
    /// Changes a workload.
    Edit(Box<Edit>),
    /// Holds or releases a workload, reruns or cancels tasks, changes a schedule, or ends a run.
    Intervene(Box<Command>),
    /// Creates or changes a pool.
    Set(usize),
    /// Not a client's action: a deposed leader proposes a placement that it had planned.
    Late(Box<Binding>),
}

/// The behavior of a job's attempts.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Behaviour {
    /// The run time. `None` if it runs until it is stopped.
    pub runs_us: Option<u64>,
    /// True if it fails at its end.
    pub fails: bool,
}

pub(crate) struct Job {
    pub uid: Uid,
    pub key: WorkloadKey,
    pub spec: WorkloadSpec,
    runs_us: Option<u64>,
    /// The number of first attempts that fail.
    failures: u32,
    pub acknowledged: bool,
    pub deleted: bool,
}

impl Job {
    /// Returns a job that never fails.
    pub fn reliable(number: u64, spec: WorkloadSpec, runs_us: Option<u64>) -> Self {
        Self {
            uid: Uid(number.into()),
            key: job_key(number),
            spec,
            runs_us,
            failures: 0,
            acknowledged: false,
            deleted: false,
        }
    }
}

/// The specification of a pool that is created or changed.
pub(crate) struct PoolSetting {
    pub name: PoolName,
    pub spec: PoolSpec,
}

pub(crate) struct Operation {
    action: ClientAction,
    pub since_us: u64,
    attempt: u32,
}

impl Operation {
    /// Returns true if it is this confirmation of an operator.
    pub fn is_confirmation_of(&self, word: &GoneConfirmation) -> bool {
        matches!(&self.action, ClientAction::Forget(said) if said == word)
    }

    /// Returns true if it belongs to an upgrade.
    pub fn is_of_an_upgrade(&self) -> bool {
        matches!(self.action, ClientAction::Upgrade(_))
    }

    /// Returns true if it cordons, uncordons or removes a cluster.
    pub fn is_of_a_cordon(&self) -> bool {
        matches!(self.action, ClientAction::Cordon { .. } | ClientAction::Remove { .. })
    }
}

/// The number of GPUs of the smallest possible cluster.
const SMALLEST_CLUSTER_GPUS: u64 = 8;

/// All clients.
pub(crate) struct Clients {
    pub jobs: Vec<Job>,
    settings: Vec<PoolSetting>,
    /// The pools that are known to exist.
    pools: BTreeSet<PoolName>,
    /// The planned actions.
    plan: Vec<ClientAction>,
    pub operations: BTreeMap<u64, Operation>,
    next: u64,
    /// The number of planned actions that haven't started.
    pub not_started: usize,
}

/// The pools. Most jobs use one of them.
pub(super) const POOLS: [&str; 2] = ["red", "blue"];
/// The smallest reservation of a pool, which is enough for the largest non-preemptible job.
const RESERVED_GPUS: u64 = 2;

/// Returns a pool specification with which every job can run eventually.
pub(super) fn pool_setting(place: usize, random: &mut Random) -> PoolSetting {
    let quota = Quota {
        reservation: random.between(RESERVED_GPUS, 6) * 1000,
        limit: random.chance(600).then(|| random.between(SMALLEST_CLUSTER_GPUS, SMALLEST_CLUSTER_GPUS + 4) * 1000),
        share: random.between(1, 3) as u32,
        lending: if random.chance(200) { Lending::Static } else { Lending::Elastic },
    };
    let order = if random.chance(500) { QueueOrder::LeastServed } else { QueueOrder::Submitted };
    let preemption_within = if random.chance(500) { WithinPool::ByPriority } else { WithinPool::Never };
    let resources = Quotas([(Resource::Gpu, quota)].into());
    let name = PoolName::new(POOLS[place]).expect("it is a name");
    PoolSetting { name, spec: PoolSpec { resources, preemption_within, order, ..PoolSpec::default() } }
}

fn spec(random: &mut Random, hazards: Hazards) -> WorkloadSpec {
    let groups = (0..random.between(1, 2)).map(|n| GroupSpec {
        name: GroupName::new(["workers", "data"][n as usize]).expect("a constant name is valid"),
        count: Some(random.between(1, 2) as u32),
        min: None,
        max: None,
        cpu: Cpu(random.between(1, 8) * 1000),
        memory: Memory(random.between(1, 8) * 1024),
        gpus: Gpus([0, 1000, 2000, 2000, 4000, 250, 500, 500][random.index(8)]),
        gpu: vec![],
    });
    let mut groups: Vec<GroupSpec> = groups.collect();
    let gpus: u64 = groups.iter().map(|g| u64::from(g.least()) * g.gpus.0).sum();
    if gpus > SMALLEST_CLUSTER_GPUS * 1000 {
        // Each job must fit somewhere, or the simulation never ends.
        groups.truncate(1);
    }
    let gpus: u64 = groups.iter().map(|g| u64::from(g.least()) * g.gpus.0).sum();
    let elastic = random.chance(350);
    let (mut batch, mut ray) = (None, None);
    if elastic {
        for group in &mut groups {
            let least = group.least();
            (group.count, group.min, group.max) = (None, Some(least), Some(least + random.between(1, 4) as u32));
        }
        let head = HeadSpec { cpu: Cpu(100), memory: Memory(64) };
        ray = Some(Box::new(RaySpec { entrypoint: "train".into(), image: None, head, workers: groups, job: None }));
    } else {
        batch = Some(BatchSpec { command: vec!["train".into()], image: None, groups, launcher: None });
    }
    let pool = POOLS.get(random.index(5) / 2).map(|pool| pool.parse().expect("it is a name"));
    let firm = pool.is_some() && (1..=RESERVED_GPUS * 1000).contains(&gpus) && random.chance(300);
    let on_cluster_loss = [OnClusterLoss::Wait, OnClusterLoss::Failover][random.index(2)];
    let may_idle = random.chance(500) && hazards.has(Hazard::FarDate);
    WorkloadSpec {
        idle_timeout: may_idle.then_some(MIN_IDLE_TIMEOUT),
        pool,
        preemptible: (!firm).into(),
        priority: random.below(3) as i32,
        batch,
        ray,
        on_cluster_loss,
        failover_after: (on_cluster_loss == OnClusterLoss::Failover).then_some(MIN_FAILOVER_AFTER),
        retries: RetrySpec { limit: random.below(3) as u32, backoff: Span(random.between(200, 2_000)) },
        ..WorkloadSpec::default()
    }
}

fn job_key(number: u64) -> WorkloadKey {
    let name = WorkloadName::new(format!("job-{number}")).expect("it is a name");
    let namespace = Namespace::new("sim").expect("it is a name");
    WorkloadKey { namespace, name }
}

fn job(number: u64, random: &mut Random, hazards: Hazards) -> Job {
    // Some jobs run for longer than a lease and a fence last.
    let longest_us = if random.chance(400) { 14 * SECOND } else { 4 * SECOND };
    let runs_us = (!random.chance(400)).then(|| random.between(SECOND / 2, longest_us));
    Job {
        uid: Uid((u128::from(random.number()) << 64) | u128::from(number)),
        key: job_key(number),
        spec: spec(random, hazards),
        runs_us,
        failures: if random.chance(250) { random.between(1, 3) as u32 } else { 0 },
        acknowledged: false,
        deleted: false,
    }
}

impl Clients {
    /// Draws all actions until `until_us`, and returns their events.
    pub fn new(random: &mut Random, schedule: Schedule, hazards: Hazards) -> (Self, Vec<(u64, SimulationEvent)>) {
        let until_us = schedule.calm_us;
        let first: Vec<PoolSetting> = (0..POOLS.len()).map(|place| pool_setting(place, random)).collect();
        let later = (0..random.below(4)).map(|_| pool_setting(random.index(POOLS.len()), random));
        let settings: Vec<PoolSetting> = first.into_iter().chain(later.collect::<Vec<_>>()).collect();
        let jobs: Vec<Job> = (1..=random.between(8, 20)).map(|number| job(number, random, hazards)).collect();
        let mut actions = Vec::new();
        let mut add = |at_us, action| actions.push((at_us, action));
        for (number, job) in jobs.iter().enumerate() {
            let at = random.between(SECOND / 2, until_us * 3 / 4);
            add(at, ClientAction::Submit(number));
            // Some clients cancel while copies of the submission may still be in transit.
            let patience = if random.chance(300) { 2 * SECOND } else { 12 * SECOND };
            let end = at + random.between(10 * MS, patience);
            if job.runs_us.is_none() || random.chance(200) {
                add(end, ClientAction::End { job: number, delete: random.chance(300) });
            }
        }
        for place in 0..settings.len() {
            let at = if place < POOLS.len() { SECOND / 4 } else { random.between(SECOND, until_us) };
            add(at, ClientAction::Set(place));
        }
        for _ in 0..random.between(5, 20) {
            add(random.between(SECOND, until_us), ClientAction::Read);
        }
        Self::with_actions(jobs, settings, actions)
    }

    /// Returns clients that act at these times, and their events.
    pub fn with_actions(
        jobs: Vec<Job>,
        settings: Vec<PoolSetting>,
        actions: Vec<(u64, ClientAction)>,
    ) -> (Self, Vec<(u64, SimulationEvent)>) {
        let events = actions
            .iter()
            .enumerate()
            .map(|(client, (at_us, _))| (*at_us, SimulationEvent::Client { client }))
            .collect();
        let plan: Vec<ClientAction> = actions.into_iter().map(|(_, action)| action).collect();
        let not_started = plan.len();
        let (pools, operations) = (BTreeSet::new(), BTreeMap::new());
        (Self { jobs, settings, pools, plan, operations, next: 0, not_started }, events)
    }

    /// Returns the behavior of an attempt.
    pub fn behaviour(&self, attempt: AttemptId) -> Behaviour {
        let job = self.jobs.iter().find(|job| job.uid == attempt.workload);
        Behaviour {
            runs_us: job.and_then(|job| job.runs_us),
            fails: job.is_some_and(|job| attempt.number.0 <= job.failures),
        }
    }

    fn command(&self, action: &ClientAction) -> Option<Command> {
        match action {
            ClientAction::Submit(job) => {
                let Job { uid, key, spec, .. } = &self.jobs[*job];
                Some(Command::Submit { key: key.clone(), uid: *uid, spec: planted::as_received(spec).into() })
            }
            ClientAction::End { job, delete } => {
                let key = self.jobs[*job].key.clone();
                Some(if *delete { Command::Delete { key } } else { Command::Cancel { key } })
            }
            ClientAction::Forget(word) => Some(word.command()),
            ClientAction::Cordon { cluster, node: Some(node), to } => {
                Some(Command::CordonNode { cluster: cluster.clone(), node: node.clone(), to: to.clone() })
            }
            ClientAction::Cordon { cluster, node: None, to } => {
                Some(Command::Cordon { cluster: cluster.clone(), to: to.clone() })
            }
            ClientAction::Remove { cluster, lost_for_good } => {
                let reason = "its lease has run out".to_owned();
                Some(Command::RemoveCluster { cluster: cluster.clone(), reason, lost_for_good: *lost_for_good })
            }
            ClientAction::Upgrade(command) | ClientAction::Intervene(command) => Some(Command::clone(command)),
            ClientAction::Edit(edit) => Some(Command::Edit(edit.clone())),
            ClientAction::Late(binding) => Some(Command::Bind(binding.clone())),
            ClientAction::Set(place) => {
                let PoolSetting { name, spec } = &self.settings[*place];
                let (name, spec) = (name.clone(), Box::new(spec.clone()));
                Some(Command::SetPool { name, spec, expect: Expect::Any })
            }
            ClientAction::Read => None,
        }
    }

    /// Returns the command of an operation. The inner `None` stands for a read.
    pub fn command_of(&self, operation: u64) -> Option<Option<Command>> {
        Some(self.command(&self.operations.get(&operation)?.action))
    }
}

impl Simulation {
    /// Starts the next planned action of a client.
    pub(super) fn client_acts(&mut self, client: usize) {
        let action = self.clients.plan[client].clone();
        if let ClientAction::End { job, delete } = action {
            if !self.clients.jobs[job].acknowledged {
                // A client only ends workloads that it knows to exist.
                return self.queue.add(self.now_us + SECOND, SimulationEvent::Client { client });
            }
            self.clients.jobs[job].deleted |= delete;
            let uid = self.clients.jobs[job].uid;
            self.judge.record_fact(self.now_us, &Fact::Ending { uid, delete });
        }
        if let ClientAction::Submit(job) = action {
            let pool = &self.clients.jobs[job].spec.pool;
            if pool.as_ref().is_some_and(|pool| !self.clients.pools.contains(pool.name())) {
                // A client only names pools that it knows to exist.
                return self.queue.add(self.now_us + SECOND, SimulationEvent::Client { client });
            }
            let Job { uid, key, spec, .. } = &self.clients.jobs[job];
            self.judge.record_fact(self.now_us, &Fact::Submitting { uid: *uid, key, spec });
        }
        self.clients.not_started -= 1;
        self.begin(action, None);
    }

    /// Starts an operation on this replica, or on a random one.
    pub(super) fn begin(&mut self, action: ClientAction, replica: Option<usize>) {
        self.clients.next += 1;
        let operation = self.clients.next;
        self.clients.operations.insert(operation, Operation { action, since_us: self.now_us, attempt: 0 });
        self.try_on(operation, replica);
    }

    fn try_on(&mut self, operation: u64, replica: Option<usize>) {
        let Some(begun) = self.clients.operations.get_mut(&operation) else { return };
        begun.attempt += 1;
        let attempt = begun.attempt;
        let random = &mut self.dice.clients;
        let replica = replica.unwrap_or_else(|| random.index(REPLICAS));
        let at = self.now_us + random.between(100, 2 * MS);
        self.queue.add(at, SimulationEvent::Ask { operation, replica });
        let patience = random.between(2, 5) * SECOND;
        self.queue.add(self.now_us + patience, SimulationEvent::GiveUp { operation, attempt });
    }

    /// Sends a response, which may be delayed or lost.
    pub(super) fn answer(&mut self, operation: u64, answer: Answer) {
        if self.dice.clients.chance(10) {
            return;
        }
        let at = self.now_us + self.dice.clients.between(100, 2 * MS);
        self.queue.add(at, SimulationEvent::Hear { operation, answer });
    }

    /// Handles a client's timeout.
    pub(super) fn gives_up(&mut self, operation: u64, attempt: u32) {
        if self.clients.operations.get(&operation).is_some_and(|begun| begun.attempt == attempt) {
            self.tries_again(operation);
        }
    }

    fn tries_again(&mut self, operation: u64) {
        let Some(begun) = self.clients.operations.get_mut(&operation) else { return };
        if matches!(begun.action, ClientAction::Late(_)) || (begun.action == ClientAction::Read && begun.attempt > 20) {
            self.clients.operations.remove(&operation);
            return;
        }
        self.try_on(operation, None);
    }

    /// Delivers a response to a client. It may belong to an earlier try.
    pub(super) fn client_hears(&mut self, operation: u64, answer: Answer) {
        let Some(begun) = self.clients.operations.get(&operation) else { return };
        let action = begun.action.clone();
        let done = match (&action, answer) {
            (_, Answer::Unreachable | Answer::ReadFailed) => false,
            (_, Answer::ReadServed) => true,
            (_, Answer::Proposed(Ok(outcome))) => {
                self.acknowledged(&action, &outcome);
                // Some clients forget that they have submitted a job, and do it again.
                !(matches!(action, ClientAction::Submit(_)) && self.dice.clients.chance(250))
            }
            (_, Answer::Proposed(Err(ProposeError::Refused(refusal)))) => {
                self.refused(&action, &refusal);
                true
            }
            (_, Answer::Proposed(Err(_))) => false,
        };
        if done {
            self.clients.operations.remove(&operation);
        } else {
            let Some(begun) = self.clients.operations.get_mut(&operation) else { return };
            // The retry is delayed. The timeout of the failed try must not cause another one.
            begun.attempt += 1;
            let longest = if self.dice.clients.chance(200) { 4 * SECOND } else { SECOND / 2 };
            let at = self.now_us + self.dice.clients.between(50 * MS, longest);
            self.queue.add(at, SimulationEvent::GiveUp { operation, attempt: begun.attempt });
        }
    }

    fn acknowledged(&mut self, action: &ClientAction, outcome: &Outcome) {
        let fact = match (action, outcome) {
            (ClientAction::Submit(job), Outcome::Submitted { .. }) => {
                self.clients.jobs[*job].acknowledged = true;
                Fact::Submitted { uid: self.clients.jobs[*job].uid }
            }
            (ClientAction::End { job, delete }, Outcome::Ended { .. }) => {
                Fact::Ended { uid: self.clients.jobs[*job].uid, delete: *delete }
            }
            (ClientAction::Set(place), Outcome::Set { .. }) => {
                let name = self.clients.settings[*place].name.clone();
                self.clients.pools.insert(name);
                return;
            }
            (ClientAction::Late(binding), Outcome::Bound { .. }) => {
                Fact::LateBinding { planned_in: binding.term, taken: true }
            }
            (ClientAction::Forget(_), Outcome::Ended { .. })
            | (ClientAction::Intervene(_), Outcome::Set { .. } | Outcome::Rerun { .. } | Outcome::Ended { .. })
            | (ClientAction::Edit(_), Outcome::Set { .. })
            | (ClientAction::Cordon { .. } | ClientAction::Remove { .. } | ClientAction::Upgrade(_), Outcome::Done) => {
                return;
            }
            (ClientAction::Intervene(command), Outcome::Done) if matches!(**command, Command::Tick(_)) => return,
            _ => Fact::Refused { what: format!("an outcome that does not fit: {outcome:?}") },
        };
        self.judge.record_fact(self.now_us, &fact);
    }

    fn refused(&mut self, action: &ClientAction, refusal: &Refusal) {
        match (action, refusal) {
            // The record was deleted as requested.
            (ClientAction::End { job, .. }, Refusal::NoWorkload { .. }) if self.clients.jobs[*job].deleted => {}
            // The operator saw an outdated state, or an earlier try took effect.
            (ClientAction::Forget(_), Refusal::NotAbandoned { .. } | Refusal::NoWorkload { .. }) => {}
            (ClientAction::Cordon { .. }, Refusal::ClusterRemoved { .. })
            | (ClientAction::Remove { .. }, Refusal::ClusterStays { .. }) => {}
            (ClientAction::Cordon { node: Some(_), .. }, Refusal::NeedsLevel { .. }) => {}
            (ClientAction::Upgrade(_), Refusal::LevelStays { .. } | Refusal::NeedsLevel { .. }) => {}
            // The workload has changed since it was read, or it runs and can't leave its pool.
            (ClientAction::Edit(_), Refusal::Pool(_) | Refusal::Invalid(_) | Refusal::NoWorkload { .. }) => {}
            // The workload has ended since it was read, or has no such tasks.
            (ClientAction::Intervene(_), Refusal::Invalid(_) | Refusal::NoWorkload { .. }) => {}
            // The schedule has changed since it was read.
            (ClientAction::Intervene(command), Refusal::Pool(_)) if matches!(**command, Command::Reschedule(_)) => {}
            // The cluster was removed and allowed again, but hasn't joined yet.
            (ClientAction::Cordon { .. } | ClientAction::Remove { .. }, Refusal::UnknownCluster { .. }) => {}
            (ClientAction::Late(binding), _) => {
                let fact = Fact::LateBinding { planned_in: binding.term, taken: false };
                self.judge.record_fact(self.now_us, &fact);
            }
            _ => {
                let what = refusal.to_string();
                self.judge.record_fact(self.now_us, &Fact::Refused { what });
            }
        }
    }

    /// Describes unfinished actions of clients.
    pub(super) fn clients_left(&self) -> Option<String> {
        if self.clients.not_started > 0 {
            return Some(format!("{} wishes are not begun", self.clients.not_started));
        }
        let left: Vec<String> = self.clients.operations.values().map(|o| format!("{:?}", o.action)).collect();
        (!left.is_empty()).then(|| format!("clients have no answer: {}", left.join(", ")))
    }

    /// Describes the live attempts in the runtimes.
    pub(super) fn runs_left(&self) -> Option<String> {
        let live: Vec<String> = self.runtimes.iter().flat_map(|r| r.live()).map(|a| Attempt(a).to_string()).collect();
        (!live.is_empty()).then(|| format!("attempts are alive: {}", live.join(", ")))
    }
}
