//! Lets the members of an attempt save their work if it was stopped or stuck, or lost a member or a node.
//!
//! Only their pods are deleted at first. They still need the attempt's Services, Secrets and NetworkPolicy,
//! and KubeRay would kill the driver of a deleted `RayJob` after three seconds. Pods that operators create in
//! their place are ended afterwards, with everything else.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use kube::api::{DeleteParams, ListParams};
use protocol::control::{AttemptState, LaunchOrder};
use protocol::ids::GroupName;
use tokio::time::Instant;

use super::delete::delete_jobs;
use crate::kube::Backoff;
use crate::kube::labels::{GROUP, attempt_selector};
use crate::runtime::api_client::RequestError;
use crate::runtime::context::attempt::AttemptContext;
use crate::runtime::layout::pod::grace::grace_seconds;
use crate::runtime::objects::pods::{group_of, node_of, phase};
use crate::runtime::records::Outcome;
use crate::runtime::run_policy::rules::runs_as_jobs;

/// The time that a kubelet needs to report the end of a pod after its grace period.
const REPORT_TIME: Duration = Duration::from_secs(5);

/// Deletes the members' pods, and waits until they have ended or their grace period is over. Returns their UIDs.
pub(super) async fn let_members_save(
    context: &AttemptContext,
    order: &LaunchOrder,
    outcome: &Outcome,
) -> BTreeSet<String> {
    let mut orders = context.handle.stop.subscribe();
    let mut changes = context.shared.seen.changes(context.attempt);
    // An agent that has taken over may not have the order. The pods then keep their own grace periods.
    let limit_ms = orders.borrow_and_update().unwrap_or(u64::MAX);
    let mut backoff = Backoff::new();
    let members = loop {
        match delete_members(context, order, outcome, limit_ms).await {
            Ok(members) => break members,
            Err(error) => {
                tracing::warn!(attempt = %context.attempt, %error, "the pods of an ended attempt can't be deleted yet")
            }
        }
        backoff.wait().await;
    };
    let after = |grace_ms: u64| Instant::now() + Duration::from_millis(grace_ms) + REPORT_TIME;
    let mut deadline = after(order.spec.longest_grace_period().0.min(limit_ms));
    loop {
        changes.borrow_and_update();
        let pods = context.shared.seen.objects(context.attempt).pods;
        if !pods.values().any(|pod| may_run(pod) && pod.metadata.uid.as_ref().is_some_and(|uid| members.contains(uid)))
        {
            return members;
        }
        tokio::select! {
            () = tokio::time::sleep_until(deadline) => {
                tracing::debug!("the grace period is over, and members still run");
                return members;
            }
            Ok(()) = orders.changed() => {
                let grace_ms = *orders.borrow_and_update();
                deadline = grace_ms.map_or(deadline, |grace_ms| deadline.min(after(grace_ms)));
            }
            Ok(()) = changes.changed() => {}
        }
    }
}

/// Deletes the pods of each group with its grace period. Returns the UIDs of those that may run.
async fn delete_members(
    context: &AttemptContext,
    order: &LaunchOrder,
    outcome: &Outcome,
    limit_ms: u64,
) -> Result<BTreeSet<String>, RequestError> {
    let api = context.api();
    let namespace = order.key.namespace.as_str();
    let selector = attempt_selector(context.attempt);
    let pods: Api<Pod> = Api::namespaced(api.client(), namespace);
    let mut by_group: BTreeMap<GroupName, Vec<String>> = BTreeMap::new();
    for pod in api.pages(&pods, &selector).await?.0.into_iter().filter(may_run) {
        if let Some(group) = group_of(&pod).and_then(|group| GroupName::new(group).ok()) {
            by_group.entry(group).or_default().extend(pod.metadata.uid);
        }
    }
    for group in by_group.keys() {
        let grace = grace_seconds(order.spec.grace_period_of(group).0.min(limit_ms));
        tracing::debug!(%group, grace_s = grace, "telling members to stop");
        let of_group = ListParams::default().labels(&format!("{selector},{GROUP}={group}"));
        api.send(pods.delete_collection(&DeleteParams::default().grace_period(grace), &of_group)).await?;
    }
    // Jobs come after their pods, because a kubelet keeps the grace period of the first deletion.
    // The Jobs of a failed attempt stay while a late request could create them again.
    let keeps_jobs = outcome.late && outcome.state != AttemptState::Stopped;
    if !keeps_jobs && !by_group.is_empty() && runs_as_jobs(&order.spec) {
        delete_jobs(context, namespace).await?;
    }
    Ok(by_group.into_values().flatten().collect())
}

fn may_run(pod: &Pod) -> bool {
    node_of(pod).is_some() && !matches!(phase(pod), "Succeeded" | "Failed")
}
