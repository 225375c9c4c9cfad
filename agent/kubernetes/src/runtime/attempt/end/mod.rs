//! Ends an attempt: lets its members save their work ([`stop`]), has its objects deleted ([`delete`]), and makes sure that
//! nothing of it runs any more ([`confirm`]). Meanwhile the [`inquiry`] may find a deeper cause of a failure.

pub(super) mod confirm;
pub(super) mod delete;
pub(super) mod inquiry;
pub(super) mod quoted_log;
pub(crate) mod scope;
mod secrets;
mod stop;

use std::collections::BTreeSet;
use std::pin::pin;
use std::time::Duration;

use protocol::control::AttemptState;
use protocol::incident::NodeIncident;

use self::scope::ObjectScope;
use super::follow::job_progress;
use crate::runtime::context::attempt::AttemptContext;
use crate::runtime::logs::copier::Copier;
use crate::runtime::records::Outcome;

/// The grace period for the remaining pods of an attempt that has ended, in ms.
pub(super) const END_GRACE_MS: u64 = 5_000;
/// How long the grace period of an interrupted attempt waits for its logs to be opened. Its node may have seconds left.
const LOG_HEAD_START: Duration = Duration::from_millis(500);

/// Returns once nothing of an attempt is left. True if it was stopped, and outlasted its grace period.
pub(super) async fn clean_up(
    context: &AttemptContext,
    scope: &ObjectScope,
    outcome: &Outcome,
    mut grace_ms: u64,
    copier: Copier,
) -> bool {
    let is_stopped = outcome.state == AttemptState::Stopped;
    let saves = is_stopped || NodeIncident::of(&outcome.state).is_some() || outcome.was_stuck;
    let mut copy_logs = pin!(copier.finish(scope.namespace.as_deref(), !saves));
    tracing::debug!(state = ?outcome.state, members_may_save = saves, "ending the attempt");

    // Members that did not fail by themselves get their grace period, once their logs are open.
    let mut members = BTreeSet::new();
    let order = if saves { context.shared.records.get(context.attempt).and_then(|record| record.order) } else { None };
    match order {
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

    // Delete everything else. A controller may create further pods meanwhile.
    let expects_late_objects = outcome.late && (is_stopped || context.outlast_late_requests().await);
    loop {
        delete::delete_objects(context, scope, grace_ms, expects_late_objects).await;
        // A workload that has succeeded does not start again, so nothing depends on what is left of it.
        if outcome.state == AttemptState::Succeeded || confirm::has_no_pods(context).await {
            break;
        }
        tracing::debug!("the watch still shows pods, so the deletion is repeated");
    }
    context.shared.services.release(context.attempt).await;

    // A pod on a silent node may run on without its object, and the next attempt must not start beside it.
    if outcome.state != AttemptState::Succeeded {
        confirm::confirm_end(context).await;
    }
    tracing::debug!("nothing of the attempt is left");
    is_stopped && context.shared.seen.was_any_killed(context.attempt, &members)
}
