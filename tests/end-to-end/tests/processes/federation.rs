//! A federation of separate processes, as an operator starts it: three coordinators, and the agents
//! of two clusters. Each can be killed and restarted with the same folder and ports.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::Context;
use serde_json::Value;
pub use testbed::control_plane::free_port;

use super::api::Api;
use super::environment::{TIMEOUT, TestEnvironment, wait_for};
use super::program::Program;

/// The clusters of the test fleet.
pub const CLUSTERS: [&str; 2] = ["north", "south"];

const FLEET: &str = r#"
[[cluster]]
name = "north"
region = "eu"
nodes = [{ name = "n", count = 2, cpu = 8, memory = "16Gi" }]

[[cluster]]
name = "south"
region = "us"
nodes = [{ name = "s", count = 2, cpu = 8, memory = "16Gi" }]
"#;

/// The addresses of a coordinator.
struct Addresses {
    quic: u16,
    http: u16,
    running: Option<Program>,
}

/// A federation of processes.
pub struct Federation<'w> {
    test_env: &'w TestEnvironment,
    fleet: String,
    seats: Vec<Addresses>,
    agents: Vec<(&'static str, Option<Program>)>,
    /// A client for its coordinators.
    pub api: Api,
    /// The number of replicas whose addresses new coordinators and agents get.
    pub known_replicas: usize,
    /// The port on which the agent of the first cluster accepts nodes.
    pub listen_nodes: Option<u16>,
    /// True if new agents end their attempts when they end.
    pub end_attempts: bool,
    /// The clusters' kubeconfigs, for Kubernetes clusters.
    pub kubeconfigs: Vec<PathBuf>,
    /// Ports on loopback by which agents of these clusters reach the first coordinator, instead of
    /// its own.
    pub relays: BTreeMap<usize, u16>,
    /// Additional arguments for new agents.
    pub agent_arguments: Vec<String>,
    /// True if attempts have users of their own. Otherwise they can use the test's folder.
    pub own_users: bool,
    /// Additional arguments for new coordinators.
    pub coordinator_arguments: Vec<String>,
    /// The release that new coordinators act as: `today` or `next`.
    pub release: &'static str,
    /// The planted bug of new coordinators, or an empty text.
    pub planted_bug: &'static str,
    /// Additional environment variables for new coordinators.
    pub coordinator_variables: Vec<(&'static str, &'static str)>,
    /// Variables of agents.
    pub agent_variables: Vec<(&'static str, String)>,
    /// The ports through which agents reach the replicas, instead of their own.
    pub balancers: Vec<u16>,
}

/// Creates an identity with the CA in this folder of the test. Returns its folder.
pub fn identity<const N: usize>(test_env: &TestEnvironment, ca: &str, whose: [&str; N]) -> anyhow::Result<String> {
    let ca = test_env.path(ca).display().to_string();
    let made = test_env.run(&[&["identity", "--ca", &ca], &whose[..]].concat())?.with_code(0)?;
    Ok(made.out.trim().to_owned())
}

impl<'w> Federation<'w> {
    /// Prepares coordinators that haven't been started.
    pub fn prepare(test_env: &'w TestEnvironment, replicas: usize) -> anyhow::Result<Self> {
        Self::prepare_of(test_env, replicas, &CLUSTERS, FLEET)
    }

    /// Prepares coordinators for the clusters of a given fleet.
    pub fn prepare_of(
        test_env: &'w TestEnvironment,
        replicas: usize,
        clusters: &[&'static str],
        fleet: &str,
    ) -> anyhow::Result<Self> {
        let mut seats = Vec::new();
        for _ in 0..replicas {
            seats.push(Addresses { quic: free_port()?, http: free_port()?, running: None });
        }
        let api = Api::new(seats.iter().map(|s| format!("http://127.0.0.1:{}", s.http)).collect())?;
        let agents = clusters.iter().map(|name| (*name, None)).collect();
        let fleet = test_env.write("fleet.toml", fleet)?;
        Ok(Self {
            test_env,
            fleet,
            seats,
            agents,
            api,
            known_replicas: replicas,
            listen_nodes: None,
            end_attempts: false,
            kubeconfigs: vec![],
            relays: BTreeMap::new(),
            agent_arguments: vec![],
            own_users: false,
            coordinator_arguments: vec![],
            release: "today",
            planted_bug: "",
            coordinator_variables: vec![],
            agent_variables: vec![],
            balancers: vec![],
        })
    }

    /// Starts three coordinators and both agents, and waits until they are ready for workloads.
    pub fn start(test_env: &'w TestEnvironment) -> anyhow::Result<Self> {
        Self::start_on(test_env, FLEET)
    }

    /// Starts a federation whose clusters have the nodes of a given fleet.
    pub fn start_on(test_env: &'w TestEnvironment, fleet: &str) -> anyhow::Result<Self> {
        Self::prepare_of(test_env, 3, &CLUSTERS, fleet)?.start_all()
    }

    /// Starts all coordinators and agents, and waits until the clusters are ready.
    pub fn start_all(mut self) -> anyhow::Result<Self> {
        (1..=self.seats.len()).try_for_each(|id| self.start_coordinator(id))?;
        (0..self.agents.len()).try_for_each(|place| self.start_agent(place))?;
        self.agents.iter().try_for_each(|(name, _)| self.until_cluster(name, "Ready"))?;
        Ok(self)
    }

    /// Returns another client for the coordinators, for another thread.
    pub fn another_api(&self) -> anyhow::Result<Api> {
        Api::new(self.seats.iter().map(|s| format!("http://127.0.0.1:{}", s.http)).collect())
    }

    /// Starts a replica, and waits until it runs.
    pub fn start_coordinator(&mut self, id: usize) -> anyhow::Result<()> {
        self.begin_coordinator(id)?;
        self.seats[id - 1].running.as_mut().context("just started")?.line("ready: ").map(drop)
    }

    /// Starts a replica.
    pub fn begin_coordinator(&mut self, id: usize) -> anyhow::Result<()> {
        let identity = identity(self.test_env, "ca", ["--replica", &id.to_string()])?;
        self.begin_coordinator_as(id, &identity)
    }

    /// Starts a replica with another identity.
    pub fn begin_coordinator_as(&mut self, id: usize, identity: &str) -> anyhow::Result<()> {
        let seat = &self.seats[id - 1];
        let mut arguments: Vec<String> = ["coordinator", "--id"].map(str::to_owned).into();
        arguments.push(id.to_string());
        arguments.extend(["--data-dir".to_owned(), self.data_dir(id).display().to_string()]);
        arguments.extend(["--identity".to_owned(), identity.to_owned()]);
        arguments.extend(["--listen".to_owned(), format!("127.0.0.1:{}", seat.quic)]);
        arguments.extend(["--http".to_owned(), format!("127.0.0.1:{}", seat.http)]);
        for (place, peer) in self.seats[..self.known_replicas].iter().enumerate().filter(|(place, _)| place + 1 != id) {
            arguments.extend(["--peer".to_owned(), format!("{}=127.0.0.1:{}", place + 1, peer.quic)]);
        }
        arguments.extend(self.coordinator_arguments.iter().cloned());
        let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
        let acts_as = [("TIDEWATER_PLAYED_RELEASE", self.release), ("TIDEWATER_PLANTED_BUG", self.planted_bug)];
        let acts_as = [&acts_as[..], &self.coordinator_variables].concat();
        let running = self.test_env.start_as(&acts_as, &format!("coordinator-{id}"), &arguments)?;
        self.seats[id - 1].running = Some(running);
        Ok(())
    }

    /// Returns the folder of a replica's log.
    pub fn data_dir(&self, id: usize) -> std::path::PathBuf {
        self.test_env.path(&format!("coordinator-{id}"))
    }

    /// Returns the folder of an agent's journal and attempts.
    pub fn agent_dir(&self, place: usize) -> std::path::PathBuf {
        self.test_env.path(&format!("agent-{}", self.agents[place].0))
    }

    /// Starts an agent.
    pub fn start_agent(&mut self, place: usize) -> anyhow::Result<()> {
        let identity = identity(self.test_env, "ca", ["--cluster", self.agents[place].0])?;
        self.start_agent_as(place, &identity)
    }

    /// Starts an agent with another identity.
    pub fn start_agent_as(&mut self, place: usize, identity: &str) -> anyhow::Result<()> {
        let dir = self.agent_dir(place);
        self.agents[place].1 = Some(self.agent_on(place, identity, &dir)?);
        Ok(())
    }

    /// Starts a second agent for a cluster, with the same certificate and another folder.
    pub fn twin_of_agent(&self, place: usize) -> anyhow::Result<Program> {
        let identity = identity(self.test_env, "ca", ["--cluster", self.agents[place].0])?;
        let mut twin = self.agent_on(place, &identity, &self.test_env.path("twin"))?;
        twin.line("ready: ")?;
        Ok(twin)
    }

    /// Starts another replica of a cluster's agent. It may have to wait until the current leader
    /// ends.
    pub fn replica_of_agent(&self, place: usize, name: &str) -> anyhow::Result<Program> {
        let identity = identity(self.test_env, "ca", ["--cluster", self.agents[place].0])?;
        self.agent_on(place, &identity, &self.test_env.path(name))
    }

    fn agent_on(&self, place: usize, identity: &str, dir: &std::path::Path) -> anyhow::Result<Program> {
        let (name, _) = self.agents[place];
        let mut arguments: Vec<String> = ["agent", "--cluster", name, "--fleet", &self.fleet].map(str::to_owned).into();
        arguments.extend(["--data-dir".to_owned(), dir.display().to_string()]);
        arguments.extend(["--identity".to_owned(), identity.to_owned()]);
        for (seat, Addresses { quic, .. }) in self.seats[..self.known_replicas].iter().enumerate() {
            let port = self.relays.get(&place).filter(|_| seat == 0).or(self.balancers.get(seat)).unwrap_or(quic);
            arguments.extend(["--coordinator".to_owned(), format!("{}=127.0.0.1:{port}", seat + 1)]);
        }
        if let Some(port) = self.listen_nodes.filter(|_| place == 0) {
            arguments.extend(["--listen-nodes".to_owned(), format!("127.0.0.1:{port}")]);
        }
        if let Some(file) = self.kubeconfigs.get(place) {
            arguments.extend(["--kubernetes", "--kubeconfig"].map(str::to_owned));
            arguments.push(file.display().to_string());
        } else if !self.own_users {
            arguments.extend(["--job-users", "agent"].map(str::to_owned));
        }
        arguments.extend(self.agent_arguments.iter().cloned());
        arguments.extend(self.end_attempts.then(|| "--end-attempts".to_owned()));
        let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
        let variables = Vec::from_iter(self.agent_variables.iter().map(|(name, value)| (*name, value.as_str())));
        self.test_env.start_as(&variables, &format!("agent-{name}"), &arguments)
    }

    /// Returns the port on which a replica accepts agents and other replicas.
    pub fn quic_port(&self, id: usize) -> u16 {
        self.seats[id - 1].quic
    }

    /// Returns the process of a replica.
    pub fn coordinator(&mut self, id: usize) -> anyhow::Result<&mut Program> {
        self.seats[id - 1].running.as_mut().with_context(|| format!("coordinator {id} does not run"))
    }

    /// Returns the process of an agent.
    pub fn agent(&mut self, place: usize) -> anyhow::Result<&mut Program> {
        let (name, running) = &mut self.agents[place];
        running.as_mut().with_context(|| format!("agent {name} does not run"))
    }

    /// Kills a replica, like a power failure.
    pub fn kill_coordinator(&mut self, id: usize) {
        self.seats[id - 1].running = None;
    }

    /// Kills an agent, like a power failure.
    pub fn kill_agent(&mut self, place: usize) {
        self.agents[place].1 = None;
    }

    /// Returns the process IDs of all coordinators and agents.
    pub fn pids(&self) -> Vec<i32> {
        let seats = self.seats.iter().filter_map(|seat| seat.running.as_ref());
        seats.chain(self.agents.iter().filter_map(|(_, agent)| agent.as_ref())).map(Program::pid).collect()
    }

    /// Waits until a cluster is in this phase.
    pub fn until_cluster(&self, name: &str, phase: &str) -> anyhow::Result<()> {
        let mut last = String::new();
        wait_for(&format!("cluster {name} as {phase}"), TIMEOUT, || {
            last = self.api.cluster_phase(name)?;
            Ok((last == phase).then_some(()))
        })
        .with_context(|| format!("it is {last:?}\n{}", self.describe_processes()))
    }

    /// Returns the state and the last log lines of each coordinator and agent.
    fn describe_processes(&self) -> String {
        let coordinators = self.seats.iter().filter_map(|seat| seat.running.as_ref());
        let agents = self.agents.iter().filter_map(|(_, agent)| agent.as_ref());
        coordinators.chain(agents).map(Program::describe).collect()
    }

    /// Waits until this number of GPUs is free in all clusters together. A cluster can be ready
    /// before its first capacity has arrived.
    pub fn until_free(&self, gpus: u64) -> anyhow::Result<()> {
        let mut last = Value::Null;
        wait_for(&format!("{gpus} GPUs as free"), TIMEOUT, || {
            last = self.api.get("/capacity")?;
            let rows = last["rows"].as_array().cloned().unwrap_or_default();
            let free: u64 = rows.iter().filter_map(|row| row["gpus"]["free"].as_u64()).sum();
            Ok((free == gpus).then_some(()))
        })
        .with_context(|| format!("{last:#}"))
    }

    /// Ends all processes. Each must exit with 0.
    pub fn stop(&mut self) -> anyhow::Result<()> {
        let agents = self.agents.iter_mut().filter_map(|(_, agent)| agent.take());
        let seats = self.seats.iter_mut().filter_map(|seat| seat.running.take());
        agents.chain(seats).try_for_each(|mut running| running.terminate().map(drop))
    }
}
