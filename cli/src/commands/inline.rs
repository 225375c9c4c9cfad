//! Workloads that are described on the command line: `submit --gpus 8 -- python train.py`. With a file, the same flags
//! override its fields.

use std::collections::BTreeMap;

use clap::ValueEnum;
use protocol::api::{API_VERSION, Metadata, WorkloadObject};
use protocol::data::DataKey;
use protocol::ids::{ClusterName, GroupName, Region, WorkloadName, Zone};
use protocol::pool::PoolPath;
use protocol::resources::{Cpu, Gpus, Memory, Money, Span};
use protocol::workload::{AwaitedOutcome, SpecChanges};
use protocol::workload::{
    BatchSpec, DataNeed, Dependency, GroupSpec, HeadSpec, Launcher, OnClusterLoss, PlacementSpec, RaySpec, SparkSpec,
    Spread, VolumeUse, WorkloadSpec,
};

use super::changes::Members;
use super::submit::name::NameArg;
use crate::args::Global;
use crate::exit::Failure;
use crate::manifest::{Entry, make_absolute};

/// A workload that is described by options.
#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Resources and placement")]
pub struct Inline {
    /// The framework: batch (plain processes), torch (batch for torchrun, Lightning and Accelerate), ray
    /// (the command is the driver of the job) or spark (the command is the application's file with its arguments) [default: batch]
    #[arg(long, value_enum, value_name = "FRAMEWORK", hide_possible_values = true)]
    pub(super) framework: Option<FrameworkArg>,
    #[command(flatten)]
    members: Members,
    /// A PersistentVolumeClaim that all members mount. Options follow another colon: ro, shared, subPath=FOLDER
    #[arg(long, value_name = "CLAIM:/PATH")]
    volume: Vec<VolumeUse>,
    /// The working directory of the command; with --code, a folder within the code [default: the current one]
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
    /// Workloads of the same namespace that must end first, with any outcome
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    after_any: Vec<WorkloadName>,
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
    /// Returns a workload with the command and default resources, and a name that the server completes.
    pub fn new_workload(&mut self, global: &Global) -> anyhow::Result<Entry> {
        let mut spec = default_spec(self.framework.take().unwrap_or(FrameworkArg::Batch));
        if spec.batch.is_some() {
            // Scripts pass the same flags for every framework.
            self.members.head_cpu = None;
            self.members.head_memory = None;
        }
        make_absolute(&mut spec.working_dir, &std::env::current_dir()?).map_err(Failure::input)?;
        let mut entry = Entry::from(WorkloadObject {
            api_version: API_VERSION.into(),
            kind: "Workload".into(),
            metadata: Metadata::named(WorkloadName::new("job")?, Some(global.namespace())),
            spec,
            status: None,
        });
        NameArg::of_command(&self.command).apply(&mut entry);
        Ok(entry)
    }

    /// Sets the fields that the flags name, after the code. The caller has to check the result.
    pub fn apply(&self, spec: &mut WorkloadSpec) -> anyhow::Result<()> {
        let command = Some(self.command.clone()).filter(|words| !words.is_empty());
        let changes = SpecChanges { command, ..self.members.changes() };
        changes.apply(spec).map_err(|error| Failure::input(format!("the flags don't suit the file: {error}")))?;
        replace(&mut spec.working_dir, &self.working_dir);
        if self.working_dir.is_some() && spec.code.is_none() {
            make_absolute(&mut spec.working_dir, &std::env::current_dir()?).map_err(Failure::input)?;
        }
        replace(&mut spec.pool, &self.pool);
        replace(&mut spec.expected_duration, &self.expected_duration);
        replace(&mut spec.checkpoint_interval, &self.checkpoint_interval);
        replace(&mut spec.idle_timeout, &self.idle_timeout);
        replace(&mut spec.ttl_after_finished, &self.ttl_after_finished);
        spec.priority = self.priority.unwrap_or(spec.priority);
        spec.retries.limit = self.retries.unwrap_or(spec.retries.limit);
        if self.failover_after.is_some() {
            spec.failover_after = self.failover_after;
            spec.on_cluster_loss = OnClusterLoss::Failover;
        }
        self.apply_placement(&mut spec.placement);
        self.add_inputs(spec);
        Ok(())
    }

    pub fn names_models(&self) -> bool {
        self.members.changes().gpu.is_some()
    }

    fn apply_placement(&self, placement: &mut PlacementSpec) {
        replace(&mut placement.clusters.require, &self.cluster);
        replace(&mut placement.clusters.prefer, &self.prefer_cluster);
        replace(&mut placement.clusters.avoid, &self.avoid_cluster);
        replace(&mut placement.regions.require, &self.region);
        replace(&mut placement.regions.prefer, &self.prefer_region);
        replace(&mut placement.zones.require, &self.zone);
        replace(&mut placement.zones.prefer, &self.prefer_zone);
        replace(&mut placement.topology.require, &self.within);
        replace(&mut placement.topology.prefer, &self.prefer_within);
        replace(&mut placement.topology.segment, &self.segment);
        replace(&mut placement.same_cluster_as, &self.same_cluster_as);
        replace(&mut placement.max_cost_per_hour, &self.max_cost_per_hour);
        placement.spread = self.spread.map_or(placement.spread, Spread::from);
        placement.pin |= self.pin;
    }

    /// Adds to a file's volumes, data and dependencies, because its program still needs its own.
    fn add_inputs(&self, spec: &mut WorkloadSpec) {
        spec.volumes.extend(self.volume.iter().cloned());
        spec.data.retain(|own| !self.data.contains(&own.data) && !self.require_data.contains(&own.data));
        for (keys, require) in [(&self.data, false), (&self.require_data, true)] {
            spec.data.extend(keys.iter().map(|data| DataNeed { data: data.clone(), require }));
        }
        spec.depends_on
            .retain(|own| !self.depends_on.contains(&own.workload) && !self.after_any.contains(&own.workload));
        for (names, outcome) in [(&self.depends_on, AwaitedOutcome::Success), (&self.after_any, AwaitedOutcome::Any)] {
            spec.depends_on.extend(names.iter().map(|name| Dependency { workload: name.clone(), outcome }));
        }
    }
}

/// Replaces a field, unless its flag is absent.
fn replace<T: Clone + Default + PartialEq>(field: &mut T, flag: &T) {
    if *flag != T::default() {
        field.clone_from(flag);
    }
}

/// Returns a specification with the default resources, and without a command.
fn default_spec(framework: FrameworkArg) -> WorkloadSpec {
    let head = HeadSpec { cpu: Cpu(1000), memory: Memory(2048) };
    let members = |name: &str| GroupSpec {
        name: GroupName::new(name).expect("a constant name is valid"),
        count: Some(1),
        min: None,
        max: None,
        cpu: Cpu(1000),
        memory: Memory(1024),
        gpus: Gpus(0),
        gpu: vec![],
    };
    let mut spec = WorkloadSpec::default();
    match framework {
        FrameworkArg::Batch | FrameworkArg::Torch => {
            let launcher = (framework == FrameworkArg::Torch).then_some(Launcher::Torch);
            spec.batch = Some(BatchSpec { command: vec![], image: None, groups: vec![members("workers")], launcher });
        }
        FrameworkArg::Ray => {
            let workers = vec![members("workers")];
            spec.ray = Some(Box::new(RaySpec { entrypoint: String::new(), image: None, head, workers, job: None }));
        }
        FrameworkArg::Spark => {
            spec.spark = Some(Box::new(SparkSpec {
                main: String::new(),
                class: None,
                arguments: vec![],
                image: None,
                conf: BTreeMap::new(),
                driver: head,
                executors: members("executors"),
            }));
        }
    }
    spec
}
