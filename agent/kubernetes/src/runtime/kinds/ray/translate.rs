//! Translates `spec.ray` into a `RayJob`.
//!
//! The entrypoint is a file from a config map, because the shells between a `RayJob` and its driver would each interpret
//! it differently. A job with `spec.ray.job` has a submitter of its own instead: see `ray_submitter.py`.

use agent_runtime::{ray_job, task};
use protocol::control::GroupPlacement;
use protocol::kubernetes::is_other_accelerator;
use protocol::workload::RayJobSpec;
use serde_json::{Value, json};

use crate::runtime::layout::draft::{Draft, Translation};
use crate::runtime::layout::error::ManifestError;
use crate::runtime::layout::input::Layout;
use crate::runtime::objects::fields::{Access, Volume};
use crate::runtime::objects::kind::Manifest;

/// The folder with the entrypoint in the head's pod.
const ENTRYPOINT_FOLDER: &str = "/etc/tidewater";
const ENTRYPOINT: &str = "entrypoint.sh";
/// The program that submits a job with `spec.ray.job`, and its input. They are beside the entrypoint.
const SUBMITTER_PROGRAM: &str = "ray_submitter.py";
const SUBMITTER_INPUT: &str = "job.json";

pub(super) fn to_ray_job(layout: &Layout<'_>) -> Result<Translation, ManifestError> {
    let order = layout.order;
    let ray = order.spec.ray.as_ref().ok_or(ManifestError::NoManifest)?;
    let image = ray.image.as_deref().ok_or(ManifestError::NoImage { field: "spec.ray.image" })?;
    let head = layout.placement("head")?;
    let mut head_parameters = start_parameters(layout, head);
    head_parameters["dashboard-host"] = json!("0.0.0.0");
    let head_group =
        json!({"rayStartParams": head_parameters, "template": layout.plain_template(head, "ray-head", image)?});
    let mut worker_groups = vec![];
    for placement in order.placement.iter().filter(|placement| placement.group != head.group) {
        worker_groups.push(json!({
            "groupName": placement.group,
            "rayStartParams": start_parameters(layout, placement),
            "template": layout.plain_template(placement, "ray-worker", image)?,
        }));
    }
    let spec = json!({
        "entrypoint": format!("sh {ENTRYPOINT_FOLDER}/{ENTRYPOINT}"),
        "rayClusterSpec": {"headGroupSpec": head_group, "workerGroupSpecs": worker_groups},
    });
    let draft = Draft::with_spec(layout, spec);
    Ok(Translation { supporting: vec![entrypoint_config_map(layout, ray, &draft.name)], drafts: vec![draft] })
}

fn entrypoint_config_map(layout: &Layout<'_>, ray: &protocol::workload::RaySpec, name: &str) -> Manifest {
    let command = task::expand(layout.order, &ray.entrypoint);
    let mut data = json!({ENTRYPOINT: format!("{command}\n")});
    if let Some(options) = &ray.job {
        let mut request = options.request();
        request.insert("entrypoint".into(), command.into());
        let input = json!({"request": request, "packages": options.packages()});
        data[SUBMITTER_INPUT] = json!(input.to_string());
        data[SUBMITTER_PROGRAM] = json!(include_str!("ray_submitter.py"));
    }
    layout.config_map(name, data)
}

/// Gives the config map to the head, and to a submitter that needs it.
pub(super) fn use_entrypoint(layout: &Layout<'_>, draft: &mut Draft) -> Result<(), ManifestError> {
    let spec = &mut draft.object["spec"];
    mount_entrypoint(&mut spec["rayClusterSpec"]["headGroupSpec"]["template"], &draft.name);
    if let Some(options) = layout.order.spec.ray_job() {
        let submitter = &mut spec["submitterPodTemplate"];
        mount_entrypoint(submitter, &draft.name);
        use_own_submitter(layout, submitter, options, layout.placement("head")?)?;
    }
    Ok(())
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
        layout.add_code(template, head)?;
        // With the head's resources, the pod might not fit beside the gang.
        template["spec"]["initContainers"][0]["resources"] = template["spec"]["containers"][0]["resources"].clone();
    }
    Ok(())
}

/// Returns the parameters of `ray start`. Ray knows whole cores only. KubeRay recognizes whole GPUs
/// by itself, but not slices, shares and claims.
fn start_parameters(layout: &Layout<'_>, placement: &GroupPlacement) -> Value {
    let mut parameters = json!({"num-cpus": layout.main_resources(placement).cpu_milli.div_ceil(1000).to_string()});
    if layout.launch.gang_devices.get(&placement.group).is_some_and(|devices| !is_other_accelerator(&devices.resource))
    {
        parameters["num-gpus"] = json!(placement.each.gpus().to_string());
    }
    let resources = ray_job::custom_resources(&layout.order.spec);
    if !resources.is_empty() {
        // KubeRay puts it into a shell's command as it is.
        parameters["resources"] = json!(format!("'{}'", Value::from(resources)));
    }
    parameters
}
