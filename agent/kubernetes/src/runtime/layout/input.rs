//! The input of the layout of an attempt's objects.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use protocol::control::{GroupPlacement, LaunchOrder};
use protocol::kinds::KindSpec;
use serde_json::{Value, json};

use super::error::ManifestError;
use super::gang::Gang;
use crate::runtime::records::launch_context::LaunchContext;
use crate::runtime::settings::KubernetesSettings;

/// The requirements of a namespace on its pods (Kubernetes' Pod Security Standards).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum PodSecurity {
    /// Containers run as their images define.
    #[default]
    Usual,
    /// The profile `restricted`: containers run without root and without capabilities.
    Restricted,
}

/// The substitutes of priority classes. `None` is the cluster's default.
pub type ClassSubstitutes = BTreeMap<String, Option<String>>;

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

/// Everything on which the objects of an attempt depend.
pub(crate) struct LayoutInput<'a> {
    pub order: &'a LaunchOrder,
    pub settings: &'a KubernetesSettings,
    pub launch: &'a LaunchContext,
    /// `None` if the cluster has no guards.
    pub guard: Option<&'a Guard>,
    pub rules: &'a NamespaceRules,
}

/// The rules for the name of an attempt's main object.
pub(crate) struct Naming {
    /// A name that is unique to the attempt.
    pub generated: String,
    /// False if the object gets that name even where the workload's is free.
    pub may_keep_name: bool,
    /// The labels in which pods have the object's name, beyond those of the definition.
    pub labels: &'static [&'static str],
    /// The JSON pointers of the fields that fix the names of other objects. A renamed object loses these fields.
    pub fixed_names: &'static [&'static str],
}

impl Naming {
    pub(crate) fn new(generated: String) -> Self {
        Self { generated, may_keep_name: true, labels: &[], fixed_names: &[] }
    }
}

/// A [`LayoutInput`] with what follows from the workload's kind.
pub(crate) struct Layout<'a> {
    pub order: &'a LaunchOrder,
    pub settings: &'a KubernetesSettings,
    pub launch: &'a LaunchContext,
    pub guard: Option<&'a Guard>,
    pub rules: &'a NamespaceRules,
    pub kind: &'a KindSpec,
    pub gang: Gang,
    pub naming: Naming,
}

impl<'a> Layout<'a> {
    pub(crate) fn new(input: LayoutInput<'a>, gang: Gang, naming: Naming) -> Result<Self, ManifestError> {
        let LayoutInput { order, settings, launch, guard, rules } = input;
        let framework = order.spec.framework()?;
        let kind = order.spec.defined_kind().unwrap_or(framework.kind());
        Ok(Self { order, settings, launch, guard, rules, kind, gang, naming })
    }

    /// Returns true if Tidewater writes the manifest, because the workload has none.
    pub(crate) fn is_translated(&self) -> bool {
        self.order.spec.manifest.is_none()
    }

    pub(crate) fn namespace(&self) -> &str {
        self.order.key.namespace.as_str()
    }

    pub(crate) fn placement(&self, group: &str) -> Result<&GroupPlacement, ManifestError> {
        let found = self.order.placement.iter().find(|placement| placement.group.as_str() == group);
        found.ok_or_else(|| ManifestError::NoPlacement(group.to_owned()))
    }

    /// Sets when the image of a container or application is pulled, if only the settings say so.
    pub(crate) fn set_pull_policy(&self, object: &mut Value) {
        if object["imagePullPolicy"].is_null()
            && let Some(policy) = self.settings.pull_policy
        {
            object["imagePullPolicy"] = json!(policy.as_str());
        }
    }
}
