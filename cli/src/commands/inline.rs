//! Workloads that are described on the command line: `submit --gpus 8 -- python train.py`.

use std::collections::BTreeMap;

use clap::ValueEnum;
use protocol::api::{API_VERSION, Metadata, WorkloadObject};
use protocol::data::DataKey;
use protocol::ids::{ClusterName, GroupName, Region, WorkloadName, Zone};
use protocol::pool::PoolPath;
use protocol::resources::{Cpu, Gpus, Memory, Money, Span};
use protocol::sku::Sku;
use protocol::workload::{
    BatchSpec, ClusterSpec, DataNeed, Dependency, GroupSpec, HeadSpec, Launcher, OnClusterLoss, PlacementSpec, RaySpec,
    RegionSpec, RetrySpec, SparkSpec, Spread, VolumeUse, WorkloadSpec, ZoneSpec,
};

use super::submit::name::NameArg;
use crate::args::Global;
use crate::exit::Failure;
use crate::manifest::{Entry, make_absolute};

/// A workload that is described by options.
#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Without a file")]
pub struct Inline {
    /// The framework: batch (plain processes), torch (batch for torchrun, Lightning and Accelerate), ray
    /// (the command is the driver of the job) or spark (the command is the application's file with its arguments) [default: batch]
    #[arg(long, value_enum, value_name = "FRAMEWORK", hide_possible_values = true)]
    pub(super) framework: Option<FrameworkArg>,
    /// The number of members: batch processes, Ray workers or Spark executors [default: 1]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    count: Option<u32>,
    /// GPUs per member [default: 0]
    #[arg(long, value_name = "G")]
    gpus: Option<Gpus>,
    /// Accepted GPU models, in order of preference
    #[arg(long, value_name = "MODEL", requires = "gpus", value_delimiter = ',', value_parser = crate::models::parse)]
    gpu: Vec<Sku>,
    /// CPU cores per member [default: 1]
    #[arg(long, value_name = "CORES")]
    cpu: Option<Cpu>,
    /// Memory per member [default: 1Gi]
    #[arg(long, value_name = "AMOUNT")]
    memory: Option<Memory>,
    /// CPU cores of the Ray head or Spark driver [default: 1]
    #[arg(long, value_name = "CORES")]
    head_cpu: Option<Cpu>,
    /// Memory of the Ray head or Spark driver [default: 2Gi]
    #[arg(long, value_name = "AMOUNT")]
    head_memory: Option<Memory>,
    /// The container image; ignored by runtimes without containers
    #[arg(long)]
    image: Option<String>,
    /// A PersistentVolumeClaim that all members mount. Options follow another colon: ro, shared, subPath=FOLDER
    #[arg(long, value_name = "CLAIM:/PATH")]
    volume: Vec<VolumeUse>,
    /// The working directory of the command [default: the current one]
    #[arg(long, value_name = "DIR")]
    working_dir: Option<String>,
    /// The resource pool, by name or path, such as research/vision [default: the namespace's]
    #[arg(long, value_name = "POOL")]
    pool: Option<PoolPath>,
    /// The priority in the queue; higher ones go first [default: 0]
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    priority: Option<i32>,
    /// Run only in these clusters
    #[arg(long, value_name = "CLUSTER", value_delimiter = ',')]
    cluster: Vec<ClusterName>,
    /// Prefer these clusters
    #[arg(long, value_name = "CLUSTER", value_delimiter = ',')]
    prefer_cluster: Vec<ClusterName>,
    /// Never run in these clusters
    #[arg(long, value_name = "CLUSTER", value_delimiter = ',')]
    avoid_cluster: Vec<ClusterName>,
    /// Run only in these regions
    #[arg(long, value_name = "REGION", value_delimiter = ',')]
    region: Vec<Region>,
    /// Prefer these regions
    #[arg(long, value_name = "REGION", value_delimiter = ',')]
    prefer_region: Vec<Region>,
    /// Run only on nodes in these zones
    #[arg(long, value_name = "ZONE", value_delimiter = ',')]
    zone: Vec<Zone>,
    /// Prefer nodes in these zones
    #[arg(long, value_name = "ZONE", value_delimiter = ',')]
    prefer_zone: Vec<Zone>,
    /// Keep all members in one network domain of this level, such as nvlink or leaf
    #[arg(long, value_name = "LEVEL")]
    within: Option<String>,
    /// Use as few domains of this level as possible
    #[arg(long, value_name = "LEVEL")]
    prefer_within: Option<String>,
    /// Apply --within to each N consecutive members instead of all
    #[arg(long, value_name = "N", requires = "within")]
    segment: Option<u32>,
    /// How often to retry the workload after it fails by itself [default: 0]
    #[arg(long, value_name = "N")]
    retries: Option<u32>,
    /// The expected run time, such as 6h; it allows the workload to start before gangs that are
    /// still waiting
    #[arg(long, value_name = "TIME")]
    expected_duration: Option<Span>,
    /// The time between checkpoints, such as 30m; a preemption loses at most this much work
    #[arg(long, value_name = "TIME")]
    checkpoint_interval: Option<Span>,
    /// Workloads of the same namespace that must succeed first
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    depends_on: Vec<WorkloadName>,
    /// Fail the workload if its GPUs are idle for this long, such as 30m
    #[arg(long, value_name = "TIME")]
    idle_timeout: Option<Span>,
    /// If the cluster is unreachable for this long, such as 5m, end the workload there and start it
    /// elsewhere
    #[arg(long, value_name = "TIME")]
    failover_after: Option<Span>,
    /// Delete the record this long after the end, such as 7d [default: the retention]
    #[arg(long, value_name = "TIME")]
    ttl_after_finished: Option<Span>,
    /// Run only in the cluster of this workload of the same namespace
    #[arg(long, value_name = "NAME")]
    same_cluster_as: Option<WorkloadName>,
    /// Where members of a group run: none (no restriction) or nodes (each on its own node)
    /// [default: none]
    #[arg(long, value_enum, value_name = "SPREAD", hide_possible_values = true)]
    spread: Option<SpreadArg>,
    /// The maximum price of all GPUs together per hour
    #[arg(long, value_name = "MONEY")]
    max_cost_per_hour: Option<Money>,
    /// In Kubernetes, restrict the pods to the chosen nodes
    #[arg(long)]
    pin: bool,
    /// Data that the workload reads, by name or URI; clusters with a copy are preferred
    #[arg(long, value_name = "DATA", value_delimiter = ',')]
    data: Vec<DataKey>,
    /// Data that the workload reads, by name or URI; only clusters with a copy are used
    #[arg(long, value_name = "DATA", value_delimiter = ',')]
    require_data: Vec<DataKey>,
    /// The program and its arguments
    #[arg(last = true, value_name = "COMMAND")]
    pub(super) command: Vec<String>,
}

/// A framework, as an argument.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum FrameworkArg {
    /// Plain processes, which get their rank and the number of processes
    Batch,
    /// Processes that start one rank for each GPU: torchrun, Lightning or Accelerate
    Torch,
    /// A Ray cluster; the command is the driver of its job
    Ray,
    /// A Spark application; the command is its file with its arguments
    Spark,
}

/// The spread of members over nodes, as an argument.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum SpreadArg {
    /// Members may share nodes
    None,
    /// Each member of a group has its own node
    Nodes,
}

impl From<SpreadArg> for Spread {
    fn from(spread: SpreadArg) -> Self {
        match spread {
            SpreadArg::None => Spread::None,
            SpreadArg::Nodes => Spread::Nodes,
        }
    }
}

impl Inline {
    /// Returns the workload that the options describe, with a name that the server completes.
    pub fn workload(self, global: &Global) -> anyhow::Result<Entry> {
        let name = NameArg::of_command(&self.command);
        let mut working_dir = self.working_dir.clone();
        make_absolute(&mut working_dir, &std::env::current_dir()?).map_err(Failure::input)?;
        let mut spec = WorkloadSpec {
            pool: self.pool.clone(),
            priority: self.priority.unwrap_or(0),
            placement: PlacementSpec {
                spot: Default::default(),
                regions: RegionSpec { prefer: self.prefer_region.clone(), require: self.region.clone() },
                zones: ZoneSpec { prefer: self.prefer_zone.clone(), require: self.zone.clone() },
                same_cluster_as: self.same_cluster_as.clone(),
                spread: self.spread.map_or(Spread::None, Spread::from),
                max_cost_per_hour: self.max_cost_per_hour,
                pin: self.pin,
                topology: protocol::workload::TopologySpec {
                    require: self.within.clone(),
                    prefer: self.prefer_within.clone(),
                    segment: self.segment,
                    ..Default::default()
                },
                clusters: ClusterSpec {
                    require: self.cluster.clone(),
                    prefer: self.prefer_cluster.clone(),
                    avoid: self.avoid_cluster.clone(),
                },
            },
            data: self.reads(),
            retries: RetrySpec { limit: self.retries.unwrap_or(0), ..RetrySpec::default() },
            working_dir,
            volumes: self.volume.clone(),
            depends_on: self.depends_on.iter().cloned().map(|workload| Dependency { workload }).collect(),
            expected_duration: self.expected_duration,
            checkpoint_interval: self.checkpoint_interval,
            idle_timeout: self.idle_timeout,
            ttl_after_finished: self.ttl_after_finished,
            on_cluster_loss: self.failover_after.map_or(OnClusterLoss::Wait, |_| OnClusterLoss::Failover),
            failover_after: self.failover_after,
            ..WorkloadSpec::default()
        };
        self.fill(&mut spec);
        let problems: Vec<String> = spec.problems().iter().map(ToString::to_string).collect();
        if !problems.is_empty() {
            return Err(Failure::Input(problems).into());
        }
        let mut entry = Entry::from(WorkloadObject {
            api_version: API_VERSION.into(),
            kind: "Workload".into(),
            metadata: Metadata::named(WorkloadName::new("job")?, Some(global.namespace())),
            spec,
            status: None,
        });
        name.apply(&mut entry);
        Ok(entry)
    }

    fn reads(&self) -> Vec<DataNeed> {
        let need = |require| move |data: &DataKey| DataNeed { data: data.clone(), require };
        self.data.iter().map(need(false)).chain(self.require_data.iter().map(need(true))).collect()
    }

    fn fill(self, spec: &mut WorkloadSpec) {
        let head =
            HeadSpec { cpu: self.head_cpu.unwrap_or(Cpu(1000)), memory: self.head_memory.unwrap_or(Memory(2048)) };
        let members = |name: &str| GroupSpec {
            name: GroupName::new(name).expect("a constant name is valid"),
            count: Some(self.count.unwrap_or(1)),
            min: None,
            max: None,
            cpu: self.cpu.unwrap_or(Cpu(1000)),
            memory: self.memory.unwrap_or(Memory(1024)),
            gpus: self.gpus.unwrap_or_default(),
            gpu: self.gpu.clone(),
        };
        match self.framework.unwrap_or(FrameworkArg::Batch) {
            framework @ (FrameworkArg::Batch | FrameworkArg::Torch) => {
                let launcher = (framework == FrameworkArg::Torch).then_some(Launcher::Torch);
                let groups = vec![members("workers")];
                spec.batch = Some(BatchSpec { command: self.command, image: self.image, groups, launcher });
            }
            FrameworkArg::Ray => {
                let (entrypoint, workers) = (shell(&self.command), vec![members("workers")]);
                spec.ray = Some(Box::new(RaySpec { entrypoint, image: self.image, head, workers, job: None }));
            }
            FrameworkArg::Spark => {
                let executors = members("executors");
                let mut command = self.command.into_iter();
                spec.spark = Some(Box::new(SparkSpec {
                    main: command.next().unwrap_or_default(),
                    class: None,
                    arguments: command.collect(),
                    image: self.image,
                    conf: BTreeMap::new(),
                    driver: head,
                    executors,
                }));
            }
        }
    }
}

/// Quotes words for a shell. A single word is taken as a shell command.
fn shell(words: &[String]) -> String {
    if let [command] = words {
        return command.clone();
    }
    let safe = |c: char| c.is_ascii_alphanumeric() || "-_./=:,@%+".contains(c);
    let quoted = words.iter().map(|word| match !word.is_empty() && word.chars().all(safe) {
        true => word.clone(),
        false => format!("'{}'", word.replace('\'', r"'\''")),
    });
    quoted.collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_are_shell_quoted() {
        let quoted = |words: &[&str]| shell(&words.iter().map(|w| (*w).to_owned()).collect::<Vec<_>>());
        assert_eq!(quoted(&["python", "train.py", "--lr=0.1"]), "python train.py --lr=0.1");
        assert_eq!(quoted(&["echo", "two words", "it's", ""]), r"echo 'two words' 'it'\''s' ''");
        assert_eq!(quoted(&["a && b"]), "a && b");
    }
}
