//! Finds the attempt and the member whose log a request means.

use coordinator::handle::{Consistency, LogQuery};
use engine::state::{Attempt, Workload};
use protocol::control::GroupPlacement;
use protocol::ids::{AttemptNumber, Namespace, WorkloadKey};
use protocol::log_excerpt::{has_worker_logs, is_merged};
use protocol::workload::Features;
use protocol::workload::{Framework, is_fixed};

use super::Window;
use super::member_lines::MemberLines;
use crate::Api;
use crate::errors::ApiError;
use crate::workloads::no_workload;
use crate::workloads::tasks::status::completions;

/// The parameters of a request.
#[derive(Debug, Clone, Default)]
pub(crate) struct LogRequest {
    /// `None` selects the last attempt.
    pub attempt: Option<AttemptNumber>,
    pub worker: Option<u32>,
    /// Another container than the member's main one.
    pub container: Option<String>,
    /// True for the events of its pods.
    pub events: bool,
    pub follow: bool,
    pub window: Window,
}

/// A log of one attempt.
#[derive(Clone)]
pub(crate) struct Selected {
    pub namespace: Namespace,
    /// It follows the log only while the attempt is live.
    pub query: LogQuery,
    /// For a member of a batch attempt that has run, its lines in the attempt's log.
    pub(super) lines: Option<MemberLines>,
    /// True if each line begins with the name of a member.
    pub is_merged: bool,
    pub has_run: bool,
    pub has_ended: bool,
}

impl Selected {
    /// Selects what a request wants of this attempt, whichever attempt it names.
    pub fn of(workload: &Workload, attempt: &Attempt, requested: &LogRequest) -> Self {
        let worker = requested.worker.filter(|_| !requested.events);
        let has_ended = attempt.ended_at.is_some() || workload.phase.is_terminal();
        let query = LogQuery {
            cluster: attempt.cluster.clone(),
            attempt: workload.attempt_id(attempt.number),
            follow: requested.follow && !has_ended && !requested.events,
            worker,
            container: requested.container.clone(),
            events: requested.events,
            timestamps: true,
        };
        let has_run = attempt.running_at.is_some();
        let completions = completions(workload).map_or(0, |completions| completions.total);
        let is_output = requested.container.is_none() && !requested.events;
        let rank = worker.filter(|_| (has_run || has_ended) && is_output && !has_worker_logs(&workload.spec));
        let members = attempt.full_placement().iter().map(GroupPlacement::members).sum::<u32>().max(completions);
        let has_pod_names = workload.spec.defined_kind().is_some() && worker.is_none();
        Self {
            namespace: workload.key.namespace.clone(),
            query,
            lines: rank.map(|rank| MemberLines::new(attempt.full_placement(), completions, rank)),
            is_merged: is_output && (has_pod_names || is_merged(&workload.spec, worker, members > 1)),
            has_run,
            has_ended,
        }
    }
}

/// Returns the log that a request selects, or `None` while the workload waits for its first attempt.
pub(super) async fn find(
    api: &Api,
    key: &WorkloadKey,
    requested: LogRequest,
    consistency: Consistency,
) -> Result<Option<Selected>, ApiError> {
    let found = api.look(consistency, key.clone(), move |_, workload| select(workload, &requested));
    found.await?.ok_or_else(|| no_workload(key))?
}

pub(super) fn select(workload: &Workload, requested: &LogRequest) -> Result<Option<Selected>, ApiError> {
    check_has_logs(workload)?;
    let key = &workload.key;
    let attempts = &workload.attempts;
    let chosen = match requested.attempt {
        None => attempts.last(),
        Some(number) => attempts.iter().find(|attempt| attempt.number == number),
    };
    let why = match chosen {
        Some(attempt) => {
            check_worker(workload, attempt, requested.worker)?;
            return Ok(Some(Selected::of(workload, attempt, requested)));
        }
        None if !attempts.is_empty() => {
            let kept: Vec<String> = attempts.iter().map(|attempt| attempt.number.to_string()).collect();
            format!("workload {key} has only attempts {}", kept.join(", "))
        }
        None if workload.phase.is_terminal() => format!("workload {key} ended before it was placed: it has no log"),
        None if requested.follow => return Ok(None),
        None => format!("workload {key} has no log yet: it has not been placed; use follow=true to wait for it"),
    };
    Err(ApiError::NotFound(why))
}

/// Refuses an attempt that runs as plain processes, which have no events.
pub(super) async fn check_has_pods(api: &Api, key: &WorkloadKey, requested: LogRequest) -> Result<(), ApiError> {
    let without_pods = api.look(Consistency::Stale, key.clone(), move |view, workload| {
        let cluster = select(workload, &requested).ok()??.query.cluster;
        let features = view.state.clusters.get(&cluster)?.info.features;
        (features.before_level_8() == Features::OF_PROCESSES.before_level_8()).then_some(cluster)
    });
    let Some(cluster) = without_pods.await?.flatten() else { return Ok(()) };
    Err(ApiError::NotFound(format!(
        "only pods have events, and cluster {cluster} runs plain processes: `tidewater describe` shows what happened"
    )))
}

/// Refuses arrays and schedules.
pub(crate) fn check_has_logs(workload: &Workload) -> Result<(), ApiError> {
    let of_array = || {
        format!(
            "workload {} is an array, and each task has its own log: `tidewater logs --index N` reads one, and \
             `tidewater tasks` lists their names",
            workload.key
        )
    };
    let why = crate::workloads::schedules::no_log(workload).or_else(|| workload.spec.array.is_some().then(of_array));
    why.map_or(Ok(()), |why| Err(ApiError::NotFound(why)))
}

fn check_worker(workload: &Workload, attempt: &Attempt, worker: Option<u32>) -> Result<(), ApiError> {
    let count = numbered_workers(workload, attempt);
    // An executor that replaces another gets the next number.
    if workload.spec.framework().is_ok_and(Framework::has_driver) || worker.is_none_or(|worker| worker < count) {
        return Ok(());
    }
    let subject = format!("attempt {} of workload {}", attempt.number, workload.key);
    Err(ApiError::NotFound(match count {
        0 => format!("{subject} has no workers: leave the worker out"),
        1 => format!("{subject} has only worker 0"),
        count => format!("{subject} has workers 0 to {}", count - 1),
    }))
}

/// Returns the number of members, without Ray's head and Spark's driver.
pub(crate) fn workers(attempt: &Attempt) -> u32 {
    attempt.full_placement().iter().filter(|group| !is_fixed(&group.group)).map(GroupPlacement::members).sum()
}

/// Returns the number of workers that a user can name. Those of a Job are its completions, which may be more than run
/// at once.
pub(crate) fn numbered_workers(workload: &Workload, attempt: &Attempt) -> u32 {
    workers(attempt).max(completions(workload).map_or(0, |completions| completions.total))
}
