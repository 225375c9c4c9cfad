//! Kinds of jobs, described as data: where a kind keeps its pod templates and counts, what is edited at launch, and how
//! its status reads.
//!
//! The built-in definitions are the files in `definitions/`. Administrators add others as `WorkloadKind` objects.
//! A workload stores the definition that admitted it, so a later change of that definition never affects it.

mod catalog;
mod check;
mod edits;
mod groups;
mod json;
mod objects;
mod pointer;
mod rules;
mod status;
#[cfg(test)]
mod tests;

use record::Record;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

pub use catalog::{Catalog, built_in, built_in_kind, kind_of};
pub use check::{MAX_DEFINITION, is_custom_group};
pub use edits::{FieldRule, Finding};
pub use groups::{FoundGroup, GroupRule, container_lists};
pub use json::Json;
pub use objects::{KindObject, RUNTIME_API, RUNTIME_KIND, RuntimeObject, RuntimeSpec, WORKLOAD_KIND};
pub(crate) use pointer::unescape;
pub use pointer::{Pointer, remove_at, set_at};
pub use rules::{Count, Predicate};
pub use status::StatusRules;

use crate::ids::MAX_NAME;
use crate::workload::Framework;

/// The definition of a kind. Fields of its objects are named by JSON pointers, in which `*` stands for every entry of
/// a list or a map.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Record, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct KindSpec {
    /// The `apiVersion` of its objects, such as `batch.volcano.sh/v1alpha1`.
    pub api_version: String,
    /// The `kind` of its objects.
    pub kind: String,
    /// Its name in URLs and in RBAC rules.
    pub plural: String,
    /// Its short names for kubectl.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub short_names: Vec<String>,
    /// The name of its operator, for messages.
    pub operator: String,
    /// The longest name with which its operator can create pods.
    #[serde(default = "longest_name")]
    pub max_name_length: u32,
    /// True if Services or hosts are named after its objects, whose names then can't have dots or begin with a digit.
    #[serde(default, skip_serializing_if = "is_false")]
    pub names_hosts: bool,
    /// Its pod templates.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<GroupRule>,
    /// The kinds between its objects and their pods in the chain of owners.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub children: Vec<KindName>,
    /// The labels in which the operator gives each pod the name of its object. Services that select them come along.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub name_labels: Vec<String>,
    /// The fields that are changed at launch, or whose authors get a warning or an error.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub fields: Vec<FieldRule>,
    /// How its status reads.
    #[serde(default)]
    pub status: StatusRules,
    /// Set if it runs until it is deleted. Its objects can then be changed while they run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub serving: Option<ServingRules>,
    /// The field that suspends an object. It holds the workload instead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub suspend: Option<Pointer>,
    /// The field with the seconds for which a finished object is kept. It applies to the workload instead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl: Option<Pointer>,
    /// If one of these holds, the operator creates volume claims for the pods. The workload then stays in its cluster.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub creates_volumes: Vec<Predicate>,
    /// If one of these holds, the operator adds scheduling rules to the pods. The cluster's scheduler then has the last
    /// word on their nodes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub constrains_pods: Vec<Predicate>,
    /// The fields with the types of the Services that the operator creates.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub service_types: Vec<Pointer>,
    /// The fields outside pod templates that name a priority class.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub priority_classes: Vec<Pointer>,
    /// The fields outside pod templates that hand the choice of nodes to another scheduler.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub schedulers: Vec<Pointer>,
    /// The columns of `kubectl get`, between the name and the age.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub columns: Vec<KindColumn>,
    /// The code that does what data can't express. Only built-in kinds have one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hook: Option<Hook>,
}

/// The names of a kind in Kubernetes' API.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Record, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct KindName {
    /// Its group and version, such as `apps/v1`.
    pub api_version: String,
    /// Its name, such as `ReplicaSet`.
    pub kind: String,
    /// Its name in URLs, such as `replicasets`.
    pub plural: String,
}

/// The rules of a kind that runs until it is deleted.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, Record, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ServingRules {
    /// The field that `kubectl scale` sets.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replicas: Option<Pointer>,
    /// The fields that its cluster would refuse to change.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub immutable: Vec<Pointer>,
}

/// A column of `kubectl get`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Record, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct KindColumn {
    /// Its heading.
    pub name: String,
    /// The field that it shows. Without one, it shows the workload's phase.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub field: Option<Pointer>,
    /// True if the field is a number, which is 0 if it is missing.
    #[serde(default, skip_serializing_if = "is_false")]
    pub number: bool,
    /// True if only `-o wide` shows it.
    #[serde(default, skip_serializing_if = "is_false")]
    pub wide: bool,
}

/// Code for a built-in kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Record, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[n(name = "KindHook")]
pub enum Hook {
    /// Counts a Job's retries and completions across attempts.
    Job,
    /// Submits a Ray job exactly once, and resizes its cluster.
    RayJob,
    /// Derives the pods of a Spark application from its properties.
    Spark,
    /// Takes the pods from the runtime that a TrainJob names.
    TrainJob,
    /// Keeps other namespaces out of a Ray cluster, and opens its dashboard.
    RayCluster,
}

fn longest_name() -> u32 {
    MAX_NAME as u32
}

fn is_false(value: &bool) -> bool {
    !value
}

/// Returns the API group of an `apiVersion`, which is empty for the core group.
pub fn group_of(api_version: &str) -> &str {
    api_version.split_once('/').map_or("", |(group, _)| group)
}

impl KindSpec {
    /// Returns the name of its definition, which is that of its CRD: `PLURAL.GROUP`.
    pub fn name(&self) -> String {
        [&self.plural, group_of(&self.api_version)].join(".").trim_end_matches('.').to_owned()
    }

    /// Returns its names in Kubernetes' API.
    pub fn names(&self) -> KindName {
        KindName { api_version: self.api_version.clone(), kind: self.kind.clone(), plural: self.plural.clone() }
    }

    /// Returns the text by which a cluster announces that it serves this kind.
    pub fn resource(&self) -> String {
        format!("{}/{}", self.api_version, self.plural)
    }

    /// Returns true if an object has this `apiVersion` and `kind`.
    pub fn matches(&self, object: &Value) -> bool {
        object["apiVersion"] == *self.api_version && object["kind"] == *self.kind
    }

    /// Returns true if each of its objects is a pod.
    pub fn is_pod(&self) -> bool {
        self.api_version == "v1" && self.kind == "Pod"
    }

    /// Returns the built-in definition that describes its pods, if that is not its own.
    pub fn of_pods(&self) -> &KindSpec {
        (self.hook == Some(Hook::TrainJob)).then(|| built_in_kind("JobSet")).flatten().map_or(self, |kind| kind)
    }

    /// Returns the texts in these fields of an object, each with its JSON pointer.
    pub fn texts<'v>(fields: &[Pointer], object: &'v Value) -> Vec<(String, &'v str)> {
        let found = fields.iter().flat_map(|field| field.expand(object, ""));
        found.filter_map(|pointer| object.pointer(&pointer)?.as_str().map(|text| (pointer, text))).collect()
    }
}

impl Hook {
    /// Returns the framework whose code reads, launches and follows the objects. `None` if their definition does.
    pub fn framework(self) -> Option<Framework> {
        match self {
            Hook::Job => Some(Framework::Batch),
            Hook::RayJob => Some(Framework::Ray),
            Hook::Spark => Some(Framework::Spark),
            Hook::TrainJob | Hook::RayCluster => None,
        }
    }
}

impl Framework {
    /// Returns the definition of the objects as which it runs in Kubernetes.
    pub fn kind(self) -> &'static KindSpec {
        let found = built_in().iter().find(|kind| kind.hook.and_then(Hook::framework) == Some(self));
        found.expect("each framework has a built-in definition")
    }
}
