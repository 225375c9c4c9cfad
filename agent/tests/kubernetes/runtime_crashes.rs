//! Attempts while the API server or the agent is down.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use agent::runtime::Runtime;
use anyhow::{Context, ensure};
use futures_util::future::try_join_all;
use kube::api::{ListParams, Patch, PatchParams};
use kube::client::Body;
use kube::core::DynamicObject;
use kube::{Api, Client};
use protocol::control::{AttemptState, LaunchOrder};
use serde_json::json;
use testbed::{Binaries, Component, ControlPlane, make_namespace};
use tokio::sync::Notify;

use super::runtime_operators;
use super::runtime_world::{Running, made, nothing_left, order, plane, settings, settings_of, until};
use super::tokens;

// Covers: fault 24.
pub async fn api_server(binaries: Arc<Binaries>) -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    let mut plane = plane(&binaries, dir.path(), 2).await?;
    let client = plane.client();
    let (runs, comes) = (order(1, "down", 2, 1)?, order(2, "down", 1, 0)?);
    let mut running = Running::new(client.clone(), settings(&[("runs-for", "5s")]));
    running.runtime.recover().await?;
    running.start(&runs).await?;
    running.until(runs.attempt, "the gang runs", |state| *state == AttemptState::Running).await?;
    plane.kill(Component::ApiServer);
    // Ordered while the API server doesn't respond.
    running.start(&comes).await?;
    let says = |state: &AttemptState| matches!(state, AttemptState::Starting { waiting_for } if waiting_for.contains("does not respond"));
    running.until(comes.attempt, "that the API server is away is told", says).await?;
    plane.start_again(Component::ApiServer).await?;
    let both = [running.end(comes.attempt).await?, running.last(runs.attempt).await?];
    ensure!(both == [AttemptState::Succeeded, AttemptState::Succeeded], "{both:?}");
    for attempt in [runs.attempt, comes.attempt] {
        nothing_left(&client, attempt).await?;
    }
    let jobs = made(&plane, "jobs", "down")?;
    ensure!(jobs.len() == 2, "{jobs:?}");

    // The API server hangs for longer than the request timeout while objects are created: creations
    // get no response, but may succeed.
    let hangs = order(3, "hung", 2, 1)?;
    running.start(&hangs).await?;
    tokio::time::sleep(Duration::from_millis(20)).await;
    plane.stall(Component::ApiServer);
    tokio::time::sleep(Duration::from_secs(60)).await;
    plane.resume(Component::ApiServer);
    let end = running.end(hangs.attempt).await?;
    ensure!(end == AttemptState::Succeeded, "{end:?}");
    nothing_left(&client, hangs.attempt).await?;
    // The audit log has a creation that timed out as failed, although it may have succeeded. A
    // second Job would have additional pods.
    let (jobs, pods) = (made(&plane, "jobs", "hung")?, made(&plane, "pods", "hung")?);
    ensure!(jobs.len() <= 1 && pods.len() <= 2, "{jobs:?}, {pods:?}");
    plane.stop();
    Ok(())
}

/// The moment at which an agent is killed.
#[derive(Debug, Clone, Copy)]
pub enum KillMoment {
    /// Before its request is sent.
    Before,
    /// After its request was carried out, before the response arrives.
    After,
}

/// Returns a client that fails at change number `at` and lets nothing through from then on.
pub fn dying(client: Client, at: usize, when: KillMoment) -> (Client, Arc<Notify>) {
    let (count, dead) = (Arc::new(AtomicUsize::new(0)), Arc::new(Notify::new()));
    let told = dead.clone();
    let service = tower::service_fn(move |request: http::Request<Body>| {
        // A review is a question.
        let changes = request.method() != http::Method::GET && !request.uri().path().ends_with("rulesreviews");
        let number = if changes { count.fetch_add(1, Ordering::SeqCst) } else { count.load(Ordering::SeqCst) };
        let dies = (changes && number >= at) || number > at;
        let (client, dead) = (client.clone(), dead.clone());
        async move {
            if !dies {
                return client.send(request).await;
            }
            if let KillMoment::After = when
                && number == at
            {
                let _ = client.send(request).await;
            }
            dead.notify_one();
            std::future::pending().await
        }
    });
    (Client::new(service, "default"), told)
}

/// The kind of attempt during which the agent is killed, which determines who reports the end.
#[derive(Debug, Clone, Copy)]
enum AttemptKind {
    /// A batch Job, which the cluster's own controller runs.
    Batch,
    /// The same with tokens.
    Tokens,
    /// A RayJob. The test acts as its operator.
    Ray,
    /// A SparkApplication. The test acts as its operator.
    Spark,
}

impl AttemptKind {
    const ALL: [AttemptKind; 4] = [AttemptKind::Batch, AttemptKind::Tokens, AttemptKind::Ray, AttemptKind::Spark];

    /// Returns the resource that may be created at most once.
    fn resource(self) -> &'static str {
        match self {
            AttemptKind::Batch | AttemptKind::Tokens => "jobs",
            AttemptKind::Ray => "rayjobs",
            AttemptKind::Spark => "sparkapplications",
        }
    }

    async fn order(self, client: &Client, uid: u128, namespace: &str) -> anyhow::Result<LaunchOrder> {
        match self {
            AttemptKind::Batch => order(uid, namespace, 2, 1),
            AttemptKind::Tokens => tokens::with_tokens(uid, namespace),
            AttemptKind::Ray => runtime_operators::ray(uid, namespace),
            AttemptKind::Spark => {
                make_namespace(client, namespace).await?;
                testbed::drivers_may_make_executors(client, namespace).await?;
                runtime_operators::spark(uid, namespace)
            }
        }
    }

    /// Marks each object of this kind in the namespace as completed, for as long as it is polled.
    async fn play(self, client: &Client, namespace: &str) -> anyhow::Result<()> {
        let (kind, status) = match self {
            AttemptKind::Batch | AttemptKind::Tokens => return std::future::pending().await,
            AttemptKind::Ray => ("RayJob", json!({"jobDeploymentStatus": "Complete", "jobStatus": "SUCCEEDED"})),
            AttemptKind::Spark => {
                ("SparkApplication", json!({"driverInfo": {}, "applicationState": {"state": "COMPLETED"}}))
            }
        };
        let (kind, status) = (runtime_operators::kind(kind), json!({"status": status}));
        let all: Api<DynamicObject> = Api::namespaced_with(client.clone(), namespace, &kind);
        loop {
            // A busy API server needs a while until it can list a new kind, and returns this error
            // until then.
            let listed = match all.list(&ListParams::default()).await {
                Err(kube::Error::Api(status)) if status.code == 429 => vec![],
                listed => listed.context("the operator's list")?.items,
            };
            for object in listed {
                if object.data["status"].is_null() {
                    let name = object.metadata.name.unwrap_or_default();
                    // It may be gone by now.
                    let _ = all.patch_status(&name, &PatchParams::default(), &Patch::Merge(&status)).await;
                }
            }
            // Eight of these loops run at once, and listing a custom resource is expensive.
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
    }
}

/// Kills the agent at each of its changes, before and after the change is carried out. The next
/// agent recovers what exists. The attempt ends, nothing is left, and its Job, RayJob or
/// SparkApplication was created at most once.
pub async fn agent(binaries: Arc<Binaries>) -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    let plane = plane(&binaries, dir.path(), 2).await?;
    plane.serve(&binaries.operators_resources()?).await?;
    let client = plane.client();
    until("the kinds are known", async || Ok(runtime_operators::are_known(&client).await.then_some(()))).await?;
    try_join_all(AttemptKind::ALL.map(|of| killed_at_each_change(&plane, of))).await?;
    plane.stop();
    Ok(())
}

async fn killed_at_each_change(plane: &ControlPlane, of: AttemptKind) -> anyhow::Result<()> {
    let mut ends = vec![];
    for at in 0.. {
        let both = [KillMoment::Before, KillMoment::After].map(|when| killed(plane, of, at, when));
        let both = try_join_all(both).await?;
        let reached = both.iter().any(|(died, _)| *died);
        ends.extend(both.into_iter().map(|(_, end)| end));
        if !reached {
            break;
        }
    }
    eprintln!("    killed at each change, a {of:?} attempt ended so:\n      {}", ends.join("\n      "));
    // Ensures that the test covers both cases: if the object was created, the next agent completed
    // the attempt.
    ensure!(ends.iter().any(|end| end.ends_with("Succeeded")), "{of:?}");
    ensure!(ends.iter().any(|end| end.contains("was not created yet")), "{of:?}");
    Ok(())
}

/// Returns whether the agent was killed, and how the attempt ended.
async fn killed(plane: &ControlPlane, of: AttemptKind, at: usize, when: KillMoment) -> anyhow::Result<(bool, String)> {
    let client = plane.client();
    let uid = 1_000 * (1 + of as u128) + 2 * at as u128 + matches!(when, KillMoment::After) as u128;
    let namespace = format!("agent-{uid}");
    let order = of.order(&client, uid, &namespace).await?;
    let settings = settings_of(uid, &[("runs-for", "1s")])?;
    let lives = async {
        let (client_of_first, dead) = dying(client.clone(), at, when);
        let first = Running::new(client_of_first, settings.clone());
        first.runtime.set_token_source(tokens::issuer());
        first.runtime.recover().await?;
        first.start(&order).await?;
        // It is killed or has no more changes to make.
        let died = tokio::time::timeout(Duration::from_secs(15), dead.notified()).await.is_ok();
        drop(first);
        let mut second = Running::new(client.clone(), settings);
        second.runtime.set_token_source(tokens::issuer());
        let found = second.runtime.recover().await?;
        let end = match found.into_iter().find(|(attempt, _)| *attempt == order.attempt) {
            // Without a record nothing exists, and the agent's journal reports the attempt as lost.
            None => None,
            Some((_, state)) if state.is_final() => Some(state),
            Some(_) => Some(second.end(order.attempt).await?),
        };
        nothing_left(&client, order.attempt).await?;
        let objects = made(plane, of.resource(), &namespace)?;
        ensure!(objects.len() <= 1, "killed {when:?} change {at}: {objects:?}");
        if end == Some(AttemptState::Succeeded) {
            let mut audited = plane.audited()?;
            audited.retain(|entry| entry.resource == of.resource() && entry.namespace == namespace);
            ensure!(objects.len() == 1, "killed {when:?} change {at}: it succeeded and was never made: {audited:?}");
        }
        second.runtime.forget(order.attempt).await?;
        Ok((died, format!("{at} {when:?}: {}", end.map_or("none".to_owned(), |e| format!("{e:?}")))))
    };
    tokio::select! {
        ended = lives => ended,
        played = of.play(&client, &namespace) => Err(played.err().unwrap_or_else(|| anyhow::anyhow!("nobody plays the operator"))),
    }
}
