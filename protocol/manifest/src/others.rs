//! The objects of a file that are no jobs. ConfigMaps, Services and ResourceClaimTemplates go with the jobs that
//! refer to them. For all others, the author is told what to do.

use std::collections::{BTreeMap, BTreeSet};

use protocol::ids::Namespace;
use protocol::kinds::container_lists;
use protocol::workload::{
    Companion, CompanionKind, NativeManifest, ONLY_CLUSTER_IP, SpecError, WorkloadSpec, pod_templates, unknown_kind,
    visit_claim_templates, visit_config_maps,
};
use serde_json::Value;

use crate::check;
use crate::entry::Entry;
use crate::object::Object;
use crate::priority_classes::{self, PriorityClasses};
use crate::problem::{Problem, SHOWN};
use crate::runtimes;

/// Kinds that are not submitted, and what to do about them.
pub const ADVICE: [(&[&str], &str); 8] = [
    (
        &["Secret"],
        "Tidewater stores no Secrets: create it in each cluster that may run the job, with `kubectl create secret` or \
         `kubectl apply`. The job runs where it exists",
    ),
    (&["Namespace"], "agents create the job's namespace themselves: ask the platform team if it needs labels"),
    (
        &["LocalQueue", "ClusterQueue", "ResourceFlavor", "Workload", "Queue", "PodGroup"],
        "Tidewater queues the job itself: use a resource pool (`tidewater pool apply`) and a priority instead",
    ),
    (
        &["PersistentVolumeClaim", "PersistentVolume", "StorageClass"],
        "storage outlives jobs: create it with `kubectl apply` in each cluster that may run the job",
    ),
    (
        &["ServiceAccount", "Role", "RoleBinding", "ClusterRole", "ClusterRoleBinding"],
        "only a cluster's administrators grant rights: have it created in each cluster that may run the job",
    ),
    (
        &["TrainingRuntime", "ClusterTrainingRuntime"],
        "it comes along with the TrainJobs that name it. Administrators add one for all with `tidewater kinds apply`",
    ),
    (
        &["HorizontalPodAutoscaler", "ScaledObject"],
        "Tidewater has no autoscaling, and would overwrite an autoscaler's changes in a cluster: \
         use `kubectl scale` through the fleet instead",
    ),
    (&["WorkloadKind"], "administrators add kinds with `tidewater kinds apply`"),
];
/// What to do about any other kind.
pub const OTHER_ADVICE: &str =
    "if the job needs it, create it with `kubectl apply` in each cluster that may run the job";
/// The labels that Kubernetes gives to the pods of a Job, with its name.
pub(crate) const JOB_NAME: [&str; 2] = ["job-name", "batch.kubernetes.io/job-name"];

type Labels = BTreeMap<String, String>;

struct Other {
    /// The warning for it, if no job takes it.
    warning: Problem,
    companion: Option<Companion>,
    selector: Labels,
    is_used: bool,
}

/// The other objects of all files.
#[derive(Default)]
pub(crate) struct Others {
    all: Vec<Other>,
    by_name: BTreeMap<(String, CompanionKind, String), usize>,
    /// Services by namespace and one label of their selector.
    by_label: BTreeMap<(String, String, String), Vec<usize>>,
    /// The same by each label of their selector.
    by_any_label: BTreeMap<(String, String, String), Vec<usize>>,
    /// Training runtimes by name. The jobs that name them already have them.
    runtimes: Vec<(String, usize)>,
    priority_classes: PriorityClasses,
    /// The error if there is no job at all.
    without_job: Option<Problem>,
    /// The warnings about their text.
    warnings: Vec<String>,
}

impl Others {
    pub(crate) fn add(&mut self, object: &Object<'_>, default: &Namespace) -> Result<(), Vec<Problem>> {
        let (kind, value) = (object.text("kind").unwrap_or_default(), object.kubernetes()?);
        self.warnings.extend(object.warnings());
        let has_pods = !container_lists(&value).is_empty() && !runtimes::is_runtime(object);
        if self.without_job.is_none() || has_pods {
            let problem = format!("no object is a job. {}", unknown_kind(kind));
            self.without_job = object.locate([SpecError { field: "kind".into(), problem }]).pop();
        }
        if kind == priority_classes::KIND {
            return self.priority_classes.add(object);
        }
        let is_companion = matches!(kind, "ResourceClaimTemplate" | "ComputeDomain")
            || (matches!(kind, "ConfigMap" | "Service") && value["apiVersion"] == "v1");
        let (companion, advice) = match is_companion.then(|| Companion::new(&value)) {
            Some(Ok(template)) if template.is_claim_template() => {
                (Some(template), "no job of its namespace refers to it: name it in resourceClaimTemplateName".into())
            }
            Some(Ok(service)) if service.exposed_as().is_some() => {
                (Some(service), format!("it selects no serving workload, and {ONLY_CLUSTER_IP}; {OTHER_ADVICE}"))
            }
            Some(Ok(companion)) => (Some(companion), format!("no job refers to it; {OTHER_ADVICE}")),
            Some(Err(why)) => (None, format!("{why}; {OTHER_ADVICE}")),
            None if has_pods => (None, unknown_kind(kind)),
            None => (None, ADVICE.iter().find(|(kinds, _)| kinds.contains(&kind)).map_or(OTHER_ADVICE, |a| a.1).into()),
        };
        let name = value["metadata"]["name"].as_str().unwrap_or_default();
        let warning = object.problem("", format!("{} {name:?} is not created: {advice}", kind.escape_debug()));
        let selector = labels(&value["spec"]["selector"]);
        if let Some(companion) = &companion {
            let errors = check::companion_problems(&value);
            // A claim template is checked with the jobs that use it.
            if !errors.is_empty() && !companion.is_claim_template() {
                return Err(object.locate(errors));
            }
            let namespace = value["metadata"]["namespace"].as_str().unwrap_or(default.as_str());
            // Pods refer to a ComputeDomain by the name of its claim template.
            let key = match companion.template_name() {
                Some(template) => (namespace.to_owned(), CompanionKind::ResourceClaimTemplate, template),
                None => (namespace.to_owned(), companion.kind, name.to_owned()),
            };
            if let Some(first) = self.by_name.get(&key).map(|index| &self.all[*index]) {
                let what = format!("another {kind} {name} is at {}: give each its own name", first.warning.place());
                let is_same = first.companion.as_ref() == Some(companion);
                return if is_same { Ok(()) } else { Err(vec![object.problem("metadata.name", what)]) };
            }
            self.by_name.insert(key, self.all.len());
            self.index_selector(namespace, &selector);
        }
        if runtimes::is_runtime(object) {
            self.runtimes.push((name.to_owned(), self.all.len()));
        }
        self.all.push(Other { warning, companion, selector, is_used: false });
        Ok(())
    }

    /// Files the next object under the rarest label of its selector, so that a job looks at few.
    fn index_selector(&mut self, namespace: &str, selector: &Labels) {
        let keys = selector.iter().map(|(label, value)| (namespace.to_owned(), label.clone(), value.clone()));
        keys.clone().for_each(|key| self.by_any_label.entry(key).or_default().push(self.all.len()));
        if let Some(rarest) = keys.min_by_key(|key| self.by_label.get(key).map_or(0, Vec::len)) {
            self.by_label.entry(rarest).or_default().push(self.all.len());
        }
    }

    /// Gives jobs the objects that they refer to, and the first one the warnings about all others.
    /// `places` has the position of each job.
    pub(crate) fn attach(mut self, entries: &mut [Entry], places: &[Problem]) -> Vec<Problem> {
        entries.iter_mut().for_each(|entry| self.priority_classes.apply(&mut entry.workload.spec));
        let mut problems = vec![];
        for (entry, place) in entries.iter_mut().zip(places).filter(|_| !self.by_name.is_empty()) {
            let wanted = self.referred_to_by(entry);
            let spec = &mut entry.workload.spec;
            for index in wanted {
                let other = &mut self.all[index];
                let is_new =
                    |new: &&Companion| !spec.objects.iter().any(|o| (o.kind, &o.name) == (new.kind, &new.name));
                spec.objects.extend(other.companion.as_ref().filter(is_new).cloned());
                other.is_used = true;
            }
            let errors = spec.problems().into_iter();
            problems.extend(errors.map(|error| Problem { what: error.problem, ..place.clone() }));
            if spec.objects.iter().any(Companion::is_claim_template) {
                problems.extend(check::problems(spec).iter().map(|error| Problem {
                    what: describe(error, spec),
                    ..self.place_of(error, spec).unwrap_or(place).clone()
                }));
                spec.read_pods(&entry.workload.metadata.name);
            }
        }
        let objects =
            entries.iter().filter(|_| !self.runtimes.is_empty()).flat_map(|entry| &entry.workload.spec.objects);
        let named: BTreeSet<&String> =
            objects.filter(|object| object.kind == CompanionKind::TrainingRuntime).map(|object| &object.name).collect();
        self.runtimes.iter().for_each(|(name, index)| self.all[*index].is_used = named.contains(name));
        let Some(first) = entries.first_mut() else { return self.without_job.into_iter().collect() };
        first.warnings.extend(self.warnings.into_iter().take(SHOWN));
        let mut unused = self.all.iter().filter(|other| !other.is_used);
        first.warnings.extend(unused.by_ref().take(SHOWN).map(|other| other.warning.to_string()));
        if let more @ 1.. = unused.count() {
            first.warnings.push(format!("{more} more objects are not created"));
        }
        problems
    }

    /// Returns the position of the object that has an error, unless that is the job itself.
    fn place_of(&self, error: &SpecError, spec: &WorkloadSpec) -> Option<&Problem> {
        let (object, _) = in_object(error, spec)?;
        self.all.iter().find(|other| other.companion.as_ref() == Some(object)).map(|other| &other.warning)
    }

    /// Returns the objects that a job names, and the Services for its subdomain or its pods.
    fn referred_to_by(&self, entry: &Entry) -> BTreeSet<usize> {
        let (metadata, mut found) = (&entry.workload.metadata, BTreeSet::new());
        let namespace = metadata.namespace.as_ref().map_or("", Namespace::as_str);
        let named = |kind, name: &str| self.by_name.get(&(namespace.to_owned(), kind, name.to_owned())).copied();
        let mut add_claim = |name: &mut String| found.extend(named(CompanionKind::ResourceClaimTemplate, name));
        if let Some(template) = &entry.workload.spec.pod_template {
            visit_claim_templates(&mut template.object(), &mut add_claim);
        }
        let spec = &entry.workload.spec;
        let Some((mut manifest, kind)) = spec.pod_source().zip(spec.manifest.as_ref().and_then(NativeManifest::kind))
        else {
            return found;
        };
        visit_claim_templates(&mut manifest, &mut add_claim);
        visit_config_maps(&mut manifest, &mut |name| found.extend(named(CompanionKind::ConfigMap, name)));
        let templates = pod_templates(&manifest);
        let templates = || templates.iter().filter_map(|pointer| manifest.pointer(pointer));
        let subdomains = templates().filter_map(|template| template["spec"]["subdomain"].as_str());
        found.extend(subdomains.filter_map(|name| named(CompanionKind::Service, name)));
        let of_spark = ["driver", "executor"].map(|role| &manifest["spec"][role]["labels"]);
        for mut own in templates().map(|template| &template["metadata"]["labels"]).chain(of_spark).map(labels) {
            own.extend(kind.name_labels.iter().map(|label| (label.clone(), metadata.name.to_string())));
            let keys = own.iter().map(|(label, value)| (namespace.to_owned(), label.clone(), value.clone()));
            let selects = |index: &&usize| self.all[**index].selector.iter().all(|(k, v)| own.get(k) == Some(v));
            found.extend(keys.filter_map(|key| self.by_label.get(&key)).flatten().filter(selects));
        }
        // The other labels of such a selector are the operator's too, which are unknown.
        let by_name = kind.name_labels.iter().filter(|_| spec.defined_kind().is_some());
        let keys = by_name.map(|label| (namespace.to_owned(), label.clone(), metadata.name.to_string()));
        found.extend(keys.filter_map(|key| self.by_any_label.get(&key)).flatten());
        let is_exposed = |index: &usize| self.all[*index].companion.as_ref().and_then(Companion::exposed_as).is_some();
        found.retain(|index| spec.is_serving() || !is_exposed(index));
        found
    }
}

/// Returns the object that has an error, and the field there.
fn in_object<'a>(error: &'a SpecError, spec: &'a WorkloadSpec) -> Option<(&'a Companion, &'a str)> {
    let (index, field) = error.field.strip_prefix("spec.objects[")?.split_once("].")?;
    Some((spec.objects.get(index.parse::<usize>().ok()?)?, field))
}

/// Describes an error for the author of a file, who knows an object by its name, not by its index in `spec.objects`.
fn describe(error: &SpecError, spec: &WorkloadSpec) -> String {
    let in_object = in_object(error, spec).map(|(object, field)| format!("{:?} {}: {field}", object.kind, object.name));
    let field = in_object.as_deref().unwrap_or(error.field.trim_start_matches("spec.manifest."));
    format!("{field}: {}", error.problem)
}

fn labels(value: &Value) -> Labels {
    let entries = value.as_object().into_iter().flatten();
    entries.filter_map(|(label, value)| Some((label.clone(), value.as_str()?.to_owned()))).collect()
}
