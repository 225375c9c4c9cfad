//! Failures whose cause shows only after a surviving member has exited, and notices of shutdowns.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use futures_util::future::{LocalBoxFuture, try_join_all};
use k8s_openapi::api::core::v1::{ConfigMap, Pod};
use kube::api::{DeleteParams, ListParams};
use kube::{Api, Client, Resource};
use protocol::control::AttemptState;
use protocol::errors::FailureClass;
use protocol::incident::{IncidentKind, Refusal};
use serde_json::json;
use testbed::{drivers_may_make_executors, make_namespace};

use super::gang::{Gang, trainer};
use super::runtime_operators::spark;
use super::runtime_world::until;

/// A time in which the agent would have reacted.
const WHILE: Duration = Duration::from_secs(3);
/// The time within which a notice starts the grace period of all members.
const NOTICE_TIME: Duration = Duration::from_secs(2);

/// A part of a test, with its name.
pub type Scenario<'a> = (&'static str, LocalBoxFuture<'a, anyhow::Result<()>>);

/// Runs scenarios at the same time: they mostly wait.
pub async fn together<'a>(scenarios: impl IntoIterator<Item = Scenario<'a>>) -> anyhow::Result<()> {
    try_join_all(scenarios.into_iter().map(async |(name, scenario)| scenario.await.context(name))).await.map(drop)
}

// Covers: fault 29; invariant 26.
pub async fn causes(client: &Client) -> anyhow::Result<()> {
    let scenarios: [Scenario<'_>; 10] = [
        ("plain failure", Box::pin(a_plain_failure_waits_only_for_kubelets(client))),
        ("own deletions", Box::pin(the_next_agent_takes_no_deletion_for_the_cause(client))),
        ("late eviction", Box::pin(an_eviction_shows_late(client))),
        ("deleted pod", Box::pin(somebody_deletes_a_member(client))),
        ("late loss", Box::pin(a_loss_shows_after_a_restart(client))),
        ("recorded cause", Box::pin(the_cause_outlives_its_evidence(client))),
        ("deleted node", Box::pin(a_node_is_deleted(client))),
        ("rejections", Box::pin(a_kubelet_rejects_a_member(client))),
        ("limit", Box::pin(the_verdict_stands_after_its_limit(client))),
        ("Spark", Box::pin(a_driver_fails_for_its_executor(client))),
    ];
    together(scenarios).await
}

/// Lets the member on the first node exit, and waits until the other one is being ended.
async fn lose_connection(gang: &mut Gang) -> anyhow::Result<()> {
    gang.exit(0, 1).await?;
    gang.shows("exited with 1").await?;
    gang.grace_period(1).await.map(drop)
}

async fn a_plain_failure_waits_only_for_kubelets(client: &Client) -> anyhow::Result<()> {
    let mut gang = Gang::new(client, 101).await?;
    gang.run().await?;
    let exited = Instant::now();
    lose_connection(&mut gang).await?;
    let shown = exited.elapsed();
    gang.ends_by_exit(0).await?;
    eprintln!("    an exit is shown after {shown:.1?}, and final after {:.1?}", exited.elapsed());
    ensure!(exited.elapsed() < gang.settings.verdict_patience / 2);
    Ok(())
}

async fn the_next_agent_takes_no_deletion_for_the_cause(client: &Client) -> anyhow::Result<()> {
    let mut gang = Gang::new(client, 109).await?;
    gang.run().await?;
    let failed = gang.pod_name(0).await?;
    lose_connection(&mut gang).await?;
    until("the failed pod is gone", async || Ok(gang.pods().get_opt(&failed).await?.is_none().then_some(()))).await?;
    gang.restart().await?;
    gang.ends_by_exit(0).await
}

async fn an_eviction_shows_late(client: &Client) -> anyhow::Result<()> {
    let mut gang = Gang::new(client, 102).await?;
    gang.hand_in(json!([trainer()]))?;
    gang.run().await?;
    lose_connection(&mut gang).await?;
    gang.evict(1).await?;
    gang.ends_by(1, IncidentKind::Disruption).await
}

async fn somebody_deletes_a_member(client: &Client) -> anyhow::Result<()> {
    let mut gang = Gang::new(client, 103).await?;
    gang.run().await?;
    gang.pods().delete(&gang.pod_name(1).await?, &DeleteParams::default()).await?;
    gang.exit(0, 1).await?;
    let end = gang.end().await?;
    let says = format!("on {} was deleted by somebody else", gang.node(1));
    ensure!(
        matches!(&end, AttemptState::Failed { class: FailureClass::Infrastructure, message, .. } if message.contains(&says)),
        "{end:?}"
    );
    Ok(())
}

async fn a_loss_shows_after_a_restart(client: &Client) -> anyhow::Result<()> {
    let mut gang = Gang::new(client, 104).await?;
    gang.run().await?;
    gang.silence(1).await?;
    lose_connection(&mut gang).await?;
    gang.restart().await?;
    tokio::time::sleep(WHILE).await;
    ensure!(!gang.has_ended(), "one node has not reported");
    gang.mark_unreachable(1).await?;
    gang.shows(&format!("{} does not respond", gang.node(1))).await?;
    gang.switch_off(1).await?;
    gang.ends_by(1, IncidentKind::Loss).await
}

async fn the_cause_outlives_its_evidence(client: &Client) -> anyhow::Result<()> {
    let mut gang = Gang::new(client, 105).await?;
    gang.run().await?;
    gang.silence(1).await?;
    lose_connection(&mut gang).await?;
    gang.mark_unreachable(1).await?;
    gang.shows("was lost").await?;
    gang.set_condition(1, "Ready", "True", "").await?;
    gang.restart().await?;
    gang.exit(1, 143).await?;
    gang.pods().delete(&gang.pod_name(1).await?, &DeleteParams::default().grace_period(0)).await?;
    gang.ends_by(1, IncidentKind::Loss).await
}

async fn a_node_is_deleted(client: &Client) -> anyhow::Result<()> {
    let mut gang = Gang::new(client, 106).await?;
    gang.run().await?;
    lose_connection(&mut gang).await?;
    let pod = gang.pod_name(1).await?;
    gang.event(("Node", &gang.node(1)), "DeletingNode", "it does not exist in the cloud provider").await?;
    gang.nodes().delete(&gang.node(1), &DeleteParams::default()).await?;
    gang.pods().delete(&pod, &DeleteParams::default().grace_period(0)).await?;
    gang.ends_by(1, IncidentKind::Loss).await
}

/// Coordinators quarantine the node of a `StartFailure`, and keep only this workload off that of a refusal.
async fn a_kubelet_rejects_a_member(client: &Client) -> anyhow::Result<()> {
    for (number, reason) in [(161, "UnexpectedAdmissionError"), (162, "OutOfcpu")] {
        let mut gang = Gang::new(client, number).await?;
        gang.run().await?;
        let status = json!({"phase": "Failed", "reason": reason, "message": "no", "containerStatuses": null});
        gang.report(&gang.pod_name(1).await?, status).await?;
        if reason == "OutOfcpu" {
            let end = gang.end().await?;
            ensure!(Refusal::of(&end).is_some_and(|(refusal, _)| refusal.nodes[0].as_str() == gang.node(1)), "{end:?}");
        } else {
            gang.ends_by(1, IncidentKind::StartFailure).await?;
        }
    }
    Ok(())
}

async fn the_verdict_stands_after_its_limit(client: &Client) -> anyhow::Result<()> {
    let mut gang = Gang::new(client, 107).await?;
    gang.settings.verdict_patience = Duration::from_secs(1);
    gang.run().await?;
    gang.silence(1).await?;
    lose_connection(&mut gang).await?;
    let is_settled = |state: &AttemptState| state.why_ending().is_some_and(|why| why.ends_with("exited with 1"));
    if !gang.running.said[&gang.order.attempt].iter().any(is_settled) {
        gang.running.until(gang.order.attempt, "the verdict stands", is_settled).await?;
    }
    gang.mark_unreachable(1).await?;
    gang.shows("does not respond").await?;
    gang.switch_off(1).await?;
    gang.ends_by_exit(0).await
}

/// The test creates the executor as the driver would.
async fn a_driver_fails_for_its_executor(client: &Client) -> anyhow::Result<()> {
    let mut gang = Gang::new(client, 108).await?;
    gang.replace_order(spark(108, "g108")?)?;
    make_namespace(client, "g108").await?;
    drivers_may_make_executors(client, "g108").await?;
    gang.launch().await?;
    let driver = gang.pod(0).await?;
    let maps = Api::<ConfigMap>::namespaced(client.clone(), "g108").list(&ListParams::default()).await?;
    let template = maps.items.into_iter().find_map(|map| map.data?.remove("executor.yaml"));
    let mut executor: Pod = serde_json::from_str(&template.context("it has a template")?)?;
    executor.metadata.name = Some("executor".into());
    executor.metadata.owner_references = Some(vec![driver.owner_ref(&()).context("a pod owns")?]);
    gang.pods().create(&Default::default(), &executor).await?;
    gang.runs().await?;
    gang.silence(1).await?;
    lose_connection(&mut gang).await?;
    gang.mark_unreachable(1).await?;
    gang.shows("was lost").await?;
    gang.switch_off(1).await?;
    gang.ends_by(1, IncidentKind::Loss).await
}

/// How the second member learns that it has to leave.
#[derive(Debug, Clone, Copy)]
enum Signal {
    Taint(&'static str),
    Condition(&'static str, &'static str, &'static str),
    /// Karpenter's event with this reason.
    Karpenter(&'static str),
    EndOfCapacityBlock,
    Eviction,
}

// Covers: fault 30.
pub async fn notices(client: &Client) -> anyhow::Result<()> {
    let signals = [
        Signal::Taint("aws-node-termination-handler/spot-itn"),
        Signal::Taint("cloud.google.com/impending-node-termination"),
        Signal::Condition("Ready", "False", "node is shutting down"),
        Signal::Condition("PreemptionScheduled", "True", "Preempt Scheduled: Thu, 01 Jan 2026 00:00:30 GMT"),
        Signal::Karpenter("SpotInterrupted"),
        Signal::Karpenter("InstanceUnhealthy"),
        Signal::Karpenter("CapacityReservationInstanceInterrupted"),
        Signal::EndOfCapacityBlock,
        Signal::Eviction,
    ];
    let mut gangs = try_join_all((121..).zip(signals).map(|(number, _)| outlast_advice(client, number))).await?;
    // One at a time, because each is timed.
    for (gang, signal) in gangs.iter_mut().zip(signals) {
        save_and_end(gang, signal).await.with_context(|| format!("{signal:?}"))?;
    }
    Ok(())
}

/// Returns a gang that still runs, although Karpenter wants one of its nodes, and AWS advises against the other.
async fn outlast_advice(client: &Client, number: u128) -> anyhow::Result<Gang> {
    let mut gang = Gang::new(client, number).await?;
    gang.order.spec.grace_period = Some("90s".parse().map_err(|error| anyhow::anyhow!("{error}"))?);
    // Nothing may depend on the regular looks.
    gang.settings.look_every = Duration::from_secs(60);
    gang.run().await?;
    gang.taint(0, "aws-node-termination-handler/rebalance-recommendation").await?;
    gang.taint(1, "karpenter.sh/disrupted").await?;
    gang.event(("Node", &gang.node(1)), "SpotRebalanceRecommendation", "").await?;
    tokio::time::sleep(WHILE).await;
    for n in 0..2 {
        ensure!(gang.pod(n).await?.metadata.deletion_timestamp.is_none(), "it is stopped without need");
    }
    Ok(gang)
}

async fn save_and_end(gang: &mut Gang, signal: Signal) -> anyhow::Result<()> {
    if let Signal::Condition("Ready", ..) = signal {
        // kwok would make the node ready again.
        gang.silence(1).await?;
    }
    let sent = Instant::now();
    match signal {
        Signal::Taint(key) => gang.taint(1, key).await?,
        Signal::Condition(kind, status, message) => gang.set_condition(1, kind, status, message).await?,
        Signal::Karpenter(reason) => gang.event(("Node", &gang.node(1)), reason, "").await?,
        Signal::EndOfCapacityBlock => {
            let labels = json!({"karpenter.k8s.aws/capacity-reservation-type": "capacity-block"});
            gang.change_node(1, json!({"metadata": {"labels": labels, "finalizers": ["karpenter.sh/termination"]}}))
                .await?;
            gang.nodes().delete(&gang.node(1), &DeleteParams::default()).await?;
        }
        Signal::Eviction => gang.evict(1).await?,
    }
    let periods = [gang.grace_period(0).await?, gang.grace_period(1).await?];
    let took = sent.elapsed();
    eprintln!("    {signal:?}: the grace period of all members begins within {} ms", took.as_millis());
    ensure!(periods == [90, 90] && took < NOTICE_TIME, "{periods:?} after {took:?}");
    gang.shows(&format!("node {}", gang.node(1))).await?;
    ensure!(gang.grace_period(0).await? == 90, "the grace period was cut short");
    if let Signal::Condition("Ready", ..) = signal {
        gang.exit(1, 143).await?;
        gang.switch_off(1).await?;
    }
    gang.ends_by(1, if matches!(signal, Signal::Eviction) { IncidentKind::Disruption } else { IncidentKind::Notice })
        .await
}
