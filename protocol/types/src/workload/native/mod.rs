//! Manifests of Kubernetes objects that users submit unchanged. [`crate::kinds`] has the definitions of their kinds.
//!
//! The resource requests are read once, on submission. The manifest itself is stored as text and
//! sent to the agent of the chosen cluster. Missing fields get the defaults of KubeRay 1.6, the
//! Spark operator 2.5 and Kubernetes.

mod accelerators;
mod complete;
mod defined;
mod field;
mod hooks;
mod labels;
mod level_6;
mod parts;
mod pod;
mod policy;
mod reading;
mod references;
mod revision;
mod rules;
mod selectors;
mod template;
#[cfg(test)]
mod tests;
pub mod train_job;

use std::collections::BTreeMap;
use std::sync::Arc;

use record::Record;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Map, Value};

use self::defined::Defined;
use self::field::{Findings, ManifestField};
use self::labels::{GroupLabels, Labels};
use self::reading::Reading;
use super::{Companion, Framework, GRACE_PERIOD, GroupNeed, MAX_GRACE_PERIOD, ScheduledKind, SpecError, WorkloadSpec};
use crate::api::{API_VERSION, Metadata, WorkloadObject};
use crate::ids::{BadName, GroupName, Namespace, PoolName, WorkloadName};
use crate::kinds::{Catalog, Hook, built_in, built_in_kind, group_of, kind_of};
use crate::kubernetes::{LabelSet, OWN_NAME};
use crate::pool::PoolPath;
use crate::resources::Span;

pub(super) use accelerators::is_device;
pub use complete::{DEFAULT_REQUESTS_ANNOTATION, DefaultRequests};
pub use hooks::{INTERACTIVE_MODE, SPARK_CONF_VOLUME, SPARK_SUBMIT_ANNOTATION, memory_beside_heap, spark_container};
pub use parts::{field_path, pod_templates, priority_class_uses, visit_claim_templates, visit_config_maps};
pub use policy::{RESTART_ANNOTATION, Restart, RunPolicy, SuccessRule};
pub use references::{Reference, References};
pub(super) use rules::change as change_rules;
pub use template::{MAIN_CONTAINER, MAX_POD_TEMPLATE, PodTemplate};

/// The longest manifest, in bytes of JSON. It must fit into the record of an attempt, with
/// everything else there.
pub const MAX_NATIVE: usize = 256 * 1024;
/// The field of a specification that has the manifest.
const FIELD: &str = "spec.manifest";
/// The label of a manifest that names the workload's pool.
pub const POOL_LABEL: &str = "tidewater.dev/pool";
/// Kueue's label for the queue of a job. It names the pool, if there is one of that name.
pub const QUEUE_LABEL: &str = "kueue.x-k8s.io/queue-name";
/// The annotation of a manifest with the workload's priority.
pub const PRIORITY_ANNOTATION: &str = "tidewater.dev/priority";
/// The annotation of a manifest or a pod template that turns the checks against Kubernetes' types off
/// with `"false"`, for example for a field that is newer than this release.
pub const VALIDATE_ANNOTATION: &str = "tidewater.dev/validate";

/// A submitted manifest, and the gang that it describes.
#[derive(Debug, Clone, PartialEq, Eq, Record)]
pub struct NativeManifest {
    /// The manifest as JSON.
    text: String,
    /// `None` if the manifest has errors.
    gang: Option<NativeGang>,
    /// `None` for the kinds that a framework reads, and for unknown ones.
    #[n(2, default, critical, level = 7)]
    defined: Option<Box<Defined>>,
}

/// The gang that a manifest describes.
#[derive(Debug, Clone, PartialEq, Eq, Record)]
pub struct NativeGang {
    /// The framework that runs it.
    pub framework: Framework,
    /// Its groups, the head or driver first. A manifest can't keep their members on separate nodes.
    pub groups: Vec<GroupNeed>,
    /// The largest number of members of the groups that autoscale.
    #[n(2, default, level = 3)]
    pub max_members: BTreeMap<GroupName, u32>,
    /// True if the object has the workload's name even without a policy, or with an agent before 0.3.0.
    #[n(3, default, level = 3)]
    pub keeps_name: bool,
    /// True if replicas below feature level 3, which read the manifest again, would reject it.
    #[n(4, default, level = 3)]
    needs_level_3: bool,
    /// The grace periods of the groups that state one.
    #[n(5, default, level = 4)]
    pub grace_periods: BTreeMap<GroupName, Span>,
    /// The labels of each group's pods. They are no part of the groups, which are equal for the jobs of a sweep.
    /// A group that has only the labels of its controller is left out: see [`WorkloadSpec::labels_of`].
    #[n(6, default, level = 7)]
    pub labels: BTreeMap<GroupName, Arc<LabelSet>>,
    /// True if a member has resource claims.
    #[n(7, default, level = 7)]
    pub has_claims: bool,
    /// Its retries, success rules and deadline. Without a policy, a manifest runs as in release 0.2.0.
    #[n(8, default, level = 7)]
    pub policy: Option<Box<RunPolicy>>,
    /// The groups whose count is 0.
    #[n(9, default, level = 7)]
    pub empty_groups: Vec<GroupNeed>,
    /// True if its operator creates volume claims, which stay in their cluster.
    #[n(10, default, level = 7)]
    pub keeps_volumes: bool,
    /// True if the manifest asks for no pods at all. The workload is on hold then.
    #[n(11, default, level = 7)]
    pub is_scaled_to_zero: bool,
    /// The objects that it uses without bringing them along.
    #[n(12, default, level = 7)]
    pub references: Option<Box<References>>,
    /// True if it has [`SPARK_SUBMIT_ANNOTATION`].
    #[n(13, default, level = 7)]
    pub is_from_spark_submit: bool,
}

impl NativeGang {
    fn new(framework: Framework) -> Self {
        let (groups, max_members, grace_periods) = Default::default();
        Self {
            framework,
            groups,
            max_members,
            keeps_name: false,
            needs_level_3: false,
            grace_periods,
            labels: BTreeMap::new(),
            has_claims: false,
            policy: None,
            empty_groups: vec![],
            keeps_volumes: false,
            is_scaled_to_zero: false,
            references: None,
            is_from_spark_submit: false,
        }
    }

    /// Adds a group, whose grace period is in the first of these specifications that has one.
    fn add(
        &mut self,
        mut group: GroupNeed,
        pod_specs: &[ManifestField<'_>],
        written: Labels<'_>,
        reading: Reading<'_>,
        findings: &mut Findings,
    ) {
        let framework = self.framework;
        let is_complete = reading.defined.is_none();
        let has_own_labels = !written.is_empty() || !is_complete;
        let labels = match is_complete {
            true => labels::of_pods(framework, &group.name, OWN_NAME, written),
            false => labels::of_author(written),
        };
        let own = GroupLabels { framework, group: &group.name, labels: &labels, has_several_jobs: false, is_complete };
        findings.has_unplanned_rules |= !rules::change(&mut group.constraints, |rules| {
            findings.selects_own_name |= reading.name.is_some_and(|name| own.replace_name(name, rules));
            own.resolve(rules)
        });
        if has_own_labels {
            self.labels.insert(group.name.clone(), labels);
        }
        let stated = pod_specs.iter().find_map(|spec| spec.get("terminationGracePeriodSeconds").value()?.as_u64());
        if let Some(seconds) = stated {
            self.grace_periods.insert(group.name.clone(), Span(seconds.saturating_mul(1000)).min(MAX_GRACE_PERIOD));
        }
        self.groups.push(group);
    }
}

/// Returns true if manifests of this kind can be submitted to every fleet.
pub fn is_native(kind: &str) -> bool {
    built_in_kind(kind).is_some() || ScheduledKind::named(kind).is_some()
}

/// Returns the manifest kind of a framework.
pub fn native_kind(framework: Framework) -> &'static str {
    &framework.kind().kind
}

impl NativeManifest {
    /// Reads the requests of a manifest of a built-in kind. Others need [`WorkloadSpec::resolve_kind`].
    pub fn new(object: &Value) -> Self {
        let mut manifest =
            Self { text: object.to_string(), gang: None, defined: kind_of(object).and_then(Defined::of) };
        manifest.gang = manifest.read(object, FIELD, Reading::default()).0;
        manifest
    }

    /// Replaces its object by one with the same pods.
    pub fn set_object(&mut self, object: &Value) {
        self.text = object.to_string();
    }

    /// Replaces its object by one of the same kind, and reads the requests again.
    pub(super) fn replace_object(&mut self, object: &Value) {
        self.set_object(object);
        self.gang = self.read(object, FIELD, Reading::default()).0;
    }

    /// Reads its object. `field` is the path of that for messages.
    fn read(&self, object: &Value, field: &str, reading: Reading<'_>) -> (Option<NativeGang>, Findings) {
        let mut findings = Findings::default();
        let gang = read(object, field, Reading { defined: self.defined.as_deref(), ..reading }, &mut findings);
        (gang, findings)
    }

    /// Completes a manifest that is submitted, and returns warnings for its author. They name its own fields.
    pub fn complete(&mut self, defaults: DefaultRequests) -> Vec<SpecError> {
        self.complete_with(&[], defaults)
    }

    /// Does the same for a manifest that these objects come with.
    pub fn complete_with(&mut self, objects: &[Companion], defaults: DefaultRequests) -> Vec<SpecError> {
        let mut object = self.object();
        let reading = Reading { objects, ..Reading::default() };
        let (gang, mut findings) = self.read(&object, "", reading);
        if let Some(gang) = gang {
            let kind = self.defined_kind().unwrap_or(gang.framework.kind());
            complete::complete(&mut object, kind, defaults, &mut findings);
            self.set_object(&object);
            if let Some(defined) = &mut self.defined {
                defined.kind = Arc::new(defined.kind.without_messages());
            }
            self.gang = self.read(&object, FIELD, reading).0;
        }
        findings.warnings
    }

    /// Drops what was read for feature level 3, as far as the workload can run without it.
    pub fn for_level_2(&mut self) {
        if let Some(gang) = &mut self.gang {
            gang.keeps_name = false;
            gang.groups.iter_mut().for_each(|group| group.constraints = None);
        }
    }

    /// Drops what was read for feature level 4.
    pub fn for_level_3(&mut self) {
        if let Some(gang) = &mut self.gang {
            gang.grace_periods.clear();
        }
    }

    /// Shortens the grace periods of the groups that have more than `max`.
    pub(super) fn limit_grace_periods(&mut self, max: Span) {
        let groups: Vec<GroupName> = self.all_groups().map(|group| group.name.clone()).collect();
        let Some(gang) = &mut self.gang else { return };
        for group in groups {
            let period = gang.grace_periods.entry(group).or_insert(GRACE_PERIOD);
            *period = max.min(*period);
        }
    }

    /// Returns the gang, or `None` if the manifest has errors.
    pub fn gang(&self) -> Option<&NativeGang> {
        self.gang.as_ref()
    }

    pub(super) fn gang_mut(&mut self) -> Option<&mut NativeGang> {
        self.gang.as_mut()
    }

    /// Returns the manifest as JSON.
    pub fn object(&self) -> Value {
        serde_json::from_str(&self.text).unwrap_or_default()
    }

    /// Returns all errors, each with its field. A manifest that had none when it was read never has any: the
    /// log must lead to the same state when later releases read manifests by other rules.
    pub fn problems(&self) -> Vec<SpecError> {
        self.problems_with(&[])
    }

    pub(super) fn problems_with(&self, objects: &[Companion]) -> Vec<SpecError> {
        if self.text.len() > MAX_NATIVE {
            let problem = format!("it has {} bytes; at most {MAX_NATIVE} are allowed", self.text.len());
            return vec![SpecError { field: FIELD.into(), problem }];
        }
        match self.gang {
            Some(_) => vec![],
            None => self.read(&self.object(), FIELD, Reading { objects, ..Reading::default() }).1.errors,
        }
    }
}

impl Serialize for NativeManifest {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        crate::nesting::shown(self.object()).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for NativeManifest {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Value::deserialize(deserializer).map(|object| Self::new(&object))
    }
}

/// Makes a workload of a manifest that was submitted by itself. It gets the manifest's name and
/// namespace. A label can name its pool, and an annotation its priority. Errors name the fields of
/// the manifest.
pub fn workload_of(object: &Value) -> Result<WorkloadObject, Vec<SpecError>> {
    workload_in(object, &Catalog::default())
}

/// Does the same as [`workload_of`] with the definitions and training runtimes of a catalog.
pub fn workload_in(object: &Value, catalog: &Catalog) -> Result<WorkloadObject, Vec<SpecError>> {
    let text = |field: &str| object[field].as_str().unwrap_or_default();
    if let Some(scheduled) =
        ScheduledKind::named(text("kind")).filter(|_| catalog.kind(text("apiVersion"), text("kind")).is_none())
    {
        return scheduled.workload_of(object);
    }
    workload_with(object, |spec| {
        spec.resolve_kind(catalog);
        let unread = spec.manifest.as_ref().filter(|manifest| manifest.gang.is_none());
        unread.map(|manifest| manifest.read(object, "", spec.reading()).1.errors).unwrap_or_default()
    })
}

/// Does the same as [`workload_of`], but checks only the metadata. The pods may depend on definitions that are gone.
pub fn unchecked_workload_of(object: &Value) -> Result<WorkloadObject, Vec<SpecError>> {
    workload_with(object, |_| vec![])
}

fn workload_with(
    object: &Value,
    check: impl FnOnce(&mut WorkloadSpec) -> Vec<SpecError>,
) -> Result<WorkloadObject, Vec<SpecError>> {
    let mut findings = Findings::default();
    let root = ManifestField::root(object, "");
    let metadata = root.get("metadata");
    let name = metadata.get("name").parse_required(
        without_placeholder(WorkloadName::new),
        "set a name or generateName",
        &mut findings,
    );
    let namespace = metadata.get("namespace");
    let namespace = namespace
        .is_set()
        .then(|| namespace.parse_required(without_placeholder(Namespace::new), "set a namespace", &mut findings))
        .flatten();
    let pool = metadata.get("labels").get(POOL_LABEL);
    let pool = pool.is_set().then(|| pool.parse_required(PoolName::new, "set a pool", &mut findings)).flatten();
    let priority = metadata.get("annotations").get(PRIORITY_ANNOTATION);
    let whole = |text: &str| text.parse::<i32>().map_err(|_| "it is not a whole number between -2^31 and 2^31");
    let priority = priority.is_set().then(|| priority.parse_required(whole, "set a number", &mut findings)).flatten();
    let mut spec = WorkloadSpec {
        pool: pool.map(PoolPath::from),
        priority: priority.unwrap_or_default(),
        manifest: Some(NativeManifest::new(object)),
        ..WorkloadSpec::default()
    };
    findings.errors.extend(check(&mut spec));
    let Some(name) = name.filter(|_| findings.errors.is_empty()) else { return Err(findings.errors) };
    let metadata = Metadata::named(name, namespace);
    Ok(WorkloadObject {
        api_version: API_VERSION.to_owned(),
        kind: "Workload".to_owned(),
        metadata,
        spec,
        status: None,
    })
}

/// Returns the gang, or `None` if there are errors.
fn read(object: &Value, field: &str, reading: Reading<'_>, findings: &mut Findings) -> Option<NativeGang> {
    let root = ManifestField::root(object, field);
    let text_field = |name: &str| object.get(name).and_then(Value::as_str).unwrap_or_default();
    let (version, kind) = (text_field("apiVersion"), text_field("kind"));
    let Some(definition) = reading.defined.map(|defined| &defined.kind).or_else(|| built_in_kind(kind)) else {
        root.get("kind").report(unknown_kind(kind), findings);
        return None;
    };
    let wanted = &definition.api_version;
    if version != wanted {
        let is_other_group = group_of(version).contains('.') && group_of(version) != group_of(wanted);
        let hint = if is_other_group { ", unless an administrator defines this kind (`tidewater kinds`)" } else { "" };
        root.get("apiVersion").report(format!("it is {version:?}: a {kind} must have {wanted}{hint}"), findings);
        return None;
    }
    let spec = root.get("spec");
    if !spec.value().is_some_and(Value::is_object) {
        spec.report("it is missing: describe what to run", findings);
        return None;
    }
    let reading = Reading { name: reading.name.or(object["metadata"]["name"].as_str()), ..reading };
    let Some(framework) = definition.hook.and_then(Hook::framework) else {
        let gang = defined::gang(definition, &root, reading, findings);
        return findings.errors.is_empty().then_some(NativeGang { has_claims: findings.has_claims, ..gang });
    };
    let hook = framework.read_hook();
    let mut gang = hook.gang(&root, reading, findings);
    if reading.is_for_level_6 {
        gang.labels.clear();
    } else {
        let mut policy = findings.on_submission(|findings| hook.run_policy(&root, reading, findings));
        policy.needs_support |= findings.selects_own_name;
        gang.policy = Some(Box::new(policy));
    }
    gang.needs_level_3 = findings.needs_level_3;
    gang.has_claims = findings.has_claims;
    findings.errors.is_empty().then_some(gang)
}

/// Returns the error for a manifest whose kind has no definition.
pub fn unknown_kind(kind: &str) -> String {
    let kinds: Vec<&str> = built_in().iter().map(|known| known.kind.as_str()).collect();
    format!(
        "{kind:?} manifests are not supported: submit one of {}, or have an administrator define the kind (`tidewater kinds`)",
        kinds.join(", ")
    )
}

/// Returns a parser of names that tells if its text is still a template.
fn without_placeholder<'t, T>(parse: impl Fn(&'t str) -> Result<T, BadName>) -> impl Fn(&'t str) -> Result<T, String> {
    move |text| {
        parse(text).map_err(|cause| match text.contains(['$', '<', '{']) {
            true => format!("{:?} has a placeholder: replace it first, for example with envsubst", cause.text),
            false => cause.to_string(),
        })
    }
}

/// Returns the labels and annotations, without other metadata that an API server or controller
/// wrote.
pub fn without_server(metadata: &Value) -> Map<String, Value> {
    let mut own_metadata = metadata.as_object().cloned().unwrap_or_default();
    own_metadata.retain(|name, _| matches!(&**name, "labels" | "annotations"));
    if let Some(annotations) = own_metadata.get_mut("annotations").and_then(Value::as_object_mut) {
        annotations.remove("kubectl.kubernetes.io/last-applied-configuration");
    }
    own_metadata
}
