//! Kubeflow's `TrainJob`. Its pod templates are in a training runtime, so each attempt gets a runtime of its own.

use protocol::kinds::{RUNTIME_API, set_at};
use protocol::workload::{WorkloadSpec, train_job};
use serde_json::{Value, json};

use super::hook::Hook;
use crate::runtime::judge::hook::JudgeHook;
use crate::runtime::layout::draft::Draft;
use crate::runtime::layout::error::ManifestError;
use crate::runtime::layout::hook::LayoutHook;
use crate::runtime::layout::input::Layout;
use crate::runtime::layout::names::{hash, name};
use crate::runtime::objects::fields::remove;
use crate::runtime::objects::kind::{Kind, Manifest};

pub(crate) struct TrainJobHook;

impl LayoutHook for TrainJobHook {
    /// The draft is the JobSet of the runtime, with the job's settings.
    fn objects(&self, layout: &Layout<'_>, draft: Draft) -> Result<Vec<Manifest>, ManifestError> {
        let manifest = layout.order.spec.manifest.as_ref().ok_or(ManifestError::NoManifest)?;
        let (runtime, job) = with_own_runtime(layout, manifest.object(), &draft.object);
        Ok(vec![runtime, Draft { object: job, ..draft }.into_manifest(layout.kind)])
    }
}

impl JudgeHook for TrainJobHook {}

impl Hook for TrainJobHook {
    fn object_kinds(&self, _spec: &WorkloadSpec) -> &'static [Kind] {
        &[Kind::TrainingRuntime, Kind::Pod, Kind::Service, Kind::ConfigMap, Kind::NetworkPolicy]
    }
}

/// Returns a runtime with the attempt's JobSet, and a TrainJob that names it and overrides nothing of its pods.
fn with_own_runtime(layout: &Layout<'_>, mut job: Value, job_set: &Value) -> (Manifest, Value) {
    let mut spec = train_job::runtime_of(&job, &layout.order.spec.objects).unwrap_or_default()["spec"].take();
    set_at(&mut spec, "/template", json!({"metadata": job_set["metadata"], "spec": job_set["spec"]}));
    let name = name(layout.order, "runtime", 63);
    // Trainer reads TorchTune's model from the second and third word of this name.
    let model = train_job::runtime_ref(&job).1.strip_prefix("torchtune-");
    let name = model.map_or_else(|| name.clone(), |model| format!("torchtune{}-{model}", hash(&name)));
    let metadata = layout.metadata(&name, layout.labels());
    let runtime =
        json!({"apiVersion": RUNTIME_API, "kind": Kind::TrainingRuntime.name(), "metadata": metadata, "spec": spec});

    layout.kind.edit(&mut job);
    layout.adopt_object(&mut job, &layout.object_name());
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
