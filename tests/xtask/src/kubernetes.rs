//! `cargo xtask kubernetes`: manual use of the test bed.

use std::path::PathBuf;

use anyhow::{Context, bail};
use testbed::bed::{Bed, Cluster, Plan, RealNode};
use testbed::{Binaries, Component, Image, Images, Operator, Settings, Tool};

/// Manages real Kubernetes clusters on this machine.
#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Starts clusters that run until `down`, and prints the paths of their kubeconfigs.
    Up {
        /// The number of clusters.
        #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=50))]
        clusters: u32,
        /// The number of fake nodes with 8 GPUs in each cluster. kwok simulates their kubelets.
        #[arg(long, default_value_t = 0)]
        fake_nodes: u32,
        /// Also starts a node that runs containers in the first cluster. Its pods can use the image
        /// `localhost/tidewater-batch:1` (busybox), with `imagePullPolicy: Never`.
        #[arg(long)]
        real_node: bool,
        /// Adds the KubeRay operator and Ray's image, `localhost/tidewater-ray:2.52.1`.
        #[arg(long, requires = "real_node")]
        ray: bool,
        /// Adds the Spark operator and Spark's image, `localhost/tidewater-spark:4.0.1`.
        #[arg(long, requires = "real_node")]
        spark: bool,
        /// Adds an operator to the first cluster: training, jobset, leaderworkerset, mpi, trainer or volcano. May be repeated.
        #[arg(long, value_name = "NAME", value_parser = operator)]
        operator: Vec<Operator>,
        #[command(flatten)]
        place: StateFolder,
    },
    /// Ends exactly the processes that `up` started, and deletes the clusters' folders.
    Down {
        /// Keeps the folders with data, logs and audit logs.
        #[arg(long)]
        keep: bool,
        #[command(flatten)]
        place: StateFolder,
    },
    /// Lists the clusters and their processes.
    Status {
        #[command(flatten)]
        place: StateFolder,
    },
    /// Tests Tidewater on clusters. Runs small workloads on each, with a coordinator and agents on
    /// this machine, and checks that nothing of them remains. Uses your clusters with
    /// `--kubeconfig FILE`, else those of `up`. Creates two namespaces in each cluster and deletes
    /// them at the end.
    Check(crate::check::Arguments),
    /// Builds programs into the cache, by default those of `up`, and prints their paths.
    Build {
        /// `kubectl`, `etcd`, …
        names: Vec<String>,
    },
    /// Makes the container images for the real node in the cache, by default all, and prints their
    /// references.
    Images {
        /// `batch`, `ray`, `spark`
        names: Vec<String>,
    },
}

/// The place of the test bed's state.
#[derive(Debug, clap::Args)]
pub struct StateFolder {
    /// The folder that contains the clusters' folders.
    #[arg(long, value_name = "FOLDER")]
    folder: Option<PathBuf>,
}

impl StateFolder {
    /// Returns the test bed in this folder.
    pub fn bed(self) -> Bed {
        Bed::new(self.folder.unwrap_or_else(Bed::default_folder))
    }
}

/// Runs the command.
pub fn run(command: Command) -> anyhow::Result<()> {
    match command {
        Command::Up { clusters, fake_nodes, real_node, ray, spark, operator, place } => {
            let real_node = real_node.then(|| node_with(ray, spark));
            up(&place.bed(), &Plan { clusters, fake_nodes, real_node, operators: operator })
        }
        Command::Down { keep, place } => down(&place.bed(), keep),
        Command::Status { place } => status(&place.bed()),
        Command::Check(arguments) => crate::check::run(arguments),
        Command::Build { names } => build(&names),
        Command::Images { names } => images(&names),
    }
}

fn operator(name: &str) -> anyhow::Result<Operator> {
    let found = Operator::ALL.into_iter().find(|operator| format!("{operator:?}").eq_ignore_ascii_case(name));
    found.with_context(|| format!("write one of {:?}", Operator::ALL))
}

fn node_with(ray: bool, spark: bool) -> RealNode {
    let mut node = RealNode { say: Some(say), ..RealNode::default() };
    for (wanted, image, operator) in
        [(ray, Image::Ray, Component::KubeRay), (spark, Image::Spark, Component::SparkOperator)]
    {
        if wanted {
            node.images.push(image);
            node.operators.push(operator);
        }
    }
    node
}

fn say(line: &str) {
    eprintln!("{line}");
}

fn up(bed: &Bed, plan: &Plan) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let clusters = runtime.block_on(async {
        tokio::select! {
            clusters = bed.up(plan, &say) => Ok(clusters?),
            // Dropping the future ends all that it has started.
            signal = tokio::signal::ctrl_c() => match signal {
                Ok(()) => bail!("interrupted; all processes were ended"),
                Err(cause) => bail!("can't wait for Ctrl-C: {cause}"),
            },
        }
    })?;
    for cluster in &clusters {
        println!("{}: export KUBECONFIG={}", cluster.name, cluster.kubeconfig().display());
    }
    say(
        "`cargo xtask kubernetes build kubectl` prints a kubectl of this version; `cargo xtask kubernetes down` ends all",
    );
    Ok(())
}

fn down(bed: &Bed, keep: bool) -> anyhow::Result<()> {
    let ended = bed.down(keep)?;
    let note = if keep { format!("; the clusters' folders are in {}", bed.folder().display()) } else { String::new() };
    say(&format!("processes that were ended: {ended}{note}"));
    Ok(())
}

fn status(bed: &Bed) -> anyhow::Result<()> {
    let clusters = bed.clusters()?;
    if clusters.is_empty() {
        println!("no clusters in {}", bed.folder().display());
    }
    for cluster in &clusters {
        println!("{}: KUBECONFIG={}", cluster.name, cluster.kubeconfig().display());
        processes(cluster);
    }
    Ok(())
}

fn processes(cluster: &Cluster) {
    for (component, record) in &cluster.processes {
        let state = if record.exists() { "runs" } else { "has ended" };
        println!("  {:<24} pid {:<8} {state}", component.name(), record.pid);
    }
}

fn build(names: &[String]) -> anyhow::Result<()> {
    let named = |name: &String| match Tool::ALL.into_iter().find(|tool| tool.name() == name) {
        Some(tool) => Ok(tool),
        None => bail!("{name}: no such program; there are {}", Tool::ALL.map(Tool::name).join(", ")),
    };
    let mut tools = names.iter().map(named).collect::<anyhow::Result<Vec<_>>>()?;
    if tools.is_empty() {
        tools = Settings::with_fake_nodes("").tools();
    }
    let binaries = Binaries::provide(&tools, &say)?;
    for path in tools.iter().filter_map(|tool| binaries.path(*tool)) {
        println!("{}", path.display());
    }
    Ok(())
}

fn images(names: &[String]) -> anyhow::Result<()> {
    let named = |name: &String| match Image::ALL.into_iter().find(|image| image.name() == name) {
        Some(image) => Ok(image),
        None => bail!("{name}: no such image; there are {}", Image::ALL.map(Image::name).join(", ")),
    };
    let mut images = names.iter().map(named).collect::<anyhow::Result<Vec<_>>>()?;
    if images.is_empty() {
        // PyTorch's needs micromamba, so it is only made by name.
        images = vec![Image::Batch, Image::Ray, Image::Spark];
    }
    Images::provide(&images, &say)?;
    for image in images {
        println!("{}", image.reference());
    }
    Ok(())
}
