//! The specification of a Ray, Spark or batch workload. It is read from YAML or JSON, validated
//! here, and stored in the log unchanged.

mod array;
mod array_option;
mod changes;
mod check;
mod clusters;
mod companions;
mod controls;
mod data_need;
mod dependency;
mod features;
mod gang;
mod grace;
mod indexes;
mod launcher;
mod models;
mod native;
mod object_name;
mod parameters;
mod placement;
mod program;
mod ray_job;
mod ray_version;
mod schedule;
mod secrets;
mod section;
mod tokens;
mod topology;
mod topology_annotations;
mod volumes;

use std::collections::BTreeMap;
use std::sync::Arc;

use record::Record;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ids::GroupName;
use crate::kubernetes::PodConstraints;
use crate::pool::PoolPath;
use crate::resources::{Cpu, Gpus, Memory, Resources, Span};
use crate::sku::Sku;

pub use array::{ArraySpec, MAX_TASKS, Task};
pub use array_option::BadArray;
pub use changes::{ChangeError, SpecChanges};
pub use clusters::ClusterSpec;
pub use companions::{
    CHANNEL_TEMPLATE, COMPUTE_DOMAIN_API, Companion, CompanionKind, MAX_COMPANION_BYTES, MAX_COMPANIONS,
    ONLY_CLUSTER_IP, companions_too_large, is_exposed,
};
pub use controls::Controls;
pub use data_need::DataNeed;
pub use dependency::{AwaitedOutcome, Dependency};
pub use features::{Feature, Features};
pub use grace::{GRACE_PERIOD, GRACE_VARIABLE, MAX_GRACE_PERIOD};
pub use indexes::{BadIndexes, IndexSet};
pub use launcher::{Launcher, Rendezvous, RendezvousValue, processes_per_member};
pub use native::{
    DEFAULT_REQUESTS_ANNOTATION, DefaultRequests, INTERACTIVE_MODE, MAIN_CONTAINER, MAX_NATIVE, MAX_POD_TEMPLATE,
    NativeGang, NativeManifest, POOL_LABEL, PRIORITY_ANNOTATION, PodTemplate, QUEUE_LABEL, RESTART_ANNOTATION, Restart,
    RunPolicy, SuccessRule, VALIDATE_ANNOTATION, field_path, is_native, memory_beside_heap, native_kind, pod_templates,
    priority_class_uses, spark_container, train_job, unchecked_workload_of, unknown_kind, visit_claim_templates,
    visit_config_maps, without_server, workload_in, workload_of,
};
pub use native::{Reference, References, SPARK_CONF_VOLUME, SPARK_SUBMIT_ANNOTATION};
pub use object_name::{BadObjectName, check_name_of_kind, check_object_name};
pub use parameters::{MAX_PARAMETER_BYTES, Parameters, is_variable_name};
pub use placement::{PlacementSpec, RegionSpec, Spot, Spread, Wanted, ZoneSpec};
pub use program::{Program, shell_line};
pub use ray_job::{MAX_RAY_ID, MAX_RAY_PACKAGES, RayJobSpec, is_ray_package};
pub use ray_version::RAY_WITH_TOKENS;
pub use schedule::{
    Concurrency, MAX_KEPT_RUNS, MAX_LIVE_RUNS, MAX_SCHEDULE_NAME, MIN_PERIOD, SCHEDULE_LABEL, SCHEDULED_KINDS,
    ScheduleSpec, ScheduledKind, Timetable,
};
pub use secrets::{MAX_SECRETS, SecretUse};
pub use tokens::{MAX_TOKEN_LIFE, MAX_TOKENS, MIN_TOKEN_LIFE, TOKEN_FILE, TOKEN_LIFE, TokenUse, token_variable};
pub use topology::{TopologyNeed, TopologySpec, confined_groups};
pub use volumes::{BadVolume, MAX_VOLUMES, VolumeUse, is_same_folder};

/// The largest number of members in a gang.
pub const MAX_MEMBERS: u32 = 100_000;
/// The largest number of groups in a gang.
pub const MAX_GROUPS: usize = 64;
/// The longest command, argument or environment value, in bytes.
pub const MAX_TEXT: usize = 64 * 1024;
/// The largest number of workloads that one can depend on.
pub const MAX_DEPENDENCIES: usize = 64;
/// The largest number of data locations that one can use.
pub const MAX_DATA: usize = 64;
/// The shortest idle timeout. A program that is loading its data uses no GPU for a while.
pub const MIN_IDLE_TIMEOUT: Span = Span(60_000);
/// The shortest time without a lease after which an attempt may end itself. It is longer than a
/// cluster's lease, so that a restart of the agent ends nothing.
pub const MIN_FAILOVER_AFTER: Span = Span(60_000);
/// The default of `failover_after`.
pub const FAILOVER_AFTER: Span = Span(300_000);

/// A workload's specification. Exactly one of `ray`, `spark`, `batch` and `manifest` is set.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, Record, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct WorkloadSpec {
    /// The resource pool: its name, or its path, such as `research/vision`. By default the owner's
    /// pool according to the ownership rules, else `default`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pool: Option<PoolPath>,
    /// The priority within its pool. Higher priorities go first.
    #[serde(default)]
    pub priority: i32,
    /// True if it may be preempted to free capacity; it is then queued again. A non-preemptible
    /// workload must fit its pool's reservation.
    #[serde(default, skip_serializing_if = "is_default")]
    pub preemptible: Preemptible,
    /// A Ray cluster, and the job that runs on it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ray: Option<Box<RaySpec>>,
    /// A Spark application.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spark: Option<Box<SparkSpec>>,
    /// Plain processes, each with a rank.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub batch: Option<BatchSpec>,
    /// The manifest of a Kubernetes object, such as a `Job`, a `PyTorchJob` or a `Deployment`. The object gets the
    /// workload's name and namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub manifest: Option<NativeManifest>,
    /// The constraints and preferences for its placement.
    #[serde(default, skip_serializing_if = "is_default")]
    pub placement: PlacementSpec,
    /// Data that it reads.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub data: Vec<DataNeed>,
    /// The policy for retries after a failure.
    #[serde(default, skip_serializing_if = "is_default")]
    pub retries: RetrySpec,
    /// Environment variables of every member.
    #[serde(default, deserialize_with = "crate::text::map_or_null", skip_serializing_if = "BTreeMap::is_empty")]
    pub env: BTreeMap<String, String>,
    /// The directory in which commands run, if the runtime can access the submitter's files. The
    /// process runtime can. With `code`, it is a relative path within the code.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub working_dir: Option<String>,
    /// Workloads in its namespace that must succeed, or only end, before it is placed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub depends_on: Vec<Dependency>,
    /// The expected run time. Workloads can be backfilled if they end before the waiting gang could
    /// start. A workload that takes longer is not ended for that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expected_duration: Option<Span>,
    /// The time between its checkpoints: the most work that it loses when it is preempted.
    /// Workloads that would lose the least are preempted first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checkpoint_interval: Option<Span>,
    /// The time after which it fails, without a retry, if all its GPUs were measured to be idle.
    /// Unmeasured GPUs never count as idle.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub idle_timeout: Option<Span>,
    /// The time for which its record is kept after its end. By default it is kept until somebody
    /// deletes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl_after_finished: Option<Span>,
    /// The reaction to a loss of contact with its cluster.
    #[serde(default, skip_serializing_if = "is_default")]
    pub on_cluster_loss: OnClusterLoss,
    /// With `failover`: the time for which an attempt continues without contact to the
    /// coordinators. By default 5 minutes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failover_after: Option<Span>,
    /// Secrets of its cluster that all its members get.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub secrets: Vec<SecretUse>,
    /// Identity tokens that all its members get as files.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tokens: Vec<TokenUse>,
    /// ConfigMaps and Services that `manifest` uses, and ResourceClaimTemplates that it or `podTemplate` uses.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[n(21, default, level = 3)]
    pub objects: Vec<Companion>,
    /// The time that its members have to save their work and exit when it is stopped. By default
    /// each member of a manifest has its `terminationGracePeriodSeconds`, and others have 30 seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[n(22, default, level = 4)]
    pub grace_period: Option<Span>,
    /// PersistentVolumeClaims of its cluster that all its members mount.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[n(23, default, critical, level = 7)]
    pub volumes: Vec<VolumeUse>,
    /// A Kubernetes pod template that is laid over the pods of all members. The container `main` stands for
    /// the member's own, and others run beside it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[n(24, default, critical, level = 7)]
    pub pod_template: Option<Box<PodTemplate>>,
    /// Makes it an array of independent tasks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[n(25, default, critical, level = 7)]
    pub array: Option<Box<ArraySpec>>,
    /// The longest time that its attempts may run in total; for each task of an array. Then it is stopped, and fails
    /// without a retry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[n(26, default, level = 7)]
    pub time_limit: Option<Span>,
    /// True to keep it in the queue. A running attempt is stopped. A schedule submits no new runs.
    #[serde(default, skip_serializing_if = "is_default")]
    #[n(27, default, level = 7)]
    pub hold: bool,
    /// Makes it a schedule, which submits the rest of this specification at regular times.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[n(28, default, critical, level = 7)]
    pub schedule: Option<Box<ScheduleSpec>>,
    /// The directory that is uploaded and becomes the working directory of all members: its path in a file for
    /// `tidewater submit`, and its digest (`sha256:…`) in the API.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[n(29, default, critical, level = 7)]
    pub code: Option<String>,
    /// A shell command that each member runs before its own command, such as `pip install -r requirements.txt`. The
    /// variables that it exports stay set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[n(30, default, critical, level = 8)]
    pub setup: Option<String>,
    /// True if the coordinator derived it for the tasks of a parent. It is neither stored nor sent.
    #[serde(skip)]
    #[n(skip)]
    pub is_of_task: bool,
}

/// The reaction to a loss of contact with a workload's cluster.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Record, JsonSchema,
)]
#[serde(rename_all = "lowercase")]
pub enum OnClusterLoss {
    /// The workload isn't started elsewhere, since its attempt may still be running.
    #[default]
    Wait,
    /// The attempt ends itself after a while without contact to the coordinators. Then the workload
    /// is started elsewhere.
    Failover,
}

/// Whether a running workload may be preempted to free capacity.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Record, JsonSchema,
)]
#[serde(from = "bool", into = "bool")]
pub enum Preemptible {
    /// It may be preempted, and is then queued again.
    #[default]
    Yes,
    /// It may not be preempted.
    No,
}

impl From<bool> for Preemptible {
    fn from(yes: bool) -> Self {
        if yes { Preemptible::Yes } else { Preemptible::No }
    }
}

impl From<Preemptible> for bool {
    fn from(preemptible: Preemptible) -> Self {
        preemptible == Preemptible::Yes
    }
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// A Ray cluster and its job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Record, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RaySpec {
    /// The shell command that Ray runs as the job's driver.
    pub entrypoint: String,
    /// The container image. The process runtime ignores it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,
    /// Ray's head node.
    pub head: HeadSpec,
    /// Ray's workers.
    #[serde(default)]
    pub workers: Vec<GroupSpec>,
    /// The job's runtime environment, metadata and resources in Ray.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[n(4, default, critical, level = 7)]
    pub job: Option<Box<RayJobSpec>>,
}

/// A Spark application: one driver and its executors.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Record, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct SparkSpec {
    /// The application: a Python file or a JAR.
    pub main: String,
    /// The main class of a JAR.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub class: Option<String>,
    /// The application's arguments.
    #[serde(default)]
    pub arguments: Vec<String>,
    /// The container image. The process runtime ignores it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,
    /// Spark properties, such as `spark.sql.shuffle.partitions`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub conf: BTreeMap<String, String>,
    /// The driver.
    pub driver: HeadSpec,
    /// The executors, which are all identical.
    pub executors: GroupSpec,
}

/// Processes that start together. Each is told its rank and the world size.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Record, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct BatchSpec {
    /// The program and its arguments. It is run without a shell.
    pub command: Vec<String>,
    /// The container image. The process runtime ignores it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,
    /// The groups of processes that run the command.
    pub groups: Vec<GroupSpec>,
    /// Set if the command itself starts a process for each GPU. Otherwise each member is one rank.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[n(3, default, critical, level = 7)]
    pub launcher: Option<Launcher>,
}

/// The resources of a single member: Ray's head or Spark's driver.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Record, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct HeadSpec {
    /// Cores.
    pub cpu: Cpu,
    /// Memory.
    pub memory: Memory,
}

/// A group of identical members.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Record, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct GroupSpec {
    /// The group's name, unique in its workload.
    #[serde(default = "default_group")]
    pub name: GroupName,
    /// The number of members. By default 1, unless `min` and `max` are set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub count: Option<u32>,
    /// The smallest number of members, used with `max` instead of `count`. This many start together
    /// and stay.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub min: Option<u32>,
    /// The largest number of members. Those above `min` are added while there is free capacity that
    /// nobody waits for, and are removed first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max: Option<u32>,
    /// Cores of each member.
    pub cpu: Cpu,
    /// Memory of each member.
    pub memory: Memory,
    /// GPUs of each member.
    #[serde(default, skip_serializing_if = "is_default")]
    pub gpus: Gpus,
    /// The accepted GPU models, best first. If empty, any whole GPU is accepted. MIG slices must be
    /// named.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub gpu: Vec<Sku>,
}

impl GroupSpec {
    /// Returns the number of members that start together.
    pub fn least(&self) -> u32 {
        self.min.or(self.count).unwrap_or(1)
    }

    /// Returns the largest number of members.
    pub fn most(&self) -> u32 {
        self.max.or(self.count).unwrap_or(1)
    }

    /// Returns true if the number of members can change.
    pub fn is_elastic(&self) -> bool {
        self.min.is_some() || self.max.is_some()
    }
}

fn default_group() -> GroupName {
    GroupName::new("workers").expect("a constant name is valid")
}

/// The policy for retries after a failure.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Record, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RetrySpec {
    /// The number of retries after the workload's own failures. Failures of the infrastructure
    /// don't count.
    #[serde(default)]
    pub limit: u32,
    /// The delay before the first retry. It doubles with each retry, up to an hour.
    #[serde(default = "default_backoff")]
    pub backoff: Span,
}

fn default_backoff() -> Span {
    Span(10_000)
}

impl Default for RetrySpec {
    fn default() -> Self {
        Self { limit: 0, backoff: default_backoff() }
    }
}

/// The runtime that a workload needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Record, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Framework {
    /// A Ray cluster with a job.
    Ray,
    /// A Spark application.
    Spark,
    /// Plain processes.
    Batch,
}

impl Framework {
    /// All frameworks.
    pub const ALL: [Self; 3] = [Self::Ray, Self::Spark, Self::Batch];
}

impl std::fmt::Display for Framework {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.pad(match self {
            Framework::Ray => "ray",
            Framework::Spark => "spark",
            Framework::Batch => "batch",
        })
    }
}

/// The needs of one group of a gang, independent of the framework.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Record)]
#[serde(rename_all = "camelCase")]
pub struct GroupNeed {
    /// The group: `head`, `driver`, `executors` or a name from the specification.
    pub name: GroupName,
    /// The number of members.
    pub count: u32,
    /// The resources of each member. A member never spans nodes.
    pub each: Resources,
    /// The accepted GPU models, best first. If empty, any whole GPU is accepted.
    pub skus: Vec<Sku>,
    /// Whether its members run on separate nodes.
    #[serde(default, skip_serializing_if = "is_default")]
    pub spread: Spread,
    /// The required and preferred zones of its members.
    #[serde(default, skip_serializing_if = "is_default")]
    pub zones: ZoneSpec,
    /// The demands of a manifest or a pod template on the nodes of its members.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[n(6, default, level = 3)]
    pub constraints: Option<Arc<PodConstraints>>,
    /// Its demands on the network, which it shares with the other [`confined_groups`]. They follow from the placement.
    #[serde(skip)]
    #[n(skip)]
    pub topology: Option<Arc<TopologyNeed>>,
}

impl GroupNeed {
    /// Returns true if it runs within certain domains or not at all.
    pub fn requires_domains(&self) -> bool {
        self.topology.as_ref().is_some_and(|need| need.is_required())
    }

    /// Returns true if it would rather have the first of its GPU models than the others.
    pub fn prefers_models(&self) -> bool {
        !self.skus.is_empty() && !self.constraints.as_ref().is_some_and(|constraints| constraints.has_equal_models)
    }

    /// Returns true if the group can use this GPU model. Without a list of models it accepts any
    /// whole GPU, but no MIG slice or other accelerator.
    pub fn accepts(&self, sku: &Sku) -> bool {
        if self.skus.is_empty() { sku.is_whole_gpu() } else { self.skus.contains(sku) }
    }
}

/// An error in a specification.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error, Record)]
#[error("{field}: {problem}")]
pub struct SpecError {
    /// The field's path, such as `spec.ray.workers[1].gpus`.
    pub field: String,
    /// A description of the error, and how to correct it.
    pub problem: String,
}

/// Returns true if a group is the single member that coordinates the others: Ray's head or Spark's
/// driver. Users can't give a group one of these names.
pub fn is_fixed(group: &GroupName) -> bool {
    matches!(group.as_str(), "head" | "driver")
}

impl WorkloadSpec {
    /// Returns the framework that it needs.
    ///
    /// # Errors
    /// Fails unless exactly one framework is set.
    pub fn framework(&self) -> Result<Framework, SpecError> {
        let bad = |problem: String| Err(SpecError { field: "spec".into(), problem });
        let set = [
            self.ray.as_ref().map(|_| "ray"),
            self.spark.as_ref().map(|_| "spark"),
            self.batch.as_ref().map(|_| "batch"),
            self.manifest.as_ref().map(|_| "manifest"),
        ];
        let mut names = set.into_iter().flatten();
        match ([names.next(), names.next()], &self.manifest) {
            // This is called for every evaluation of a cluster, so a manifest is only searched for
            // errors if it is known to have some.
            ([Some(_), None], Some(manifest)) => match manifest.gang() {
                Some(gang) => Ok(gang.framework),
                None => match manifest.problems_with(&self.objects).into_iter().next() {
                    Some(problem) => Err(problem),
                    None => bad("its manifest can't be read".into()),
                },
            },
            ([Some("ray"), None], _) => Ok(Framework::Ray),
            ([Some("spark"), None], _) => Ok(Framework::Spark),
            ([Some(_), None], _) => Ok(Framework::Batch),
            ([None, _], _) => bad("set one of ray, spark, batch and manifest".into()),
            _ => {
                let names: Vec<&str> = set.into_iter().flatten().collect();
                bad(format!("only one of ray, spark, batch and manifest may be set, not {}", names.join(" and ")))
            }
        }
    }

    /// Returns how long an attempt may run without contact to the coordinators before it ends
    /// itself. `None` if there is no limit.
    pub fn fence(&self) -> Option<Span> {
        let after = self.failover_after.unwrap_or(FAILOVER_AFTER);
        (self.on_cluster_loss == OnClusterLoss::Failover).then_some(after)
    }

    /// Returns the groups whose size can change, each with its smallest and largest number of
    /// members: Ray's workers, and the executors of a `SparkApplication`.
    pub fn elastic(&self) -> impl Iterator<Item = (&GroupName, u32, u32)> {
        let workers = self.ray.iter().flat_map(|ray| &ray.workers);
        let native = self.manifest.iter().filter_map(NativeManifest::gang).flat_map(|gang| {
            gang.groups.iter().filter_map(|g| Some((&g.name, g.count, *gang.max_members.get(&g.name)?)))
        });
        workers.filter(|g| g.least() < g.most()).map(|g| (&g.name, g.least(), g.most())).chain(native)
    }
}
