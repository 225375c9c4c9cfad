//! Reads the pods of a workload in its context: its name, its claim templates, and the feature level.

use super::defined::Defined;
use super::field::Findings;
use super::{FIELD, NativeManifest, References, rules, train_job};
use crate::ids::{GroupName, WorkloadName};
use crate::kinds::Hook;
use crate::kubernetes::{ObjectKind, PodConstraints};
use crate::workload::{Companion, GroupNeed, SpecError, WorkloadSpec};

/// The context in which a manifest or pod template is read.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Reading<'a> {
    /// The workload's name. By default it is that of the manifest.
    pub(super) name: Option<&'a str>,
    /// The objects that come with the workload.
    pub(super) objects: &'a [Companion],
    /// The definition of the manifest's kind, unless a framework reads it.
    pub(super) defined: Option<&'a Defined>,
    /// True to read only what 0.2.0 reads. Its planner finds no node for a label that its agents don't report.
    pub(super) is_for_level_6: bool,
}

impl NativeManifest {
    /// Reads the manifest again as 0.2.0 does, without what feature level 7 adds.
    ///
    /// # Errors
    /// The workload can't run below that level.
    pub fn for_level_6(&mut self) -> Result<(), Vec<SpecError>> {
        let reading = Reading { is_for_level_6: true, ..Reading::default() };
        let (gang, findings) = self.read(&self.object(), FIELD, reading);
        self.gang = Some(gang.ok_or(findings.errors)?);
        Ok(())
    }

    fn has_unplanned_rules(&self, reading: Reading<'_>) -> bool {
        let (latest, findings) = self.read(&self.object(), FIELD, reading);
        let Some((stored, latest)) = self.gang.as_ref().zip(latest) else { return true };
        findings.has_unplanned_rules
            || stored.groups.iter().zip(&latest.groups).any(|(stored, latest)| lacks_rules(stored, latest))
    }
}

/// Returns true if the stored reading of a group admits nodes that the latest one excludes.
fn lacks_rules(stored: &GroupNeed, latest: &GroupNeed) -> bool {
    let Some(latest) = &latest.constraints else { return false };
    let none = PodConstraints::default();
    let stored = stored.constraints.as_deref().unwrap_or(&none);
    // Rules are stored completely or not at all.
    (latest.rules.is_some() && stored.rules.is_none())
        || latest.selector.iter().any(|requirement| !stored.selector.contains(requirement))
        || latest.terms != stored.terms
        || latest.resources != stored.resources
}

impl WorkloadSpec {
    /// Reads its manifest or pod template again, now that its name and its claim templates are known. Returns
    /// [`Self::has_unplanned_rules`], which saves parsing the manifest once more.
    pub fn read_pods(&mut self, name: &WorkloadName) -> bool {
        let mut findings = Findings::default();
        let reading = Reading { name: Some(name.as_str()), objects: &self.objects, ..Reading::default() };
        if let Some(manifest) = &mut self.manifest {
            let object = manifest.object();
            (manifest.gang, findings) = manifest.read(&object, FIELD, reading);
            let has_runtime = manifest.defined_kind().is_some_and(|kind| kind.hook == Some(Hook::TrainJob));
            let of_runtime = has_runtime.then(|| train_job::job_set(&object, reading.objects).ok()).flatten();
            if let Some(gang) = &mut manifest.gang {
                gang.references = References::of(of_runtime.unwrap_or(object), reading.objects);
            }
            findings.has_unplanned_rules |= manifest.gang.is_none();
        }
        if let Some(template) = self.pod_template.as_mut().filter(|_| !reading.objects.is_empty()) {
            template.read_again(reading);
        }
        findings.has_unplanned_rules || self.has_unplanned_rules_outside_manifest()
    }

    /// Returns the errors in the scheduling rules, claim templates and retries of its pods. It is meant for new
    /// submissions only, because earlier releases stored such workloads.
    pub fn pod_rule_problems(&self) -> Vec<SpecError> {
        let mut findings = match &self.pod_template {
            Some(template) => template.findings(self.reading()),
            None => Findings::default(),
        };
        if let Some(manifest) = &self.manifest {
            findings.absorb(manifest.read(&manifest.object(), FIELD, self.reading()).1, |error| error);
        }
        findings.on_submission(|findings| rules::check_claim_templates(&self.objects, findings));
        // Several groups may have read the same field.
        let mut seen = std::collections::BTreeSet::new();
        findings.submission_errors.retain(|error| seen.insert(error.field.clone()));
        findings.submission_errors
    }

    /// Returns true if its pods have a hard rule that the planner does not know: one that can't be planned, or one
    /// that was left out below feature level 7. It parses the manifest, and needs the contents of `objects`.
    pub fn has_unplanned_rules(&self) -> bool {
        self.manifest.as_ref().is_some_and(|manifest| manifest.has_unplanned_rules(self.reading()))
            || self.has_unplanned_rules_outside_manifest()
    }

    fn has_unplanned_rules_outside_manifest(&self) -> bool {
        self.pod_template.as_ref().is_some_and(|template| template.has_unplanned_rules(self))
            || self.section_hook().is_some_and(|hook| hook.has_unplanned_rules(self))
    }

    /// Returns true if a group gets its GPUs from the workload's own claim templates.
    pub fn claims_gpus(&self, group: &GroupName) -> bool {
        let constraints = self.constraints_of(group);
        let mut objects = constraints.iter().flat_map(|own| &own.rules).flat_map(|rules| &rules.objects);
        objects.any(|used| used.kind == ObjectKind::DeviceClass && rules::GPU_CLASSES.contains(&used.name.as_str()))
    }

    pub(super) fn reading(&self) -> Reading<'_> {
        Reading { objects: &self.objects, ..Reading::default() }
    }
}
