//! An agent takes over the running attempts of 0.3.0 from their recorded objects, and changes none of these.

use std::sync::Arc;

use agent::runtime::Runtime;
use anyhow::{Context, ensure};
use kube::core::{ApiResource, DynamicObject, GroupVersionKind};
use kube::{Api, Client, ResourceExt};
use protocol::control::AttemptState;
use serde_json::Value;
use testbed::{Binaries, make_namespace};

use super::runtime_world::{Running, nothing_left, order, plane, settings, until};

/// A gang of two groups, a Job with more completions than pods, and a Deployment with its Service.
const RECORDED: &str = "../tests/releases/0.3.0/cluster-objects.json";

pub async fn take_over(binaries: Arc<Binaries>) -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    let plane = plane(&binaries, dir.path(), 4).await?;
    let client = plane.client();
    make_namespace(&client, "team").await?;

    let mut objects: Vec<DynamicObject> = serde_json::from_slice(&std::fs::read(RECORDED)?)?;
    for object in &objects {
        restore(&client, object).await.with_context(|| object.name_any())?;
    }
    // The records are the agent's own, and it may rewrite them.
    objects.retain(|object| !object.labels().contains_key("tidewater.dev/record"));
    let before = snapshot(&client, &objects).await?;

    let mut agent = Running::new(client.clone(), settings(&[("runs-for", "5s")]));
    let attempts = agent.runtime.recover().await?;
    ensure!(attempts.len() == 3, "{attempts:?}");

    // While this job runs, the agent judges every attempt and sweeps for orphans more than once.
    let later = order(1, "later", 1, 0)?;
    agent.start(&later).await?;
    ensure!(agent.end(later.attempt).await? == AttemptState::Succeeded);

    for (old, new) in before.iter().zip(snapshot(&client, &objects).await?) {
        ensure!(*old == new, "{old} has become {new}");
    }
    for (attempt, recovered) in &attempts {
        let state = agent.said.get(attempt).and_then(|states| states.last()).unwrap_or(recovered);
        ensure!(*state == AttemptState::Running, "{attempt}: {state:?}");
        agent.runtime.stop(*attempt, 30_000).await?;
    }
    for (attempt, _) in attempts {
        let end = agent.last(attempt).await?;
        ensure!(end == AttemptState::Stopped, "{attempt}: {end:?}");
        nothing_left(&client, attempt).await?;
    }
    plane.stop();
    Ok(())
}

fn api_for(client: &Client, object: &DynamicObject) -> anyhow::Result<Api<DynamicObject>> {
    let kind = GroupVersionKind::try_from(object.types.as_ref().context("no kind")?)?;
    let namespace = object.namespace().context("no namespace")?;
    Ok(Api::namespaced_with(client.clone(), &namespace, &ApiResource::from_gvk(&kind)))
}

async fn restore(client: &Client, object: &DynamicObject) -> anyhow::Result<()> {
    let api = api_for(client, object)?;
    let name = api.create(&Default::default(), object).await?.name_any();
    if object.types.as_ref().is_some_and(|types| types.kind == "Pod") {
        let is_running = |pod: DynamicObject| pod.data["status"]["phase"] == "Running";
        until("the pod runs", async || Ok(is_running(api.get(&name).await?).then_some(()))).await?;
    }
    Ok(())
}

/// Reads the objects, without the fields that Kubernetes' controllers write.
async fn snapshot(client: &Client, objects: &[DynamicObject]) -> anyhow::Result<Vec<Value>> {
    let mut found = Vec::new();
    for object in objects {
        let mut current = api_for(client, object)?.get(&object.name_any()).await?;
        current.data["status"] = Value::Null;
        current.metadata.resource_version = None;
        current.metadata.managed_fields = None;
        current.metadata.owner_references = None;
        found.push(serde_json::to_value(current)?);
    }
    Ok(found)
}
