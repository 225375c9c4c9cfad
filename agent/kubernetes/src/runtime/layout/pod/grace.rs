//! Lets the pods of a member save their work when they are deleted: they get its grace period, and a
//! `preStop` hook that passes SIGTERM on to the job's own processes.

use std::sync::LazyLock;

use agent_runtime::guard::notice;
use protocol::control::GroupPlacement;
use protocol::workload::Framework;
use serde_json::{Value, json};

use crate::runtime::layout::input::Layout;

static HOOK: LazyLock<Value> = LazyLock::new(|| json!({"exec": {"command": ["sh", "-c", notice::script()]}}));

/// Programs that only work as process 1.
const INIT_SYSTEMS: [&str; 2] = ["init", "systemd"];

/// Converts a grace period to whole seconds. It is never 0, because then the pod's object would
/// disappear before its kubelet has ended the pod.
pub(crate) fn grace_seconds(grace_ms: u64) -> u32 {
    u32::try_from(grace_ms.div_ceil(1000)).unwrap_or(u32::MAX).max(1)
}

impl Layout<'_> {
    /// Sets the grace period of a group's pods, and adds the hook to containers that have none.
    pub(crate) fn set_grace_period(&self, template: &mut Value, placement: &GroupPlacement) {
        let workload = &self.order.spec;
        let spec = &mut template["spec"];
        if workload.stated_grace_period(&placement.group).is_some() || spec["terminationGracePeriodSeconds"].is_null() {
            spec["terminationGracePeriodSeconds"] = json!(grace_seconds(workload.grace_period_of(&placement.group).0));
        }
        // With `hostPID` a pod sees the processes of the whole machine, which the hook must never signal. Servers shut
        // down in their own order, often on a signal of their image's choice.
        if spec["hostPID"] == true || workload.is_serving() {
            return;
        }
        let is_unguarded_batch = workload.fence().is_none() && workload.framework() == Ok(Framework::Batch);
        if is_unguarded_batch && spec["shareProcessNamespace"].is_null() && may_have_an_init_process(spec) {
            // Process 1 ignores the signals that it does not handle. This way Kubernetes' own has that number.
            spec["shareProcessNamespace"] = json!(true);
        }
        for container in spec["containers"].as_array_mut().into_iter().flatten() {
            if container["lifecycle"]["preStop"].is_null() {
                container["lifecycle"]["preStop"] = HOOK.clone();
            }
        }
    }
}

/// Returns true if a pod has a single container, whose command is known not to need process number 1.
fn may_have_an_init_process(spec: &Value) -> bool {
    let has_sidecar = spec["initContainers"].as_array().into_iter().flatten().any(|c| c["restartPolicy"] == "Always");
    let Some([container]) = spec["containers"].as_array().map(Vec::as_slice) else { return false };
    let program = container["command"][0].as_str().and_then(|path| path.rsplit('/').next());
    !has_sidecar && program.is_some_and(|program| !INIT_SYSTEMS.contains(&program))
}
