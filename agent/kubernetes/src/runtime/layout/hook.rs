//! The points at which the code of a kind takes part in the layout.

use protocol::control::LaunchOrder;
use protocol::workload::WorkloadSpec;
use serde_json::Value;

use super::definition;
use super::draft::{Draft, Translation};
use super::error::ManifestError;
use super::gang::Gang;
use super::input::{Layout, Naming};
use super::names::name;
use super::pod::slot::PodSlot;
use crate::runtime::objects::kind::{Kind, Manifest};

/// A kind's part in the layout, in the order of the calls. Each default follows the kind's definition.
pub(crate) trait LayoutHook: Sync {
    /// Returns the roles of the members.
    fn gang(&self, order: &LaunchOrder) -> Gang {
        definition::gang(order)
    }

    /// Returns the rules for the name of the main object.
    fn naming(&self, order: &LaunchOrder) -> Naming {
        let max_length =
            order.spec.defined_kind().map_or(protocol::ids::MAX_NAME, |kind| kind.max_name_length as usize);
        Naming::new(name(order, "", max_length))
    }

    /// Writes the manifest that a workload without one stands for.
    fn translate(&self, _layout: &Layout<'_>) -> Result<Translation, ManifestError> {
        Err(ManifestError::NoManifest)
    }

    /// Edits the object's own fields, such as its counts, and returns the templates of its members.
    fn edit_before_pods(&self, layout: &Layout<'_>, draft: &mut Draft) -> Result<Vec<PodSlot>, ManifestError> {
        definition::find_pods(layout, draft)
    }

    /// Makes the edits that need the finished templates, or that must override them.
    fn edit_after_pods(&self, _layout: &Layout<'_>, _draft: &mut Draft) -> Result<(), ManifestError> {
        Ok(())
    }

    /// Makes a pod for a dry run valid without its controller's additions.
    fn edit_sample(&self, pod: &mut Value) {
        definition::remove_mounts_without_volume(pod);
    }

    /// Returns the objects to create for a finished draft. The main object comes last.
    fn objects(&self, layout: &Layout<'_>, draft: Draft) -> Result<Vec<Manifest>, ManifestError> {
        Ok(vec![draft.into_manifest(layout.kind)])
    }

    /// Returns true if settings of the kind's own keep the agent from choosing the nodes.
    fn leaves_nodes_to_scheduler(&self, _spec: &WorkloadSpec) -> bool {
        false
    }

    /// Returns the other names that the main object needs. Operators don't check who owns what they find under such a
    /// name: KubeRay would overwrite a Service, and the Spark operator would delete a pod.
    fn derived_names(&self, _order: &LaunchOrder, _main: &Manifest) -> Vec<(Kind, String)> {
        vec![]
    }

    /// Returns who may connect to the pods, or `None` if they need no NetworkPolicy.
    fn ingress_rules(&self, _layout: &Layout<'_>) -> Option<Vec<Value>> {
        None
    }

    /// Returns a Secret that the kind itself needs.
    fn secret(&self, _layout: &Layout<'_>) -> Option<Manifest> {
        None
    }
}
