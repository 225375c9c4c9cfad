//! Tasks as a table, and the progress of arrays and Jobs.

use protocol::api::{TaskSummary, TasksStatus, WorkloadObject, WorkloadStatus};
use protocol::workload::IndexSet;

use super::Out;
use super::table::{Table, cell, known, phase};

/// The most ranges of indexes in a line.
const MAX_RANGES: usize = 16;

/// Returns a table of tasks.
pub fn table(tasks: &[TaskSummary], out: &Out) -> Table {
    let mut columns = vec!["#INDEX", "STATE", "CLUSTER", "#ATTEMPTS", "#EXIT CODE"];
    columns.extend(out.wide().then_some("NAME"));
    let has_parameters = tasks.iter().any(|task| !task.parameters.is_empty());
    columns.extend(has_parameters.then_some("PARAMETERS"));
    columns.push("MESSAGE");
    let mut table = Table::new(&columns);
    for task in tasks {
        let mut row = vec![
            cell(task.index),
            phase(&task.state.to_string()),
            known(task.cluster.as_ref()),
            cell(task.attempt.unwrap_or(0)),
            known(task.exit_code),
        ];
        row.extend(out.wide().then(|| known(task.name.as_ref())));
        let parameters = task.parameters.iter().map(|(name, value)| format!("{name}={value}"));
        row.extend(has_parameters.then(|| cell(Vec::from_iter(parameters).join(" "))));
        row.push(cell(&task.message));
        table.row(row);
    }
    table
}

/// Formats the progress for a row of a list, such as `12/100, 2 failed`.
pub fn progress(tasks: &TasksStatus) -> String {
    match tasks.failed {
        0 => format!("{}/{}", tasks.succeeded, tasks.total),
        failed => format!("{}/{}, {failed} failed", tasks.succeeded, tasks.total),
    }
}

/// Returns the fields that `describe` shows for an array, a Job or a task.
pub fn fields(workload: &WorkloadObject, status: &WorkloadStatus) -> Vec<(&'static str, String)> {
    let mut fields = vec![];
    if let Some(array) = &workload.spec.array {
        let limit = array.parallelism.map(|limit| format!(", at most {limit} at once")).unwrap_or_default();
        let stop = array.max_failed.map(|count| format!(", until {count} have failed")).unwrap_or_default();
        fields.push(("Array", first_of(&array.indexes, array.indexes.len()) + &limit + &stop));
    }
    if let Some(task) = &status.task_of {
        fields.push(("Task", format!("index {} of {}", task.index, task.workload)));
    }
    if let Some(completions) = &status.completions {
        fields.push(("Completions", format!("{} of {}", completions.succeeded, completions.total)));
    }
    if let Some(tasks) = status.tasks.as_ref().filter(|tasks| tasks.failed > 0) {
        fields.push(("Failed", format!("indexes {}", first_of(&tasks.first_failed_indexes, tasks.failed))));
    }
    fields
}

/// Formats the first of `count` indexes.
fn first_of(indexes: &IndexSet, count: u32) -> String {
    let shown = IndexSet::from_ranges(indexes.ranges().take(MAX_RANGES));
    match count.saturating_sub(shown.len()) {
        0 => shown.to_string(),
        more => format!("{shown} and {more} more"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn indexes_beyond_the_last_shown_range_are_counted() {
        let even = |ranges| (0_u32..).step_by(2).take(ranges).collect::<IndexSet>();
        let shown = even(MAX_RANGES);
        let all = even(MAX_RANGES + 3);
        assert_eq!(first_of(&shown, shown.len()), shown.to_string());
        assert_eq!(first_of(&all, all.len()), format!("{shown} and 3 more"));
    }
}
