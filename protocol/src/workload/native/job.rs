//! Requests of a Kubernetes `Job`: one group of pods.

use serde_json::Value;

use super::field::{Findings, ManifestField};
use super::labels::{self, JOB_LABELS, JOB_NAME};
use super::reading::Reading;
use super::rules::PodParts;
use super::{NativeGang, pod};
use crate::workload::Framework;

/// The default name of groups.
const GROUP: &str = "workers";

pub(super) fn gang(spec: &ManifestField<'_>, reading: Reading<'_>, findings: &mut Findings) -> NativeGang {
    let parallelism = spec.get("parallelism");
    let at_once = parallelism.count(findings).unwrap_or(1);
    let completions = spec.get("completions");
    let in_all = completions.count(findings).unwrap_or(at_once);
    if at_once == 0 {
        parallelism.report("it is 0: at least one pod must run", findings);
    }
    if completions.is_set() && in_all == 0 {
        completions.report("it is 0: at least one pod must run", findings);
    }
    let template = spec.get("template");
    let parts = PodParts::of(&template.get("spec"), findings);
    // Pods that start after others completed use the same resources.
    let group = pod::group(&parts, GROUP, at_once.min(in_all).max(1), reading, findings);
    let keeps_name = parts.spec.get("subdomain").is_set() || selects_own_name(&parts.spec, in_all, reading, findings);
    let mut gang = NativeGang { keeps_name, ..NativeGang::new(Framework::Batch) };
    let mut labels = labels::written(&template.get("metadata").get("labels"));
    labels.retain(|(key, _)| !JOB_LABELS.contains(key));
    if let Some(name) = reading.name.filter(|name| keeps_name && !name.contains('.')) {
        labels.extend(JOB_NAME.map(|key| (key, name)));
    }
    if let Some(group) = group {
        gang.add(group, &[parts.spec], labels, findings);
    }
    gang
}

/// Returns true if the pods select each other by the name of their Job, and it can keep that name.
fn selects_own_name(pod: &ManifestField<'_>, completions: u32, reading: Reading<'_>, findings: &mut Findings) -> bool {
    let Some(name) = reading.name.filter(|_| !reading.is_for_level_6) else { return false };
    let fields = ["affinity", "topologySpreadConstraints"].map(|field| pod.get(field));
    let Some(field) = fields.iter().find(|field| field.value().is_some_and(|value| selects_job(value, name))) else {
        return false;
    };
    let last_host = format!("{name}-{}", completions.saturating_sub(1));
    let is_host_name = last_host.len() <= 63 && !name.contains('.');
    if !is_host_name {
        let warning = format!(
            "{last_host} is not a valid host name, so the Job gets another name, which this does not select: write \
             matchLabelKeys: [job-name] instead"
        );
        field.warn(warning, findings);
    }
    is_host_name
}

/// Returns true if a label selector within this value names a Job.
fn selects_job(value: &Value, name: &str) -> bool {
    let lists_name = || value["values"].as_array().is_some_and(|values| values.iter().any(|listed| listed == name));
    match value {
        Value::Array(entries) => entries.iter().any(|entry| selects_job(entry, name)),
        Value::Object(fields) => {
            JOB_NAME.into_iter().any(|key| value[key] == name || (value["key"] == key && lists_name()))
                || fields.values().any(|field| selects_job(field, name))
        }
        _ => false,
    }
}
