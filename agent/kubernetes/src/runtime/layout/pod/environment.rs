//! The variables of a member's containers.

use agent_runtime::guard::plan::MARK;
use agent_runtime::task;
use protocol::control::GroupPlacement;
use protocol::resources::Gpus;
use protocol::workload::GRACE_VARIABLE;
use serde_json::{Value, json};

use super::slot::PodSlot;
use crate::runtime::layout::input::Layout;
use crate::runtime::objects::fields::{field_variable, for_each_container, list, variable};

impl Layout<'_> {
    /// Sets the variables of all containers. Tidewater's and the workload's take precedence over a submitted template's.
    pub(crate) fn set_environment(&self, template: &mut Value, slot: &PodSlot) {
        let mut own = slot.env.clone();
        if self.is_translated() {
            // These are Tidewater's too, so the workload's must not replace them.
            own.append(list(&mut template["spec"]["containers"][0]["env"]));
        }
        let ours = self.environment(&slot.placement, own);
        for_each_container(template, |container| {
            let env = list(&mut container["env"]);
            env.retain(|variable| ours.iter().all(|own| own["name"] != variable["name"]));
            // A variable can only refer to those before it, and the template's may refer to ours.
            env.splice(..0, ours.iter().cloned());
        });
    }

    /// Returns the variables of every member of a group. Tidewater's own take precedence over the
    /// workload's.
    pub(crate) fn environment(&self, placement: &GroupPlacement, more: Vec<Value>) -> Vec<Value> {
        let pool = self.order.spec.pool.as_ref().map_or("default", |pool| pool.name().as_str());
        // Programs find their checkpoints by this name, so a Job keeps it when its indexes become tasks.
        let job = self.order.task.as_ref().filter(|task| task.is_job_index).map(|task| &task.parent);
        let workload = format!("{}/{}", self.order.key.namespace, job.unwrap_or(&self.order.key.name));
        let mut own = vec![
            variable(MARK, &self.order.attempt.to_string()),
            variable("TIDEWATER_WORKLOAD", &workload),
            variable("TIDEWATER_CLUSTER", self.settings.cluster.as_str()),
            variable("TIDEWATER_POOL", pool),
            variable("TIDEWATER_GROUP", placement.group.as_str()),
            variable(GRACE_VARIABLE, &(self.order.spec.grace_period_of(&placement.group).0 / 1000).to_string()),
            field_variable("TIDEWATER_NODE", "spec.nodeName"),
            // Without it, Python would delay the log.
            variable("PYTHONUNBUFFERED", "1"),
        ];
        let gpu_milli = placement.each.gpu_milli;
        if gpu_milli == 0 {
            // Images that are built for GPUs request all GPUs of the node, but a member without
            // GPUs must see none.
            own.push(variable("NVIDIA_VISIBLE_DEVICES", "void"));
        } else if gpu_milli < 1000 {
            own.push(variable("TIDEWATER_GPU_SHARE", &Gpus(gpu_milli).to_string()));
        }
        own.extend(self.token_variables());
        own.extend(self.task_variables());
        own.extend(more);
        let spec = &self.order.spec;
        let is_own = |name: &str| spec.is_rendezvous_variable(name) || own.iter().any(|own| own["name"] == name);

        // The workload's variables come first, because a variable can only refer to those before it.
        let mut env = vec![];
        for (name, value) in spec.env.iter().filter(|(name, _)| !is_own(name)) {
            env.push(variable(name, value));
        }
        for secret in &spec.secrets {
            if let Some(name) = &secret.env
                && let Some(key) = &secret.key
                && !is_own(name)
            {
                env.push(json!({"name": name, "valueFrom": {"secretKeyRef": {"name": secret.name, "key": key}}}));
            }
        }
        env.extend(own);
        env
    }

    /// Returns the variables that tell a task its index.
    pub(crate) fn task_variables(&self) -> impl Iterator<Item = Value> {
        task::variables(self.order).map(|(name, value)| variable(name, &value))
    }
}
