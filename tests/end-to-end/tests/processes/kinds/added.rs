//! A kind that only this test knows. Its operator is a mock, since no real one exists.

use std::time::Duration;

use anyhow::ensure;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, ApiResource, DynamicObject, GroupVersionKind, ListParams, Patch};
use kube::{Client, ResourceExt};
use serde_json::{from_value, json};
use testbed::Settings;

use super::lifecycle;
use super::samples::{Sample, open_crd, template};
use super::stage::Stage;
use crate::TestResult;
use crate::environment::TestEnvironment;

const DEFINITION: &str = include_str!("flock.yaml");
const API_VERSION: &str = "birds.example/v3";

pub fn run_without_code(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let settings = Settings::with_fake_nodes(test_env.path("plane"));
    let mut stage = Stage::start(test_env, settings, 4, &["--controller-timeout", "10s"])?;
    let species = json!({"geese": {"pairs": 2, "bird": template("goose")}, "swans": {"bird": template("swan")}});
    let object = json!({"apiVersion": API_VERSION, "kind": "Flock", "metadata": {"name": "flock"}, "spec": {"species": species}});
    let sample = Sample { object, resource: "flock", pods: 6, success: Some("jsonpath={.status.state}=Landed") };
    let file = stage.file(std::slice::from_ref(&sample.object))?;
    stage.try_tidewater(&["submit", "-f", &file])?.with_code(2)?.says("tidewater kinds")?;
    let wrong = test_env.write("wrong.yaml", &DEFINITION.replace("/spec/species/*", "/spec/species/geese"))?;
    let missed = stage.try_tidewater(&["kinds", "check", "-f", &wrong, "--sample", &file])?.with_code(2)?;
    missed.says("objects.yaml:")?;
    missed.says("spec.species.swans.bird")?;
    stage.add_kind(&test_env.write("flock.yaml", DEFINITION)?, &file)?;

    stage.tidewater(&["submit", "-f", &file])?;
    stage.until_told(&["why", "flock"], "which needs the shepherd")?;
    stage.runtime.block_on(stage.plane.serve(&[open_crd(API_VERSION, "Flock", "flocks")]))?;
    stage.until_told(&["kinds"], "Flock birds.example/v3 to completion added north")?;
    stage.until_told(&["why", "flock"], "the shepherd to act on Flock flock")?;
    stage.until("the end of the attempt that nobody acts on", || {
        let first = stage.federation.api.workload("flock")?["status"]["attempts"][0].take();
        ensure!(first["endedAt"].is_string() && first["state"].to_string().contains("the shepherd"), "{first:#}");
        Ok(())
    })?;
    stage.user.run(&["delete", "flock", "flock"])?;
    policy_confines_the_agent(&stage, &sample)?;

    // A loaded machine may need longer than that for anything.
    stage.federation.agent_arguments.clear();
    stage.replace_agent(|_| Ok(()))?;
    let client = stage.plane.client();
    stage.runtime.spawn(async move {
        loop {
            // Objects vanish while it acts on them.
            let _ = shepherd(client.clone()).await;
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    });
    lifecycle::run(&mut stage, &[sample])?;
    stage.until_clean(&["flocks"])?;
    stage.end()
}

fn policy_confines_the_agent(stage: &Stage<'_>, sample: &Sample) -> anyhow::Result<()> {
    let create = |namespace: &str, labels| {
        let mut object = sample.object.clone();
        object["metadata"]["labels"] = labels;
        // Impersonation keeps these refusals out of the agent's own entries in the audit log.
        let arguments =
            ["create", "--as", crate::deploy::AGENT, "--dry-run=server", "--namespace", namespace, "-f", "-"];
        stage.cluster.give(&arguments, &[object]).map_err(|error| error.to_string())
    };
    let own = json!({"tidewater.dev/attempt": "a-1"});
    ensure!(create("default", own.clone()).is_ok());
    ensure!(create("kube-system", own).is_err_and(|error| error.contains("belongs to a control plane")));
    ensure!(create("default", json!({})).is_err_and(|error| error.contains("objects of its attempts")));
    Ok(())
}

/// Creates the missing pods of each flock, and lands it once all have succeeded.
async fn shepherd(client: Client) -> anyhow::Result<()> {
    let resource = ApiResource::from_gvk(&GroupVersionKind::gvk("birds.example", "v3", "Flock"));
    let flocks = Api::<DynamicObject>::namespaced_with(client.clone(), "default", &resource);
    let pods = Api::<Pod>::namespaced(client, "default");
    for flock in
        flocks.list(&ListParams::default()).await?.iter().filter(|flock| flock.metadata.deletion_timestamp.is_none())
    {
        let owner = json!({"apiVersion": API_VERSION, "kind": "Flock", "name": flock.name_any(), "uid": flock.uid(), "controller": true});
        let mut has_landed = true;
        for (species, part) in flock.data["spec"]["species"].as_object().into_iter().flatten() {
            for index in 0..2 * part["pairs"].as_u64().unwrap_or(1) {
                let name = format!("{}-{species}-{index}", flock.name_any());
                let mut pod = part["bird"].clone();
                pod["metadata"]["name"] = json!(name);
                pod["metadata"]["ownerReferences"] = json!([owner]);
                let found = match pods.get_opt(&name).await? {
                    Some(found) => found,
                    None => pods.create(&Default::default(), &from_value(pod)?).await?,
                };
                has_landed &=
                    json!(found.status)["phase"] == "Succeeded" && found.metadata.deletion_timestamp.is_none();
            }
        }
        let status = json!({"status": {"state": if has_landed { "Landed" } else { "Flying" }}});
        flocks.patch_status(&flock.name_any(), &Default::default(), &Patch::Merge(status)).await?;
    }
    Ok(())
}
