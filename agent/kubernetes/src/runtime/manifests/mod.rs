//! Lays out the Kubernetes objects of a launch order. Pure: the same order gives the same objects,
//! byte for byte, so that an agent that was restarted knows what was created.

mod batch;
mod binding;
mod claims;
mod code;
mod error;
mod fields;
mod grace;
mod guard;
mod isolation;
mod layout;
mod names;
mod native;
mod nodes;
mod overlay;
mod own_containers;
mod pod;
mod ray;
mod resized_cluster;
mod revised;
mod spark;
#[cfg(test)]
mod tests;
mod tokens;
mod volumes;

use protocol::control::LaunchOrder;
use protocol::ids::GroupName;
use protocol::workload::Framework;

use super::gang::Gang;
use super::kinds::Manifest;
use super::labels::GROUP;
use super::records::launch_context::LaunchContext;
use super::settings::KubernetesSettings;
use layout::{FrameworkObjects, Layout};

pub(super) use binding::can_follow_plan;
pub use error::ManifestError;
pub(super) use grace::grace_seconds;
pub use layout::{Guard, Manifests, NamespaceRules, PodSecurity};
pub(super) use names::hash;
pub(super) use native::{
    ClassSubstitutes, generated_name, needed_names, preferred_name, priority_classes, revision_mark,
};
pub(super) use nodes::{PREFERRED, REQUIRED, keep_node, narrowed, node_term, toleration, without_nodes};
pub(super) use resized_cluster::{pods_named_for_deletion, resized_cluster};
pub(super) use revised::{revised, with_counts_of};
pub(super) use spark::{DRIVER_CONTAINER, deletes_executors};
pub(super) use tokens::{KEY as TOKEN_KEY, RAY_TOKEN, token_secret};

impl Manifests {
    /// Lays out an order. `guard` is `None` if the cluster has no guards.
    pub(in crate::runtime) fn of(
        order: &LaunchOrder,
        settings: &KubernetesSettings,
        launch_context: &LaunchContext,
        guard: Option<&Guard>,
        rules: impl Into<NamespaceRules>,
    ) -> Result<Self, ManifestError> {
        let LaunchContext { spark_by, gang_devices: devices, gang_nodes: nodes, isolation, .. } = launch_context;
        let (isolation, rules) = (isolation.as_ref(), rules.into());
        let follows_plan = launch_context.follows_plan;
        let layout = Layout {
            order,
            gang: Gang::of(order),
            follows_plan,
            settings,
            spark_by: *spark_by,
            devices,
            nodes,
            isolation,
            guard,
            rules: &rules,
            recorded_name: launch_context.object_name.as_deref(),
        };
        let framework = order.spec.framework()?;
        let FrameworkObjects { mut objects, mut samples } = match (&order.spec.manifest, framework) {
            (Some(manifest), _) => native::objects(&layout, framework, manifest),
            (None, Framework::Batch) => batch::objects(&layout),
            (None, Framework::Ray) => ray::objects(&layout),
            (None, Framework::Spark) => spark::objects(&layout),
        }?;
        if settings.lists_own_containers {
            for manifest in objects.iter_mut().chain(&mut samples) {
                own_containers::list_own_containers(&mut manifest.object);
            }
        }
        let group = |pod: &Manifest| GroupName::new(pod.object["metadata"]["labels"][GROUP].as_str()?).ok();
        let guards = samples.iter().filter_map(|pod| Some((group(pod)?, guard::count_guards(&pod.object))));
        let members = order.placement.iter().map(|placement| (placement.group.clone(), placement.members()));
        // A record does not say why its attempt is not pinned: 0.2.0 or other settings may have launched it.
        let is_unpinned =
            !follows_plan && binding::wants_planned_nodes(&order.spec, settings) && order.spec.has_unplanned_rules();
        Ok(Manifests {
            framework,
            gang: layout.gang.clone(),
            namespace: layout.namespace().to_owned(),
            follows_plan,
            unpinned: if is_unpinned { order.placement.clone() } else { vec![] },
            is_given: order.spec.manifest.is_some(),
            tokens: layout.token_secrets(),
            ray_token: layout.ray_token_secret(),
            companions: layout.companions(),
            operator_driver: objects.last().and_then(native::operator_driver),
            uid: None,
            defined: native::defined_of(&order.spec),
            objects: layout.claim_templates().chain(layout.network_policy(framework)).chain(objects).collect(),
            members: members.collect(),
            guards: guards.collect(),
            samples,
            driver_account: native::driver_account(&order.spec).or_else(|| overlay::service_account(&order.spec)),
        })
    }
}
