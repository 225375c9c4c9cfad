//! Builds the pod templates of all kinds. [`Layout::build_pod`] has the steps, and most files here have one of them.
//! A [`slot`] describes the template at hand. `layout::steps` adds [`own_containers`] afterwards.

pub(crate) mod affinity;
pub(crate) mod binding;
pub(crate) mod claims;
pub(crate) mod code;
mod environment;
pub(crate) mod grace;
pub(crate) mod guard;
pub(crate) mod labels;
pub(crate) mod overlay;
pub(super) mod own_containers;
pub(crate) mod priority;
pub(crate) mod resources;
mod restarts;
mod security;
mod setup;
pub(crate) mod slot;
pub(crate) mod tokens;
pub(crate) mod volumes;

use protocol::control::GroupPlacement;
use protocol::kubernetes::remove_nulls;
use serde_json::{Value, json};

use self::slot::PodSlot;
use super::error::ManifestError;
use super::input::Layout;
use crate::runtime::objects::fields::for_each_container;
use crate::runtime::objects::kind::{Kind, Manifest};

impl Layout<'_> {
    /// Turns a template into that of a group's members.
    pub(crate) fn build_pod(&self, template: &mut Value, slot: &PodSlot) -> Result<(), ManifestError> {
        let placement = &slot.placement;

        // Devices, variables and security settings of the containers.
        self.rename_devices(template, placement);
        self.yield_to_limit_range(template);
        self.set_environment(template, slot);
        self.apply_pod_security(template);
        for_each_container(template, |container| self.set_pull_policy(container));
        // Only for a Job, a RayJob and a SparkApplication: the pods of other kinds restart as their manifests say.
        if self.order.spec.defined_kind().is_none() {
            self.limit_restarts(template);
        }
        self.add_labels(template, placement.group.as_str());

        if self.is_translated() {
            // The workload's fields for what the author of a manifest writes into the template.
            self.apply_overlay(template, placement);
            self.mount_claims(template);
            self.mount_shared_memory(template, slot);
        } else {
            priority::note_replaced(template, &self.rules.priority_classes);
        }

        // How the pod gets to its node, and stays there.
        self.set_affinity(template, placement);
        affinity::keep_node(template);
        self.bind(template, placement);
        self.set_priority(template);
        self.set_scheduler(template);
        self.set_grace_period(template, placement);
        self.add_setup(template, slot)?;

        // Both orders mean the same. Each keeps the lists of volumes as earlier releases wrote them.
        if self.is_translated() {
            self.add_guards_and_code(template, slot)?;
            self.mount_credentials(template);
            remove_nulls(template);
        } else {
            self.mount_credentials(template);
            self.add_guards_and_code(template, slot)?;
        }
        Ok(())
    }

    fn add_guards_and_code(&self, template: &mut Value, slot: &PodSlot) -> Result<(), ManifestError> {
        self.add_guards(template, &slot.placement, &slot.default_command)?;
        if slot.needs_code {
            self.add_code(template, &slot.placement)?;
        }
        Ok(())
    }

    fn mount_credentials(&self, template: &mut Value) {
        self.mount_secrets(template);
        self.mount_tokens(template);
    }

    /// Returns the template that a translation writes for a group: one container, with safe defaults.
    pub(crate) fn plain_template(
        &self,
        placement: &GroupPlacement,
        container: &str,
        image: &str,
    ) -> Result<Value, ManifestError> {
        let main = json!({
            "name": container,
            "image": image,
            "resources": self.resources(placement)?,
            "securityContext": self.container_security(),
        });
        Ok(json!({"spec": {
            "automountServiceAccountToken": false,
            "enableServiceLinks": false,
            "securityContext": self.pod_security(),
            "containers": [main],
        }}))
    }

    /// Returns a pod as a controller will create it from a template.
    pub(crate) fn pod_from_template(&self, name: &str, template: &Value) -> Manifest {
        let mut object = json!({"apiVersion": "v1", "kind": "Pod"});
        object["metadata"] = template["metadata"].clone();
        object["metadata"]["name"] = json!(name);
        object["metadata"]["namespace"] = json!(self.namespace());
        object["spec"] = template["spec"].clone();
        Manifest { kind: Kind::Pod, name: name.to_owned(), object }
    }
}
