//! Requests of a Kubernetes `Job`: one group of pods.

use crate::workload::Framework;
use crate::workload::native::field::{Findings, ManifestField};
use crate::workload::native::labels::{self, JOB_LABELS};
use crate::workload::native::reading::Reading;
use crate::workload::native::rules::PodParts;
use crate::workload::native::{NativeGang, pod};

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
    let keeps_name = parts.spec.get("subdomain").is_set();
    let mut gang = NativeGang { keeps_name, ..NativeGang::new(Framework::Batch) };
    let mut labels = labels::written(&template.get("metadata").get("labels"));
    labels.retain(|(key, _)| !JOB_LABELS.contains(key));
    if let Some(group) = group {
        gang.add(group, &[parts.spec], labels, reading, findings);
    }
    gang
}
