//! The pod that submits the job to the Ray cluster and prints its log. It is no member of the gang.

use protocol::control::LaunchOrder;
use protocol::workload::INTERACTIVE_MODE;
use serde_json::{Value, json};

use crate::kube::labels::ROLE;
use crate::runtime::layout::input::Layout;
use crate::runtime::layout::pod::affinity::keep_node;
use crate::runtime::objects::fields::{list, merge, push};

/// The role of the pod that submits the job and prints its log.
const SUBMITTER: &str = "submitter";
/// How often that pod is replaced. KubeRay fails the `RayJob` with the last one.
const SUBMITTER_RETRIES: u32 = 100;
/// CPU and memory of `ray job submit`. It is not a member of the gang, so the placement does not
/// include them.
const SUBMITTER_RESOURCES: (&str, &str) = ("200m", "512Mi");

/// Makes sure that the job is submitted only once: the submission gets an ID, which a replaced submitter looks for first.
pub(super) fn submit_once(order: &LaunchOrder, spec: &mut Value) {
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
}

/// Gives a `RayJob` a submitter, or adapts the one that its author wrote.
pub(super) fn set_submitter(layout: &Layout<'_>, spec: &mut Value) {
    let head = &spec["rayClusterSpec"]["headGroupSpec"]["template"];
    let image = head["spec"]["containers"][0]["image"].as_str().unwrap_or_default().to_owned();
    let template = &mut spec["submitterPodTemplate"];
    if template.is_null() {
        *template = default_template(layout, &image);
    }
    let chooses_nodes = !template["spec"]["affinity"].is_null() || !template["spec"]["nodeSelector"].is_null();

    merge(&mut template["metadata"]["labels"], layout.labels());
    template["metadata"]["labels"][ROLE] = json!(SUBMITTER);
    template["spec"]["restartPolicy"] = json!("Never");
    push(&mut template["spec"]["tolerations"], layout.tolerations(None));
    layout.apply_overlay_to_helper(template);
    layout.set_priority(template);
    if template["spec"]["containers"][0]["image"] == image.as_str() && !chooses_nodes {
        layout.set_architecture_of_head(template);
    }
    layout.avoid_cordoned_nodes(template);
    keep_node(template);

    // A written entrypoint is part of the submitter's command, so a task's variables are expanded there.
    if layout.order.task.is_some()
        && !layout.is_translated()
        && let Some(container @ Value::Object(_)) = template.pointer_mut("/spec/containers/0")
    {
        list(&mut container["env"]).splice(..0, layout.task_variables());
    }
}

fn default_template(layout: &Layout<'_>, image: &str) -> Value {
    let (cpu, memory) = SUBMITTER_RESOURCES;
    let mut container = json!({
        "name": "ray-job-submitter",
        "image": image,
        "resources": {"requests": {"cpu": cpu, "memory": memory}, "limits": {"cpu": cpu, "memory": memory}},
        "securityContext": layout.container_security(),
    });
    layout.set_pull_policy(&mut container);
    json!({"spec": {
        "automountServiceAccountToken": false,
        // It ignores SIGTERM, and has nothing to save.
        "terminationGracePeriodSeconds": 2,
        "securityContext": layout.pod_security(),
        "containers": [container],
    }})
}
