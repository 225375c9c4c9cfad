//! Requests of a Kubernetes `Job`: one group of pods.

use super::field::{Findings, ManifestField};
use super::{NativeGang, pod};
use crate::workload::Framework;

/// The default name of groups.
const GROUP: &str = "workers";

pub(super) fn gang(spec: &ManifestField<'_>, findings: &mut Findings) -> NativeGang {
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
    // Pods that start after others completed use the same resources.
    let group = pod::group(&template, GROUP, at_once.min(in_all).max(1), findings);
    let keeps_name = template.get("spec").get("subdomain").is_set();
    let mut gang = NativeGang { keeps_name, ..NativeGang::new(Framework::Batch) };
    if let Some(group) = group {
        gang.add(group, &[template.get("spec")]);
    }
    gang
}
