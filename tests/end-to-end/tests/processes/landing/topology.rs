//! Gangs land in the network domains that they ask for.

use anyhow::{Context, ensure};
use serde_json::{Value, json};

use super::cases::Case;
use super::objects::{Gang, labels, name_of, node, object};
use super::scenario::Scenario;
use crate::api::text;
use crate::compute_domains::{self as domains, API as DOMAIN_API, CHANNEL_CLASS};
use crate::environment::{TIMEOUT, wait_for};

pub const CASES: &[Case] = &[("required rack", required_rack), ("ranks by leaf", ranks_by_leaf)];

const RACK: &str = "example.org/rack";
const CLIQUE: &str = "nvidia.com/gpu.clique";

/// Adds a node for each letter, which is the value of its label and the end of its name.
fn add_nodes(scene: &Scenario<'_>, prefix: &str, label: &str, letters: &str) -> anyhow::Result<Vec<Value>> {
    let labelled = |(number, letter)| node(&format!("{prefix}-{number}{letter}"), 8, labels(json!({label: letter})));
    let nodes: Vec<Value> = letters.chars().enumerate().map(labelled).collect();
    scene.cluster.add_nodes(&nodes)?;
    scene.sync()?;
    Ok(nodes)
}

/// Waits until a workload runs, and returns the letters of its pods' real nodes by rank.
fn letters_by_rank(scene: &Scenario<'_>, name: &str) -> anyhow::Result<String> {
    scene.lands(name, 1)?;
    let mut pods = scene.pods(name)?;
    pods.sort_by_key(|pod| text(&pod["metadata"]["labels"]["batch.kubernetes.io/job-completion-index"]));
    Ok(pods.iter().filter_map(|pod| text(&pod["spec"]["nodeName"]).pop()).collect())
}

/// Kueue's annotation names a label that no agent knows as a level.
fn required_rack(scene: &Scenario<'_>, name: &str) -> anyhow::Result<()> {
    add_nodes(scene, name, RACK, "abab")?;
    for rack in ["a", "b"] {
        scene.submit(&Gang::new(&format!("in-{rack}"), 1, 8).select(RACK, rack))?;
        scene.lands(&format!("in-{rack}"), 1)?;
    }
    let annotations = json!({"annotations": {"kueue.x-k8s.io/podset-required-topology": RACK}});
    scene.submit_file(&Gang::new(name, 2, 8).metadata(annotations), &[])?;
    scene.is_blocked(name, "the best has 1")?;
    scene.end(&["in-b".into()])?;
    let racks = letters_by_rank(scene, name)?;
    ensure!(racks == "bb", "it runs in the racks {racks}");
    Ok(())
}

fn ranks_by_leaf(scene: &Scenario<'_>, name: &str) -> anyhow::Result<()> {
    add_nodes(scene, name, "cloud.google.com/gce-topology-subblock", "abcab")?;
    let capacity = scene.tidewater(&["capacity", "--gang", "2", "--within", "leaf"])?;
    ensure!(capacity.contains("in one leaf that would start now: 2"), "{capacity}");
    scene.submit(&Gang::new(name, 4, 8))?;
    let leaves = letters_by_rank(scene, name)?;
    ensure!(leaves == "aabb", "its ranks are under the leaves {leaves}");
    Ok(())
}

/// Installs the API objects of NVIDIA's DRA driver. The driver needs real GPUs, so the test plays its part.
pub fn install_compute_domains(scene: &Scenario<'_>) -> anyhow::Result<()> {
    scene.cluster.create(&domains::crd())?;
    scene.cluster.create(&domains::channel_class())?;
    wait_for("the kind ComputeDomain", TIMEOUT, || Ok(scene.cluster.list_of(DOMAIN_API, "ComputeDomain", "").ok()))
        .map(drop)
}

/// Each node has one channel, so two members that would fit on one node need two.
pub fn compute_domain(scene: &Scenario<'_>, name: &str) -> anyhow::Result<()> {
    for node in add_nodes(scene, name, CLIQUE, "abb")?.iter().map(name_of) {
        scene.cluster.create(&domains::channel_of(&node))?;
    }
    let gang = Gang::new(name, 2, 4)
        .metadata(json!({"annotations": {"kai.scheduler/topology-required-placement": CLIQUE}}))
        .spec(json!({"resourceClaims": [{"name": "channel", "resourceClaimTemplateName": "imex"}]}));
    scene.submit_file(&gang, &[domains::domain("imex")])?;
    let domains = || scene.cluster.list_of(DOMAIN_API, "ComputeDomain", "");
    let domain =
        wait_for("its ComputeDomain", TIMEOUT, || Ok(domains()?.pop())).with_context(|| scene.diagnose(name))?;
    let requests = json!([{"name": "channel", "exactly": {"deviceClassName": CHANNEL_CLASS}}]);
    let template = text(&domain["spec"]["channel"]["resourceClaimTemplate"]["name"]);
    let spec = json!({"spec": {"spec": {"devices": {"requests": requests}}}});
    scene.cluster.create(&object("resource.k8s.io/v1", "ResourceClaimTemplate", &template, spec))?;
    let nodes = scene.lands(name, 1)?;
    ensure!(nodes[0] != nodes[1] && nodes.iter().all(|node| node.ends_with('b')), "it runs on {nodes:?}");
    scene.end(&[name.to_owned()])?;
    ensure!(domains()?.is_empty(), "its ComputeDomain has outlived it");
    Ok(())
}
