//! Small situations with a known outcome. They share a control plane, but each has its own nodes.

use std::time::Duration;

use anyhow::{Context, ensure};
use serde_json::{Value, json};

use super::cluster::{is_refused, is_terminating};
use super::objects::{FABRIC, Gang, ZONE, labels, name_of, node, object};
use super::scenario::{Scenario, attempts};
use super::{filters, topology};
use crate::TestResult;
use crate::api::text;
use crate::environment::{TIMEOUT, TestEnvironment, wait_for};

/// A title, and a function that gets a unique name for its workload and nodes.
pub type Case = (&'static str, fn(&Scenario<'_>, &str) -> anyhow::Result<()>);

const PINNED: &[Case] = &[
    ("four and one", four_and_one),
    ("priority class", priority_class),
    ("refusal", refusal),
    ("unplanned rule", unplanned_rule),
    ("moved member", moved_member),
];
const UNPINNED: &[Case] = &[
    ("stray pod", stray_pod),
    ("stray pod with a priority class", stray_priority_class),
    ("compute domain", topology::compute_domain),
];
const WITHDRAWN_WITHIN: Duration = Duration::from_secs(15);

/// Runs all cases, and reports all that fail.
pub fn all(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    Scenario::run(test_env, |scene| {
        scene.cluster.create(&object("scheduling.k8s.io/v1", "PriorityClass", "high", json!({"value": 1000})))?;
        let quota = json!({"spec": {"resources": {"gpu": {"reservation": 8}}}});
        let pool = object("tidewater.dev/v1", "ResourcePool", "firm", quota);
        scene.api.post("/apis/tidewater.dev/v1/resourcepools", &pool)?;
        let mut failures = run(scene, "pinned", &[filters::CASES, PINNED, topology::CASES].concat())?;
        topology::install_compute_domains(scene)?;
        scene.restart_agent(&["--pin", "preferred"])?;
        failures.extend(run(scene, "loose", UNPINNED)?);
        ensure!(failures.is_empty(), "these cases failed: {}", failures.join(", "));
        Ok(())
    })
}

fn run(scene: &Scenario<'_>, prefix: &str, cases: &[Case]) -> anyhow::Result<Vec<&'static str>> {
    let mut failures = vec![];
    for (index, (title, case)) in cases.iter().enumerate() {
        if let Err(error) = case(scene, &format!("{prefix}-{index}")) {
            eprintln!("    the case {title:?} failed: {error:#}\n");
            failures.push(*title);
        }
        set_hidden_selector(scene, "")?;
        scene.clear()?;
    }
    Ok(failures)
}

/// Adds two nodes with 8 GPUs and further fields. Returns their names once the planner knows them.
pub fn two_nodes(scene: &Scenario<'_>, prefix: &str, [first, second]: [Value; 2]) -> anyhow::Result<[String; 2]> {
    let nodes = [node(&format!("{prefix}-a"), 8, first), node(&format!("{prefix}-b"), 8, second)];
    scene.cluster.add_nodes(&nodes)?;
    scene.sync()?;
    Ok(nodes.each_ref().map(name_of))
}

/// Makes admission add a node selector to new pods, as a webhook might. No planner can foresee that.
fn set_hidden_selector(scene: &Scenario<'_>, selector: &str) -> anyhow::Result<()> {
    let annotations = json!({"scheduler.alpha.kubernetes.io/node-selector": selector});
    scene.cluster.patch("Namespace", "default", json!({"metadata": {"annotations": annotations}}))
}

fn with_fabric() -> Value {
    labels(json!({FABRIC: "ib"}))
}

/// Waits until the scheduler has refused a pod of the first attempt, or that attempt has ended.
fn until_refused(scene: &Scenario<'_>, name: &str) -> anyhow::Result<()> {
    wait_for("a refusal", TIMEOUT, || {
        let has_ended = scene.api.workload(name)?["status"]["attempts"][0]["endedAt"].is_string();
        Ok((has_ended || scene.pods(name)?.iter().any(is_refused)).then_some(()))
    })
    .with_context(|| scene.diagnose(name))
}

fn until_withdrawn(scene: &Scenario<'_>, name: &str) -> anyhow::Result<()> {
    until_refused(scene, name)?;
    wait_for("the withdrawal", WITHDRAWN_WITHIN, || {
        let pods = scene.pods(name)?;
        Ok((pods.is_empty() || pods.iter().any(is_terminating)).then_some(()))
    })
    .with_context(|| scene.diagnose(name))
}

/// By itself the scheduler would place three and two members, which leaves no node with six GPUs.
fn four_and_one(scene: &Scenario<'_>, name: &str) -> anyhow::Result<()> {
    two_nodes(scene, name, [json!({}), json!({})])?;
    scene.submit(&Gang::new(name, 5, 2))?;
    let nodes = scene.lands(name, 1)?;
    ensure!(nodes.chunk_by(|a, b| a == b).any(|members| members.len() == 4), "it runs on {nodes:?}");
    scene.submit(&Gang::new("six", 1, 6))?;
    scene.lands("six", 1).map(drop)
}

/// Fills the only node that has the fabric with a job that must not be preempted. Returns the job's name.
fn start_protected_job(scene: &Scenario<'_>, prefix: &str) -> anyhow::Result<String> {
    two_nodes(scene, prefix, [with_fabric(), json!({})])?;
    let gang = Gang::new(&format!("{prefix}-firm"), 1, 8).select(FABRIC, "ib");
    scene.submit_with(&gang, json!({"pool": "firm", "preemptible": false}))?;
    scene.lands(&gang.name, 1)?;
    Ok(gang.name)
}

fn priority_class(scene: &Scenario<'_>, name: &str) -> anyhow::Result<()> {
    let protected = start_protected_job(scene, name)?;
    scene.submit(&Gang::new(name, 1, 8).select(FABRIC, "ib").spec(json!({"priorityClassName": "high"})))?;
    scene.is_blocked(name, FABRIC)?;
    scene.lands(&protected, 1)?;
    scene.api.cancel(&protected)?;
    scene.lands(name, 1).map(drop)
}

/// The pod is planned on the free node, but the scheduler could place it only by evicting the protected job.
fn stray_priority_class(scene: &Scenario<'_>, name: &str) -> anyhow::Result<()> {
    set_hidden_selector(scene, &format!("{FABRIC}=ib"))?;
    let protected = start_protected_job(scene, name)?;
    scene.submit(&Gang::new(name, 1, 8).spec(json!({"priorityClassName": "high"})))?;
    until_refused(scene, name)?;
    scene.end(&[name.to_owned()])?;
    scene.lands(&protected, 1).map(drop)
}

fn refusal(scene: &Scenario<'_>, name: &str) -> anyhow::Result<()> {
    set_hidden_selector(scene, &format!("{FABRIC}=ib"))?;
    two_nodes(scene, name, [with_fabric(), json!({})])?;
    scene.submit_with(&Gang::new(name, 2, 8), json!({"retries": {"limit": 0}}))?;
    until_withdrawn(scene, name)?;
    let workload = scene.api.until(name, &["Queued", "Failed"], TIMEOUT)?;
    let state = text(&attempts(&workload)[0]["state"]);
    ensure!(state.contains("didn't match Pod's node affinity/selector"), "the scheduler is not quoted: {state}");
    // The refused placement is the only one so far, and the planner gets a chance to repeat it.
    wait_for("the end of the backoff", TIMEOUT, || {
        let why = scene.api.get(&format!("/explain/default/{name}"))?;
        Ok((why["waiting"]["cause"]["kind"] != "backoff").then_some(()))
    })?;
    scene.sync()?;
    scene.cluster.add_nodes(&[node(&format!("{name}-c"), 8, with_fabric())])?;
    scene.lands(name, 2).map(drop)
}

/// The planner can't apply a selector on the completion index, so it doesn't know that one zone is too few.
fn unplanned_rule(scene: &Scenario<'_>, name: &str) -> anyhow::Result<()> {
    two_nodes(scene, name, [json!({}), json!({})])?;
    scene
        .submit(&Gang::new(name, 2, 8).anti_affinity(ZONE, json!({"batch.kubernetes.io/job-completion-index": "0"})))?;
    until_withdrawn(scene, name)
}

/// A cordon moves a Job's next pod. The pods after it must stay there, because the planned node counts as free.
fn moved_member(scene: &Scenario<'_>, name: &str) -> anyhow::Result<()> {
    two_nodes(scene, name, [json!({}), json!({})])?;
    let gang = Gang::new(name, 1, 8).metadata(json!({"annotations": {"testbed.tidewater.dev/runs-for": "3s"}}));
    scene.submit_with(&gang, json!({"manifest": {"spec": {"completions": 1000}}}))?;
    let planned = scene.plans.nodes(&scene.api.until(name, &["Running"], TIMEOUT)?)?.remove(0);
    let cordon = |is_on: bool| scene.cluster.patch("Node", &planned, json!({"spec": {"unschedulable": is_on}}));
    let until_elsewhere = |count: usize| {
        wait_for("pods on the other node", TIMEOUT, || {
            let nodes = scene.pods(name)?.into_iter().map(|mut pod| pod["spec"]["nodeName"].take());
            Ok(Some(nodes.filter(|node| node.is_string() && *node != planned).count()).filter(|found| *found >= count))
        })
        .with_context(|| scene.diagnose(name))
    };
    cordon(true)?;
    let moved = until_elsewhere(1)?;
    cordon(false)?;
    until_elsewhere(moved + 2).map(drop)
}

fn stray_pod(scene: &Scenario<'_>, name: &str) -> anyhow::Result<()> {
    set_hidden_selector(scene, &format!("{FABRIC}=ib"))?;
    let nodes = two_nodes(scene, name, [json!({}), json!({})])?;
    scene.submit(&Gang::new(name, 1, 6))?;
    let planned = scene.plans.nodes(&scene.until_bound(name)?)?;
    let other = nodes.iter().find(|node| !planned.contains(node)).context("one pod was planned on two nodes")?;
    scene.cluster.patch("Node", other, with_fabric())?;
    let workload = scene.api.until(name, &["Running"], TIMEOUT)?;
    ensure!(attempts(&workload).len() == 1, "{} was placed again", scene.diagnose(name));
    scene.until_capacity_matches()?;
    scene.cluster.patch("Node", &planned[0], with_fabric())?;
    scene.submit(&Gang::new("whole", 1, 8))?;
    ensure!(scene.lands("whole", 1)? == planned, "the vacant node was not used");
    Ok(())
}
