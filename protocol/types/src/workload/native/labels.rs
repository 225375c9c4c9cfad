//! The labels of members, and the selectors that depend on them.

use std::sync::Arc;

use super::field::ManifestField;
use crate::ids::GroupName;
use crate::kubernetes::{
    ATTEMPT, GROUP, LabelOperator, LabelRequirement, LabelSet, MANAGED_BY, MANAGER, OWN_NAME, OWN_VALUE, PodRules,
    WORKLOAD,
};
use crate::workload::{Framework, WorkloadSpec};

/// Stands for the value that the pod itself has, until [`GroupLabels::resolve`] replaces it.
pub(super) const SAME_VALUE: &str = "<same>";
/// The labels of a pod with the name of its Job.
pub(super) const JOB_NAME: [&str; 2] = ["job-name", "batch.kubernetes.io/job-name"];
/// The labels by which Kubernetes ties pods to one Job.
pub(super) const JOB_LABELS: [&str; 4] =
    ["controller-uid", "batch.kubernetes.io/controller-uid", JOB_NAME[0], JOB_NAME[1]];

/// The labels that the agent sets.
const OF_AGENT: [&str; 4] = [WORKLOAD, GROUP, ATTEMPT, MANAGED_BY];

/// The labels of the agent whose values are chosen in the cluster.
const OF_CLUSTER: [&str; 2] = ["tidewater.dev/cluster", "tidewater.dev/federation"];

/// Keys and values of labels. The last value of a key counts.
pub(super) type Labels<'a> = Vec<(&'a str, &'a str)>;

/// Returns the labels in a mapping.
pub(super) fn written<'a>(field: &ManifestField<'a>) -> Labels<'a> {
    let entries = field.value().and_then(serde_json::Value::as_object).into_iter().flatten();
    entries.filter_map(|(key, value)| Some((key.as_str(), value.as_str()?))).collect()
}

/// Returns the labels of a group's pods: those of their author and of their controller.
/// `name` stands for the name of their object: [`OWN_NAME`], or [`OWN_VALUE`] if that is generated.
pub(super) fn of_pods<'a>(
    framework: Framework,
    group: &'a GroupName,
    name: &'static str,
    mut labels: Labels<'a>,
) -> Arc<LabelSet> {
    labels.retain(|(key, _)| !OF_AGENT.contains(key));
    framework.read_hook().pod_labels(group, name, labels)
}

/// Returns the labels of pods whose controller's own labels are unknown.
pub(super) fn of_author(labels: Labels<'_>) -> Arc<LabelSet> {
    Arc::new(labels.into_iter().filter(|(key, _)| !OF_AGENT.contains(key)).collect())
}

impl WorkloadSpec {
    /// Returns the labels that a group's pods get from their author and their controller. A manifest that was stored
    /// below feature level 7 has only the latter.
    pub fn labels_of(&self, group: &GroupName) -> Option<Arc<LabelSet>> {
        if let Some(stored) = self.manifest.as_ref().and_then(|manifest| manifest.gang()?.labels.get(group)) {
            return Some(Arc::clone(stored));
        }
        let mut labels: Labels<'_> = self.pod_template.iter().flat_map(|template| template.labels()).collect();
        if let Some(hook) = self.section_hook() {
            labels.extend(hook.section_labels(self, group));
        }
        let name = if self.run_policy().is_some() { OWN_NAME } else { OWN_VALUE };
        Some(of_pods(self.framework().ok()?, group, name, labels))
    }
}

/// The labels of one group's pods.
pub(super) struct GroupLabels<'a> {
    pub(super) framework: Framework,
    pub(super) group: &'a GroupName,
    pub(super) labels: &'a LabelSet,
    /// True if the attempt has a Job for each of several groups.
    pub(super) has_several_jobs: bool,
    /// False if their controller may add labels that are unknown.
    pub(super) is_complete: bool,
}

impl GroupLabels<'_> {
    /// Writes [`SAME_VALUE`] where a selector spells out the name of its own object. Returns true if one did.
    pub(super) fn replace_name(&self, name: &str, rules: &mut PodRules) -> bool {
        let of_terms = rules.affinity.iter_mut().chain(&mut rules.anti_affinity).map(|term| &mut term.selector);
        let selectors = of_terms.chain(rules.spread.iter_mut().map(|constraint| &mut constraint.selector));
        let mut is_selected = false;
        for requirement in selectors.flatten().flatten() {
            if self.labels.get(requirement.key.as_str()).is_some_and(|value| value == OWN_NAME) {
                is_selected |= requirement.values.iter().any(|value| value == name);
                if requirement.values == [name] {
                    requirement.values = vec![SAME_VALUE.into()];
                }
            }
        }
        is_selected
    }

    /// Replaces [`SAME_VALUE`] in all selectors, and drops the terms that can't be planned. Returns true if it kept all.
    pub(super) fn resolve(&self, rules: &mut PodRules) -> bool {
        let mut is_complete = true;
        let mut keep = |selector: &mut Option<Vec<LabelRequirement>>| {
            let Some(written) = selector else { return true };
            let resolved: Option<Vec<_>> = written.iter().map(|requirement| self.conditions(requirement)).collect();
            *selector = resolved.map(|conditions| conditions.concat());
            is_complete &= selector.is_some();
            selector.is_some()
        };
        rules.affinity.retain_mut(|term| keep(&mut term.selector));
        rules.anti_affinity.retain_mut(|term| keep(&mut term.selector));
        rules.spread.retain_mut(|constraint| keep(&mut constraint.selector));
        is_complete
    }

    /// Returns the conditions that a requirement stands for, or `None` if it can't be planned.
    fn conditions(&self, requirement: &LabelRequirement) -> Option<Vec<LabelRequirement>> {
        let key = requirement.key.as_str();
        if !self.is_complete && self.labels.get(key).is_none() && !OF_AGENT.contains(&key) {
            return None;
        }
        let is_unpredictable = |framework: Framework| {
            OF_CLUSTER.contains(&key) || framework.read_hook().unpredictable_labels().contains(&key)
        };
        if requirement.values != [SAME_VALUE] {
            // It may select the pods of any workload.
            let is_planned = !Framework::ALL.into_iter().any(is_unpredictable);
            return is_planned.then(|| vec![requirement.clone()]);
        }
        if is_unpredictable(self.framework) {
            return None;
        }
        let operator = requirement.operator;
        let with = |key: &str, value: &str| LabelRequirement { operator, ..LabelRequirement::equals(key, value) };
        let is_of_job = self.framework == Framework::Batch && JOB_LABELS.contains(&key);
        Some(match (key, self.labels.get(key).map(String::as_str)) {
            // Names would give each job of a sweep a gang of its own. A workload has one attempt at a time.
            (WORKLOAD | ATTEMPT, _) | (_, Some(OWN_NAME)) => vec![with(ATTEMPT, OWN_VALUE)],
            (GROUP, _) => vec![with(GROUP, self.group.as_str())],
            (MANAGED_BY, _) => vec![with(MANAGED_BY, MANAGER)],
            _ if is_of_job && self.has_several_jobs => match operator {
                LabelOperator::In => vec![with(key, OWN_VALUE), with(GROUP, self.group.as_str())],
                // No selector expresses "another attempt or another group".
                _ => return None,
            },
            (_, Some(value)) => vec![with(key, value)],
            // Kubernetes ignores a key that the pod does not have.
            (_, None) => vec![],
        })
    }
}
