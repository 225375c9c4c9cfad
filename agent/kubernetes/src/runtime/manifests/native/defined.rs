//! Lays out an object by the definition of its kind.

use protocol::control::GroupPlacement;
use protocol::kinds::{FoundGroup, Hook, KindSpec, RUNTIME_API, set_at};
use protocol::workload::{NativeManifest, train_job};
use serde_json::{Map, Value, json};

use super::super::super::kinds::{Kind, Manifest};
use super::super::super::labels::{REVISION, TEMPLATES};
use super::super::error::ManifestError;
use super::super::fields::{map, remove};
use super::super::guard::DefaultCommand;
use super::super::layout::{FrameworkObjects, Layout};
use super::super::names::{hash, name};

/// `source` is the object with the pod templates.
pub(super) fn objects(
    layout: &Layout<'_>,
    (manifest, kind): (&NativeManifest, &KindSpec),
    mut source: Value,
) -> Result<FrameworkObjects, ManifestError> {
    let name = layout.object_name();
    let groups = kind.of_pods().groups_of(&source).map_err(|errors| ManifestError::Definition(errors[0].clone()))?;
    kind.of_pods().edit(&mut source);
    if kind.hook != Some(Hook::TrainJob) {
        source["metadata"] = layout.native_metadata(&source, &name, layout.labels());
        remove(&mut source, &["status"]);
    }
    let mut samples = vec![];
    let mut fingerprints = Map::new();
    for (index, group) in groups.iter().enumerate() {
        let placement = placement_of(layout, manifest, group)?;
        let Some(template) = source.pointer_mut(&group.template) else { continue };
        let fingerprint = hash(&format!("{template}{:?}", placement.sku));
        fingerprints.insert(placement.group.to_string(), json!({"hash": fingerprint, "at": group.template}));
        let words: Vec<&str> = group.rule.default_command.iter().map(String::as_str).collect();
        let default = match words.is_empty() {
            true => DefaultCommand::Unknown("the command of a container in spec.manifest"),
            false => DefaultCommand::Known(&words),
        };
        layout.adapt_template(template, &placement, placement.group.as_str(), default, vec![])?;
        samples.extend((!kind.is_pod()).then(|| sample(layout, &format!("{name}-{index}"), template)));
    }
    if kind.serving.is_some() {
        let annotations = map(&mut source["metadata"]["annotations"]);
        annotations.insert(REVISION.to_owned(), json!(revision_mark(manifest)));
        annotations.insert(TEMPLATES.to_owned(), json!(Value::from(fingerprints).to_string()));
    }
    let root = |object| Manifest { kind: Kind::named(&kind.names()), name: name.clone(), object };
    let objects = match kind.hook {
        Some(Hook::TrainJob) => {
            let (runtime, job) = with_own_runtime(layout, (manifest, kind), source);
            vec![runtime, root(job)]
        }
        _ => vec![root(source)],
    };
    Ok(FrameworkObjects { objects, samples })
}

/// Returns the text by which an object tells which revision of its manifest it has. After a restore of the coordinators
/// a number may be used again.
pub(in crate::runtime) fn revision_mark(manifest: &NativeManifest) -> String {
    format!("{}-{}", manifest.revision(), hash(&manifest.object().to_string()))
}

/// Returns a group's placement. That of a group without members has no nodes: its pods wait at the gate.
fn placement_of(
    layout: &Layout<'_>,
    manifest: &NativeManifest,
    group: &FoundGroup<'_>,
) -> Result<GroupPlacement, ManifestError> {
    let name = manifest.group_name(&group.name);
    let need = manifest.all_groups().find(|need| need.name == *name);
    let unplaced = need.map(|need| GroupPlacement { group: name.clone(), each: need.each, sku: None, nodes: vec![] });
    let mut placement = layout.placement(name.as_str()).cloned().or_else(|missing| unplaced.ok_or(missing))?;
    if layout.order.spec.is_serving() {
        // Its members change, and a template that named their nodes would roll out each time.
        placement.nodes.clear();
    }
    Ok(placement)
}

/// Returns a pod for a dry run, without the mounts of volumes that only its operator adds.
fn sample(layout: &Layout<'_>, name: &str, template: &Value) -> Manifest {
    let mut sample = layout.sample(name, template);
    let spec = &mut sample.object["spec"];
    let volumes: Vec<Value> =
        spec["volumes"].as_array().into_iter().flatten().map(|volume| volume["name"].clone()).collect();
    for list in ["initContainers", "containers"] {
        for container in spec[list].as_array_mut().into_iter().flatten() {
            for uses in ["volumeMounts", "volumeDevices"] {
                if let Some(Value::Array(all)) = container.get_mut(uses) {
                    all.retain(|entry| volumes.contains(&entry["name"]));
                }
            }
        }
    }
    sample
}

/// Returns a runtime with the attempt's JobSet, and a TrainJob that names it and overrides nothing of its pods.
fn with_own_runtime(
    layout: &Layout<'_>,
    (manifest, kind): (&NativeManifest, &KindSpec),
    job_set: Value,
) -> (Manifest, Value) {
    let mut job = manifest.object();
    let mut spec = train_job::runtime_of(&job, &layout.order.spec.objects).unwrap_or_default()["spec"].take();
    set_at(&mut spec, "/template", json!({"metadata": job_set["metadata"], "spec": job_set["spec"]}));
    let name = name(layout.order, "runtime", 63);
    // Trainer reads TorchTune's model from the second and third word of this name.
    let model = train_job::runtime_ref(&job).1.strip_prefix("torchtune-");
    let name = model.map_or_else(|| name.clone(), |model| format!("torchtune{}-{model}", hash(&name)));
    let metadata = layout.metadata(&name, layout.labels());
    let runtime =
        json!({"apiVersion": RUNTIME_API, "kind": Kind::TrainingRuntime.name(), "metadata": metadata, "spec": spec});

    kind.edit(&mut job);
    job["metadata"] = layout.native_metadata(&job, &layout.object_name(), layout.labels());
    remove(&mut job, &["status"]);
    remove(&mut job["spec"], &["runtimePatches"]);
    set_at(&mut job, "/spec/runtimeRef", json!({"kind": Kind::TrainingRuntime.name(), "name": name}));
    if let Some(trainer) = job.pointer_mut("/spec/trainer") {
        remove(trainer, &["image", "env", "resourcesPerNode"]);
        // Trainer recognises TorchTune by its command, so that stays unless a guard has to start it.
        if layout.order.spec.fence().is_some() {
            remove(trainer, &["command"]);
        }
    }
    (Manifest { kind: Kind::TrainingRuntime, name, object: runtime }, job)
}
