//! Lays out Ray workloads: a `RayJob` of KubeRay, which creates the Ray cluster and submits the job
//! to it exactly once.
//!
//! It is submitted only once because the submission has the attempt's id, which a replaced submitter looks
//! for first, the `RayJob` is not retried, and a failed head is not replaced. The entrypoint is a file from a
//! config map, because the shells between a `RayJob` and its driver would each interpret it
//! differently. A job with `spec.ray.job` has a submitter of its own instead: see `ray_submitter.py`.

use agent_runtime::{DASHBOARD_TIME, ray_job, task};
use protocol::control::GroupPlacement;
use protocol::kubernetes::is_other_accelerator;
use protocol::workload::{Framework, RayJobSpec};
use serde_json::{Value, json};

use super::super::kinds::{Kind, Manifest};
use super::super::labels::ROLE;
use super::error::ManifestError;
use super::fields::{Access, Volume, push, variable};
use super::layout::{FrameworkObjects, Layout};
use super::names::name;
use super::nodes::keep_node;
use super::pod::Container;

/// The folder with the entrypoint in the head's pod.
const ENTRYPOINT_FOLDER: &str = "/etc/tidewater";
const ENTRYPOINT: &str = "entrypoint.sh";
/// The program that submits a job with `spec.ray.job`, and its input. They are beside the entrypoint.
const SUBMITTER_PROGRAM: &str = "ray_submitter.py";
const SUBMITTER_INPUT: &str = "job.json";
/// The role of the pod that submits the job and prints its log.
pub(super) const SUBMITTER: &str = "submitter";
/// How often that pod is replaced. KubeRay fails the `RayJob` with the last one.
pub(super) const SUBMITTER_RETRIES: u32 = 100;
/// The command that KubeRay runs in the containers. If somebody else is to run it, KubeRay puts it
/// into a variable.
pub(super) const RAY_COMMAND: [&str; 3] = ["/bin/bash", "-c", "ulimit -n 65536; $KUBERAY_GEN_RAY_START_CMD"];
/// CPU and memory of `ray job submit`. It is not a member of the gang, so the placement does not
/// include them.
const SUBMITTER_RESOURCES: (&str, &str) = ("200m", "512Mi");

/// Lays out the workload's `RayJob` and entrypoint.
pub(super) fn objects(layout: &Layout<'_>) -> Result<FrameworkObjects, ManifestError> {
    let order = layout.order;
    let spec = order.spec.ray.as_ref().ok_or_else(|| ManifestError::NoPlacement("ray".into()))?;
    let image = spec.image.as_deref().ok_or(ManifestError::NoImage { field: "spec.ray.image" })?;
    let job = name(order, "", Framework::Ray.kind().max_name_length as usize);
    let head = layout.placement("head")?;
    let mut template = layout.template(head, Container::of_image("ray-head", image, "head", &RAY_COMMAND))?;
    mount_entrypoint(&mut template, &job);
    set_dashboard_timeout(&mut template);
    let mut samples = vec![layout.sample(&format!("{job}-head"), &template)];
    let mut head_parameters = start_parameters(layout, head);
    head_parameters["dashboard-host"] = json!("0.0.0.0");
    let mut workers = vec![];
    for placement in order.placement.iter().filter(|placement| placement.group != head.group) {
        let group = placement.group.as_str();
        let template = layout.template(placement, Container::of_image("ray-worker", image, group, &RAY_COMMAND))?;
        samples.push(layout.sample(&format!("{job}-{}", workers.len()), &template));
        let members = placement.members();
        workers.push(json!({
            "groupName": group,
            "replicas": members,
            "minReplicas": members,
            "maxReplicas": members,
            "rayStartParams": start_parameters(layout, placement),
            "template": template,
        }));
    }
    let command = task::expand(order, &spec.entrypoint);
    let mut entrypoint = json!({
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": layout.metadata(&job, layout.labels()),
        "immutable": true,
        "data": {ENTRYPOINT: format!("{command}\n")},
    });
    let mut submitter = submitter_template(layout, image);
    if let Some(options) = &spec.job {
        let mut request = options.request();
        request.insert("entrypoint".into(), command.into());
        let input = json!({"request": request, "packages": options.packages()});
        entrypoint["data"][SUBMITTER_INPUT] = json!(input.to_string());
        entrypoint["data"][SUBMITTER_PROGRAM] = json!(include_str!("ray_submitter.py"));
        mount_entrypoint(&mut submitter, &job);
        use_own_submitter(layout, &mut submitter, options, head)?;
    }
    let mut metadata = layout.metadata(&job, layout.labels());
    metadata["annotations"] = json!({"ray.io/disable-provisioned-head-restart": "true"});
    if order.spec.fence().is_some() {
        metadata["annotations"]["ray.io/overwrite-container-cmd"] = json!("true");
    }
    let mut cluster = json!({
        "enableInTreeAutoscaling": false,
        "headGroupSpec": {"rayStartParams": head_parameters, "template": template},
        "workerGroupSpecs": workers,
    });
    layout.require_ray_token(&mut cluster);
    let object = json!({
        "apiVersion": "ray.io/v1",
        "kind": "RayJob",
        "metadata": metadata,
        "spec": {
            "entrypoint": format!("sh {ENTRYPOINT_FOLDER}/{ENTRYPOINT}"),
            "jobId": order.attempt.to_string(),
            "submissionMode": "K8sJobMode",
            "submitterConfig": {"backoffLimit": SUBMITTER_RETRIES},
            "backoffLimit": 0,
            "shutdownAfterJobFinishes": true,
            "submitterPodTemplate": submitter,
            "rayClusterSpec": cluster,
        },
    });
    let objects = vec![
        Manifest { kind: Kind::ConfigMap, name: job.clone(), object: entrypoint },
        Manifest { kind: Kind::RayJob, name: job, object },
    ];
    Ok(FrameworkObjects { objects, samples })
}

fn mount_entrypoint(template: &mut Value, config_map: &str) {
    let source = json!({"configMap": {"name": config_map}});
    Volume { name: "entrypoint", source, path: ENTRYPOINT_FOLDER, access: Access::Read }.mount(template);
}

/// Replaces KubeRay's command in the submitter's pod, and gives that the job's packages.
fn use_own_submitter(
    layout: &Layout<'_>,
    template: &mut Value,
    job: &RayJobSpec,
    head: &GroupPlacement,
) -> Result<(), ManifestError> {
    let [program, input] = [SUBMITTER_PROGRAM, SUBMITTER_INPUT].map(|file| format!("{ENTRYPOINT_FOLDER}/{file}"));
    template["spec"]["containers"][0]["command"] = json!(["python3", program, input]);
    if !job.packages().is_empty() {
        layout.fetch_code(template, head)?;
        // With the head's resources, the pod might not fit beside the gang.
        template["spec"]["initContainers"][0]["resources"] = template["spec"]["containers"][0]["resources"].clone();
    }
    Ok(())
}

/// Gives Ray's dashboard more time to start than Ray's default of 30 s, unless the container sets
/// it. A head with one core may need longer. The dashboard would then never respond, and KubeRay
/// would never submit the job.
pub(super) fn set_dashboard_timeout(head: &mut Value) {
    let env = &mut head["spec"]["containers"][0]["env"];
    let is_set = |name: &str| env.as_array().is_some_and(|env| env.iter().any(|variable| variable["name"] == name));
    let missing = DASHBOARD_TIME.into_iter().filter(|(name, _)| !is_set(name));
    let missing: Vec<Value> = missing.map(|(name, seconds)| variable(name, seconds)).collect();
    push(env, missing);
}

/// Returns the parameters of `ray start`. Ray knows whole cores only. KubeRay recognizes whole GPUs
/// by itself, but not slices, shares and claims.
fn start_parameters(layout: &Layout<'_>, placement: &GroupPlacement) -> Value {
    let mut parameters = json!({"num-cpus": layout.main_resources(placement).cpu_milli.div_ceil(1000).to_string()});
    if layout.devices.get(&placement.group).is_some_and(|devices| !is_other_accelerator(&devices.resource)) {
        parameters["num-gpus"] = json!(placement.each.gpus().to_string());
    }
    let resources = ray_job::custom_resources(&layout.order.spec);
    if !resources.is_empty() {
        // KubeRay puts it into a shell's command as it is.
        parameters["resources"] = json!(format!("'{}'", Value::from(resources)));
    }
    parameters
}

/// Returns the template of the pod that submits the job.
pub(super) fn submitter_template(layout: &Layout<'_>, image: &str) -> Value {
    let mut metadata = json!({"labels": layout.labels()});
    metadata["labels"][ROLE] = json!(SUBMITTER);
    let (cpu, memory) = SUBMITTER_RESOURCES;
    let mut container = json!({
        "name": "ray-job-submitter",
        "image": image,
        "resources": {"requests": {"cpu": cpu, "memory": memory}, "limits": {"cpu": cpu, "memory": memory}},
        "securityContext": layout.container_security(),
    });
    layout.set_pull_policy(&mut container);
    let mut template = json!({
        "metadata": metadata,
        "spec": {
            "restartPolicy": "Never",
            "automountServiceAccountToken": false,
            // It ignores SIGTERM, and has nothing to save.
            "terminationGracePeriodSeconds": 2,
            "securityContext": layout.pod_security(),
            "tolerations": layout.tolerations(None),
            "containers": [container],
        },
    });
    layout.apply_overlay_to_helper(&mut template);
    layout.set_priority(&mut template);
    layout.set_architecture_of_head(&mut template);
    layout.avoid_cordoned_nodes(&mut template);
    keep_node(&mut template);
    template
}
