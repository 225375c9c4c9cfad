//! Workloads as tables, and the details of one.

use protocol::api::{AttemptStatus, TasksStatus, WorkloadObject, WorkloadStatus};
use protocol::failure;
use protocol::resources::{Cpu, Gpus, Memory};
use std::time::SystemTime;

use super::table::{Table, Tone, Widths, cell, known, phase};
use super::{Out, age, schedule, tasks};

/// The phase of a workload that has no status yet.
const NO_STATUS: &str = "Accepted";

/// Returns the phase of a workload.
pub fn phase_of(workload: &WorkloadObject) -> &str {
    workload.status.as_ref().map_or(NO_STATUS, |status| status.phase.as_str())
}

/// Returns true if the workload has ended.
pub fn is_terminal(workload: &WorkloadObject) -> bool {
    matches!(phase_of(workload), "Succeeded" | "Failed" | "Cancelled")
}

/// Returns the progress of a workload's tasks, if it has any.
pub fn tasks_of(workload: &WorkloadObject) -> Option<&TasksStatus> {
    workload.status.as_ref()?.tasks.as_ref()
}

/// Returns the columns of a list.
pub fn columns(wide: bool, namespaces: bool) -> Vec<&'static str> {
    let mut columns = if namespaces { vec!["NAMESPACE"] } else { vec![] };
    columns.extend(["NAME", "PHASE", "FRAMEWORK", "#GPUS", "CLUSTER", "#ATTEMPTS", "#AGE"]);
    if wide {
        columns.extend(["#CPU", "#MEMORY", "REGION", "POOL", "#PLACE", "#PRIORITY"]);
    }
    // New columns come last, so that scripts find the others in their places.
    columns.extend(["#RUNTIME", "USER"]);
    columns.extend(wide.then_some("MESSAGE"));
    columns
}

/// Returns a row of a list.
pub fn row(workload: &WorkloadObject, wide: bool, namespaces: bool) -> Vec<(String, Tone)> {
    let status = workload.status.as_ref();
    let needs = workload
        .spec
        .gang()
        .iter()
        .fold(protocol::resources::Resources::ZERO, |sum, group| sum + group.each.times(u64::from(group.count)));
    let needs = status.map_or(needs, |s| s.resources);
    let mut row = if namespaces { vec![known(workload.metadata.namespace.as_ref())] } else { vec![] };
    row.extend([
        cell(&workload.metadata.name),
        phase_cell(workload),
        status.and_then(|s| s.kind.as_ref()).map_or_else(|| known(workload.spec.framework().ok()), cell),
        cell(Gpus(needs.gpu_milli)),
        known(status.and_then(|s| s.cluster.as_ref())),
        known(
            (workload.spec.array.is_none() && workload.spec.schedule.is_none())
                .then(|| status.map_or(0, |s| s.attempts.len())),
        ),
        known(age::since(workload.metadata.creation_timestamp.as_deref())),
    ]);
    if wide {
        row.extend([
            cell(Cpu(needs.cpu_milli)),
            cell(Memory(needs.memory_mib)),
            known(status.and_then(|s| s.region.as_ref())),
            known(status.map(|s| &s.pool)),
            known(status.and_then(|s| s.place_in_queue)),
            cell(workload.spec.priority),
        ]);
    }
    row.push(known(status.and_then(|status| status.run_time(SystemTime::now())).map(age::span)));
    row.push(known(status.and_then(|status| status.submitted_by.as_ref())));
    row.extend(wide.then(|| known(status.map(|s| s.message.as_str()).filter(|m| !m.is_empty()))));
    row
}

/// Returns the phase as lists show it.
pub fn listed_phase(workload: &WorkloadObject) -> &str {
    match phase_of(workload) {
        "Queued" if workload.spec.hold => "Held",
        "Queued" if workload.spec.schedule.is_some() => "Scheduled",
        other => other,
    }
}

/// Returns the phase for a list, with the progress of tasks.
fn phase_cell(workload: &WorkloadObject) -> (String, Tone) {
    let (text, tone) = phase(listed_phase(workload));
    let runs = schedule::status_of(workload).into_iter().flat_map(|status| &status.runs);
    match (tasks_of(workload), runs.filter(|run| run.outcome.is_none()).count()) {
        (Some(counts), _) => (format!("{text} ({})", tasks::progress(counts)), tone),
        (None, 0) => (text, tone),
        (None, active) => (format!("{text} ({active} active)"), tone),
    }
}

/// Formats a table of workloads.
pub fn list(workloads: &[WorkloadObject], out: &Out, namespaces: bool) -> String {
    part(workloads, out, namespaces, &mut Widths::default())
}

/// Formats the next part of a table.
pub fn part(workloads: &[WorkloadObject], out: &Out, namespaces: bool, widths: &mut Widths) -> String {
    let mut table = Table::new(&columns(out.wide(), namespaces));
    workloads.iter().for_each(|workload| table.row(row(workload, out.wide(), namespaces)));
    table.part(out, widths)
}

/// Formats all details of a workload.
pub fn page(workload: &WorkloadObject, out: &Out) -> String {
    let mut text = String::new();
    let mut field = |name: &str, value: String| text.push_str(&format!("{:<12} {value}\n", format!("{name}:")));
    field("Name", workload.metadata.name.to_string());
    field("Namespace", workload.metadata.namespace.as_ref().map_or("default".into(), ToString::to_string));
    if let Some(uid) = workload.metadata.uid {
        field("Uid", uid.to_string());
    }
    if let Some(created) = &workload.metadata.creation_timestamp {
        field("Created", format!("{created} ({} ago)", age::since(Some(created)).unwrap_or("some time".into())));
    }
    field("Phase", phase_of(workload).to_owned());
    if let Some(status) = &workload.status {
        field("Message", status.message.clone());
        status.kind.iter().for_each(|kind| field("Kind", kind.clone()));
        if let Some(serving) = &status.serving {
            let ready = if serving.ready { "yes" } else { "no" };
            field("Ready", format!("{ready} ({} of {} pods)", serving.ready_pods, serving.desired_pods));
            serving.addresses.iter().for_each(|address| field("Address", address.clone()));
            if serving.addresses.len() >= protocol::object_report::MAX_ADDRESSES {
                field("Address", "any others are not listed: ask its cluster for its Services".into());
            }
        }
        if let Some(notice) = status.attempts.last().and_then(|attempt| attempt.notice.clone()) {
            field("Notice", notice);
        }
        tasks::fields(workload, status).into_iter().for_each(|(name, value)| field(name, value));
        schedule::fields(workload).into_iter().for_each(|(name, value)| field(name, value));
        if let Some(place) = status.place_in_queue {
            field("Queue", format!("position {}", protocol::api::reasons::Grouped(place)));
        }
        field("Pool", status.pool.to_string());
        let each = if workload.spec.array.is_some() { " for each task" } else { "" };
        field("Resources", format!("{}{each}", status.resources));
        if let (Some(cluster), region) = (&status.cluster, &status.region) {
            field("Cluster", format!("{cluster}{}", region.as_ref().map(|r| format!(" ({r})")).unwrap_or_default()));
        }
    }
    field("Priority", workload.spec.priority.to_string());
    if let Some(limit) = workload.spec.time_limit {
        field("Time limit", limit.to_string());
    }
    for (name, values) in workload.provenance() {
        field(name, values.join("\n").replace('\n', &format!("\n{:13}", "")));
    }
    if let Some(why) = workload.spec.protection_warning() {
        field("Protection", why);
    }
    text.push_str(&section(out, "Gang", &gang(workload)));
    if let Some(status) = &workload.status {
        text.push_str(&section(out, "Runs", &schedule::runs(workload)));
        text.push_str(&section(out, "Attempts", &attempts(status)));
        text.push_str(&section(out, "Stops", &stops(status)));
        text.push_str(&placements(status, out));
        text.push_str(&section(out, "Timeline", &timeline(status)));
        text.push_str(&quoted_log(status, out));
    }
    text
}

fn section(out: &Out, title: &str, table: &Table) -> String {
    if table.is_empty() {
        return String::new();
    }
    format!("\n{}\n{}", out.heading(&format!("{title}:")), table.indented(out))
}

/// Returns the groups of a workload.
pub fn gang(workload: &WorkloadObject) -> Table {
    let mut table = Table::new(&["GROUP", "#COUNT", "#CPU", "#MEMORY", "#GPUS", "MODELS"]);
    let elastic: Vec<_> = workload.spec.elastic().collect();
    for group in workload.spec.gang() {
        let models: Vec<String> = group.skus.iter().map(ToString::to_string).collect();
        table.row(vec![
            cell(&group.name),
            cell(match elastic.iter().find(|(name, ..)| **name == group.name) {
                Some((_, least, most)) => format!("{least} to {most}"),
                None => group.count.to_string(),
            }),
            cell(Cpu(group.each.cpu_milli)),
            cell(Memory(group.each.memory_mib)),
            cell(Gpus(group.each.gpu_milli)),
            match (group.each.gpu_milli, models.is_empty()) {
                (0, _) => known::<&str>(None),
                (_, true) => cell("any"),
                (_, false) => cell(models.join(", ")),
            },
        ]);
    }
    table
}

fn attempts(status: &WorkloadStatus) -> Table {
    let mut table = Table::new(&["#ATTEMPT", "CLUSTER", "STATE", "#EXIT CODE", "BOUND", "#TO RUNNING", "#RAN FOR"]);
    for attempt in &status.attempts {
        table.row(vec![
            cell(attempt.id.number),
            cell(&attempt.cluster),
            cell(state(attempt)),
            known(attempt.exit_code),
            cell(&attempt.bound_at),
            known(attempt.running_at.as_ref().and_then(|running| age::between(&attempt.bound_at, running))),
            known(ran_for(attempt)),
        ]);
    }
    table
}

fn stops(status: &WorkloadStatus) -> Table {
    let mut table = Table::new(&["#ATTEMPT", "REQUESTED BY", "REQUESTED AT", "#GRACE PERIOD", "#TOOK", "KILLED"]);
    for (attempt, stop) in status.attempts.iter().filter_map(|attempt| Some((attempt, attempt.stop.as_ref()?))) {
        table.row(vec![
            cell(attempt.id.number),
            cell(&stop.requested_by),
            cell(&stop.requested_at),
            cell(stop.grace_period),
            known(attempt.ended_at.as_ref().and_then(|ended| age::between(&stop.requested_at, ended))),
            known(attempt.ended_at.as_ref().map(|_| if stop.killed { "yes" } else { "no" })),
        ]);
    }
    table
}

/// Returns the state of an attempt, without the reason if it has ended. That is long, and is in the
/// timeline.
fn state(attempt: &AttemptStatus) -> &str {
    match attempt.state.split_once(": ") {
        Some((kind, _)) if attempt.ended_at.is_some() => kind,
        _ => &attempt.state,
    }
}

fn ran_for(attempt: &AttemptStatus) -> Option<String> {
    let running = attempt.running_at.as_deref()?;
    match &attempt.ended_at {
        Some(ended) => age::between(running, ended),
        None => age::since(Some(running)),
    }
}

/// Formats the placement of the last attempt.
fn placements(status: &WorkloadStatus, out: &Out) -> String {
    let Some(last) = status.attempts.last().filter(|attempt| !attempt.placement.is_empty()) else {
        return String::new();
    };
    let lines: String = last.placement.iter().map(|line| format!("  {line}\n")).collect();
    format!("\n{}\n{lines}", out.heading(&format!("Placement of attempt {}:", last.id.number)))
}

/// Formats the lines of the log that explain the failure of the last attempt.
fn quoted_log(status: &WorkloadStatus, out: &Out) -> String {
    let log = status.attempts.last().and_then(|last| failure::quoted_log(&last.state));
    // The message of an older server quotes the log itself.
    let Some(log) = log.filter(|_| failure::quoted_log(&status.message).is_none()) else {
        return String::new();
    };
    format!("\n{}\n  {}\n", out.heading("From the end of its log:"), log.replace('\n', "\n  "))
}

fn timeline(status: &WorkloadStatus) -> Table {
    let mut table = Table::new(&["AT", "PHASE", "WHAT"]);
    for moment in &status.timeline {
        table.row(vec![cell(&moment.at), phase(&moment.phase), cell(&moment.message)]);
    }
    table
}
