//! Keeps kubelets from restarting containers whose failures the coordinators retry.

use serde_json::{Value, json};

use crate::runtime::layout::input::Layout;
use crate::runtime::objects::fields::{map, remove};

impl Layout<'_> {
    /// Leaves restarts to the coordinator, except those that a Job's policy counts.
    pub(crate) fn limit_restarts(&self, template: &mut Value) {
        let restarts = self.gang.job.as_ref().is_some_and(|rules| rules.restarts_on_failure);
        map(&mut template["spec"])
            .insert("restartPolicy".to_owned(), json!(if restarts { "OnFailure" } else { "Never" }));
        if self.gang.job.is_none() {
            remove_restart_rules(template);
        }
    }
}

/// Removes the rules by which a kubelet would restart a failed container for ever. Sidecars stay sidecars.
fn remove_restart_rules(template: &mut Value) {
    for kind in ["initContainers", "containers"] {
        for container in template["spec"][kind].as_array_mut().into_iter().flatten() {
            if kind == "containers" || container["restartPolicy"] != "Always" {
                remove(container, &["restartPolicy", "restartPolicyRules"]);
            }
        }
    }
}
