//! Findings that both Tidewater's API and Kubernetes can reveal.

use super::report::{Check, Finding};

/// The remedy for objects of the installation that are missing or changed.
pub const REINSTALL: &str = "Run `tidewater join` for the cluster again, or reapply the chart or deploy/agent/access";

pub fn no_policies() -> Finding {
    let problem = "Tidewater's admission policies are not enforced, so jobs may be able to start privileged pods";
    Check::Rights.error(problem, REINSTALL)
}

pub fn unknown_model() -> Finding {
    Check::Gpus.warning(
        "no label names the model of some GPUs, so only jobs that accept any model get them",
        "Install NVIDIA's GPU feature discovery or the node role, or add the [[gpu-model]] rule that `tidewater \
         clusters` suggests",
    )
}

pub fn no_node_role() -> Finding {
    Check::NodeRole.note(
        "no node role measures the GPUs, so idle and faulty ones go unnoticed",
        "Set the chart's node.enabled (docs/tasks/install.md)",
    )
}

/// Splits a coordinator's warning, which ends with its remedy.
pub fn split_remedy(message: &str) -> (&str, String) {
    let parts = message.split_once(". ").or_else(|| message.rsplit_once(": "));
    let (problem, remedy) = parts.unwrap_or((message, "see docs/tasks/upkeep.md"));
    let mut letters = remedy.chars();
    (problem, letters.next().map(|first| first.to_ascii_uppercase()).into_iter().chain(letters).collect())
}
