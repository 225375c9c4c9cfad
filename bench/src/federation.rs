//! Tidewater as processes on loopback: one or three coordinators, and agents if a benchmark needs
//! them.

use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};

/// The clusters that `tidewater dev` declares, which are also those of `tidewater agent` without a
/// fleet file.
pub const CLUSTERS: [&str; 3] = ["eu-west-1", "eu-west-2", "us-east-1"];

/// The time limit for anything to become ready.
const READY_WITHIN: Duration = Duration::from_secs(60);

/// Returns unused addresses on loopback, for TCP and UDP.
pub fn free_ports(count: usize) -> Result<Vec<SocketAddr>> {
    let mut held = Vec::new();
    while held.len() < count {
        let tcp = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let address = tcp.local_addr()?;
        if let Ok(udp) = UdpSocket::bind(address) {
            held.push((address, tcp, udp));
        }
    }
    Ok(held.into_iter().map(|(address, ..)| address).collect())
}

/// One coordinator replica.
pub struct Replica {
    /// Its ID.
    pub id: usize,
    /// The address of its HTTP API.
    pub http: SocketAddr,
    /// The address for agents and other replicas.
    pub quic: SocketAddr,
    /// Further arguments for its next start.
    pub arguments: Vec<std::ffi::OsString>,
    process: Option<Child>,
}

/// Replicas and their agents. Dropping the value ends all of them.
pub struct Federation {
    program: PathBuf,
    folder: PathBuf,
    /// The replicas.
    pub replicas: Vec<Replica>,
    agents: Vec<Child>,
    http: reqwest::Client,
}

impl Federation {
    /// Starts three replicas with their data below `folder`, and waits for a leader.
    pub async fn start(program: &Path, folder: &Path) -> Result<Self> {
        Self::start_replicas(program, folder, 3).await
    }

    /// Starts this number of replicas.
    pub async fn start_replicas(program: &Path, folder: &Path, count: usize) -> Result<Self> {
        let ports = free_ports(2 * count)?;
        let seat =
            |i: usize| Replica { id: i + 1, http: ports[i], quic: ports[i + count], arguments: vec![], process: None };
        let http = access::client::plain().timeout(Duration::from_secs(20)).build()?;
        let mut federation = Self {
            program: program.to_path_buf(),
            folder: folder.to_path_buf(),
            replicas: (0..count).map(seat).collect(),
            agents: Vec::new(),
            http,
        };
        for i in 0..count {
            federation.identity("--replica", &(i + 1).to_string())?;
            federation.start_replica(i)?;
        }
        federation.leader().await?;
        Ok(federation)
    }

    /// Creates an identity, and returns its folder.
    pub fn identity(&self, whose: &str, name: &str) -> Result<PathBuf> {
        let mut command = Command::new(&self.program);
        command.args(["identity", "--ca"]).arg(self.folder.join("ca")).args([whose, name]);
        let output = command.output()?;
        if !output.status.success() {
            bail!("{command:?}: {}", String::from_utf8_lossy(&output.stderr));
        }
        Ok(PathBuf::from(String::from_utf8(output.stdout)?.trim()))
    }

    fn spawn(&self, name: &str, command: &mut Command) -> Result<Child> {
        let log = std::fs::File::options().append(true).create(true).open(self.folder.join(format!("{name}.log")))?;
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
        command.spawn().with_context(|| format!("cannot start {command:?}"))
    }

    /// Returns the process IDs of the running replicas.
    pub fn processes(&self) -> Vec<u32> {
        self.replicas.iter().filter_map(|replica| replica.process.as_ref().map(Child::id)).collect()
    }

    /// Starts or restarts a replica.
    pub fn start_replica(&mut self, i: usize) -> Result<()> {
        let id = (i + 1).to_string();
        let identity = self.identity("--replica", &id)?;
        let mut command = Command::new(&self.program);
        command.args(["coordinator", "--id", &id, "--identity"]).arg(identity);
        command.arg("--data-dir").arg(self.folder.join(format!("coordinator-{id}")));
        command.args(["--listen", &self.replicas[i].quic.to_string(), "--http", &self.replicas[i].http.to_string()]);
        command.args(&self.replicas[i].arguments);
        for peer in self.replicas.iter().filter(|peer| peer.id != i + 1) {
            command.arg("--peer").arg(format!("{}={}", peer.id, peer.quic));
        }
        self.replicas[i].process = Some(self.spawn(&format!("coordinator-{id}"), &mut command)?);
        Ok(())
    }

    /// Kills a replica (`kill -9`).
    pub fn kill_replica(&mut self, i: usize) -> Result<()> {
        if let Some(mut process) = self.replicas[i].process.take() {
            process.kill()?;
            process.wait()?;
        }
        Ok(())
    }

    /// Starts the agents of all clusters, and waits until workloads can be placed on each.
    pub async fn start_agents(&mut self) -> Result<()> {
        self.start_agents_of(CLUSTERS.len(), |_, command| {
            command.args(["--end-attempts", "--job-users", "agent"]);
        })
        .await
    }

    /// Starts the agents of the first clusters, which are Kubernetes clusters with these
    /// kubeconfigs. When the agents end, their attempts continue.
    pub async fn start_kubernetes_agents(&mut self, kubeconfigs: &[PathBuf]) -> Result<()> {
        self.start_kubernetes_agents_with(kubeconfigs, &[]).await
    }

    /// Starts such agents with further arguments.
    pub async fn start_kubernetes_agents_with(&mut self, kubeconfigs: &[PathBuf], arguments: &[&str]) -> Result<()> {
        self.start_agents_of(kubeconfigs.len(), |cluster, command| {
            command.arg("--kubernetes").arg("--kubeconfig").arg(&kubeconfigs[cluster]).args(arguments);
        })
        .await
    }

    /// Kills all agents (`kill -9`).
    pub fn kill_agents(&mut self) -> Result<()> {
        for mut agent in self.agents.drain(..) {
            agent.kill()?;
            agent.wait()?;
        }
        Ok(())
    }

    /// Returns the process IDs of the agents.
    pub fn agents(&self) -> Vec<u32> {
        self.agents.iter().map(Child::id).collect()
    }

    /// Describes the agents that ended unexpectedly, each with the last line of its log. The text
    /// is empty if there are none.
    pub fn ended_agents(&mut self) -> String {
        let mut ended = String::new();
        for (cluster, agent) in CLUSTERS.iter().zip(&mut self.agents) {
            if let Ok(Some(status)) = agent.try_wait() {
                let log = std::fs::read_to_string(self.folder.join(format!("agent-{cluster}.log"))).unwrap_or_default();
                let last = log.trim_end().rsplit('\n').next().unwrap_or_default();
                ended.push_str(&format!("the agent of {cluster} ended ({status}): {last}; "));
            }
        }
        ended
    }

    async fn start_agents_of(&mut self, count: usize, more: impl Fn(usize, &mut Command)) -> Result<()> {
        for (place, cluster) in CLUSTERS.into_iter().enumerate().take(count) {
            let identity = self.identity("--cluster", cluster)?;
            let mut command = Command::new(&self.program);
            command.args(["agent", "--cluster", cluster, "--identity"]).arg(identity);
            more(place, &mut command);
            command.arg("--data-dir").arg(self.folder.join(format!("agent-{cluster}")));
            for replica in &self.replicas {
                command.arg("--coordinator").arg(format!("{}={}", replica.id, replica.quic));
            }
            let agent = self.spawn(&format!("agent-{cluster}"), &mut command)?;
            self.agents.push(agent);
        }
        self.clusters_ready().await
    }

    /// Waits until all replicas are ready, and all clusters are ready for each of them.
    pub async fn clusters_ready(&self) -> Result<()> {
        let until = Instant::now() + READY_WITHIN;
        for replica in self.replicas.iter().filter(|r| r.process.is_some()) {
            while !self.sees_all(replica.http).await {
                if Instant::now() > until {
                    bail!(
                        "replica {} does not see every cluster ready: logs are in {}",
                        replica.id,
                        self.folder.display()
                    );
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        }
        Ok(())
    }

    async fn sees_all(&self, http: SocketAddr) -> bool {
        if !self.is_ready(http).await {
            return false;
        }
        let Ok(text) = self.get(http, "/apis/tidewater.dev/v1/clusters?consistency=stale").await else { return false };
        let Ok(list) = serde_json::from_str::<serde_json::Value>(&text) else { return false };
        let ready = |one: &&serde_json::Value| one["status"]["phase"] == "Ready";
        list["items"].as_array().is_some_and(|all| all.iter().filter(ready).count() == self.agents.len())
    }

    async fn is_ready(&self, http: SocketAddr) -> bool {
        self.get(http, "/readyz").await.is_ok()
    }

    /// Returns true if the replica is ready and is the leader.
    pub async fn leads(&self, replica: &Replica) -> bool {
        let Ok(text) = self.get(replica.http, "/readyz").await else { return false };
        text.contains(&format!("leader: replica {} ", replica.id))
    }

    /// Sends a GET request and returns the body.
    pub async fn get(&self, http: SocketAddr, path: &str) -> Result<String> {
        let answer = self.http.get(format!("http://{http}{path}")).send().await?.error_for_status()?;
        Ok(answer.text().await?)
    }

    /// Waits until all running replicas are ready and one leads. Returns its index.
    pub async fn leader(&self) -> Result<usize> {
        let until = Instant::now() + READY_WITHIN;
        loop {
            for (i, replica) in self.replicas.iter().enumerate().filter(|(_, r)| r.process.is_some()) {
                if self.leads(replica).await {
                    return Ok(i);
                }
            }
            if Instant::now() > until {
                bail!("no leader within {READY_WITHIN:?}: logs are in {}", self.folder.display());
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}

impl Drop for Federation {
    fn drop(&mut self) {
        for agent in &self.agents {
            // After SIGTERM, agents end their attempts first.
            let _ = Command::new("kill").arg(agent.id().to_string()).status();
        }
        for agent in &mut self.agents {
            let _ = agent.wait();
        }
        for i in 0..self.replicas.len() {
            let _ = self.kill_replica(i);
        }
    }
}
