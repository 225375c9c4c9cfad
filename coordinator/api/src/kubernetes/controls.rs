//! Keeps a native object's `suspend` and Kueue's labels in step with the fields of its workload.

use coordinator::handle::Consistency;
use engine::commands::EditableFields;
use engine::level::Level;
use engine::state::Workload;
use protocol::kinds::{KindSpec, set_at};
use protocol::workload::{Controls, NativeManifest, SpecError};
use serde_json::Value;

use super::call::Call;
use super::object::name_of;
use crate::errors::ApiError;
use crate::workloads::controls::priority_of;

/// Shows a hold as `suspend`. A `suspend` that never held the workload stays as it was written: otherwise applying
/// the same file again would look like a request to suspend it.
pub(super) fn show_hold(mut object: Value, kind: &KindSpec, workload: &Workload) -> Value {
    if let Some(field) = kind.suspend.as_ref().filter(|_| workload.hold_changed_at().is_some())
        && (workload.spec.hold || field.get(&object, "").is_some())
        && !is_for_kueue(workload, &Controls::of_kind(Some(kind), &object))
    {
        set_at(&mut object, field.as_str(), workload.spec.hold.into());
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
    if before == after || workload.phase.is_terminal() {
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
