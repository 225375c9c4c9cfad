//! The pod template that a Ray, Spark or batch workload lays over the pods that Tidewater makes for it.
//!
//! Like a manifest, it is read once, on submission, and stored as text beside what was read. So the
//! planner parses nothing, and later releases can read templates by other rules.

mod groups;
mod rules;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use record::Record;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;

use super::field::{Findings, ManifestField};
use super::reading::Reading;
use super::rules::{PodParts, ports};
use super::{labels, pod, selectors};
use crate::kubernetes::{PodConstraints, Takes};
use crate::resources::Resources;
use crate::workload::{SpecError, WorkloadSpec};

/// The longest pod template, in bytes of JSON.
pub const MAX_POD_TEMPLATE: usize = 64 * 1024;
/// The name by which a template refers to the container that runs the member.
pub const MAIN_CONTAINER: &str = "main";
/// The field of a specification that has the template.
const FIELD: &str = "spec.podTemplate";

/// A workload's pod template, and what it adds to each pod.
#[derive(Debug, Clone, PartialEq, Eq, Record)]
pub struct PodTemplate {
    /// The template as JSON.
    text: String,
    /// `None` if the template has errors.
    additions: Option<PodAdditions>,
}

/// What a template adds to each pod.
#[derive(Debug, Clone, PartialEq, Eq, Record)]
struct PodAdditions {
    /// The requests of the containers that run beside the main one.
    sidecars: Resources,
    /// The most that the pod requests at any time before its main container starts.
    start: Resources,
    /// The demands of workers on their nodes. The pod selectors are not resolved for any group yet.
    of_workers: Option<Arc<PodConstraints>>,
    /// Those of Ray's head and Spark's driver, which don't get the main container's devices.
    of_fixed: Option<Arc<PodConstraints>>,
    /// The claims that some container can write to.
    written_claims: Vec<String>,
    /// The names of the main container's variables.
    variables: Vec<String>,
    /// The labels of the pods.
    #[n(6, default, level = 7)]
    labels: BTreeMap<String, String>,
    /// True if the pods are in the network of their node.
    #[n(7, default, level = 7)]
    uses_host_network: bool,
    /// True if the main container declares the port for Ray's metrics itself.
    #[n(8, default, level = 7)]
    has_metrics_port: bool,
    /// True if the pods have resource claims.
    #[n(9, default, level = 7)]
    has_claims: bool,
}

impl PodTemplate {
    /// Reads a template.
    pub fn new(template: &Value) -> Self {
        let text = template.to_string();
        let additions = (text.len() <= MAX_POD_TEMPLATE)
            .then(|| read(template, Reading::default(), &mut Findings::default()))
            .flatten();
        Self { text, additions }
    }

    /// Returns the template as JSON.
    pub fn object(&self) -> Value {
        serde_json::from_str(&self.text).unwrap_or_default()
    }

    /// Returns all errors, each with its field. A template that had none when it was read never has any.
    pub fn problems(&self) -> Vec<SpecError> {
        if self.additions.is_some() {
            return vec![];
        }
        if self.text.len() > MAX_POD_TEMPLATE {
            let problem = format!("it has {} bytes; at most {MAX_POD_TEMPLATE} are allowed", self.text.len());
            return vec![SpecError { field: FIELD.into(), problem }];
        }
        self.findings(Reading::default()).errors
    }

    /// Returns what its author may not expect.
    pub fn warnings(&self) -> Vec<SpecError> {
        self.findings(Reading::default()).warnings
    }

    pub(super) fn read_again(&mut self, reading: Reading<'_>) {
        self.additions = read(&self.object(), reading, &mut Findings::default());
    }

    pub(super) fn findings(&self, reading: Reading<'_>) -> Findings {
        let mut findings = Findings::default();
        read(&self.object(), reading, &mut findings);
        findings
    }

    /// Returns the requests of a pod whose main container has these resources.
    pub(in crate::workload) fn whole_pod(&self, main: Resources) -> Resources {
        let Some(PodAdditions { sidecars, start, .. }) = &self.additions else { return main };
        Resources {
            cpu_milli: main.cpu_milli.saturating_add(sidecars.cpu_milli).max(start.cpu_milli),
            memory_mib: main.memory_mib.saturating_add(sidecars.memory_mib).max(start.memory_mib),
            gpu_milli: main.gpu_milli,
        }
    }

    pub(in crate::workload) fn has_claims(&self) -> bool {
        self.additions.as_ref().is_some_and(|additions| additions.has_claims)
    }

    pub(in crate::workload) fn written_claims(&self) -> &[String] {
        self.additions.as_ref().map_or(&[], |additions| &additions.written_claims)
    }

    pub(in crate::workload) fn sets_variable(&self, name: &str) -> bool {
        self.additions.iter().flat_map(|additions| &additions.variables).any(|variable| variable == name)
    }
}

impl Serialize for PodTemplate {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.object().serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for PodTemplate {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Value::deserialize(deserializer).map(|template| Self::new(&template))
    }
}

impl WorkloadSpec {
    pub(in crate::workload) fn check_pod_template(&self, bad: &mut impl FnMut(String, String)) {
        let Some(template) = &self.pod_template else { return };
        if self.manifest.is_some() {
            return bad(FIELD.into(), "a manifest has its own pod templates: write these fields there".into());
        }
        template.problems().into_iter().for_each(|SpecError { field, problem }| bad(field, problem));
    }

    /// Returns the errors of a valid pod template that arise from the workload's other fields. It
    /// parses the template, so it is meant for new submissions only.
    pub fn pod_template_conflicts(&self) -> Vec<SpecError> {
        let Some(template) = self.pod_template.as_ref().map(|template| template.object()) else { return vec![] };
        let mut findings = Findings::default();
        let spec = ManifestField::root(&template, FIELD).get("spec");
        rules::check_conflicts(self, &spec, &Containers::of(&spec, &mut findings), &mut findings);
        findings.errors
    }
}

/// The containers of a template.
struct Containers<'a> {
    /// The additions to the member's own container.
    main: Option<ManifestField<'a>>,
    /// Its `initContainers`.
    init: Vec<ManifestField<'a>>,
    /// Its other `containers`. They become sidecars that start after `init`.
    beside: Vec<ManifestField<'a>>,
}

impl<'a> Containers<'a> {
    fn of(spec: &ManifestField<'a>, findings: &mut Findings) -> Self {
        let mut beside = spec.get("containers").list(findings);
        let main = beside.iter().position(|container| container.get("name").as_str() == Some(MAIN_CONTAINER));
        let main = main.map(|index| beside.remove(index));
        Self { main, init: spec.get("initContainers").list(findings), beside }
    }

    fn others(&self) -> impl Iterator<Item = &ManifestField<'a>> {
        self.init.iter().chain(&self.beside)
    }

    fn all(&self) -> impl Iterator<Item = &ManifestField<'a>> {
        self.main.iter().chain(self.others())
    }
}

/// Returns what a template adds, or `None` if it has errors.
fn read(template: &Value, reading: Reading<'_>, findings: &mut Findings) -> Option<PodAdditions> {
    let root = ManifestField::root(template, FIELD);
    let spec = root.get("spec");
    let containers = Containers::of(&spec, findings);
    rules::check(&root, &containers, findings);
    if !findings.errors.is_empty() {
        return None;
    }
    let main = containers.main.as_ref().map(|main| pod::takes(main, findings)).unwrap_or_default();
    let mut starting = pod::starting(containers.init.iter().cloned(), findings);
    starting.extend(containers.beside.iter().map(|container| (pod::takes(container, findings), true)));
    let sidecars = starting.iter().filter(|(_, stays)| *stays).fold(Takes::default(), |all, (own, _)| all.plus(own));
    let without_main = Takes::together([], starting.clone());
    let with_main = Takes::together([main], starting);
    let selected = selectors::of_pod(&spec, reading, findings);
    let mut parts = PodParts::of(&spec, findings);
    let of_workers = constraints(&parts, &with_main, selected.clone(), reading, findings);
    let used = findings.on_submission(|findings| {
        containers.others().flat_map(|other| other.get("resources").get("claims").list(findings)).collect::<Vec<_>>()
    });
    let used: Vec<_> = used.iter().map(|claim| claim.get("name").as_str()).collect();
    parts.claims.retain(|claim| used.contains(&claim.get("name").as_str()));
    let of_fixed = constraints(&parts, &without_main, selected, reading, findings);
    let labels = labels::written(&root.get("metadata").get("labels"));
    let amounts = |takes: &Takes| Resources { cpu_milli: takes.cpu_milli, memory_mib: takes.memory_mib, gpu_milli: 0 };
    let variables = containers.main.iter().flat_map(|main| main.get("env").list(findings));
    let variables = variables.filter_map(|variable| Some(variable.get("name").as_str()?.to_owned())).collect();
    let additions = PodAdditions {
        sidecars: amounts(&sidecars),
        start: amounts(&without_main),
        of_workers,
        of_fixed,
        written_claims: written_claims(&spec, &containers, findings),
        variables,
        labels: labels.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect(),
        uses_host_network: parts.uses_host_network,
        has_metrics_port: containers.main.as_ref().is_some_and(ports::has_metrics_port),
        has_claims: findings.has_claims,
    };
    findings.errors.is_empty().then_some(additions)
}

/// Returns the constraints of pods with these requests and node selectors.
fn constraints(
    parts: &PodParts<'_>,
    takes: &Takes,
    selected: PodConstraints,
    reading: Reading<'_>,
    findings: &mut Findings,
) -> Option<Arc<PodConstraints>> {
    let mut need = pod::need(&parts.spec, MAIN_CONTAINER, 1, takes, selected, reading, findings)?;
    parts.add_rules(&mut need, takes, reading, findings);
    if need.each.gpu_milli > 0 {
        findings.on_submission(|findings| parts.spec.get("resourceClaims").report(rules::ACCELERATORS, findings));
    }
    need.constraints
}

fn written_claims(spec: &ManifestField<'_>, containers: &Containers<'_>, findings: &mut Findings) -> Vec<String> {
    let mut uses = vec![];
    for container in containers.all() {
        uses.extend(container.get("volumeMounts").list(findings));
        uses.extend(container.get("volumeDevices").list(findings));
    }
    uses.retain(|mount| !mount.get("readOnly").is_true());
    let written = |volume: ManifestField<'_>| {
        let source = volume.get("persistentVolumeClaim");
        let is_used = uses.iter().any(|mount| mount.get("name").value() == volume.get("name").value());
        source.get("claimName").as_str().filter(|_| is_used && !source.get("readOnly").is_true()).map(str::to_owned)
    };
    spec.get("volumes").list(findings).into_iter().filter_map(written).collect()
}
