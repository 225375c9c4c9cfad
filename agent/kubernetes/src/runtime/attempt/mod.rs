//! The lifecycle of an attempt, which one task carries out: [`launch`], [`follow`] and [`end`].

pub(super) mod end;
pub(crate) mod follow;
pub(super) mod launch;

use std::time::Duration;

use agent_runtime::tokens::{self, AttemptTokens};
use protocol::control::{AttemptState, LaunchOrder};
use tokio::sync::watch;

use self::end::scope::ObjectScope;
use self::end::{END_GRACE_MS, clean_up, confirm, delete, inquiry};
use self::follow::job_progress;
use super::context::attempt::AttemptContext;
use super::judge::verdict::Verdict;
use super::logs::copier::Copier;
use super::objects::departed::DepartedPod;
use super::records::launch_context::LaunchContext;
use super::records::{AttemptRecord, Launch, Outcome};

/// How long a stop waits for the response to a create request. Members that already run are stopped only afterwards.
const CREATE_PATIENCE: Duration = Duration::from_secs(10);

/// How an attempt came to this runtime.
pub(crate) enum Origin {
    /// A launch order that has just come.
    Ordered(Box<Launch>),
    /// The record that an earlier runtime created, and the pods that the attempt should have and
    /// does not.
    Recorded(Box<AttemptRecord>, Vec<DepartedPod>),
    /// Neither: the attempt was stopped before its order came, or its objects are orphans.
    Unknown,
}

impl Origin {
    pub(crate) fn order(&self) -> Option<&LaunchOrder> {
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
pub(crate) async fn run(context: AttemptContext, origin: Origin) {
    let scope = origin.order().map(ObjectScope::for_order).unwrap_or_default();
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
    let outcome = delete::record_outcome(&context, &ending.outcome).await;
    let mut was_killed = false;
    let cleanup = async { was_killed = Box::pin(clean_up(&context, &scope, &outcome, ending.grace_ms, *copier)).await };
    let state = Box::pin(inquiry::alongside(&context, outcome.clone(), cleanup)).await;
    context.report(job_progress::conclude(&context, if was_killed { AttemptState::killed() } else { state })).await;
    context.shared.seen.forget(context.attempt);
    context.shared.guard_leases.forget(context.attempt);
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
    let state = Box::pin(end::quoted_log::add(context, state)).await;
    Ending { outcome: Outcome { state, late: context.expects_late_objects(), is_provisional, was_stuck }, grace_ms }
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
    tokio::select! {
        biased;
        verdict = follow::until_end(context, order, &manifests, &mut tokens) => verdict,
        never = confirm::follow_departed(context) => match never {},
    }
}

/// Returns the grace period once the attempt is ordered to stop.
async fn stop_ordered(stop: &mut watch::Receiver<Option<u64>>) -> u64 {
    match stop.wait_for(Option::is_some).await.map(|grace_ms| *grace_ms) {
        Ok(Some(grace_ms)) => grace_ms,
        // The sender is gone, so no order can come.
        _ => std::future::pending().await,
    }
}
