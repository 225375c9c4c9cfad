//! Keeps judging a failed attempt while its pods are being ended, and reports what its end waits for.
//!
//! A kubelet that reports the end of a member's containers shows that its node works. A node that stays `Ready` for
//! `verdict_patience` shows it too: the node controller marks nodes that stop renewing their Leases. Until one of
//! the two holds for every member, the recorded outcome is provisional. No final state is reported before that, so
//! none is ever taken back.

use std::collections::BTreeSet;
use std::pin::pin;
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use protocol::control::AttemptState;
use protocol::failure::without_log;
use tokio::time::{Instant, sleep, timeout};

use crate::kube::{Backoff, NodeHealth};
use crate::runtime::context::attempt::{AttemptContext, shorten};
use crate::runtime::judge::verdict::{Evidence, Verdict};
use crate::runtime::kinds;
use crate::runtime::layout::gang::Gang;
use crate::runtime::objects::departed::OUT_OF_SERVICE;
use crate::runtime::objects::failure::message_of;
use crate::runtime::objects::pods::{group_of, has_ended, name_of, node_of};
use crate::runtime::observe::node_health::NodeTroubles;
use crate::runtime::observe::store::AttemptObjects;
use crate::runtime::records::Outcome;

/// Changes within this time are handled together.
const SETTLE_TIME: Duration = Duration::from_millis(100);

/// Runs `cleanup`, which ends an attempt's pods, and returns the attempt's final state.
pub(crate) async fn alongside(
    context: &AttemptContext,
    outcome: Outcome,
    cleanup: impl Future<Output = ()>,
) -> AttemptState {
    let mut gang = None;
    if outcome.is_provisional
        && let Some(record) = context.shared.records.get(context.attempt)
    {
        tracing::debug!("the cause of the failure stays open until all members and nodes have reported");
        gang = record.order.as_ref().map(kinds::gang_for);
    }
    let mut inquiry = Inquiry { context, outcome, gang, since: Instant::now(), is_recorded: true };
    let mut cleanup = pin!(cleanup);
    tokio::select! {
        biased;
        () = &mut cleanup => {}
        () = Box::pin(inquiry.follow()) => cleanup.await,
    }
    Box::pin(inquiry.close()).await
}

struct Inquiry<'a> {
    context: &'a AttemptContext,
    outcome: Outcome,
    /// `None` if the outcome was final from the beginning.
    gang: Option<Gang>,
    since: Instant,
    /// False while the attempt's record has another state than `outcome`.
    is_recorded: bool,
}

impl Inquiry<'_> {
    /// Follows the attempt's pods and nodes for as long as they can change.
    async fn follow(&mut self) {
        let shared = &self.context.shared;
        let mut changes = shared.seen.changes(self.context.attempt);
        // Most attempts succeed or are stopped within moments, and thousands may do so at once.
        if !matches!(self.outcome.state, AttemptState::Failed { .. }) {
            sleep(shared.settings.look_every).await;
        }
        loop {
            changes.borrow_and_update();
            let (objects, nodes) = self.look().await;
            self.judge(&objects, &nodes);
            self.record().await;
            self.report(&objects, &nodes).await;
            if let Ok(Err(_)) = timeout(shared.settings.look_every, changes.changed()).await {
                return;
            }
            sleep(SETTLE_TIME).await;
        }
    }

    /// Returns the final state once nothing of the attempt is left.
    async fn close(mut self) -> AttemptState {
        let shared = &self.context.shared;
        if self.outcome.is_provisional {
            let _ = timeout(shared.settings.request_timeout, shared.nodes.wait_until_listed()).await;
            let (objects, nodes) = self.look().await;
            self.judge(&objects, &nodes);
        }
        // The next agent has to report the same.
        let mut backoff = Backoff::new();
        while !self.record().await {
            backoff.wait().await;
        }
        self.outcome.state
    }

    /// Returns the attempt's objects, and the troubles of nodes that have not reported the end of their members.
    async fn look(&self) -> (AttemptObjects, NodeTroubles) {
        let shared = &self.context.shared;
        let mut objects = shared.seen.objects(self.context.attempt);
        // Earlier deletions were judged with the failure. An agent that took over can't tell them from its predecessor's.
        objects.incidents.forget_deletions();
        // Ray and Spark may have lost a worker with its node hours ago.
        let counts_departed = self.gang.as_ref().is_some_and(|gang| gang.keeps_its_members);
        let departed = if counts_departed { shared.seen.departed(self.context.attempt) } else { vec![] };
        let names = remaining(&objects).filter_map(node_of).chain(departed.iter().map(|pod| pod.node.as_str()));
        let nodes = shared.nodes.troubles(&shared.api, names.collect::<BTreeSet<_>>()).await;
        (objects, nodes)
    }

    fn judge(&mut self, objects: &AttemptObjects, nodes: &NodeTroubles) {
        let Some(gang) = self.gang.as_ref().filter(|_| self.outcome.is_provisional) else { return };
        let patience = self.context.shared.settings.verdict_patience;
        let evidence = Evidence { gang, objects, nodes, max_age: patience + self.since.elapsed() };
        let Verdict { state, is_provisional, .. } = evidence.judge(&self.outcome.state);
        let is_provisional = is_provisional && self.since.elapsed() < patience;
        let outcome = Outcome { state: shorten(state), is_provisional, ..self.outcome.clone() };
        self.is_recorded &= outcome == self.outcome;
        self.outcome = outcome;
    }

    /// Returns true if the record has the current outcome.
    async fn record(&mut self) -> bool {
        let attempt = self.context.attempt;
        if !self.is_recorded {
            match self.context.shared.records.revise(attempt, &self.outcome).await {
                Ok(()) => self.is_recorded = true,
                Err(error) => tracing::warn!(%attempt, %error, "the cause of an attempt's failure is not recorded yet"),
            }
        }
        self.is_recorded
    }

    /// Shows the failure, and the node that holds up the end.
    async fn report(&self, objects: &AttemptObjects, nodes: &NodeTroubles) {
        let is_lost = |node: &&str| matches!(nodes.get(*node), Some(NodeHealth::Lost(_)));
        let lost = remaining(objects).find_map(|pod| Some((name_of(pod), node_of(pod).filter(is_lost)?)));
        let failure = without_log(message_of(&self.outcome.state));
        let why = match lost {
            Some((pod, node)) => {
                let waits = format!(
                    "pod {pod} may still run, because {node} does not respond. If the machine is off, give its node \
                     the taint {OUT_OF_SERVICE}=nodeshutdown:NoExecute"
                );
                if failure.is_empty() { waits } else { format!("{waits}. It failed: {failure}") }
            }
            None if failure.is_empty() || remaining(objects).next().is_none() => return,
            None if self.outcome.is_provisional => format!("{failure}; its other members may still show the cause"),
            None => failure.to_owned(),
        };
        self.context.report_change(shorten(AttemptState::ending(&why))).await;
    }
}

/// Returns the members whose end no kubelet has reported.
fn remaining(objects: &AttemptObjects) -> impl Iterator<Item = &Pod> {
    objects.pods.values().filter(|pod| group_of(pod).is_some() && !has_ended(pod))
}
