//! A simulated Kubernetes cluster with its agents and their coordinators, and the loop that lets
//! time pass.

use std::collections::BTreeMap;

use agent::simulated::ApiResponse;
use coordinator::replica::{Input, RequestId};
use engine::commands::Command;
use protocol::control::{AgentMessage, CoordinatorMessage};
use serde_json::json;
use tokio::sync::oneshot;

use super::api_server::Call;
use super::autoscaler::Autoscaler;
use super::controllers;
use super::coordinator::{Coordinator, TICK_US};
use super::faults::{Fault, Hazard, Schedule};
use super::judge::Judge;
use super::kubelets::Node;
use super::links::Link;
use super::process::{AgentProcess, lease_name, own_namespace};
use super::store::{Creator, Store};
use super::virtual_time;
use super::watches::Watch;
use super::workloads::Workload;
use crate::simulation::random::Random;

pub(super) const MS: u64 = 1_000;
pub(super) const SECOND: u64 = 1_000 * MS;
/// The time between two steps of the controllers and kubelets.
const STEP_US: u64 = 100 * MS;
const NODES: usize = 2;

/// The fate of a request.
pub(super) enum Delivery {
    /// It is carried out, and its sender gets the response.
    Usual,
    /// It is carried out, and the response is lost.
    Unanswered,
    /// Its sender gets this status code, and nothing is carried out.
    Refused(u16),
}

/// A future event. Agents are numbered, with their lives.
pub(super) enum WorldEvent {
    /// A request arrives at the API server.
    Request {
        agent: (usize, u64),
        call: Call,
        delivery: Delivery,
        response: Option<oneshot::Sender<ApiResponse>>,
    },
    /// A response arrives.
    Response {
        agent: usize,
        response: oneshot::Sender<ApiResponse>,
        answer: ApiResponse,
    },
    /// A connection breaks while a request waits for its response.
    Break {
        agent: usize,
        response: oneshot::Sender<ApiResponse>,
    },
    /// The next message in a connection to a coordinator arrives there.
    Up {
        agent: usize,
        session: u64,
        message: AgentMessage,
    },
    /// The next message in a connection arrives at the agent.
    Down {
        agent: usize,
        session: u64,
        message: CoordinatorMessage,
    },
    /// The coordinators' timers.
    Tick,
    /// Controllers and kubelets act, and watches report.
    Step,
    /// A user submits or cancels a workload.
    Submit {
        federation: usize,
        workload: usize,
    },
    Cancel {
        federation: usize,
        workload: usize,
    },
    Fault(Fault),
    Start {
        agent: usize,
    },
    /// The API server returns to this copy.
    Restore(Box<Store>),
    /// Kubernetes removes a lost node with its pods.
    RemoveNode {
        node: usize,
    },
}

/// A federation with an agent in the cluster.
pub(super) struct Federation {
    pub coordinator: Coordinator,
    pub workloads: Vec<Workload>,
}

/// The simulation of one seed.
pub(super) struct World {
    pub now_us: u64,
    queue: BTreeMap<(u64, u64), WorldEvent>,
    queued: u64,
    pub network: Random,
    pub kubelets: Random,
    pub server: Store,
    pub watches: Vec<Watch>,
    pub late_watches_until_us: u64,
    pub bad_server_until_us: u64,
    pub slow_leases_until_us: u64,
    pub nodes: Vec<Node>,
    pub autoscaler: Option<Autoscaler>,
    pub federations: Vec<Federation>,
    pub agents: Vec<AgentProcess>,
    /// By agent.
    pub links: Vec<Option<Link>>,
    pub sessions: u64,
    pub schedule: Schedule,
    pub judge: Judge,
    pub events: u64,
    /// The kinds of the faults that occurred, in order.
    pub struck: Vec<String>,
    /// When the agents were restarted after all work had ended.
    pub last_restart_us: Option<u64>,
    pub done: bool,
}

impl World {
    pub fn new(seed: u64, trace: bool, hazard: Option<Hazard>) -> Self {
        let stream = |n: u64| Random::new(seed, 100 + n);
        let (mut setup, mut faults) = (stream(1), stream(2));
        let replicas = setup.between(2, 3) as usize;
        let schedule = Schedule::new(&mut faults, replicas, NODES, hazard);
        let federations = 1 + usize::from(schedule.has_twin);
        let mut world = Self {
            now_us: 0,
            queue: BTreeMap::new(),
            queued: 0,
            network: stream(3),
            kubelets: stream(4),
            server: Store::default(),
            watches: vec![],
            late_watches_until_us: 0,
            bad_server_until_us: 0,
            slow_leases_until_us: 0,
            autoscaler: schedule.scales_from_zero.then(Autoscaler::default),
            nodes: (1..=NODES).filter(|_| !schedule.scales_from_zero).map(|n| Node::new(format!("node-{n}"))).collect(),
            federations: vec![],
            agents: vec![],
            links: vec![],
            sessions: 0,
            schedule,
            judge: Judge::new(trace),
            events: 0,
            struck: vec![],
            last_restart_us: None,
            done: false,
        };
        world.create_objects_of_others();
        if setup.chance(800) {
            // Otherwise the agents' first leader has to wait, since a Lease may have been deleted.
            let released =
                json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "spec": {"leaseTransitions": 1}});
            let key = ("leases".to_owned(), own_namespace(0), lease_name());
            world.server.create(key, released, Creator::Federation(0), 0);
        }
        for federation in 0..federations {
            let count = setup.between(2, 5);
            let number = |n| 100 * federation as u64 + n;
            let workloads: Vec<Workload> =
                (1..=count).map(|n| Workload::new(number(n), &world.schedule, &mut setup)).collect();
            for (index, workload) in workloads.iter().enumerate() {
                world.at(workload.submitted_us, WorldEvent::Submit { federation, workload: index });
                if let Some(cancelled_us) = workload.cancelled_us {
                    world.at(cancelled_us, WorldEvent::Cancel { federation, workload: index });
                }
            }
            world.federations.push(Federation { coordinator: Coordinator::new(), workloads });
            for _ in 0..if federation == 0 { replicas } else { 1 } {
                let agent = world.agents.len();
                world.agents.push(AgentProcess::new(federation));
                world.links.push(None);
                let start_us = setup.below(300) * MS;
                world.at(start_us, WorldEvent::Start { agent });
            }
        }
        for (at_us, fault) in world.schedule.faults.clone() {
            world.at(at_us, WorldEvent::Fault(fault));
        }
        world.at(0, WorldEvent::Tick);
        world.at(0, WorldEvent::Step);
        world
    }

    /// Creates what no agent may touch: a Job of a user, an attempt of a cluster with another name,
    /// and a config map in the agent's own namespace.
    fn create_objects_of_others(&mut self) {
        let mut create = |plural: &str, namespace: &str, name: &str, object| {
            let key = (plural.to_owned(), namespace.to_owned(), name.to_owned());
            self.server.create(key, object, Creator::Other, 0);
        };
        for namespace in ["team", "tidewater-1"] {
            create("namespaces", "", namespace, json!({"apiVersion": "v1", "kind": "Namespace"}));
        }
        let template = json!({"metadata": {"labels": {}}, "spec": {"containers": [{"name": "main"}]}});
        let spec = json!({"completions": 1, "template": template});
        create("jobs", "team", "by-hand", json!({"apiVersion": "batch/v1", "kind": "Job", "spec": spec}));
        let labels = json!({
            "app.kubernetes.io/managed-by": "tidewater",
            "tidewater.dev/cluster": "gpu-2",
            "tidewater.dev/attempt": "00000000-0000-0000-0000-00000000ffff-1",
        });
        let mut of_another_cluster = json!({"apiVersion": "batch/v1", "kind": "Job", "spec": spec});
        of_another_cluster["metadata"]["labels"] = labels;
        create("jobs", "team", "of-gpu-2", of_another_cluster);
        create("configmaps", "tidewater-1", "notes", json!({"apiVersion": "v1", "kind": "ConfigMap"}));
    }

    pub fn at(&mut self, at_us: u64, event: WorldEvent) {
        self.queued += 1;
        self.queue.insert((at_us.max(self.now_us), self.queued), event);
    }

    /// Runs until all work is done or an invariant is violated.
    pub fn run(&mut self) {
        while !self.done && self.judge.violation.is_none() {
            self.run_agents();
            let next_us = self.queue.first_key_value().map(|((at_us, _), _)| *at_us);
            let due_us = self.agents.iter().filter_map(AgentProcess::next_us).min();
            let Some(now_us) = next_us.into_iter().chain(due_us).min() else { return };
            self.now_us = self.now_us.max(now_us);
            virtual_time::set(Some(self.now_us));
            if next_us.is_some_and(|at_us| at_us <= self.now_us)
                && let Some((_, event)) = self.queue.pop_first()
            {
                self.events += 1;
                self.dispatch(event);
            }
        }
    }

    fn run_agents(&mut self) {
        for agent in 0..self.agents.len() {
            while self.agents[agent].next_us().is_some_and(|at_us| at_us <= self.now_us) {
                self.run_agent(agent);
            }
        }
    }

    fn run_agent(&mut self, agent: usize) {
        let (requests, ended) = self.agents[agent].run();
        self.carry_up(agent);
        let life = self.agents[agent].lives;
        for request in requests {
            if self.agents[agent].lives == life {
                self.send_request(agent, request);
            }
        }
        if let Some(reason) = ended.filter(|_| self.agents[agent].lives == life) {
            self.end_agent(agent, &format!("ends: {reason}"));
        }
    }

    /// Ends an agent's process. Kubernetes starts it again.
    pub fn end_agent(&mut self, agent: usize, how: &str) {
        if !self.agents[agent].is_up() {
            return;
        }
        self.judge.tell(self.now_us, &format!("agent {} {how}", agent + 1));
        self.agents[agent].kill();
        self.disconnect(agent);
        self.watches.retain(|watch| watch.process.0 != agent);
        let start_us = self.now_us + self.network.between(500, 3_000) * MS;
        self.at(start_us, WorldEvent::Start { agent });
    }

    fn dispatch(&mut self, event: WorldEvent) {
        match event {
            WorldEvent::Request { agent, call, delivery, response } => {
                self.take_request(agent, &call, &delivery, response)
            }
            WorldEvent::Response { agent, response, answer } => self.respond(agent, response, answer),
            WorldEvent::Break { agent, response } => {
                drop(response);
                self.agents[agent].wake(self.now_us);
            }
            WorldEvent::Up { agent, session, message } => self.arrive_up(agent, session, message),
            WorldEvent::Down { agent, session, message } => self.arrive_down(agent, session, message),
            WorldEvent::Tick => {
                for federation in 0..self.federations.len() {
                    self.coordinator_takes(federation, Input::Tick);
                }
                self.at(self.now_us + TICK_US, WorldEvent::Tick);
            }
            WorldEvent::Step => self.step(),
            WorldEvent::Submit { federation, workload } => {
                let command = self.federations[federation].workloads[workload].submission();
                self.coordinator_takes(federation, Input::Propose(RequestId(workload as u64), command));
            }
            WorldEvent::Cancel { federation, workload } => {
                let key = self.federations[federation].workloads[workload].key.clone();
                let command = Command::Cancel { key };
                self.coordinator_takes(federation, Input::Propose(RequestId(u64::MAX), command));
            }
            WorldEvent::Fault(fault) => self.strike(fault),
            WorldEvent::Start { agent } => {
                self.judge.tell(self.now_us, &format!("agent {} starts", agent + 1));
                self.agents[agent].start(self.now_us, self.autoscaler.is_some());
            }
            WorldEvent::Restore(copy) => {
                self.judge.tell(self.now_us, "fault: the API server returns to the copy");
                self.server.restore(*copy);
                let states = self.federations.iter().map(|federation| federation.coordinator.state());
                let live = states.flat_map(|state| state.workloads.values());
                for (workload, attempt) in live.filter_map(|workload| Some((workload, workload.attempts.last()?))) {
                    if attempt.revision == 0 {
                        self.judge.forget_launch(workload.attempt_id(attempt.number));
                    }
                }
                self.watches.clear();
                (0..self.agents.len()).for_each(|agent| self.agents[agent].wake(self.now_us));
            }
            WorldEvent::RemoveNode { node } => self.remove_node(node),
        }
    }

    fn step(&mut self) {
        controllers::act(&mut self.server, self.now_us);
        self.autoscale();
        let workloads: Vec<&Workload> = self.federations.iter().flat_map(|f| &f.workloads).collect();
        for node in &mut self.nodes {
            let events = node.act(&mut self.server, self.now_us, &mut self.kubelets, |attempt, pod| {
                let workload = workloads.iter().find(|workload| workload.uid == attempt.workload);
                workload.map_or(super::kubelets::Fate::ENDLESS, |workload| workload.fate(attempt, pod))
            });
            for event in &events {
                self.judge.container(self.now_us, &node.name, event);
            }
        }
        self.report_to_watches();
        if self.now_us > self.schedule.calm_us && self.now_us.is_multiple_of(SECOND / 2) {
            self.look();
        }
        self.at(self.now_us + STEP_US, WorldEvent::Step);
    }
}

impl Drop for World {
    fn drop(&mut self) {
        // Their tasks end while the clocks are still virtual.
        self.agents.iter_mut().for_each(AgentProcess::kill);
    }
}
