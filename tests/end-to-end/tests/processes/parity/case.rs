//! A Job, and the script of what happens to its pods.

use std::fmt;

use serde_json::{Value, json};

use super::differences::Difference;
use crate::landing::objects::{GPU, merged, object};

pub const POOL: &str = "jobs";
/// The pod label by which the test knows a pod's Job, whatever that is called in the cluster.
pub const JOB_LABEL: &str = "example.org/job";
/// The node label that gives each case its own nodes on each side.
pub const NODES_LABEL: &str = "example.org/nodes";
/// The node label that puts a case's nodes into two racks in turn.
pub const RACK_LABEL: &str = "example.org/rack";

/// The exit codes that match the rules of [`exit_code_rule`] in all cases.
pub const IGNORED: i32 = 75;
pub const FAILS_JOB: i32 = 42;
pub const FAILS_INDEX: i32 = 43;

/// Where a Job is submitted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Side {
    Kubernetes,
    Tidewater,
}

impl Side {
    pub const BOTH: [Self; 2] = [Self::Kubernetes, Self::Tidewater];

    pub fn namespace(self) -> &'static str {
        match self {
            Self::Kubernetes => "direct",
            Self::Tidewater => "default",
        }
    }

    /// Returns the cluster in which its Jobs start.
    pub fn first_cluster(self) -> usize {
        usize::from(self == Self::Kubernetes)
    }
}

/// Each step waits for its precondition, so the order of events doesn't depend on the machine's speed. Pods run until
/// a step ends them. In a Job without indexes, any index means the oldest running pod.
#[derive(Debug, Clone)]
pub enum Step {
    /// The container of an index exits with a code.
    Exit(u32, i32),
    /// The same, while Tidewater's agents are down after a kill. At most once in a script.
    ExitUnseen(u32, i32),
    /// The pod of an index is evicted through the API.
    Evict(u32),
    /// The same, but it keeps running for long enough that its replacement could start.
    EvictSlowly(u32),
    /// Waits until exactly this many pods run, and the Job's status says so.
    Settle { running: u32, succeeded: u32 },
    /// Sets `spec.suspend`.
    SetSuspend(bool),
    /// Waits until the Job is suspended and has no pods.
    Suspended,
    /// Another Job runs from start to end on the same nodes.
    Run(Box<Case>),
    /// Waits until the Job is gone.
    Expire,
    /// On Tidewater, a Job of higher priority takes the node for a while.
    Preempt,
    /// On Tidewater, the workload is held and released.
    Hold,
    /// On Tidewater, the node is drained, and the only other one is in the second cluster. At most once in a script.
    Move,
}

#[derive(Clone)]
pub struct Case {
    pub name: String,
    pub job: Value,
    /// The Service in its file.
    pub service: Option<Value>,
    /// The number of its nodes, which have 8 GPUs each.
    pub nodes: u32,
    /// A side skips the remaining steps once its Job has ended.
    pub script: Vec<Step>,
    /// The difference that it demonstrates, with the fields of Tidewater's result that show it.
    pub demonstrates: Option<(Difference, Value)>,
}

impl Case {
    /// Makes a Job of one pod with one GPU.
    pub fn new(name: &str) -> Self {
        let template = json!({"metadata": {"labels": {JOB_LABEL: name}}, "spec": {"restartPolicy": "Never"}});
        let fields = json!({"metadata": {"labels": {"tidewater.dev/pool": POOL}}, "spec": {"template": template}});
        let job = object("batch/v1", "Job", name, fields);
        Self { name: name.to_owned(), job, service: None, nodes: 1, script: vec![], demonstrates: None }.gpus(1)
    }

    pub fn with(self, fields: Value) -> Self {
        Self { job: merged(self.job, fields), ..self }
    }

    pub fn spec(self, fields: Value) -> Self {
        self.with(json!({"spec": fields}))
    }

    pub fn pod(self, fields: Value) -> Self {
        self.spec(json!({"template": {"spec": fields}}))
    }

    pub fn gpus(self, gpus: u32) -> Self {
        let limits = json!({"cpu": "1", "memory": "4Gi", GPU: gpus.to_string()});
        self.pod(json!({"containers": [{"name": "main", "image": "trainer:1", "resources": {"limits": limits}}]}))
    }

    pub fn indexed(self, completions: u32, parallelism: u32) -> Self {
        self.spec(json!({"completionMode": "Indexed", "completions": completions, "parallelism": parallelism}))
    }

    pub fn failure_rules(self, rules: &[Value]) -> Self {
        self.spec(json!({"podFailurePolicy": {"rules": rules}}))
    }

    /// Adds a headless Service as the pods' subdomain.
    pub fn service(self, name: &str, selector: Value) -> Self {
        let spec = json!({"clusterIP": "None", "selector": selector, "ports": [{"port": 29500}]});
        let service = Some(object("v1", "Service", name, json!({"spec": spec})));
        Self { service, ..self.pod(json!({"subdomain": name})) }
    }

    /// Makes its pods ranks that communicate.
    pub fn ranks(self, count: u32) -> Self {
        let name = self.name.clone();
        self.indexed(count, count).service(&name, json!({"job-name": name}))
    }

    pub fn nodes(self, nodes: u32) -> Self {
        Self { nodes, ..self }
    }

    pub fn then(mut self, steps: impl IntoIterator<Item = Step>) -> Self {
        self.script.extend(steps);
        self
    }

    pub fn succeed(self, indexes: impl IntoIterator<Item = u32>) -> Self {
        self.then(indexes.into_iter().map(|index| Step::Exit(index, 0)))
    }

    pub fn settle(self, running: u32, succeeded: u32) -> Self {
        self.then([Step::Settle { running, succeeded }])
    }

    pub fn demonstrates(self, difference: Difference, result: Value) -> Self {
        Self { demonstrates: Some((difference, result)), ..self }
    }

    /// Returns the value of [`NODES_LABEL`] on its nodes.
    pub fn node_group(&self, side: Side) -> String {
        format!("{}-{}", side.namespace(), self.name)
    }
}

impl fmt::Debug for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "spec: {}\nscript: {:?}", self.job["spec"], self.script)
    }
}

pub fn exit_code_rule(action: &str, code: i32) -> Value {
    json!({"action": action, "onExitCodes": {"operator": "In", "values": [code]}})
}

pub fn disruption_rule(action: &str) -> Value {
    json!({"action": action, "onPodConditions": [{"type": "DisruptionTarget"}]})
}
