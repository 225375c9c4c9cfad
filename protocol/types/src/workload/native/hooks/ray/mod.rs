//! Reads a `RayJob`, and `spec.ray`.

pub(super) mod gang;

use std::fmt;
use std::sync::Arc;

use serde_json::{Value, json};

use self::gang::INTERACTIVE_MODE;
use super::{ReadHook, SectionHook};
use crate::ids::GroupName;
use crate::kubernetes::{LabelSet, OWN_VALUE};
use crate::workload::native::NativeGang;
use crate::workload::native::complete::remove;
use crate::workload::native::field::{Findings, ManifestField};
use crate::workload::native::labels::Labels;
use crate::workload::native::policy::{RunPolicy, count};
use crate::workload::native::reading::Reading;
use crate::workload::section::{GroupsField, Section, SectionMut};
use crate::workload::{WorkloadSpec, is_fixed, shell_line};

/// The labels of KubeRay that a template can replace.
const RAY_DEFAULTS: [(&str, &str); 3] = [
    ("app.kubernetes.io/created-by", "kuberay-operator"),
    ("app.kubernetes.io/name", "kuberay"),
    ("ray.io/is-ray-node", "yes"),
];

pub(super) struct RayHook;

impl ReadHook for RayHook {
    fn gang(&self, root: &ManifestField<'_>, reading: Reading<'_>, findings: &mut Findings) -> NativeGang {
        gang::gang(&root.get("spec"), reading, findings)
    }

    /// Each retry is a new attempt, so any agent can run it.
    fn run_policy(&self, root: &ManifestField<'_>, _reading: Reading<'_>, findings: &mut Findings) -> RunPolicy {
        let spec = root.get("spec");
        for deadline in ["activeDeadlineSeconds", "preRunningDeadlineSeconds"].map(|name| spec.get(name)) {
            if count(&deadline, findings) == Some(0) {
                deadline.report("it is 0: write 1 or more, or leave it out", findings);
            }
        }
        count(&spec.get("ttlSecondsAfterFinished"), findings);
        let has_job_id = spec.get("jobId").non_empty_text(findings).is_some();
        let needs_support = spec.get("submissionMode").as_str() != Some(INTERACTIVE_MODE)
            && (has_job_id || spec.get("submitterConfig").get("backoffLimit").is_set());
        RunPolicy { backoff_limit: count(&spec.get("backoffLimit"), findings), needs_support, ..RunPolicy::default() }
    }

    fn complete(&self, object: &mut Value) {
        let spec = &mut object["spec"];
        remove(spec, "", &["clusterSelector"]);
        if spec["submissionMode"].as_str().is_some_and(|mode| mode.is_empty() || gang::REPLACED_MODES.contains(&mode)) {
            spec["submissionMode"] = json!(gang::JOB_MODE);
        }
        for worker in
            spec.pointer_mut("/rayClusterSpec/workerGroupSpecs").and_then(Value::as_array_mut).into_iter().flatten()
        {
            remove(worker, "", &["suspend"]);
            if let Some(Value::String(name)) = worker.get_mut("groupName") {
                *name = gang::group_name(name);
            }
        }
    }

    fn pod_labels<'a>(&self, group: &'a GroupName, _name: &'static str, mut labels: Labels<'a>) -> Arc<LabelSet> {
        let (role, name) = if is_fixed(group) { ("head", "headgroup") } else { ("worker", group.as_str()) };
        labels.extend([("ray.io/cluster", OWN_VALUE), ("ray.io/group", name), ("ray.io/node-type", role)]);
        Arc::new(RAY_DEFAULTS.into_iter().chain(labels).collect())
    }

    fn unpredictable_labels(&self) -> &'static [&'static str] {
        &[
            "ray.io/identifier",
            "ray.io/replica-host-index",
            "ray.io/worker-group-replica-index",
            "ray.io/worker-group-replica-name",
        ]
    }
}

impl SectionHook for RayHook {
    fn section<'a>(&self, spec: &'a WorkloadSpec) -> Option<Section<'a>> {
        let ray = spec.ray.as_ref()?;
        Some(Section {
            field: "spec.ray",
            image: ray.image.as_deref(),
            head: Some(("head", &ray.head)),
            groups: &ray.workers,
            groups_field: GroupsField { path: "spec.ray.workers", is_list: true },
            why_not_elastic: None,
        })
    }

    fn section_mut<'a>(&self, spec: &'a mut WorkloadSpec) -> Option<SectionMut<'a>> {
        let ray = spec.ray.as_mut()?;
        Some(SectionMut {
            image: &mut ray.image,
            head: Some(&mut ray.head),
            groups: &mut ray.workers,
            words: std::slice::from_mut(&mut ray.entrypoint),
        })
    }

    fn command_line(&self, spec: &WorkloadSpec) -> Option<String> {
        Some(spec.ray.as_ref()?.entrypoint.clone())
    }

    fn set_command(&self, spec: &mut WorkloadSpec, words: &[String]) {
        let Some(ray) = &mut spec.ray else { return };
        ray.entrypoint = shell_line(words);
    }

    fn visit_texts(&self, spec: &WorkloadSpec, visit: &mut dyn FnMut(fmt::Arguments<'_>, &str)) {
        if let Some(ray) = &spec.ray {
            visit(format_args!("spec.ray.entrypoint"), &ray.entrypoint);
        }
    }

    fn check_section(&self, spec: &WorkloadSpec, mut bad: &mut dyn FnMut(String, String)) {
        spec.check_ray_job(&mut bad);
        if spec.ray.as_ref().is_some_and(|ray| ray.entrypoint.trim().is_empty()) {
            bad("spec.ray.entrypoint".into(), "it is empty: write the command that the job runs".into());
        }
    }

    fn declared_ports(&self, _spec: &WorkloadSpec, _group: &GroupName, has_metrics_port: bool) -> Vec<u16> {
        if has_metrics_port { vec![] } else { vec![gang::RAY_METRICS] }
    }
}
