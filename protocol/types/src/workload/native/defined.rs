//! Reads the gang of an object whose kind is described only by its definition.

use std::collections::BTreeMap;
use std::sync::Arc;

use record::Record;
use serde_json::Value;

use super::field::{Findings, ManifestField};
use super::reading::Reading;
use super::rules::PodParts;
use super::{NativeGang, NativeManifest, labels, pod, train_job};
use crate::ids::GroupName;
use crate::kinds::{Catalog, Finding, Hook, KindSpec, Predicate, kind_of};
use crate::workload::{Companion, Framework, GroupNeed, SpecError, WorkloadSpec, check_name_of_kind, is_exposed};

/// A manifest's definition and revision history.
#[derive(Debug, Clone, PartialEq, Eq, Record)]
pub(super) struct Defined {
    pub(super) kind: Arc<KindSpec>,
    /// The number of changes since its submission.
    pub(super) revision: u32,
    /// The names in the gang of the groups whose pods have changed their needs, by their names in the manifest.
    pub(super) renamed: BTreeMap<GroupName, GroupName>,
    /// The groups of earlier revisions that may still have members, with their names in those manifests.
    pub(super) retired: Vec<(GroupName, GroupNeed)>,
}

impl Defined {
    /// Returns `None` for the kinds that a framework reads.
    pub(super) fn of(kind: &Arc<KindSpec>) -> Option<Box<Self>> {
        let is_defined = kind.hook.and_then(Hook::framework).is_none();
        is_defined
            .then(|| Box::new(Self { kind: kind.clone(), revision: 0, renamed: BTreeMap::new(), retired: vec![] }))
    }
}

pub(super) fn gang(
    kind: &KindSpec,
    root: &ManifestField<'_>,
    reading: Reading<'_>,
    findings: &mut Findings,
) -> NativeGang {
    let object = root.value().unwrap_or(&Value::Null);
    if reading.is_for_level_6 {
        let problem = format!("a {} needs feature level 7: run `tidewater upgrade finish` first", kind.kind);
        root.get("kind").report(problem, findings);
        return NativeGang::new(Framework::Batch);
    }
    apply_rules(kind, root, findings);
    if kind.hook != Some(Hook::TrainJob) {
        return groups(kind, root, reading, findings);
    }
    let mut inner = Findings::default();
    let gang = match train_job::job_set(object, reading.objects) {
        Ok(job_set) => {
            let job_set = ManifestField::root(&job_set, "");
            apply_rules(kind.of_pods(), &job_set, &mut inner);
            groups(kind.of_pods(), &job_set, reading, &mut inner)
        }
        Err(error) => {
            findings.errors.push(root.error_below(error));
            NativeGang::new(Framework::Batch)
        }
    };
    findings.absorb(inner, |error| root.error_below(train_job::in_runtime(error)));
    gang
}

fn apply_rules(kind: &KindSpec, root: &ManifestField<'_>, findings: &mut Findings) {
    for finding in kind.findings(root.value().unwrap_or(&Value::Null)) {
        match finding {
            Finding::Error(error) => findings.errors.push(root.error_below(error)),
            Finding::Warning(warning) => findings.warnings.push(root.error_below(warning)),
        }
    }
}

fn groups(kind: &KindSpec, root: &ManifestField<'_>, reading: Reading<'_>, findings: &mut Findings) -> NativeGang {
    let object = root.value().unwrap_or(&Value::Null);
    let mut gang = NativeGang {
        keeps_volumes: Predicate::any(&kind.creates_volumes, object),
        ..NativeGang::new(Framework::Batch)
    };
    // The planner can't know where volumes are that don't exist yet.
    findings.has_unplanned_rules |= gang.keeps_volumes || Predicate::any(&kind.constrains_pods, object);
    let found = kind.groups_of(object).unwrap_or_else(|errors| {
        findings.errors.extend(errors.into_iter().map(|error| root.error_below(error)));
        vec![]
    });
    gang.is_scaled_to_zero = !found.is_empty() && found.iter().all(|group| group.count == 0);
    if gang.is_scaled_to_zero && kind.serving.is_none() {
        root.get("spec").report("all its groups have 0 pods: at least one pod must run", findings);
    }
    for group in found {
        let template = root.at(&group.template);
        let parts = PodParts::of(&template.get("spec"), findings);
        // A workload that is scaled to 0 is on hold. Its gang only has to be valid.
        let count = if gang.is_scaled_to_zero { 1 } else { group.count };
        if let Some(need) = pod::group(&parts, group.name.as_str(), count, reading, findings) {
            gang.add(need, &[parts.spec], labels::written(&template.get("metadata").get("labels")), reading, findings);
        }
    }
    gang.empty_groups = gang.groups.extract_if(.., |group| group.count == 0).collect();
    gang
}

impl NativeManifest {
    /// Returns the definition of its kind, unless that is a Job, a RayJob or a SparkApplication.
    pub fn defined_kind(&self) -> Option<&KindSpec> {
        self.defined.as_ref().map(|defined| &*defined.kind)
    }

    /// Returns the definition of its kind, or `None` if that is unknown.
    pub fn kind(&self) -> Option<&KindSpec> {
        self.defined_kind().or_else(|| Some(self.gang.as_ref()?.framework.kind()))
    }
}

impl WorkloadSpec {
    /// Returns [`NativeManifest::defined_kind`].
    pub fn defined_kind(&self) -> Option<&KindSpec> {
        self.manifest.as_ref()?.defined_kind()
    }

    /// Returns true if it runs until it is deleted, and can be changed meanwhile.
    pub fn is_serving(&self) -> bool {
        self.defined_kind().is_some_and(|kind| kind.serving.is_some())
    }

    /// Returns the number of pods that its gang has.
    pub fn desired_pods(&self) -> u32 {
        self.gang().iter().map(|group| group.count).sum()
    }

    /// Returns true if its manifest asks for no pods at all.
    pub fn is_scaled_to_zero(&self) -> bool {
        self.manifest.as_ref().and_then(NativeManifest::gang).is_some_and(|gang| gang.is_scaled_to_zero)
    }

    /// Returns the object that has the pod templates of its manifest: the manifest itself, or a TrainJob's JobSet. It
    /// needs the contents of `objects`.
    pub fn pod_source(&self) -> Option<Value> {
        let manifest = self.manifest.as_ref()?;
        match manifest.defined_kind().and_then(|kind| kind.hook) {
            Some(Hook::TrainJob) => train_job::job_set(&manifest.object(), &self.objects).ok(),
            _ => Some(manifest.object()),
        }
    }

    /// Returns the types of its Services, and of those that its operator creates, unless they are `ClusterIP`.
    pub fn exposed_service_types(&self) -> Vec<String> {
        let mut types: Vec<String> = self.objects.iter().filter_map(Companion::exposed_as).collect();
        if let Some((kind, manifest)) = self.defined_kind().zip(self.manifest.as_ref()) {
            let object = manifest.object();
            let written = KindSpec::texts(&kind.service_types, &object).into_iter().map(|(_, name)| name);
            types.extend(written.filter(|name| is_exposed(name)).map(str::to_owned));
        }
        types
    }

    /// Gives its manifest the definition and the training runtime that it needs from a catalog.
    pub fn resolve_kind(&mut self, catalog: &Catalog) {
        let Some(manifest) = self.manifest.as_mut().filter(|manifest| manifest.gang.is_none()) else { return };
        let object = manifest.object();
        let text = |field: &str| object[field].as_str().unwrap_or_default();
        let Some(kind) = kind_of(&object).or_else(|| catalog.kind(text("apiVersion"), text("kind"))) else { return };
        if kind.hook == Some(Hook::TrainJob) {
            train_job::add_runtime(&object, catalog, &mut self.objects);
        }
        manifest.defined = Defined::of(kind);
        manifest.gang = manifest.read(&object, "", Reading { objects: &self.objects, ..Reading::default() }).0;
    }

    /// Returns the errors of a new workload that follow from the definition of its manifest. `name` is its own.
    pub fn kind_problems(&self, name: &str) -> Vec<SpecError> {
        let Some(kind) = self.defined_kind() else { return vec![] };
        let error = |field: &str, problem: String| SpecError { field: field.into(), problem };
        let mut errors = vec![];
        // The objects of tasks and runs get generated names if theirs don't fit.
        if let Some(bad) =
            check_name_of_kind(kind, name, None).err().filter(|_| self.array.is_none() && self.schedule.is_none())
        {
            errors.push(error("metadata.name", bad.as_refusal(&kind.kind)));
        }
        for (field, is_set) in [("spec.array", self.array.is_some()), ("spec.schedule", self.schedule.is_some())] {
            if is_set && kind.serving.is_some() {
                errors.push(error(field, format!("a {} never finishes: leave it out", kind.kind)));
            }
        }
        if let Some(problem) = self.fence().and_then(|_| self.obstacle_to_failover(kind)) {
            errors.push(error("spec.onClusterLoss", problem));
        }
        errors
    }

    /// Says why a guard can't start every container.
    fn obstacle_to_failover(&self, kind: &KindSpec) -> Option<String> {
        let object = self.pod_source()?;
        if let Some(hook) = kind.hook
            && let Some(why) = hook.obstacle_to_failover(&kind.kind, self.manifest.as_ref()?)
        {
            return Some(format!("{why}, so it can't fail over: write wait"));
        }
        kind.of_pods().groups_of(&object).ok()?.into_iter().find_map(|group| {
            let pod = &object.pointer(&group.template)?["spec"];
            let has_default = |container: &Value| {
                !group.rule.default_command.is_empty()
                    && *container == pod["containers"][0]
                    && container["args"].is_null()
            };
            let mut all =
                ["initContainers", "containers"].into_iter().filter_map(|list| pod[list].as_array()).flatten();
            let unknown = all.find(|container| container["command"][0].is_null() && !has_default(container))?;
            Some(format!(
                "for failover, Tidewater must start each container, and {} of group {} has no command: write the image's command there",
                unknown["name"], group.name
            ))
        })
    }
}
