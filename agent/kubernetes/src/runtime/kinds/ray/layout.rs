//! Lays out a `RayJob`. KubeRay creates the Ray cluster from it, and submits the job to that cluster.

use agent_runtime::DASHBOARD_TIME;
use protocol::control::{GroupPlacement, LaunchOrder};
use protocol::workload::Framework;
use serde_json::{Value, json};

use super::{RayJobHook, access, submitter, translate};
use crate::runtime::layout::draft::{Draft, Translation};
use crate::runtime::layout::error::ManifestError;
use crate::runtime::layout::gang::{Gang, GroupRole, MemberRole, elastic_minimum};
use crate::runtime::layout::hook::LayoutHook;
use crate::runtime::layout::input::{Layout, Naming};
use crate::runtime::layout::names::name;
use crate::runtime::layout::pod::slot::{DefaultCommand, PodSlot};
use crate::runtime::objects::fields::{merge, push, variable};
use crate::runtime::objects::kind::{Kind, Manifest};

/// The command that KubeRay runs in the containers. If somebody else is to run it, KubeRay puts it
/// into a variable.
const RAY_COMMAND: [&str; 3] = ["/bin/bash", "-c", "ulimit -n 65536; $KUBERAY_GEN_RAY_START_CMD"];

const HEAD_TEMPLATE: &str = "/spec/rayClusterSpec/headGroupSpec/template";
/// The name of a Ray cluster's own Service.
const HEAD_SERVICE: &str = "/spec/rayClusterSpec/headGroupSpec/headService/metadata/name";

/// KubeRay combines a container's command with Ray's, and a guard could start only one of them.
#[derive(Debug, thiserror::Error)]
#[error(
    "spec.onClusterLoss is failover, and the first container of {group} has a command of its own, which KubeRay combines \
     with Ray's; a guard can't start both: leave command and args out"
)]
struct CombinedCommand {
    group: String,
}

impl LayoutHook for RayJobHook {
    fn gang(&self, order: &LaunchOrder) -> Gang {
        Gang::new(order, |placement| match elastic_minimum(&order.spec, &placement.group) {
            _ if placement.group.as_str() == "head" => GroupRole::whole(MemberRole::Essential, placement),
            Some(needed) => GroupRole { role: MemberRole::Dispensable, needed },
            None => GroupRole::whole(MemberRole::Replaceable, placement),
        })
    }

    fn naming(&self, order: &LaunchOrder) -> Naming {
        let generated = name(order, "", Framework::Ray.kind().max_name_length as usize);
        Naming { fixed_names: &[HEAD_SERVICE], ..Naming::new(generated) }
    }

    fn translate(&self, layout: &Layout<'_>) -> Result<Translation, ManifestError> {
        translate::to_ray_job(layout)
    }

    fn edit_before_pods(&self, layout: &Layout<'_>, draft: &mut Draft) -> Result<Vec<PodSlot>, ManifestError> {
        // A new head would not know the job, which would then be submitted again.
        let mut annotations = json!({"ray.io/disable-provisioned-head-restart": "true"});
        if layout.order.spec.fence().is_some() || layout.order.spec.setup.is_some() {
            annotations["ray.io/overwrite-container-cmd"] = json!("true");
        }
        merge(&mut draft.object["metadata"]["annotations"], annotations);
        let spec = &mut draft.object["spec"];
        submitter::submit_once(layout.order, spec);
        submitter::set_submitter(layout, spec);
        let cluster = &mut spec["rayClusterSpec"];
        access::require_ray_token(layout, cluster);

        let head = layout.placement("head")?;
        check_command(layout, &cluster["headGroupSpec"]["template"], "headGroupSpec")?;
        let mut slots = vec![node_slot(layout, HEAD_TEMPLATE, head, format!("{}-head", draft.name))];
        for (index, workers) in cluster["workerGroupSpecs"].as_array_mut().into_iter().flatten().enumerate() {
            let Ok(placement) = layout.placement(workers["groupName"].as_str().unwrap_or_default()) else {
                // The group has no members.
                merge(workers, json!({"replicas": 0, "minReplicas": 0}));
                continue;
            };
            set_size(layout, workers, placement);
            check_command(layout, &workers["template"], placement.group.as_str())?;
            let pointer = format!("/spec/rayClusterSpec/workerGroupSpecs/{index}/template");
            slots.push(node_slot(layout, &pointer, placement, format!("{}-{index}", draft.name)));
        }
        Ok(slots)
    }

    fn edit_after_pods(&self, layout: &Layout<'_>, draft: &mut Draft) -> Result<(), ManifestError> {
        if let Some(head) = draft.object.pointer_mut(HEAD_TEMPLATE) {
            set_dashboard_timeout(head);
        }
        if layout.is_translated() {
            translate::use_entrypoint(layout, draft)?;
        }
        Ok(())
    }

    /// A mount without a volume is an error here, which the dry run should find.
    fn edit_sample(&self, _pod: &mut Value) {}

    fn derived_names(&self, _order: &LaunchOrder, main: &Manifest) -> Vec<(Kind, String)> {
        let mut names = vec![(Kind::Job, main.name.clone()), (Kind::Service, format!("{}-head-svc", main.name))];
        if let Some(Value::String(service)) = main.object.pointer(HEAD_SERVICE) {
            names.push((Kind::Service, service.clone()));
        }
        names
    }

    fn ingress_rules(&self, layout: &Layout<'_>) -> Option<Vec<Value>> {
        access::job_ingress(layout)
    }

    fn secret(&self, layout: &Layout<'_>) -> Option<Manifest> {
        access::ray_token_secret(layout)
    }
}

fn node_slot(layout: &Layout<'_>, pointer: &str, placement: &GroupPlacement, sample_name: String) -> PodSlot {
    PodSlot {
        default_command: DefaultCommand::Known(RAY_COMMAND.map(str::to_owned).into()),
        sample_name: Some(sample_name),
        // Ray's object store is in shared memory.
        needs_shared_memory: true,
        // Ray distributes a job's packages itself, so only its submitter needs them.
        needs_code: layout.order.spec.ray_job().is_none_or(|job| job.packages().is_empty()),
        ..PodSlot::new(pointer, placement)
    }
}

/// Gives a group of workers the members and GPUs of its placement.
fn set_size(layout: &Layout<'_>, workers: &mut Value, placement: &GroupPlacement) {
    let hosts = workers["numOfHosts"].as_u64().unwrap_or(1).max(1);
    let replicas = u64::from(placement.members()) / hosts;
    merge(workers, json!({"replicas": replicas, "minReplicas": replicas, "maxReplicas": replicas}));
    let claims_gpus = layout.claim(placement).is_some() || layout.order.spec.claims_gpus(&placement.group);
    if claims_gpus && workers["rayStartParams"]["num-gpus"].is_null() {
        // KubeRay does not count devices of claims.
        workers["rayStartParams"]["num-gpus"] = json!(placement.each.gpus().to_string());
    }
}

/// Rejects a container with a command of its own if the workload fails over.
fn check_command(layout: &Layout<'_>, template: &Value, group: &str) -> Result<(), ManifestError> {
    let container = &template["spec"]["containers"][0];
    if layout.order.spec.fence().is_some() && !(container["command"].is_null() && container["args"].is_null()) {
        return Err(ManifestError::Hook(CombinedCommand { group: group.to_owned() }.into()));
    }
    Ok(())
}

/// Gives Ray's dashboard more time to start than Ray's default of 30 s, unless the container sets
/// it. A head with one core may need longer. The dashboard would then never respond, and KubeRay
/// would never submit the job.
fn set_dashboard_timeout(head: &mut Value) {
    let env = &mut head["spec"]["containers"][0]["env"];
    let is_set = |name: &str| env.as_array().is_some_and(|env| env.iter().any(|variable| variable["name"] == name));
    let missing = DASHBOARD_TIME.into_iter().filter(|(name, _)| !is_set(name));
    let missing: Vec<Value> = missing.map(|(name, seconds)| variable(name, seconds)).collect();
    push(env, missing);
}
