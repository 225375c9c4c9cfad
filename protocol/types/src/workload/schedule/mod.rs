//! Schedules: workloads that never run themselves, but submit a *run* at each *tick* of a cron expression.

mod cron;
mod native;
#[cfg(test)]
mod tests;
mod timetable;

use record::Record;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{Controls, SpecError, WorkloadSpec, is_default};
use crate::api::{API_VERSION, ClientMetadata};
use crate::ids::{Uid, UnixMs, WorkloadName};
use crate::resources::Span;

pub use native::{SCHEDULED_KINDS, ScheduledKind};
pub use timetable::Timetable;

/// The label of a run that names its schedule.
pub const SCHEDULE_LABEL: &str = "tidewater.dev/schedule";
/// The annotation of a run with the time of its tick, as Kubernetes sets it.
const TICK_ANNOTATION: &str = "batch.kubernetes.io/cronjob-scheduled-timestamp";
/// The longest name of a schedule. As in Kubernetes, that leaves 11 characters for the suffix of its runs.
pub const MAX_SCHEDULE_NAME: usize = 52;
/// The most runs of one schedule that have not ended.
pub const MAX_LIVE_RUNS: usize = 100;
/// The most runs that a schedule keeps of each outcome.
pub const MAX_KEPT_RUNS: u32 = 1_000;
/// The shortest period, and the shortest starting deadline that takes effect. A change of leader takes less.
pub const MIN_PERIOD: Span = Span(10_000);

/// Submits the rest of the specification as a new workload at regular times.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Record, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ScheduleSpec {
    /// The times, in the syntax of a Kubernetes CronJob: `30 2 * * mon-fri`, `@daily` or `@every 90m`.
    pub cron: String,
    /// The time zone of `cron`, such as `Europe/Berlin`. By default UTC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time_zone: Option<String>,
    /// The policy for a tick while an earlier run has not ended.
    #[serde(default, skip_serializing_if = "is_default")]
    pub concurrency: Concurrency,
    /// How late a run may be submitted. By default there is no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub starting_deadline: Option<Span>,
    /// The number of successful runs whose records are kept.
    #[serde(default = "default_keep_succeeded")]
    pub keep_succeeded: u32,
    /// The number of failed and cancelled runs whose records are kept.
    #[serde(default = "default_keep_failed")]
    pub keep_failed: u32,
}

const fn default_keep_succeeded() -> u32 {
    3
}

const fn default_keep_failed() -> u32 {
    1
}

/// The handling of a tick while an earlier run has not ended.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, Record, JsonSchema)]
pub enum Concurrency {
    /// Both run.
    #[default]
    Allow,
    /// The latest tick starts when the earlier run has ended.
    Forbid,
    /// The earlier run is deleted, and the new one starts when that is confirmed gone.
    Replace,
}

impl ScheduleSpec {
    /// Creates a schedule with the default settings.
    pub fn new(cron: impl Into<String>) -> Self {
        Self {
            cron: cron.into(),
            time_zone: None,
            concurrency: Concurrency::default(),
            starting_deadline: None,
            keep_succeeded: default_keep_succeeded(),
            keep_failed: default_keep_failed(),
        }
    }

    /// Returns the name of the run for a tick. It ends in minutes since 1970 as in Kubernetes, or in seconds for
    /// `@every`. `None` if the schedule's name is too long.
    pub fn run_name(&self, schedule: &WorkloadName, tick: UnixMs) -> Option<WorkloadName> {
        let unit_ms = if self.cron.contains("@every") { 1_000 } else { 60_000 };
        WorkloadName::new(format!("{schedule}-{}", tick.0 / unit_ms)).ok()
    }
}

impl WorkloadSpec {
    /// Returns the errors of its schedule that only a submission checks, because releases know different time zones.
    pub fn schedule_problems(&self, name: &WorkloadName) -> Vec<SpecError> {
        let Some(schedule) = &self.schedule else { return vec![] };
        let mut found = Vec::from_iter(Timetable::of(schedule).err());
        if name.as_str().len() > MAX_SCHEDULE_NAME {
            let problem = format!("a schedule's name has at most {MAX_SCHEDULE_NAME} characters: shorten it");
            found.push(SpecError { field: "metadata.name".into(), problem });
        }
        if self.manifest.as_ref().is_some_and(|manifest| Controls::of(&manifest.object()).holds()) {
            let problem = "every run would wait to be released: leave it out, and suspend or hold the schedule instead";
            found.push(SpecError { field: "spec.manifest.spec.suspend".into(), problem: problem.into() });
        }
        found
    }

    /// Returns the specification of its runs.
    pub fn for_runs(&self) -> Self {
        Self { schedule: None, hold: false, ..self.clone() }
    }

    /// Returns the labels, annotations and owner of a run. Those of a manifest are included, as if a client had created it.
    pub fn metadata_of_run(&self, schedule: &WorkloadName, uid: Uid, tick: UnixMs) -> ClientMetadata {
        let manifest = self.manifest.as_ref().map(|manifest| manifest.object()).unwrap_or_default();
        let texts = |field: &str| Deserialize::deserialize(&manifest["metadata"][field]).unwrap_or_default();
        let (api_version, kind) =
            ScheduledKind::of(self).map_or((API_VERSION, "Workload"), |native| (native.api_version, native.kind));
        let owner = json!({"apiVersion": api_version, "kind": kind, "name": schedule, "uid": uid, "controller": true});
        let mut metadata = ClientMetadata {
            labels: texts("labels"),
            annotations: texts("annotations"),
            owner_references: json!([owner]).to_string(),
            ..ClientMetadata::default()
        };
        metadata.labels.insert(SCHEDULE_LABEL.into(), schedule.to_string());
        metadata.annotations.insert(TICK_ANNOTATION.into(), tick.date().to_string());
        metadata
    }

    pub(super) fn check_schedule(&self, bad: &mut impl FnMut(String, String)) {
        let Some(schedule) = &self.schedule else { return };
        for (field, kept) in [("keepSucceeded", schedule.keep_succeeded), ("keepFailed", schedule.keep_failed)] {
            if kept > MAX_KEPT_RUNS {
                bad(format!("spec.schedule.{field}"), format!("it is {kept}: write at most {MAX_KEPT_RUNS}"));
            }
        }
    }
}
