//! The lifecycle of an attempt, which one task carries out: launch, follow and resize, end, clean
//! up, and confirm that nothing runs any more.

mod confirm;
mod context;
mod devices;
mod end;
mod follow;
mod gate;
mod inquiry;
mod isolation;
mod job_progress;
mod launch;
mod layout;
mod lineage;
mod name;
mod namespace;
mod nodes;
mod objects;
mod obstacles;
mod priority;
mod quotas;
mod resize;
mod scope;
mod serving;
mod spark;
mod stop;
mod token_secrets;
mod wait_clock;

use std::collections::BTreeSet;
use std::pin::pin;
use std::time::Duration;

use agent_runtime::tokens::{self, AttemptTokens};
use context::shorten;
use protocol::control::{AttemptState, LaunchOrder};
use protocol::incident::NodeIncident;
use serving::report::Reporter;
use token_secrets::TokenSecrets;
use tokio::sync::watch;

use super::departed::DepartedPod;
use super::logs::Copier;
use super::records::launch_context::LaunchContext;
use super::records::{AttemptRecord, Launch, Outcome};
use super::verdict::Verdict;

pub(super) use context::AttemptContext;
pub(super) use scope::ObjectScope;

/// The grace period for the remaining pods of an attempt that has ended, in ms.
const END_GRACE_MS: u64 = 5_000;
/// How long the grace period of an interrupted attempt waits for its logs to be opened. Its node may have seconds left.
const LOG_HEAD_START: Duration = Duration::from_millis(500);
/// How long a stop waits for the response to a create request. Members that already run are stopped only afterwards.
const CREATE_PATIENCE: Duration = Duration::from_secs(10);

/// How an attempt came to this runtime.
pub(super) enum Origin {
    /// A launch order that has just come.
    Ordered(Box<Launch>),
    /// The record that an earlier runtime created, and the pods that the attempt should have and
    /// does not.
    Recorded(Box<AttemptRecord>, Vec<DepartedPod>),
    /// Neither: the attempt was stopped before its order came, or its objects are orphans.
    Unknown,
}

impl Origin {
    pub(super) fn order(&self) -> Option<&LaunchOrder> {
        match self {
            Origin::Ordered(launch) => Some(&launch.order),
            Origin::Recorded(record, _) => record.order.as_ref(),
            Origin::Unknown => None,
        }
    }
}

/// How an attempt ended.
struct Ending {
    outcome: Outcome,
    /// The grace period of its pods, in ms.
    grace_ms: u64,
}

/// How an attempt gets its objects.
enum Start<'a> {
    /// They are created.
    Launch(&'a Launch),
    /// An earlier runtime created them for this order.
    TakeOver(&'a LaunchOrder, LaunchContext),
}

/// Carries out the whole lifecycle of an attempt.
pub(super) async fn run(context: AttemptContext, origin: Origin) {
    let scope = origin.order().map(ObjectScope::of).unwrap_or_default();
    if let Some(namespace) = &scope.namespace {
        context.shared.seen.expect_namespace(context.attempt, namespace);
    }
    context.shared.watched_kinds.send_if_modified(|kinds| scope.root.is_some_and(|root| kinds.insert(root)));
    // A later revision may bring claims.
    if origin.order().is_some_and(|order| order.spec.features().resource_claims || order.spec.is_serving()) {
        context.note_own_claims();
    }
    let mut copier = Box::new(Copier::new(&context.shared, context.attempt));
    let ending = match origin {
        Origin::Ordered(launch) => Box::pin(live(&context, Start::Launch(&launch), &mut copier)).await,
        Origin::Recorded(record, missing_pods) => {
            let launch_context = record.launch_context();
            context.note_take_over();
            context.lock_tally().ledger = record.job.as_deref().cloned().unwrap_or_default();
            context.note_claims(&launch_context);
            context.shared.seen.add_departed(context.attempt, record.departed.clone());
            confirm::add_vanished(&context, missing_pods).await;
            match (record.outcome, record.order) {
                (Some(outcome), _) => Ending { outcome, grace_ms: END_GRACE_MS },
                (None, Some(order)) => {
                    Box::pin(live(&context, Start::TakeOver(&order, launch_context), &mut copier)).await
                }
                (None, None) => stopped_before_launch(&context),
            }
        }
        Origin::Unknown => stopped_before_launch(&context),
    };
    // The outcome is recorded first, because it follows from the objects that are deleted next.
    let outcome = end::record_outcome(&context, &ending.outcome).await;
    let mut was_killed = false;
    let cleanup = async { was_killed = Box::pin(clean_up(&context, &scope, &outcome, ending.grace_ms, *copier)).await };
    let state = Box::pin(inquiry::alongside(&context, outcome.clone(), cleanup)).await;
    context.report(job_progress::conclude(&context, if was_killed { AttemptState::killed() } else { state })).await;
    context.shared.seen.forget(context.attempt);
    context.shared.guard_leases.forget(context.attempt);
}

/// Returns once nothing of an attempt is left. True if it was stopped, and outlasted its grace period.
async fn clean_up(
    context: &AttemptContext,
    scope: &ObjectScope,
    outcome: &Outcome,
    mut grace_ms: u64,
    copier: Copier,
) -> bool {
    let is_stopped = outcome.state == AttemptState::Stopped;
    let saves = is_stopped || NodeIncident::of(&outcome.state).is_some() || outcome.was_stuck;
    let mut copy_logs = pin!(copier.finish(scope.namespace.as_deref(), !saves));
    let mut members = BTreeSet::new();
    match saves.then(|| context.shared.records.get(context.attempt)?.order).flatten() {
        Some(order) => {
            let head_start = if is_stopped { Duration::MAX } else { LOG_HEAD_START };
            let save = Box::pin(async {
                job_progress::seal(context, &outcome.state).await;
                stop::let_members_save(context, &order, outcome).await
            });
            members = match tokio::time::timeout(head_start, &mut copy_logs).await {
                Ok(()) => save.await,
                Err(_) => tokio::join!(biased; save, copy_logs).0,
            };
            grace_ms = grace_ms.min(END_GRACE_MS);
        }
        None => {
            Box::pin(job_progress::seal(context, &outcome.state)).await;
            copy_logs.await;
        }
    }
    let expects_late_objects = outcome.late && (is_stopped || context.outlast_late_requests().await);
    loop {
        end::delete_objects(context, scope, grace_ms, expects_late_objects).await;
        // A workload that has succeeded does not start again, so nothing depends on what is left of it.
        if outcome.state == AttemptState::Succeeded || confirm::has_no_pods(context).await {
            break;
        }
    }
    context.shared.services.release(context.attempt).await;
    if outcome.state != AttemptState::Succeeded {
        confirm::confirm_end(context).await;
    }
    is_stopped && context.shared.seen.was_any_killed(context.attempt, &members)
}

fn stopped_before_launch(context: &AttemptContext) -> Ending {
    let grace_ms = context.handle.stop.borrow().unwrap_or(END_GRACE_MS);
    Ending {
        outcome: Outcome { state: AttemptState::Stopped, late: false, is_provisional: false, was_stuck: false },
        grace_ms,
    }
}

/// Carries out an attempt until it ends by itself or is stopped.
async fn live(context: &AttemptContext, start: Start<'_>, copier: &mut Copier) -> Ending {
    let mut stop = context.handle.stop.subscribe();
    let stopped = async {
        let grace_ms = stop_ordered(&mut stop).await;
        // The outcome of a dropped request is unknown, and the attempt would hold its nodes for `late_create`.
        let _ = tokio::time::timeout(CREATE_PATIENCE, context.create_finished()).await;
        grace_ms
    };
    let (Verdict { state, is_provisional, was_stuck }, grace_ms) = tokio::select! {
        // If the attempt was stopped already, nothing is created.
        biased;
        grace_ms = stopped => (AttemptState::Stopped.into(), grace_ms),
        verdict = launch_and_follow(context, start) => (verdict, END_GRACE_MS),
        never = copier.follow() => match never {},
    };
    if state != AttemptState::Succeeded {
        confirm::find_vanished(context).await;
    }
    Ending {
        outcome: Outcome { state: shorten(state), late: context.expects_late_objects(), is_provisional, was_stuck },
        grace_ms,
    }
}

/// Launches an attempt, or takes over its objects, and follows it until it ends.
async fn launch_and_follow(context: &AttemptContext, start: Start<'_>) -> Verdict {
    let order = match &start {
        Start::Launch(launch) => &launch.order,
        Start::TakeOver(order, _) => *order,
    };
    let mut tokens = AttemptTokens::of(order, context.shared.tokens.get().cloned(), tokens::random);
    let launched = match &start {
        Start::Launch(launch) => launch::launch(context, launch, &mut tokens).await,
        Start::TakeOver(order, launch_context) => launch::take_over(context, order, launch_context).await,
    };
    let manifests = match launched {
        Ok(manifests) => manifests.once_created(),
        Err(state) => return state.into(),
    };
    let gang = &manifests.gang;
    let secrets = TokenSecrets::of(context, &manifests);
    let is_serving = order.spec.is_serving();
    let mut reporter = Reporter::of(context, order, &manifests).map(Box::new);
    let reports = async {
        match &mut reporter {
            Some(reporter) => Box::pin(reporter.run()).await,
            None => std::future::pending().await,
        }
    };
    let verdict = tokio::select! {
        biased;
        verdict = follow::follow(context, &manifests, gang) => verdict,
        never = reports => match never {},
        never = serving::revise::run(context, &manifests), if is_serving => match never {},
        never = tokens.refresh(&secrets) => match never {},
        never = gate::run(context, order, &manifests, gang) => match never {},
        never = resize::keep_size(context), if !gang.is_sized_by_gate && !is_serving => match never {},
        never = job_progress::track(context, &manifests) => match never {},
        never = confirm::follow_departed(context) => match never {},
    };
    if let Some(reporter) = &mut reporter {
        Box::pin(reporter.send()).await;
    }
    verdict
}

/// Returns the grace period once the attempt is ordered to stop.
async fn stop_ordered(stop: &mut watch::Receiver<Option<u64>>) -> u64 {
    match stop.wait_for(Option::is_some).await.map(|grace_ms| *grace_ms) {
        Ok(Some(grace_ms)) => grace_ms,
        // The sender is gone, so no order can come.
        _ => std::future::pending().await,
    }
}
