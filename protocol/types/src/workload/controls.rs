//! The fields and labels of a manifest that the coordinator carries out itself: suspension, expiry, and Kueue's time
//! limit and priority class. Admission copies them into the specification, so stored workloads never change by them.

use serde_json::Value;

use super::{NativeManifest, PRIORITY_ANNOTATION, QUEUE_LABEL, SpecError, field_path};
use crate::kinds::{KindSpec, Pointer, kind_of};
use crate::resources::Span;

/// Kueue's label for a job's time limit.
const TIME_LIMIT_LABEL: &str = "kueue.x-k8s.io/max-exec-time-seconds";
/// Kueue's label for a job's `WorkloadPriorityClass`.
const PRIORITY_CLASS_LABEL: &str = "kueue.x-k8s.io/priority-class";

/// What a manifest asks of the coordinator.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Controls {
    /// `spec.suspend`, or its kind's field for that.
    pub suspend: bool,
    /// True if it names a Kueue queue. Then `suspend` only means that it waits for admission.
    pub is_for_kueue: bool,
    /// The time from its end until its deletion.
    pub ttl: Option<Span>,
    /// Its time limit.
    pub time_limit: Option<Span>,
    /// Its priority class, unless an annotation states its priority.
    pub priority_class: Option<String>,
    /// The invalid values, which count as omitted. They name the manifest's own fields.
    pub problems: Vec<SpecError>,
    ttl_field: String,
}

impl Controls {
    /// Reads a manifest of a built-in kind.
    pub fn of(object: &Value) -> Self {
        Self::of_kind(kind_of(object).map(|kind| &**kind), object)
    }

    /// Reads a stored manifest.
    pub fn of_manifest(manifest: &NativeManifest) -> Self {
        Self::of_kind(manifest.kind(), &manifest.object())
    }

    /// Reads a manifest of a kind.
    pub fn of_kind(kind: Option<&KindSpec>, object: &Value) -> Self {
        let mut problems = vec![];
        let mut check = |written: &Value, is_valid: bool, field: String, remedy: &str| {
            if !written.is_null() && !is_valid {
                problems.push(SpecError { field, problem: remedy.into() });
            }
        };
        let labels = &object["metadata"]["labels"];
        let field = |pointer: Option<&Pointer>| {
            let value = pointer.and_then(|pointer| pointer.get(object, "")).unwrap_or(&Value::Null);
            (value, field_path("", pointer.map_or("", Pointer::as_str)))
        };
        let mut suspend = false;
        for pointer in kind.into_iter().flat_map(KindSpec::suspend_fields) {
            let written = object.pointer(pointer).unwrap_or(&Value::Null);
            check(written, written.is_boolean(), field_path("", pointer), "write true or false");
            suspend |= *written == true;
        }
        let (ttl, ttl_field) = field(kind.and_then(|kind| kind.ttl.as_ref()));
        check(ttl, ttl.is_u64(), ttl_field.clone(), "write whole seconds, 0 or more");

        let written = &labels[TIME_LIMIT_LABEL];
        let time_limit = written.as_str().and_then(|text| text.parse::<u32>().ok()).filter(|seconds| *seconds > 0);
        let remedy = "write whole seconds above 0 in quotes, such as \"3600\"";
        check(written, time_limit.is_some(), label_field(TIME_LIMIT_LABEL), remedy);

        let label = |name: &str| labels[name].as_str().filter(|text| !text.is_empty());
        let has_priority = !object["metadata"]["annotations"][PRIORITY_ANNOTATION].is_null();
        Self {
            suspend,
            is_for_kueue: label(QUEUE_LABEL).is_some(),
            ttl: ttl.as_u64().map(|seconds| Span(seconds.saturating_mul(1_000))),
            time_limit: time_limit.map(|seconds| Span(u64::from(seconds) * 1_000)),
            priority_class: label(PRIORITY_CLASS_LABEL).filter(|_| !has_priority).map(str::to_owned),
            problems,
            ttl_field,
        }
    }

    /// Returns true if its author wants it to wait.
    pub fn holds(&self) -> bool {
        self.suspend && !self.is_for_kueue
    }

    /// Returns a warning for each control, for a feature level that has none of them.
    pub fn unsupported(&self) -> Vec<SpecError> {
        let all = [
            (self.holds(), "spec.suspend".to_owned(), "the job runs now: submit it when it should"),
            (self.ttl.is_some(), self.ttl_field.clone(), "the record stays: set spec.ttlAfterFinished of a workload"),
            (
                self.time_limit.is_some(),
                label_field(TIME_LIMIT_LABEL),
                "the job has no time limit: set activeDeadlineSeconds",
            ),
            (
                self.priority_class.is_some(),
                label_field(PRIORITY_CLASS_LABEL),
                "the job keeps its priority: set the annotation tidewater.dev/priority",
            ),
        ];
        let warning = |(is_set, field, effect): (bool, String, &str)| {
            let problem = format!("it has no effect below feature level 7 (`tidewater upgrade finish`), so {effect}");
            is_set.then_some(SpecError { field, problem })
        };
        all.into_iter().filter_map(warning).collect()
    }

    /// Returns the field that names the priority class.
    pub fn priority_class_field() -> String {
        label_field(PRIORITY_CLASS_LABEL)
    }
}

fn label_field(label: &str) -> String {
    format!("metadata.labels[{label:?}]")
}
