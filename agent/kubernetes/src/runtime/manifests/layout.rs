//! The input of the layout of an attempt's objects, and its result.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use protocol::control::{GroupPlacement, LaunchOrder};
use protocol::ids::GroupName;
use protocol::workload::Framework;
use serde_json::{Value, json};

use super::super::defined::Defined;
use super::super::gang::Gang;
use super::super::kinds::{Kind, Manifest};
use super::super::records::launch_context::{GangDevices, GangNodes, Isolation, SparkSubmitter};
use super::super::settings::KubernetesSettings;
use super::error::ManifestError;
use super::native::ClassSubstitutes;

/// The requirements of a namespace on its pods (Kubernetes' Pod Security Standards).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum PodSecurity {
    /// Containers run as their images define.
    #[default]
    Usual,
    /// The profile `restricted`: containers run without root and without capabilities.
    Restricted,
}

/// The rules of a namespace for its pods.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NamespaceRules {
    /// Its Pod Security Standard.
    pub security: PodSecurity,
    /// The resources for which its LimitRanges have default requests.
    pub defaulted: Vec<String>,
    /// The priority classes that the attempt may not use, with their substitutes.
    pub priority_classes: ClassSubstitutes,
}

impl From<PodSecurity> for NamespaceRules {
    fn from(security: PodSecurity) -> Self {
        Self { security, ..Self::default() }
    }
}

/// The data that an attempt's guards need.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Guard {
    /// An image that contains the guard.
    pub image: String,
    /// The address at which the agent listens for guards.
    pub address: SocketAddr,
    /// The key with which the guards authenticate.
    pub key: String,
}

/// All objects of an attempt.
#[derive(Debug, Clone, PartialEq)]
pub struct Manifests {
    /// The attempt's framework.
    pub framework: Framework,
    /// The roles of its groups.
    pub(in crate::runtime) gang: Gang,
    /// The namespace of all objects.
    pub namespace: String,
    /// True if a person wrote the main object.
    pub is_given: bool,
    /// True if each pod gets its planned node.
    pub follows_plan: bool,
    /// The placement, if its pods are not pinned only because the planner lacks some of their rules. Otherwise empty.
    pub unpinned: Vec<GroupPlacement>,
    /// The Secrets for the attempt's tokens, which are still empty. They are created first.
    pub tokens: Vec<Manifest>,
    /// The Secret with the token of its Ray cluster, if it has one.
    pub ray_token: Option<Manifest>,
    /// The objects that came with the main object. They are created before it.
    pub companions: Vec<Manifest>,
    /// The other objects, in the order in which they are created.
    pub objects: Vec<Manifest>,
    /// One pod of each sort that controllers will create, for dry runs.
    pub samples: Vec<Manifest>,
    /// The number of pods in each group of the complete gang.
    pub members: BTreeMap<GroupName, u32>,
    /// The number of guards in each pod of a group.
    pub guards: BTreeMap<GroupName, u32>,
    /// The service account of Spark's driver. `None` if it is the cluster's default.
    pub driver_account: Option<String>,
    /// The name of the driver's pod that the Spark operator creates.
    pub operator_driver: Option<String>,
    /// The UID of the submitted object once it exists, if its name is not unique to the attempt.
    pub uid: Option<String>,
    /// The definition of its kind, unless a framework follows the attempt.
    pub(in crate::runtime) defined: Option<Box<Defined>>,
}

impl Manifests {
    /// Drops what is only needed to create the objects. Thousands of attempts live at once, and an
    /// object takes tens of KiB.
    pub fn once_created(mut self) -> Self {
        self.companions = vec![];
        self.objects.iter_mut().for_each(|manifest| manifest.object = Value::Null);
        // Quotas are checked for executors, which Spark's driver creates later.
        if self.framework != Framework::Spark {
            self.samples = vec![];
        }
        self
    }

    /// Returns the objects whose status shows the attempt's progress. A pod among them is Spark's
    /// driver.
    pub fn owners(&self) -> impl Iterator<Item = &Manifest> {
        let root = self.root().map(|root| root.kind);
        self.objects
            .iter()
            .filter(move |m| m.kind == Kind::Pod || Kind::OWNERS.contains(&m.kind) || Some(m.kind) == root)
    }

    /// Returns the submitted object, if a definition describes its kind.
    pub fn root(&self) -> Option<&Manifest> {
        self.objects.last().filter(|_| self.defined.is_some())
    }

    /// Returns [`Self::uid`] if this is the submitted object.
    pub fn uid_of(&self, kind: Kind, name: &str) -> Option<&str> {
        self.uid.as_deref().filter(|_| self.owners().any(|owner| owner.kind == kind && owner.name == name))
    }

    /// Returns true for an object with the name of the submitted one and another UID.
    pub fn is_copy(&self, kind: Kind, name: &str, uid: Option<&str>) -> bool {
        self.uid_of(kind, name).zip(uid).is_some_and(|(own, found)| own != found)
    }

    /// Returns the pod of a Spark driver that the agent creates itself.
    pub fn driver(&self) -> Option<&Manifest> {
        self.objects.iter().find(|m| m.kind == Kind::Pod)
    }
}

/// The objects of one framework.
pub(super) struct FrameworkObjects {
    /// In the order in which they are created.
    pub objects: Vec<Manifest>,
    /// One pod of each sort that controllers will create.
    pub samples: Vec<Manifest>,
}

/// The input of the layout.
pub(super) struct Layout<'a> {
    pub order: &'a LaunchOrder,
    pub gang: Gang,
    pub follows_plan: bool,
    pub settings: &'a KubernetesSettings,
    pub spark_by: SparkSubmitter,
    pub devices: &'a GangDevices,
    pub nodes: &'a GangNodes,
    pub isolation: Option<&'a Isolation>,
    pub guard: Option<&'a Guard>,
    pub rules: &'a NamespaceRules,
    pub recorded_name: Option<&'a str>,
}

impl Layout<'_> {
    pub(super) fn namespace(&self) -> &str {
        self.order.key.namespace.as_str()
    }

    pub(super) fn placement(&self, group: &str) -> Result<&GroupPlacement, ManifestError> {
        let found = self.order.placement.iter().find(|placement| placement.group.as_str() == group);
        found.ok_or_else(|| ManifestError::NoPlacement(group.to_owned()))
    }

    /// Sets when the image of a container or application is pulled, if the settings say so.
    pub(super) fn set_pull_policy(&self, object: &mut Value) {
        if let Some(policy) = self.settings.pull_policy {
            object["imagePullPolicy"] = json!(policy.as_str());
        }
    }
}
