//! `CronJob` and `ScheduledSparkApplication`. Each is stored as a schedule and the manifest of its runs, so that all that
//! is known about Jobs and SparkApplications applies to their templates.

use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::ScheduleSpec;
use crate::api::WorkloadObject;
use crate::resources::Span;
use crate::workload::{Framework, NativeManifest, SpecError, WorkloadSpec, native_kind, workload_of};

/// A Kubernetes kind that creates objects of another kind on a schedule.
#[derive(Debug, PartialEq, Eq)]
pub struct ScheduledKind {
    /// Its `apiVersion`, which is also that of its runs.
    pub api_version: &'static str,
    /// Its `kind`.
    pub kind: &'static str,
    /// The framework of its runs.
    pub framework: Framework,
    /// The field of its specification that has the template.
    template: &'static str,
    /// The label that names it in its runs, which also get its other labels. Without one, the template is a whole object.
    name_label: Option<&'static str>,
    /// The fields for the numbers of successful and failed runs that are kept, with their defaults.
    history: [(&'static str, u32); 2],
    deadline: Option<&'static str>,
}

/// The fields of a template's metadata. As in Kubernetes, only the first two have an effect.
const TEMPLATE_METADATA: [&str; 7] =
    ["labels", "annotations", "name", "generateName", "namespace", "creationTimestamp", "finalizers"];

/// All such kinds.
pub static SCHEDULED_KINDS: [ScheduledKind; 2] = [
    ScheduledKind {
        api_version: "batch/v1",
        kind: "CronJob",
        framework: Framework::Batch,
        template: "jobTemplate",
        name_label: None,
        history: [("successfulJobsHistoryLimit", 3), ("failedJobsHistoryLimit", 1)],
        deadline: Some("startingDeadlineSeconds"),
    },
    ScheduledKind {
        api_version: "sparkoperator.k8s.io/v1beta2",
        kind: "ScheduledSparkApplication",
        framework: Framework::Spark,
        template: "template",
        name_label: Some("sparkoperator.k8s.io/scheduled-app-name"),
        history: [("successfulRunHistoryLimit", 1), ("failedRunHistoryLimit", 1)],
        deadline: None,
    },
];

impl ScheduledKind {
    /// Looks a kind up.
    pub fn named(kind: &str) -> Option<&'static Self> {
        SCHEDULED_KINDS.iter().find(|known| known.kind == kind)
    }

    /// Returns the kind as which a schedule appears to Kubernetes clients.
    pub fn of(spec: &WorkloadSpec) -> Option<&'static Self> {
        let manifest = spec.schedule.as_ref().and(spec.manifest.as_ref())?;
        let framework = manifest.gang().filter(|_| manifest.defined_kind().is_none())?.framework;
        SCHEDULED_KINDS.iter().find(|known| known.framework == framework)
    }

    /// Returns the fields of its specification. Any other is an error.
    pub fn fields(&self) -> impl Iterator<Item = &'static str> {
        let common = ["schedule", "timeZone", "concurrencyPolicy", "suspend", self.template];
        common.into_iter().chain(self.history.map(|(field, _)| field)).chain(self.deadline)
    }

    /// Translates the path of a workload's field, or of a field of its manifest, into that of the submitted object.
    pub fn own_field(&self, field: &str) -> String {
        let own = match field.strip_prefix("spec.schedule.") {
            Some("cron") => "schedule",
            Some("concurrency") => "concurrencyPolicy",
            Some("keepSucceeded") => self.history[0].0,
            Some("keepFailed") => self.history[1].0,
            Some(same) => same,
            None if field == "spec.manifest" => self.template,
            None => return field.strip_prefix("spec.manifest.").map_or(field.into(), |inner| self.in_template(inner)),
        };
        format!("spec.{own}")
    }

    /// Translates the path of a run's field into that of the template.
    pub fn in_template(&self, field: &str) -> String {
        match (self.name_label, field.strip_prefix("spec")) {
            _ if field.starts_with("metadata.name") => field.into(),
            (None, _) => format!("spec.{}.{field}", self.template),
            (Some(_), Some(rest)) => format!("spec.{}{rest}", self.template),
            (Some(_), None) => field.into(),
        }
    }

    /// Makes a workload of an object of this kind. Errors name the object's fields.
    pub(in crate::workload) fn workload_of(&self, object: &Value) -> Result<WorkloadObject, Vec<SpecError>> {
        let mut reader = Reader { spec: &object["spec"], errors: vec![] };
        if object["apiVersion"] != self.api_version {
            let problem = format!("it is {}: a {} must have {}", object["apiVersion"], self.kind, self.api_version);
            return Err(vec![SpecError { field: "apiVersion".into(), problem }]);
        }
        let schedule = self.read_schedule(&mut reader);
        let hold = reader.optional("suspend", "write true or false").unwrap_or(false);
        let mut run = self.run_of(object, &mut reader);
        if !reader.errors.is_empty() {
            return Err(reader.errors);
        }
        let in_template = |error: SpecError| SpecError { field: self.in_template(&error.field), ..error };
        let mut workload = workload_of(&run).map_err(|errors| Vec::from_iter(errors.into_iter().map(in_template)))?;
        // Each run has a name of its own.
        run["metadata"].as_object_mut().and_then(|metadata| metadata.remove("name"));
        workload.spec.manifest = Some(NativeManifest::new(&run));
        workload.spec.schedule = Some(Box::new(schedule));
        workload.spec.hold = hold;
        let texts = |field: &str| Deserialize::deserialize(&object["metadata"][field]).unwrap_or_default();
        workload.metadata.labels = texts("labels");
        workload.metadata.annotations = texts("annotations");
        Ok(workload)
    }

    fn read_schedule(&self, reader: &mut Reader<'_>) -> ScheduleSpec {
        let known: Vec<&str> = self.fields().collect();
        reader.reject_others("spec", reader.spec, &known);
        let cron = reader.optional::<String>("schedule", "write a cron expression in quotes");
        if reader.spec["schedule"].is_null() {
            reader.reject("spec.schedule".into(), "it is missing: write a cron expression, such as \"30 2 * * *\"");
        }
        let [keep_succeeded, keep_failed] =
            self.history.map(|(field, default)| reader.optional(field, "write a whole number").unwrap_or(default));
        let deadline_s = self.deadline.and_then(|field| reader.optional::<u64>(field, "write whole seconds"));
        ScheduleSpec {
            cron: cron.unwrap_or_default(),
            time_zone: reader.optional("timeZone", "write a name such as Europe/Berlin"),
            concurrency: reader.optional("concurrencyPolicy", "write Allow, Forbid or Replace").unwrap_or_default(),
            starting_deadline: deadline_s.map(|seconds| Span(seconds.saturating_mul(1_000))),
            keep_succeeded,
            keep_failed,
        }
    }

    /// Returns the object that a tick would create, under the schedule's own name.
    fn run_of(&self, object: &Value, reader: &mut Reader<'_>) -> Value {
        let path = format!("spec.{}", self.template);
        let template = &object["spec"][self.template];
        let own = &object["metadata"];
        if !template.is_object() {
            reader.reject(path.clone(), "it is missing: describe what to run");
        }
        let map = |value: &Value| value.as_object().cloned().unwrap_or_default();
        let (spec, mut labels, mut annotations) = match self.name_label {
            Some(label) => {
                let name = Map::from_iter([(label.to_owned(), own["name"].clone())]);
                (template, name.into_iter().chain(map(&own["labels"])).collect(), Map::new())
            }
            None => {
                reader.reject_others(&path, template, &["metadata", "spec"]);
                reader.reject_others(&format!("{path}.metadata"), &template["metadata"], &TEMPLATE_METADATA);
                (&template["spec"], map(&template["metadata"]["labels"]), map(&template["metadata"]["annotations"]))
            }
        };
        for (texts, field) in [(&mut labels, "labels"), (&mut annotations, "annotations")] {
            for (key, value) in map(&own[field]).into_iter().filter(|(key, _)| key.starts_with("tidewater.dev/")) {
                texts.entry(key).or_insert(value);
            }
        }
        let mut metadata = json!({"name": own["name"], "namespace": own["namespace"]});
        for (texts, field) in [(labels, "labels"), (annotations, "annotations")] {
            if !texts.is_empty() {
                metadata[field] = texts.into();
            }
        }
        json!({"apiVersion": self.api_version, "kind": native_kind(self.framework), "metadata": metadata, "spec": spec})
    }

    /// Returns the specification of the object that a stored schedule stands for. `run` is its manifest.
    pub fn spec_of(&self, schedule: &ScheduleSpec, is_suspended: bool, mut run: Value) -> Value {
        let template = match self.name_label {
            Some(_) => run["spec"].take(),
            None => json!({"metadata": crate::workload::without_server(&run["metadata"]), "spec": run["spec"].take()}),
        };
        let mut spec =
            json!({"schedule": schedule.cron, "concurrencyPolicy": schedule.concurrency, "suspend": is_suspended});
        spec[self.template] = template;
        spec[self.history[0].0] = schedule.keep_succeeded.into();
        spec[self.history[1].0] = schedule.keep_failed.into();
        if let Some(zone) = &schedule.time_zone {
            spec["timeZone"] = zone.as_str().into();
        }
        if let Some((field, Span(ms))) = self.deadline.zip(schedule.starting_deadline) {
            spec[field] = (ms / 1_000).into();
        }
        spec
    }
}

/// The specification of a submitted object, and the errors that were found in it.
struct Reader<'a> {
    spec: &'a Value,
    errors: Vec<SpecError>,
}

impl<'a> Reader<'a> {
    fn reject(&mut self, field: String, problem: &str) {
        self.errors.push(SpecError { field, problem: problem.into() });
    }

    /// Reads a field. Empty text counts as omitted, as in Go.
    fn optional<T: Deserialize<'a>>(&mut self, field: &str, remedy: &str) -> Option<T> {
        let spec = self.spec;
        let value = spec.get(field).filter(|value| !value.is_null() && *value != "")?;
        T::deserialize(value).map_err(|_| self.reject(format!("spec.{field}"), remedy)).ok()
    }

    /// No cluster ever sees these objects, so an unknown field could not take effect.
    fn reject_others(&mut self, path: &str, value: &Value, known: &[&str]) {
        let names = value.as_object().into_iter().flat_map(Map::keys);
        for name in names.filter(|name| !known.contains(&name.as_str())).take(8) {
            let problem = format!("unknown field: check its spelling and indentation; known are {}", known.join(", "));
            self.reject(format!("{path}.{name}"), &problem);
        }
    }
}
