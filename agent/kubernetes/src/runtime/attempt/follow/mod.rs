//! Follows an attempt whose objects exist. The [`follower`] decides when it has ended, and the other tasks serve it
//! until then: the [`gate`] gives pods their nodes, [`job_progress`] counts completions, and [`serving`] applies revisions.

mod follower;
pub(crate) mod gate;
pub(super) mod job_progress;
mod obstacles;
pub(crate) mod own_pods;
mod quotas;
pub(crate) mod serving;

use agent_runtime::tokens::AttemptTokens;
use protocol::control::LaunchOrder;

use self::serving::report::Reporter;
use super::launch::token_secrets::TokenSecrets;
use crate::runtime::context::attempt::AttemptContext;
use crate::runtime::judge::verdict::Verdict;
use crate::runtime::kinds;
use crate::runtime::layout::manifests::Manifests;

/// Runs all tasks of a live attempt, and returns the verdict on its end.
pub(super) async fn until_end(
    context: &AttemptContext,
    order: &LaunchOrder,
    manifests: &Manifests,
    tokens: &mut AttemptTokens,
) -> Verdict {
    let gang = &manifests.gang;
    let secrets = TokenSecrets::new(context, manifests);
    let is_serving = order.spec.is_serving();
    let mut reporter = Reporter::for_attempt(context, order, manifests).map(Box::new);
    let reports = async {
        match &mut reporter {
            Some(reporter) => Box::pin(reporter.run()).await,
            None => std::future::pending().await,
        }
    };
    let verdict = tokio::select! {
        biased;
        verdict = follower::follow(context, manifests) => verdict,
        never = reports => match never {},
        never = serving::revise::run(context, manifests), if is_serving => match never {},
        never = tokens.refresh(&secrets) => match never {},
        never = gate::run(context, order, manifests, gang) => match never {},
        never = kinds::hook_for(&order.spec).keep_size(context) => match never {},
        never = job_progress::track(context, manifests) => match never {},
    };
    if let Some(reporter) = &mut reporter {
        Box::pin(reporter.send()).await;
    }
    verdict
}
