//! Lays out a `RayJob` that was handed in. It is submitted only once, like those of `spec.ray`.

use protocol::workload::INTERACTIVE_MODE;
use serde_json::{Value, json};

use super::super::super::kinds::{Kind, Manifest};
use super::super::super::labels::ROLE;
use super::super::error::ManifestError;
use super::super::fields::{list, merge, push, remove};
use super::super::guard::DefaultCommand;
use super::super::layout::{FrameworkObjects, Layout};
use super::super::nodes::keep_node;
use super::super::ray::{RAY_COMMAND, SUBMITTER, SUBMITTER_RETRIES, set_dashboard_timeout, submitter_template};

pub(super) fn objects(layout: &Layout<'_>, mut object: Value) -> Result<FrameworkObjects, ManifestError> {
    let order = layout.order;
    let job = layout.object_name();
    object["metadata"] = layout.native_metadata(&object, &job, layout.labels());
    let mut annotations = json!({"ray.io/disable-provisioned-head-restart": "true"});
    if order.spec.fence().is_some() {
        annotations["ray.io/overwrite-container-cmd"] = json!("true");
    }
    merge(&mut object["metadata"]["annotations"], annotations);
    let spec = &mut object["spec"];
    let has_job_id = spec["jobId"].as_str().is_some_and(|id| !id.is_empty());
    if spec["submissionMode"] != INTERACTIVE_MODE {
        let keeps_fields = order.spec.run_policy().is_some();
        // Another command might submit the job again under another ID.
        let has_own_command = !spec["submitterPodTemplate"]["spec"]["containers"][0]["command"].is_null();
        if !keeps_fields || spec["submitterConfig"]["backoffLimit"].is_null() {
            spec["submitterConfig"] = json!({"backoffLimit": if has_own_command { 0 } else { SUBMITTER_RETRIES }});
        }
        if !keeps_fields || !has_job_id {
            spec["jobId"] = json!(order.attempt.to_string());
        }
        spec["submissionMode"] = json!("K8sJobMode");
    } else if !has_job_id {
        // KubeRay follows the job that its user submits with this ID.
        spec["jobId"] = json!(order.key.name);
    }
    let cluster = &mut spec["rayClusterSpec"];
    layout.require_ray_token(cluster);
    let head = layout.placement("head")?;
    let template = &mut cluster["headGroupSpec"]["template"];
    let image = template["spec"]["containers"][0]["image"].as_str().unwrap_or_default().to_owned();
    check_command(layout, template, "headGroupSpec")?;
    layout.adapt_template(template, head, "head", DefaultCommand::Known(&RAY_COMMAND), vec![])?;
    set_dashboard_timeout(template);
    let mut samples = vec![layout.sample(&format!("{job}-head"), template)];
    for (index, worker) in cluster["workerGroupSpecs"].as_array_mut().into_iter().flatten().enumerate() {
        let group = worker["groupName"].as_str().unwrap_or_default().to_owned();
        let Ok(placement) = layout.placement(&group) else {
            // The group has no members.
            merge(worker, json!({"replicas": 0, "minReplicas": 0}));
            continue;
        };
        let hosts = worker["numOfHosts"].as_u64().unwrap_or(1).max(1);
        let replicas = u64::from(placement.members()) / hosts;
        merge(worker, json!({"replicas": replicas, "minReplicas": replicas, "maxReplicas": replicas}));
        let claims_gpus = layout.claim(placement).is_some() || order.spec.claims_gpus(&placement.group);
        if claims_gpus && worker["rayStartParams"]["num-gpus"].is_null() {
            // KubeRay does not count devices of claims.
            worker["rayStartParams"]["num-gpus"] = json!(placement.each.gpus().to_string());
        }
        let template = &mut worker["template"];
        check_command(layout, template, &group)?;
        layout.adapt_template(template, placement, &group, DefaultCommand::Known(&RAY_COMMAND), vec![])?;
        samples.push(layout.sample(&format!("{job}-{index}"), template));
    }
    match &mut spec["submitterPodTemplate"] {
        Value::Null => spec["submitterPodTemplate"] = submitter_template(layout, &image),
        own => {
            merge(&mut own["metadata"]["labels"], layout.labels());
            own["metadata"]["labels"][ROLE] = json!(SUBMITTER);
            own["spec"]["restartPolicy"] = json!("Never");
            push(&mut own["spec"]["tolerations"], layout.tolerations(None));
            keep_node(own);
            if own["spec"]["priorityClassName"].is_null() {
                layout.set_priority(own);
            }
            if own["spec"]["containers"][0]["image"] == image.as_str()
                && own["spec"]["affinity"].is_null()
                && own["spec"]["nodeSelector"].is_null()
            {
                layout.set_architecture_of_head(own);
            }
            layout.avoid_cordoned_nodes(own);
        }
    }
    if order.task.is_some()
        && let Some(submitter) = spec.pointer_mut("/submitterPodTemplate/spec/containers/0").filter(|c| c.is_object())
    {
        // The entrypoint is part of the submitter's command, so its variables are expanded there.
        list(&mut submitter["env"]).splice(..0, layout.task_variables());
    }
    remove(&mut object, &["status"]);
    Ok(FrameworkObjects { objects: vec![Manifest { kind: Kind::RayJob, name: job, object }], samples })
}

/// Rejects a container with a command of its own if the workload fails over: KubeRay combines that
/// command with Ray's, and a guard could start only one of them.
fn check_command(layout: &Layout<'_>, template: &Value, group: &str) -> Result<(), ManifestError> {
    let container = &template["spec"]["containers"][0];
    if layout.order.spec.fence().is_some() && !(container["command"].is_null() && container["args"].is_null()) {
        return Err(ManifestError::CombinedCommand { group: group.to_owned() });
    }
    Ok(())
}
