//! Records and reports the progress of a Job, and settles it before the agent signals any pod.

use std::convert::Infallible;
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use protocol::control::AttemptState;
use protocol::errors::FailureClass;
use protocol::progress::{JobProgress, JobVerdict};
use serde_json::Value;
use tokio::time::sleep;

use super::own_pods::retain_own_pods;
use crate::kube::Backoff;
use crate::kube::labels::attempt_selector;
use crate::runtime::api_client::RequestError;
use crate::runtime::context::attempt::AttemptContext;
use crate::runtime::context::layout_inputs::lay_out_again;
use crate::runtime::judge::observation::job_status;
use crate::runtime::judge::progress::has_exceeded_deadline;
use crate::runtime::kinds;
use crate::runtime::layout::manifests::Manifests;
use crate::runtime::objects::failure::message_of;
use crate::runtime::objects::kind::Kind;
use crate::runtime::observe::store::{AttemptObjects, ObservedObject};
use crate::runtime::run_policy::ledger::JobLedger;
use crate::runtime::run_policy::rules::{JobRules, Retrier};
use crate::runtime::run_policy::status::JobStatus;
use crate::runtime::run_policy::tally::Tally;

/// The shortest time between two reports. Each is an entry in the coordinators' log.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// The time that each range of indexes adds to it, which limits a Job to about 10 kB a second.
const TIME_PER_RANGE: Duration = Duration::from_millis(1);

/// Reports the progress of a Job for as long as the attempt lives.
pub(crate) async fn track(context: &AttemptContext, manifests: &Manifests) -> Infallible {
    match manifests.gang.job.as_deref() {
        Some(rules) if rules.retrier == Retrier::Controller => track_independent(context, manifests, rules).await,
        Some(rules) if rules.completions != Some(1) => track_ranks(context, manifests, rules).await,
        _ => std::future::pending().await,
    }
}

/// Reports the ranks that have succeeded, for the Job's status. They are not recorded, since a retry repeats them.
async fn track_ranks(context: &AttemptContext, manifests: &Manifests, rules: &JobRules) -> Infallible {
    let mut changes = context.shared.seen.changes(context.attempt);
    let mut tally = Tally::default();
    loop {
        changes.borrow_and_update();
        let before = tally.ledger.progress.succeeded;
        // The status would include evicted ranks that exit with 0.
        let objects = with_removed_pods(manifests, context.shared.seen.objects(context.attempt));
        tally.count_successes(rules, JobStatus(&Value::Null), &pods_of(&objects));
        drop(objects);
        if tally.ledger.progress.succeeded > before {
            context.shared.report_job(context.attempt, &context.handle, tally.ledger.interim_update()).await;
        }
        sleep(report_interval(&tally.ledger.progress)).await;
        let _ = changes.changed().await;
    }
}

async fn track_independent(context: &AttemptContext, manifests: &Manifests, rules: &JobRules) -> Infallible {
    let mut changes = context.shared.seen.changes(context.attempt);
    let mut reported = context.lock_tally().ledger.clone();
    loop {
        changes.borrow_and_update();
        let ledger = {
            let objects = with_removed_pods(manifests, context.shared.seen.objects(context.attempt));
            let mut tally = context.lock_tally();
            tally.observe(rules, job_status(manifests, &objects), &pods_of(&objects));
            tally.ledger.clone()
        };
        if ledger != reported {
            if ledger.must_replace(&reported) {
                Box::pin(record(context, &ledger)).await;
            }
            context.shared.report_job(context.attempt, &context.handle, ledger.interim_update()).await;
            reported = ledger;
        }
        sleep(report_interval(&reported.progress)).await;
        tokio::select! {
            biased;
            () = context.members_returned.notified() => {}
            _ = changes.changed() => {}
        }
    }
}

fn report_interval(progress: &JobProgress) -> Duration {
    let ranges = progress.completed_indexes.ranges().chain(progress.failed_indexes.ranges()).count();
    REPORT_INTERVAL + TIME_PER_RANGE * (ranges + progress.index_failures.len()) as u32
}

/// Returns the final state of an attempt whose Job controller has given up with this failure.
pub(crate) async fn judge(
    context: &AttemptContext,
    manifests: &Manifests,
    rules: &JobRules,
    failure: &AttemptState,
) -> AttemptState {
    let objects = current_objects(context, manifests).await;
    let pods = pods_of(&objects);
    let mut tally = context.lock_tally();
    tally.observe(rules, job_status(manifests, &objects), &pods);
    tally.failure(rules, message_of(failure), &pods)
}

/// Settles the progress of an attempt that has ended in this state. Call it just before its pods are deleted: a
/// program may exit with 0 on SIGTERM although it has only saved a checkpoint.
pub(crate) async fn seal(context: &AttemptContext, state: &AttemptState) {
    if context.lock_tally().ledger.is_sealed {
        return;
    }
    let Some(recorded) = context.shared.records.get(context.attempt) else { return };
    let Some(order) = recorded.order.as_ref().filter(|order| order.spec.run_policy().is_some()) else { return };
    let hook = kinds::hook_for(&order.spec);
    let gang = hook.gang(order);
    let mut ledger = match gang.job.as_deref() {
        None => {
            let objects = context.shared.seen.objects(context.attempt);
            let verdict = objects.owners.values().find_map(|owner| hook.final_verdict(&order.spec, &owner["status"]));
            let Some(verdict) = verdict else { return };
            JobLedger::ended_by(verdict)
        }
        // Most attempts end like this, and need no request.
        Some(&JobRules { retrier, completions: Some(completions), ref success_rules, is_indexed, .. })
            if retrier != Retrier::Controller && success_rules.is_empty() && *state == AttemptState::Succeeded =>
        {
            context.lock_tally().ledger = JobLedger::completed(completions, is_indexed);
            return;
        }
        Some(rules) => {
            let Ok(manifests) = lay_out_again(hook, context, order, &recorded.launch_context()) else { return };
            let objects = current_objects(context, &manifests).await;
            last_count(&mut context.lock_tally(), rules, job_status(&manifests, &objects), &objects, state)
        }
    };
    if gang.independent_job().is_some() || ledger != JobLedger::default() {
        ledger.is_sealed = true;
        record(context, &ledger).await;
    }
    // The pods may take hours to end, and the cluster may be lost meanwhile.
    if gang.independent_job().is_some() && !ledger.is_complete {
        context.shared.report_job(context.attempt, &context.handle, ledger.interim_update()).await;
    }
    context.lock_tally().ledger = ledger;
}

fn last_count(
    tally: &mut Tally,
    rules: &JobRules,
    status: JobStatus<'_>,
    objects: &AttemptObjects,
    state: &AttemptState,
) -> JobLedger {
    let pods = pods_of(objects);
    match state {
        _ if rules.retrier == Retrier::Controller => tally.observe(rules, status, &pods),
        AttemptState::Succeeded => {
            tally.observe(rules, status, &pods);
            tally.ledger.is_complete = true;
        }
        AttemptState::Stopped => {
            // The status may include pods that an earlier agent has signalled.
            tally.count_successes(rules, JobStatus(&Value::Null), &pods);
            if !tally.ledger.is_complete {
                return JobLedger::default();
            }
        }
        _ if has_exceeded_deadline(objects) => return JobLedger::ended_by(JobVerdict::DeadlineExceeded),
        _ => {
            if matches!(state, AttemptState::Failed { class: FailureClass::User, .. })
                && let Some(ledger) = JobLedger::after_earlier_success(rules, &pods)
            {
                return ledger;
            }
            // Ranks that succeeded since the last report belong in the final status.
            let mut ranks = Tally::default();
            ranks.count_successes(rules, JobStatus(&Value::Null), &pods);
            let mut ledger = JobLedger::after_first_failure(rules, &pods);
            if !ranks.ledger.is_complete {
                ledger.progress.succeeded = ranks.ledger.progress.succeeded;
                ledger.progress.completed_indexes = ranks.ledger.progress.completed_indexes;
            }
            return ledger;
        }
    }
    tally.ledger.clone()
}

/// Returns the final state to report for an attempt that has ended in this one, and attaches its progress.
pub(crate) fn conclude(context: &AttemptContext, state: AttemptState) -> AttemptState {
    let mut ledger = context.lock_tally().ledger.clone();
    if ledger == JobLedger::default() {
        return state;
    }
    let order = context.shared.records.get(context.attempt).and_then(|record| record.order);
    let rules = order.and_then(|order| JobRules::for_order(&order));
    let state = ledger.conclude(state, rules.map_or(Retrier::Coordinator, |rules| rules.retrier));
    context.handle.job.send_replace(Some(Box::new(ledger.update())));
    state
}

async fn record(context: &AttemptContext, ledger: &JobLedger) {
    let ledger = ledger.abridged();
    let mut backoff = Backoff::new();
    while let Err(error) = context.shared.records.note_job(context.attempt, &ledger).await {
        tracing::warn!(attempt = %context.attempt, %error, "the progress of a Job is not recorded yet");
        backoff.wait().await;
    }
}

/// Returns the Job and its pods from the API server, since watches lag, together with those that are gone.
async fn current_objects(context: &AttemptContext, manifests: &Manifests) -> AttemptObjects {
    let mut backoff = Backoff::new();
    loop {
        match list(context, manifests).await {
            Ok(objects) => return with_removed_pods(manifests, objects),
            Err(error) => tracing::warn!(attempt = %context.attempt, %error, "the progress of a Job can't be read yet"),
        }
        backoff.wait().await;
    }
}

async fn list(context: &AttemptContext, manifests: &Manifests) -> Result<AttemptObjects, RequestError> {
    let selector = attempt_selector(context.attempt);
    let mut listed = vec![];
    for kind in [Kind::Job, Kind::Pod] {
        let found = context.api().list(kind, Some(&manifests.namespace), &selector).await?;
        listed.extend(found.into_iter().filter_map(|object| ObservedObject::looked_at(kind, object)));
    }
    let mut objects = context.shared.seen.objects(context.attempt);
    listed.into_iter().for_each(|object| objects.insert(object));
    Ok(objects)
}

fn with_removed_pods(manifests: &Manifests, mut objects: AttemptObjects) -> AttemptObjects {
    for pod in std::mem::take(&mut objects.removed) {
        objects.pods.entry(pod.metadata.name.clone().unwrap_or_default()).or_insert_with(|| Pod::clone(&pod));
    }
    retain_own_pods(manifests, &mut objects);
    objects
}

fn pods_of(objects: &AttemptObjects) -> Vec<&Pod> {
    objects.pods.values().collect()
}
