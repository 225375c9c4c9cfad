//! `tidewater agent`: the agent of a member cluster, either of a Kubernetes cluster or with
//! declared nodes and processes on this machine.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use agent::listen;
use agent::node::NodeConfig;
use agent::run::{CoordinatorUrl, LogLimits};
use agent::runtime::process::{JobUsers, default_cache_dir, default_runtime_dir};
use anyhow::Context;
use protocol::ids::{ClusterName, NodeName};
use protocol::resources::Memory;
use tokio_util::sync::CancellationToken;

use super::probes::Probes;
use super::{Peer, by_id};
use crate::dev::fleet::Fleet;
use crate::dev::reload;
use crate::shutdown::ShutdownSignal;

/// Runs the agent of a member cluster, which is a Kubernetes cluster or runs workloads as processes
/// on this machine. Workloads continue while the agent is stopped, unless `--end-attempts` is
/// given. A Kubernetes cluster may have several agent replicas, of which one is active.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The name of the cluster in the fleet file
    #[arg(long, value_name = "NAME")]
    pub cluster: ClusterName,
    /// The fleet file [default: the fleet of `tidewater dev`]
    #[arg(long, value_name = "FILE")]
    pub fleet: Option<PathBuf>,
    /// The directory for the journal and the attempts; with --kubernetes only for copies of
    /// logs, which are otherwise deleted with their pods
    #[arg(long, value_name = "DIR", required_unless_present = "kubernetes")]
    pub data_dir: Option<PathBuf>,
    /// The directory with ca.pem, cert.pem and key.pem (see `tidewater identity`)
    #[arg(long, value_name = "DIR")]
    pub identity: PathBuf,
    /// A coordinator replica; repeat it for each. Host names are resolved for every connection
    #[arg(long = "coordinator", value_name = "ID=HOST:PORT", required = true)]
    pub coordinators: Vec<Peer>,
    /// The address of the coordinators' API, or several separated by commas. While UDP does not get through, the agent
    /// connects there with WebSockets, through HTTPS_PROXY if that is set
    #[arg(
        long = "coordinator-url",
        value_name = "URL",
        env = "TIDEWATER_AGENT_COORDINATOR_URL",
        value_delimiter = ','
    )]
    pub coordinator_urls: Vec<CoordinatorUrl>,
    /// Measure this machine's GPUs as this node of the cluster
    #[arg(long, value_name = "NAME")]
    pub measure_as: Option<NodeName>,
    /// The NVML library [default: the system's]
    #[arg(long, value_name = "PATH", requires = "measure_as")]
    pub nvml_lib: Option<PathBuf>,
    /// The address for connections of `tidewater node` on other machines (QUIC); nodes that are not
    /// in the fleet file provide no CPU and memory
    #[arg(long, value_name = "ADDRESS")]
    pub listen_nodes: Option<SocketAddr>,
    /// The address for /healthz, /readyz, /metrics and /status (HTTP, without sign-in)
    #[arg(long, value_name = "ADDRESS", env = "TIDEWATER_AGENT_PROBES")]
    pub probes: Option<SocketAddr>,
    #[command(flatten)]
    pub kubernetes: super::kubernetes::KubernetesArgs,
    /// The users that run jobs, if they are processes of this machine: `own` gives each attempt a user
    /// of its own, `agent` uses the agent's, whose files jobs can then read [default: own if the
    /// agent is root]
    #[arg(long, value_enum, conflicts_with = "kubernetes")]
    pub job_users: Option<JobUsersArg>,
    /// The most space for the logs of all attempts in --data-dir. They never get more than half of its disk
    #[arg(long, value_name = "SIZE", env = "TIDEWATER_AGENT_MAX_LOGS", default_value = "5Gi", value_parser = log_limit)]
    pub max_logs: Memory,
    /// The most space for the logs of one attempt, up to a quarter of the total. Longer logs lose their middle
    #[arg(long, value_name = "SIZE", default_value = "256Mi", value_parser = log_limit)]
    pub max_log_of_attempt: Memory,
    /// On SIGTERM, end all attempts and wait until they are gone
    #[arg(long)]
    pub end_attempts: bool,
}

fn log_limit(text: &str) -> anyhow::Result<Memory> {
    let size: Memory = text.parse()?;
    anyhow::ensure!((1..1 << 40).contains(&size.0), "write a size of at least 1Mi, such as 512Mi");
    Ok(size)
}

/// The values of `--job-users`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum JobUsersArg {
    /// Each attempt has a user of its own
    Own,
    /// All attempts run as the agent's user
    Agent,
}

impl JobUsersArg {
    /// Returns the users, by default [`JobUsers::Own`] if that is possible.
    fn choose(choice: Option<Self>) -> anyhow::Result<JobUsers> {
        let possible = JobUsers::possible();
        match choice {
            Some(Self::Agent) => Ok(JobUsers::Agent),
            Some(Self::Own) if possible == JobUsers::Agent => {
                anyhow::bail!("--job-users own: this needs root, and all user IDs if it is a container")
            }
            _ => Ok(possible),
        }
    }
}

/// Returns the folders of Python environments and sockets. Jobs with users of their own have to reach
/// them, which is not possible in the home of root.
fn shared_folders(users: JobUsers) -> (PathBuf, PathBuf) {
    match users {
        JobUsers::Own if std::env::var_os("XDG_CACHE_HOME").is_none() => {
            ("/var/cache/tidewater".into(), "/run/tw".into())
        }
        JobUsers::Own => (default_cache_dir(), "/run/tw".into()),
        JobUsers::Agent => (default_cache_dir(), default_runtime_dir()),
    }
}

/// Runs the agent until it is stopped.
pub async fn run(args: Args) -> anyhow::Result<()> {
    let fleet = Fleet::load(args.fleet.as_deref())?;
    let names = || fleet.clusters.iter().map(|c| c.name.to_string()).collect::<Vec<_>>().join(", ");
    let cluster = fleet
        .clusters
        .iter()
        .find(|c| c.name == args.cluster)
        .with_context(|| format!("cluster {} is not in the fleet (it has {})", args.cluster, names()))?;
    let node = args.measure_as.map(|name| {
        let mut config = NodeConfig::new(name, args.nvml_lib);
        // Agents consider a node stale after 5 s without a message.
        config.heartbeat = Duration::from_secs(2);
        config
    });
    let listen_nodes = match args.listen_nodes {
        Some(address) => Some(listen::udp(address).with_context(|| format!("--listen-nodes {address}"))?),
        None => None,
    };
    let probes = args.probes.map(|at| listen::async_tcp(at).with_context(|| format!("--probes {at}"))).transpose()?;
    let job_users = JobUsersArg::choose(args.job_users)?;
    let (cache_dir, runtime_dir) = shared_folders(job_users);
    let mut kubernetes = args.kubernetes.of(&cluster.name, args.data_dir.as_deref());
    if let Some(kubernetes) = &mut kubernetes {
        kubernetes.settings.model_rules = fleet.gpu_models.iter().map(|model| model.0.clone()).collect();
        kubernetes.settings.levels = fleet.topology.iter().map(|section| section.rule()).collect();
        cluster.node_groups.iter().for_each(|group| group.configure(&mut kubernetes.settings));
        if let Some(image) = &fleet.autoscaling.placeholder_image {
            kubernetes.settings.placeholder_image.clone_from(image);
        }
    }
    let prices = reload::follow(args.fleet, &fleet, Some(&cluster.name))?[&cluster.name].clone();
    let mut ended = ShutdownSignal::new()?;
    let config = agent::run::Config {
        cluster: if kubernetes.is_some() { cluster.info()? } else { cluster.info_without_kubernetes()? },
        nodes: if kubernetes.is_some() { vec![] } else { cluster.declared()? },
        credentials: crate::dev::federation::credentials(&args.identity)?,
        coordinators: by_id(args.coordinators)?,
        coordinator_urls: args.coordinator_urls,
        data_dir: args.data_dir.unwrap_or_default(),
        cache_dir,
        runtime_dir,
        job_users,
        log_limits: LogLimits { total: args.max_logs.0 << 20, of_attempt: args.max_log_of_attempt.0 << 20 },
        guard: crate::dev::federation::guard()?,
        node,
        listen_nodes,
        kubernetes,
    };
    let credentials = config.credentials.clone();
    let mut prepared = agent::run::prepare(config).await?;
    let stopping = CancellationToken::new();
    if let Some(listener) = probes {
        let probes = Probes {
            cluster: args.cluster,
            credentials,
            health: prepared.health(),
            gpu_models: fleet.gpu_models.clone(),
            stopping: stopping.clone(),
        };
        tokio::spawn(probes.serve(listener));
    }
    // This waits while another replica is the leader.
    tokio::select! {
        led = prepared.wait_for_leadership() => led?,
        () = ended.wait() => {
            prepared.withdraw().await;
            return Ok(());
        }
    }
    prepared.set_prices(prices.borrow().clone());
    let running = prepared.start().await?;
    running.follow_prices(prices);
    for (framework, why) in &running.missing {
        print_error_line!("{framework} workloads can't run here: {why}");
    }
    match running.nodes {
        Some(address) => print_line!("ready: agent of cluster {}, nodes connect to {address}", running.cluster.name),
        None => print_line!("ready: agent of cluster {}", running.cluster.name),
    }
    ended.wait().await;
    stopping.cancel();
    if args.end_attempts {
        running.stop_with_attempts(5_000).await?;
    } else {
        running.stop().await;
    }
    Ok(())
}
