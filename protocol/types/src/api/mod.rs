//! Objects of the HTTP API, which follow Kubernetes' conventions.

mod audit;
mod capacity;
pub mod dashboard;
mod forecast;
pub mod history;
pub mod host;
mod log_frame;
mod metadata;
mod node_groups;
mod nodes;
mod provenance;
mod quarantine;
pub mod reasons;
mod rerun;
mod restore;
mod schedule;
mod submissions;
mod tasks;
mod upgrade;
mod upkeep;
mod whatif;

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::capacity::{DeviceState, NodeState, Sharing, Source};
use crate::ids::{AttemptId, AttemptNumber, ClusterName, LogIndex, NodeName, PoolName, Region, Zone};
use crate::resources::Resources;
use crate::sku::Sku;
use crate::workload::{Framework, WorkloadSpec};

pub use audit::AuditEvent;
pub use capacity::{CapacityAnswer, CapacityRow, GangFit};
pub use forecast::{Ended, Forecast};
pub use log_frame::{LOG_FRAMES, LogFrame};
pub use metadata::{ClientMetadata, MAX_METADATA, Metadata};
pub use node_groups::NodeGroupStatus;
pub use nodes::{FleetNode, NodeCondition, NodeConditionKind};
pub use provenance::COMMIT_ANNOTATION;
pub use quarantine::{NodeFailureStatus, QuarantineStatus};
pub use reasons::Explanation;
pub use rerun::{CopyRequest, FailedDependency, REPLACED_ANNOTATION};
pub use restore::{InDoubtWorkload, RestoreStatus, UnknownAttempt};
pub use schedule::{RunStatus, ScheduleStatus};
pub use submissions::{MAX_LIST_BYTES, MAX_LIST_ITEMS, SubmissionResult, SubmissionResults};
pub use tasks::{
    BadTaskState, CancelTasksRequest, CompletionsStatus, RerunRequest, RerunResult, TaskOf, TaskState, TaskSummary,
    TasksStatus,
};
pub use upgrade::{ReplicaRelease, UpgradeStatus};
pub use upkeep::{Retention, UpkeepWarning};
pub use whatif::{Changes, Edit, Fate, FateChange};

/// The API's group and version.
pub const API_VERSION: &str = "tidewater.dev/v1";

/// A workload in the API and in manifests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct WorkloadObject {
    /// `tidewater.dev/v1`.
    pub api_version: String,
    /// `Workload`.
    pub kind: String,
    /// Its metadata.
    pub metadata: Metadata,
    /// Its specification.
    pub spec: WorkloadSpec,
    /// Its state. Ignored in requests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub status: Option<WorkloadStatus>,
}

/// The state of a workload.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct WorkloadStatus {
    /// `Queued`, `Bound`, `Launching`, `Starting`, `Running`, `Draining`, `Unknown`, `Succeeded`,
    /// `Failed` or `Cancelled`.
    pub phase: String,
    /// The reason for the phase, in one sentence.
    pub message: String,
    /// The framework.
    pub framework: Framework,
    /// Its resource pool: the one in its specification, else that of its namespace.
    pub pool: PoolName,
    /// The resources of the whole gang. For a running elastic workload, those of its current
    /// members.
    pub resources: Resources,
    /// Its size, if that can change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size: Option<SizeStatus>,
    /// The position in the queue, from 1, while it is queued.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub place_in_queue: Option<u64>,
    /// The cluster of the last attempt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<ClusterName>,
    /// The region of the last attempt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<Region>,
    /// Attempts, oldest first.
    pub attempts: Vec<AttemptStatus>,
    /// The history of its phases, oldest first.
    pub timeline: Vec<MomentStatus>,
    /// The user who submitted it, if sign-in was enabled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub submitted_by: Option<String>,
    /// The progress of an array, or of a Job whose remaining indexes run as tasks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tasks: Option<TasksStatus>,
    /// Its array or Job, if it is a task.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub task_of: Option<TaskOf>,
    /// The progress of a Job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub completions: Option<CompletionsStatus>,
    /// The runs of a schedule.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule: Option<ScheduleStatus>,
    /// The kind of its manifest, such as `PyTorchJob`. Jobs, RayJobs and SparkApplications have their framework instead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// The state of a serving workload's live attempt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub serving: Option<ServingStatus>,
    /// The failed or cancelled workload that keeps it from starting, directly or through other dependencies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub blocked_by: Option<FailedDependency>,
}

/// The state of a workload that runs until it is deleted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ServingStatus {
    /// True if it can serve requests.
    pub ready: bool,
    /// The number of its pods that are ready.
    pub ready_pods: u32,
    /// The number of pods that its manifest asks for.
    pub desired_pods: u32,
    /// The addresses of the Services that select its pods. Those without an IP address are valid only in its cluster.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<String>,
}

/// The size of an elastic workload.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SizeStatus {
    /// The current number of members in its elastic groups, or 0 without a live attempt.
    pub members: u32,
    /// The smallest number of members.
    pub min: u32,
    /// The largest number of members.
    pub max: u32,
}

/// The state of an attempt.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AttemptStatus {
    /// Its ID.
    pub id: AttemptId,
    /// Its cluster.
    pub cluster: ClusterName,
    /// The nodes of its groups, such as `workers: 2 x H100 on gpu-1, gpu-2`.
    pub placement: Vec<String>,
    /// The latest state, as text.
    pub state: String,
    /// RFC 3339.
    pub bound_at: String,
    /// RFC 3339.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub running_at: Option<String>,
    /// RFC 3339.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended_at: Option<String>,
    /// The exit code, if there was one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exit_code: Option<i32>,
    /// What its cluster had to change, such as a name that was taken.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub notice: Option<String>,
    /// Its stop, if one was requested.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stop: Option<StopStatus>,
}

/// The stop of an attempt.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct StopStatus {
    /// The user, workload or rule that requested it, as text.
    pub requested_by: String,
    /// RFC 3339. The stop took until the attempt's `endedAt`.
    pub requested_at: String,
    /// The longest time that a member had to exit.
    pub grace_period: crate::resources::Span,
    /// True if a member had not exited by then, and was killed.
    pub killed: bool,
}

/// A change in a workload's history.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MomentStatus {
    /// RFC 3339, with milliseconds.
    pub at: String,
    /// The new phase.
    pub phase: String,
    /// The reason, in one sentence.
    pub message: String,
}

/// A cluster of the federation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClusterObject {
    /// `tidewater.dev/v1`.
    pub api_version: String,
    /// `Cluster`.
    pub kind: String,
    /// Its name and version.
    pub metadata: Metadata,
    /// Its state.
    pub status: ClusterStatus,
}

/// The state of a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClusterStatus {
    /// `Ready`, `Stale` (its capacity is too old for placements), `Cordoned`, `Draining` or
    /// `Drained` (by request), or `Lost` (no contact for the length of a lease).
    pub phase: String,
    /// Its region.
    pub region: Region,
    /// The frameworks that it can run.
    pub frameworks: Vec<Framework>,
    /// The kinds of manifests that it can run, such as `kubeflow.org/v1/pytorchjobs`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub kinds: Vec<String>,
    /// The number of nodes.
    pub nodes: usize,
    /// The number of GPUs by model and state.
    pub gpus: BTreeMap<Sku, GpuCounts>,
    /// All allocatable resources.
    pub total: Resources,
    /// The free resources.
    pub free: Resources,
    /// The age of the capacity data, in ms. `None` before the first frame.
    pub age_ms: Option<u64>,
    /// The number of live attempts in the cluster.
    pub running: usize,
    /// The agent's version, while it is connected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub agent_version: Option<String>,
    /// True if its jobs run as the agent's user, and can read each other's files and the agent's key.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub single_tenant: bool,
    /// When its agent's certificate expires, and what to do, if that is soon.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate_warning: Option<String>,
    /// What to do, if it lacks the admission policies that confine jobs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub policy_warning: Option<String>,
    /// The consequences and the remedy, if its agent's disk is nearly full.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_warning: Option<String>,
    /// How its agent reaches the replica that has answered, while it is connected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transport: Option<crate::control::Transport>,
    /// The cordon, if somebody set one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cordon: Option<CordonStatus>,
    /// Why some of its GPUs can't be used, or only by some jobs, and what to do.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub gpu_warnings: Vec<String>,
}

/// A cordon of a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CordonStatus {
    /// The time at which it was set (RFC 3339).
    pub since: String,
    /// Its author and the reason. May be empty.
    pub reason: String,
    /// A summary in one line, with the way to remove it.
    pub message: String,
    /// The progress of the drain, if the cluster is being drained.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drain: Option<DrainStatus>,
}

/// The progress of a drain. It is complete once the cluster has no attempts, including those that
/// end by themselves.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DrainStatus {
    /// The time at which it started (RFC 3339).
    pub since: String,
    /// True if non-preemptible workloads are ended too.
    pub force: bool,
    /// The largest number of attempts that may be ending at the same time. `None` if there is no
    /// limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_at_once: Option<u32>,
    /// The number of attempts that still have to be ended.
    pub to_end: u64,
    /// The number of attempts that are ending.
    pub ending: u64,
    /// The first non-preemptible workloads that the drain waits for.
    pub waits_for: Vec<String>,
    /// The number of non-preemptible workloads that the drain waits for.
    pub waits_for_count: u64,
    /// The first workloads that may still run in the cluster, although nobody can tell.
    pub unseen: Vec<String>,
    /// The number of workloads that may still run in the cluster, although nobody can tell.
    pub unseen_count: u64,
}

/// The body of `POST …/clusters/NAME/cordon`. An empty body means no reason.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct CordonRequest {
    /// The author and the reason. `None` keeps the current reason.
    pub reason: Option<String>,
}

/// The body of `POST …/clusters/NAME/drain`. An empty body means all defaults.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct DrainRequest {
    /// The author and the reason. `None` keeps the current reason.
    pub reason: Option<String>,
    /// True to end non-preemptible workloads too.
    pub force: bool,
    /// The largest number of attempts that may be ending at the same time. `None` for no limit.
    pub max_at_once: Option<u32>,
}

/// The number of GPUs of one model by state.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct GpuCounts {
    /// All GPUs.
    pub total: u64,
    /// GPUs that can be allocated.
    pub free: u64,
    /// GPUs that attempts hold.
    pub held: u64,
    /// GPUs whose memory is used by something that no attempt accounts for.
    pub ghosts: u64,
    /// GPUs that are out of service because of a fault.
    pub sick: u64,
    /// GPUs of pods that don't belong to Tidewater's attempts.
    #[serde(default)]
    pub foreign: u64,
}

/// A node and its devices, for pages and `-o json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NodeStatus {
    /// Its name.
    pub name: NodeName,
    /// Its model.
    pub sku: Option<Sku>,
    /// Its zone, if it is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<Zone>,
    /// Whether it accepts members.
    pub state: NodeState,
    /// Its taints, such as `sku=gpu:NoSchedule`. Only members that tolerate them are placed there.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub taints: Vec<String>,
    /// The condition by which its cloud reports a fault of its GPUs, such as `AcceleratedHardwareReady=False`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gpu_condition: Option<String>,
    /// Its quarantine, if different workloads failed there recently.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quarantine: Option<QuarantineStatus>,
    /// Its cordon, if an operator has set one in Tidewater. The progress of a drain is only in [`FleetNode`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cordon: Option<CordonStatus>,
    /// The source of its device data.
    pub source: Source,
    /// The sharing mode of its devices.
    #[serde(default)]
    pub sharing: Sharing,
    /// The state of each device.
    pub devices: Vec<DeviceStatus>,
    /// The free resources.
    pub free: Resources,
    /// All allocatable resources.
    pub total: Resources,
}

/// A GPU of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DeviceStatus {
    /// Its state.
    pub state: DeviceState,
    /// The activity in percent. `None` if it is unknown.
    pub activity_percent: Option<u8>,
    /// The used memory in MiB. `None` if it is unknown.
    pub memory_used_mib: Option<u32>,
}

/// A list of objects.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct List<T> {
    /// `tidewater.dev/v1`.
    pub api_version: String,
    /// `WorkloadList` and so on.
    pub kind: String,
    /// Its version and page.
    pub metadata: ListMetadata,
    /// The objects.
    pub items: Vec<T>,
}

impl<T> List<T> {
    /// Makes a complete list as of this version.
    pub fn new(kind: impl Into<String>, version: LogIndex, items: Vec<T>) -> Self {
        let metadata = ListMetadata { resource_version: version.to_string(), ..ListMetadata::default() };
        Self { api_version: API_VERSION.to_owned(), kind: kind.into(), metadata, items }
    }
}

/// The version of a list, and the position of the next page.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ListMetadata {
    /// The log index at which the list was made. A watch from here misses nothing. All pages have
    /// the value of the first one.
    pub resource_version: String,
    /// The token for the next page. `None` on the last one.
    #[serde(rename = "continue", default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
    /// The approximate number of items after this page, if it is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remaining_item_count: Option<u64>,
}

/// One line of a watch response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct WatchEvent<T> {
    /// `ADDED`, `MODIFIED`, `DELETED`, `BOOKMARK` or `ERROR`.
    #[serde(rename = "type")]
    pub kind: String,
    /// The object.
    pub object: T,
}

/// The body of `POST …/workloads/NAME/forget`. With it a user confirms that an attempt is gone that
/// the coordinator can't reach.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ForgetRequest {
    /// The number of the attempt. By default the last one.
    pub attempt: Option<AttemptNumber>,
    /// The author, or the evidence. Kept in the workload's history.
    pub reason: String,
}

/// The body of `POST /revocations`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RevocationRequest {
    /// The SPIFFE ID in the certificates, such as `spiffe://tidewater/cluster/eu-west-1`.
    pub identity: String,
}

/// The revoked certificates.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RevocationStatus {
    /// The revocations.
    pub revocations: Vec<Revocation>,
    /// The clusters that a forced revocation has locked out, and what they need.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

/// A revocation of all certificates that an identity had at one time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Revocation {
    /// The SPIFFE ID.
    pub identity: String,
    /// The time (RFC 3339). Certificates that were issued later are valid.
    pub revoked_at: String,
}

/// The result of a request, in the format of Kubernetes' `Status`. It is used for errors, and for
/// successes without an object to return.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Status {
    /// `v1`.
    pub api_version: String,
    /// `Status`.
    pub kind: String,
    /// `Failure` or `Success`.
    pub status: String,
    /// A description for people: what is wrong, where, and how to correct it.
    pub message: String,
    /// A reason for programs: `NotFound`, `AlreadyExists`, `Invalid`, `ServiceUnavailable`,
    /// `Expired`, …
    pub reason: String,
    /// The HTTP status code.
    pub code: u16,
}

impl Status {
    /// Makes a success response without an object.
    pub fn success(message: String) -> Self {
        Self {
            api_version: "v1".into(),
            kind: "Status".into(),
            status: "Success".into(),
            message,
            reason: String::new(),
            code: 200,
        }
    }
}
