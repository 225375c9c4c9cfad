//! Keeps a Spark application with dynamic allocation within the size that was ordered last.
//!
//! The driver requests executors as it needs them, and nobody can tell it otherwise while it runs. So their
//! pods are created with a scheduling gate, which is removed from as many as the attempt has members. If it
//! shrinks, pods are deleted, and their replacements wait at the gate.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams};
use protocol::control::LaunchOrder;
use serde_json::json;

use super::super::api_client::RequestError;
use super::super::labels::{CAPACITY_GATE, GROUP, attempt_selector};
use super::super::manifests::grace_seconds;
use super::super::pods::{is_terminating, name_of, phase, was_gated};
use super::super::records::size::AttemptSize;
use super::context::AttemptContext;
use super::resize::report;
use crate::kube::Backoff;

/// Changes within this time are handled together.
const SETTLE_TIME: Duration = Duration::from_millis(500);

/// Admits and removes executors while the attempt runs. `recorded` is the size that an earlier agent left.
pub(super) async fn keep_size(
    context: &AttemptContext,
    order: &LaunchOrder,
    recorded: Option<AttemptSize>,
) -> Infallible {
    let (mut orders, mut changes) = (context.handle.size.subscribe(), context.shared.seen.changes(context.attempt));
    let mut new_order = orders.borrow_and_update().clone();
    let mut executors = Executors { context, order, size: recorded, is_settled: false };
    let mut backoff = Backoff::new();
    loop {
        changes.borrow_and_update();
        let step = async {
            if let Some(size) = &new_order {
                executors.record(size).await?;
                new_order = None;
            }
            executors.step().await
        };
        let pause = match step.await {
            Ok(()) => {
                backoff.reset();
                context.shared.settings.sweep_every
            }
            Err(error) => {
                tracing::warn!(attempt = %context.attempt, %error, "executors can't be admitted or removed yet");
                backoff.next(None)
            }
        };
        tokio::select! {
            Ok(()) = orders.changed() => new_order = orders.borrow_and_update().clone(),
            () = tokio::time::sleep(pause) => {}
            _ = changes.changed() => {}
        }
        tokio::time::sleep(SETTLE_TIME).await;
    }
}

struct Executors<'a> {
    context: &'a AttemptContext,
    order: &'a LaunchOrder,
    /// `None` while the attempt has its initial size.
    size: Option<AttemptSize>,
    /// True if no more executors have been admitted than the size allows.
    is_settled: bool,
}

impl Executors<'_> {
    /// Records an order, and reports that.
    async fn record(&mut self, ordered: &AttemptSize) -> Result<(), RequestError> {
        let size = |before: Option<&AttemptSize>| AttemptSize::after_order(ordered.clone(), before);
        if let Some(record) = self.context.shared.records.resize(self.context.attempt, size).await? {
            (self.size, self.is_settled) = (record.size, false);
            report(self.context, vec![], Some(ordered.number)).await;
        }
        Ok(())
    }

    /// Does what can be done now.
    async fn step(&mut self) -> Result<(), RequestError> {
        let (context, api) = (self.context, self.context.api());
        let Some((group, least, _)) = self.order.spec.elastic().next() else { return Ok(()) };
        if self.is_settled && !context.shared.seen.objects(context.attempt).pods.values().any(was_gated) {
            return Ok(());
        }
        // Watches lag, and would let too many executors through.
        let pods: Api<Pod> = Api::namespaced(api.client(), self.order.key.namespace.as_str());
        let selector = format!("{},{GROUP}={group}", attempt_selector(context.attempt));
        let live = api
            .pages(&pods, &selector)
            .await?
            .0
            .into_iter()
            .filter(|pod| !matches!(phase(pod), "Succeeded" | "Failed"));
        let (mut waiting, admitted): (Vec<Pod>, Vec<Pod>) = live.partition(has_gate);
        let members = |size: &AttemptSize| size.members.iter().filter(|member| member.group == *group).count();
        let allowed = self.size.as_ref().map_or(least as usize, members);
        if let Some(size) = self.size.as_ref().filter(|_| admitted.len() > allowed) {
            let staying: BTreeMap<String, Pod> = admitted
                .into_iter()
                .filter(|pod| !is_terminating(pod))
                .map(|pod| (name_of(&pod).to_owned(), pod))
                .collect();
            let parameters = DeleteParams::default().grace_period(grace_seconds(size.grace_ms));
            for name in size.targets(&staying, &BTreeSet::new()).into_values().flat_map(|target| target.to_delete) {
                let this_pod = ListParams::default().labels(&selector).fields(&format!("metadata.name={name}"));
                api.send(pods.delete_collection(&parameters, &this_pod)).await?;
            }
            return Ok(());
        }
        self.settle().await?;
        // Spark deletes its newest pending pods when it needs fewer.
        waiting.sort_by_key(|pod| pod.metadata.creation_timestamp.as_ref().map(|at| at.0));
        let without_gate =
            Patch::Strategic(json!({"spec": {"schedulingGates": [{"name": CAPACITY_GATE, "$patch": "delete"}]}}));
        for pod in waiting.iter().filter(|pod| !is_terminating(pod)).take(allowed.saturating_sub(admitted.len())) {
            api.send(pods.patch(name_of(pod), &PatchParams::default(), &without_gate)).await?;
        }
        Ok(())
    }

    /// Reports the members that had to leave as gone.
    async fn settle(&mut self) -> Result<(), RequestError> {
        if let Some(size) = self.size.as_mut().filter(|size| !size.leaving.is_empty()) {
            let done = AttemptSize { leaving: vec![], ..size.clone() };
            self.context.shared.records.resize(self.context.attempt, |_| done.clone()).await?;
            let gone = std::mem::replace(size, done).leaving.into_iter().map(|member| (member.group, member.rank));
            report(self.context, gone.collect(), None).await;
        }
        self.is_settled = true;
        Ok(())
    }
}

fn has_gate(pod: &Pod) -> bool {
    pod.spec.iter().flat_map(|spec| spec.scheduling_gates.iter().flatten()).any(|gate| gate.name == CAPACITY_GATE)
}
