//! Resource requests and scheduling constraints of pods, by Kubernetes' rules. Agents use them for
//! running pods and nodes, the coordinator to read manifests, so both get the same result.

pub mod cel;
mod facts;
mod facts_frame;
mod interner;
mod label_set;
mod labels;
mod names;
mod pod_requests;
mod pod_rules;
mod quantity;
mod scheduling;
mod strategic_merge;

pub use facts::{CountedResource, ForeignPod, NodeFacts, ObjectFacts, ObjectKey};
pub use facts_frame::{BadFacts, FactChange, FactsFrame, MAX_FOREIGN_PODS, MAX_OBJECTS};
pub use interner::Interner;
pub use label_set::{Label, LabelSet};
pub use labels::*;
pub use names::{is_dns_name, is_extended, is_label_key, is_label_value, is_other_accelerator};
pub use pod_requests::Takes;
pub use pod_rules::*;
pub use quantity::{BadQuantity, Quantity, Round};
pub use scheduling::{
    LabelOperator, LabelRequirement, Mismatch, NodeTraits, PodConstraints, Taint, Toleration, first_unmet,
};
pub use strategic_merge::{MergeRules, Repetitive, StrategicMerge, remove_nulls};

/// The resource by which NVIDIA's device plugin offers whole GPUs. GPU nodes often have a taint
/// with the same name.
pub const GPU: &str = "nvidia.com/gpu";
/// The resource of AWS's Elastic Fabric Adapter, whose traffic does not cross zones.
pub const EFA: &str = "vpc.amazonaws.com/efa";
/// The prefix of MIG resources, which is followed by the profile.
pub const SLICE: &str = "nvidia.com/mig-";
