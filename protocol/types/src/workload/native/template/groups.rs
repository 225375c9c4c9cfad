//! Applies the reading of a pod template to one group, whose framework adds labels and ports.

use std::sync::Arc;

use super::super::labels::GroupLabels;
use super::super::rules::{change, ports};
use super::{PodAdditions, PodTemplate};
use crate::ids::GroupName;
use crate::kubernetes::{PodConstraints, PodRules};
use crate::workload::{WorkloadSpec, is_fixed};

impl PodTemplate {
    pub(in crate::workload) fn constraints_of(
        &self,
        workload: &WorkloadSpec,
        group: &GroupName,
    ) -> Option<Arc<PodConstraints>> {
        let additions = self.additions.as_ref()?;
        let mut constraints = additions.constraints_of(group);
        if additions.uses_host_network || constraints.as_ref().is_some_and(|constraints| constraints.rules.is_some()) {
            change(&mut constraints, |rules| {
                rules.host_ports.extend(additions.ports_of_framework(workload, group).into_iter().map(ports::tcp));
                resolve(workload, group, rules)
            });
        }
        constraints
    }

    pub(in super::super) fn has_unplanned_rules(&self, workload: &WorkloadSpec) -> bool {
        let Some(additions) = &self.additions else { return true };
        let is_planned = |group| change(&mut additions.constraints_of(group), |rules| resolve(workload, group, rules));
        let gang = workload.gang();
        self.findings(workload.reading()).has_unplanned_rules || !gang.iter().map(|need| &need.name).all(is_planned)
    }

    pub(in super::super) fn labels(&self) -> impl Iterator<Item = (&str, &str)> {
        let labels = self.additions.iter().flat_map(|additions| &additions.labels);
        labels.map(|(key, value)| (key.as_str(), value.as_str()))
    }
}

impl PodAdditions {
    fn constraints_of(&self, group: &GroupName) -> Option<Arc<PodConstraints>> {
        if is_fixed(group) { self.of_fixed.clone() } else { self.of_workers.clone() }
    }

    /// Returns the ports of the node that a group's pods take because their framework declares them.
    fn ports_of_framework(&self, workload: &WorkloadSpec, group: &GroupName) -> Vec<u16> {
        match workload.section_hook() {
            Some(hook) if self.uses_host_network => hook.declared_ports(workload, group, self.has_metrics_port),
            _ => vec![],
        }
    }
}

/// Resolves the selectors of a group. Returns true if all of them can be planned.
fn resolve(workload: &WorkloadSpec, group: &GroupName, rules: &mut PodRules) -> bool {
    let Some((framework, labels)) = workload.framework().ok().zip(workload.labels_of(group)) else { return false };
    let has_several_jobs = workload.batch.as_ref().is_some_and(|batch| batch.groups.len() > 1);
    GroupLabels { framework, group, labels: &labels, has_several_jobs, is_complete: true }.resolve(rules)
}
