//! Keeps a native object's `suspend`, `parallelism: 0` and Kueue's labels in step with the fields of its workload.

use coordinator::handle::Consistency;
use engine::commands::EditableFields;
use engine::level::Level;
use engine::state::Workload;
use protocol::kinds::{Hook, KindSpec, set_at};
use protocol::workload::{Controls, NativeManifest, SpecError};
use serde_json::Value;

use super::call::Call;
use super::object::name_of;
use crate::errors::ApiError;
use crate::workloads::controls::priority_of;

/// Shows a hold as `suspend`. A `suspend` that never held the workload stays as it was written: otherwise applying
/// the same file again would look like a request to suspend it.
pub(super) fn show_hold(mut object: Value, kind: &KindSpec, workload: &Workload) -> Value {
    if is_paused(kind, &object) {
        if workload.spec.hold {
            return object;
        }
        // It was released in another way.
        object = unpaused(&object, workload);
    }
    if workload.hold_changed_at().is_some() && !is_for_kueue(workload, &Controls::of_kind(Some(kind), &object)) {
        let is_written = |field: &&str| object.pointer(field).is_some_and(|value| !value.is_null());
        let mut fields: Vec<&str> = kind.suspend_fields().filter(is_written).collect();
        if fields.is_empty() && workload.spec.hold {
            fields.extend(kind.suspend_fields().next());
        }
        fields.into_iter().for_each(|field| set_at(&mut object, field, workload.spec.hold.into()));
    }
    object
}

/// Returns true for a Job with `parallelism: 0`. Kubernetes stops its pods until that is raised, as a hold does.
fn is_paused(kind: &KindSpec, object: &Value) -> bool {
    kind.hook == Some(Hook::Job) && object["spec"]["parallelism"] == 0
}

/// Returns a Job with the parallelism that it was submitted with, in place of 0 or of the default.
pub(super) fn unpaused(object: &Value, workload: &Workload) -> Value {
    let mut object = object.clone();
    let job = workload.spec.manifest.as_ref().filter(|job| job.kind().is_some_and(|kind| kind.hook == Some(Hook::Job)));
    if let (Some(job), Some(Value::Object(spec))) = (job, object.get_mut("spec")) {
        match (spec.get("parallelism").and_then(Value::as_u64), job.object()["spec"]["parallelism"].as_u64()) {
            (Some(0), Some(submitted)) => drop(spec.insert("parallelism".into(), submitted.into())),
            (Some(0 | 1), None) => drop(spec.remove("parallelism")),
            _ => {}
        }
    }
    object
}

fn is_for_kueue(workload: &Workload, current: &Controls) -> bool {
    let submitted = workload.spec.manifest.as_ref();
    current.is_for_kueue || submitted.is_some_and(|manifest| Controls::of_manifest(manifest).is_for_kueue)
}

/// Applies the changes from one object to the next to a workload's fields, and returns warnings. `stated_priority` is
/// that of the new object without a class.
pub(super) async fn edit(
    call: &Call,
    workload: &Workload,
    [current, new]: [&Value; 2],
    stated_priority: i32,
    fields: &mut EditableFields,
) -> Result<Vec<SpecError>, ApiError> {
    let kind = workload.spec.manifest.as_ref().and_then(NativeManifest::kind);
    let before = Controls::of_kind(kind, current);
    let after = Controls::of_kind(kind, new);
    if after.problems.iter().any(|problem| !before.problems.contains(problem)) {
        return Err(call.kind.invalid(name_of(current), after.problems));
    }
    let [was_paused, is_paused] = [current, new].map(|object| kind.is_some_and(|kind| is_paused(kind, object)));
    if (before == after && was_paused == is_paused) || workload.phase.is_terminal() {
        return Ok(vec![]);
    }
    let mut warnings = vec![];
    if before.suspend != after.suspend {
        if is_for_kueue(workload, &after) {
            let problem =
                "it has no effect on a job with Kueue's queue label: use `tidewater hold` and `tidewater release`";
            warnings.push(SpecError { field: "spec.suspend".into(), problem: problem.into() });
        } else {
            fields.hold = after.suspend;
        }
    }
    if was_paused || is_paused {
        fields.hold = is_paused || (after.suspend && !is_for_kueue(workload, &after));
    }
    let pool = fields.pool.as_ref().map_or(&workload.pool, |path| path.name()).clone();
    let class = after.priority_class.clone();
    let seen = call.api.read(Consistency::Linearizable, move |view| {
        (view.state.level, class.as_ref().map_or(Ok(stated_priority), |class| priority_of(view.state, &pool, class)))
    });
    let (level, priority) = seen.await?;
    if level < Level(7) {
        return Ok([warnings, after.unsupported()].concat());
    }
    if before.time_limit != after.time_limit {
        fields.time_limit = after.time_limit;
    }
    if before.priority_class != after.priority_class {
        match priority {
            Ok(priority) => fields.priority = priority,
            Err(warning) => warnings.push(warning),
        }
    }
    Ok(warnings)
}
