//! What earlier releases stored and offered (`tests/releases`) still works with this build.

use std::path::{Path, PathBuf};
use std::process::Command;

use agent::cluster::Journal;
use anyhow::{Context, ensure};
use protocol::ids::Incarnation;
use serde_json::Value;

use super::ageing;
use super::api::batch;
use super::environment::{TIMEOUT, TestEnvironment};
use super::federation::Federation;
use crate::TestResult;

const RELEASES: [&str; 3] = ["0.1.0", "0.2.0", "0.3.0"];
/// Shortly after the stores of 0.3.0 were written. Their retention deletes ended workloads 30 days later.
const DATE_OF_0_3_0: &str = "2026-12-31T09:30:00Z";
const RESOURCES: [&str; 6] =
    ["workloads", "resourcepools", "ownershiprules", "datalocations", "accessbindings", "clusters"];
const CLUSTERS: [&str; 3] = ["eu-west-1", "eu-west-2", "us-east-1"];
const FLEET: &str = r#"
[[cluster]]
name = "north"
region = "eu"
nodes = [{ name = "g", count = 1, sku = "H100", gpus = 1, cpu = 8, memory = "16Gi" }]
"#;

fn file(release: &str, name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../releases").join(release).join(name)
}

/// The stores of 0.1.0 and 0.2.0 keep everything for ever, so they open on any date.
pub fn data_opens(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    for release in ["0.1.0", "0.2.0"] {
        let federation = open(test_env, release)?;
        close(test_env, federation)?;
    }
    Ok(TestResult::Passed)
}

/// The stores of 0.3.0 also have a kind, a ConfigMap, usage, past capacity, kept logs and code.
pub fn data_of_0_3_0_opens(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let Some(library) = ageing::library() else { return Ok(TestResult::Unsupported("this needs libfaketime".into())) };
    test_env.set_date(&library, humantime::parse_rfc3339(DATE_OF_0_3_0)?);
    let federation = open(test_env, "0.3.0")?;
    lists_as_before(&federation, "0.3.0", "workloadkinds")?;
    let stored = federation.api.get("/api/v1/namespaces/team-a/configmaps/stored")?;
    ensure!(stored["data"]["k"] == "v", "{stored}");
    for server in federation.api.places() {
        let cli = |line: &str| {
            test_env.run(&Vec::from_iter(["--server", server].into_iter().chain(line.split(' '))))?.with_code(0)
        };
        cli("logs -n team-a ok")?.prints("workers-1 | hi")?;
        cli("logs -n team-a local-code")?.prints("from the code")?;
        has_usage_of_0_3_0(&cli("usage --by pool,user,model --since 2026-12-31 -o csv")?.out)?;
        cli("capacity --since 2026-12-31T09:00:00Z -o csv")?.prints("2026-12-31T09:25:00.000Z,,H100,80,")?;
    }
    // A submission is refused if its namespace lacks the code.
    let workloads = "/apis/tidewater.dev/v1/namespaces/team-a/workloads";
    let mut again = batch("same-code", &["sh", "say.sh"], 1, &[]);
    again["metadata"]["namespace"] = "team-a".into();
    again["spec"]["code"] = federation.api.get(&format!("{workloads}/local-code"))?["spec"]["code"].take();
    ensure!(federation.api.post(workloads, &again)?["spec"]["code"].is_string(), "{again} has no code");
    close(test_env, federation)?;
    Ok(TestResult::Passed)
}

/// Compares a report with the one of 0.3.0. A job on an A100 ran at the stop, so its hours and its cost keep growing.
fn has_usage_of_0_3_0(now: &str) -> anyhow::Result<()> {
    let before = std::fs::read_to_string(file("0.3.0", "usage.csv"))?;
    ensure!(
        now.lines().count() == before.lines().count(),
        "it was {before}
and is {now}"
    );
    let columns: Vec<&str> = before.lines().next().context("no header")?.split(',').collect();
    for (row, earlier_row) in now.lines().zip(before.lines()) {
        for ((cell, earlier), column) in row.split(',').zip(earlier_row.split(',')).zip(&columns) {
            let grows = row.contains("A100") && ["gpu_hours", "unmeasured_gpu_hours", "cost"].contains(column);
            let is_kept = if grows { cell.parse::<f64>()? >= earlier.parse()? } else { cell == earlier };
            ensure!(
                is_kept,
                "{column} differs: it was {before}
and is {now}"
            );
        }
    }
    Ok(())
}

/// Starts three coordinators on the stores of a release, which must list every object as it was. No agent joins, so
/// none of the stored workloads runs.
fn open<'a>(test_env: &'a TestEnvironment, release: &str) -> anyhow::Result<Federation<'a>> {
    let mut unpack = Command::new("tar");
    unpack.arg("-xzf").arg(file(release, "stores.tar.gz")).arg("-C").arg(test_env.path(""));
    ensure!(unpack.status()?.success(), "the stores of {release} can't be unpacked");
    let mut federation = Federation::prepare(test_env, 3)?;
    (1..=3).try_for_each(|id| federation.start_coordinator(id))?;
    for resource in RESOURCES {
        lists_as_before(&federation, release, resource).with_context(|| format!("{resource} of {release}"))?;
    }
    Ok(federation)
}

/// Stops the coordinators, opens the agents' journals, and deletes all stores.
fn close(test_env: &TestEnvironment, mut federation: Federation<'_>) -> anyhow::Result<()> {
    federation.stop()?;
    for cluster in CLUSTERS {
        let folder = test_env.path(&format!("agent-{cluster}"));
        let journal = Journal::open_file(&folder.join("agent.redb"), Incarnation(1))?;
        ensure!(journal.incarnation() != Incarnation(1), "the journal of {cluster} was taken for a new one");
        std::fs::remove_dir_all(folder)?;
    }
    Ok((1..=3).try_for_each(|id| std::fs::remove_dir_all(federation.data_dir(id)))?)
}

fn lists_as_before(federation: &Federation<'_>, release: &str, resource: &str) -> anyhow::Result<()> {
    let listed = federation.api.get(&format!("/apis/tidewater.dev/v1/{resource}"))?;
    let now = listed["items"].as_array().context("a list has items")?;
    // Release 0.1.0 had no access bindings.
    let lines = std::fs::read_to_string(file(release, &format!("{resource}.jsonl"))).unwrap_or_default();
    ensure!(now.len() == lines.lines().count(), "{} are listed instead of {}", now.len(), lines.lines().count());
    for line in lines.lines() {
        let mut before = stored_part(serde_json::from_str(line)?);
        if release == "0.1.0" && before["metadata"]["name"] == "reads-data" {
            // That release stored the fraction, but printed it as a whole GPU.
            before["status"]["attempts"][0]["placement"][0] = "w: 1 x 0.25 H100 on gpu-1".into();
        }
        let is_same = |object: &&Value| {
            ["name", "namespace"].iter().all(|key| object["metadata"][key] == before["metadata"][key])
        };
        let now = now.iter().find(is_same).with_context(|| format!("{} is missing", before["metadata"]))?;
        ensure!(contains(now, &before), "it was {before:#}\nand is {now:#}");
    }
    Ok(())
}

/// Removes what depends on connected agents, or is worded anew by each release.
fn stored_part(mut object: Value) -> Value {
    let stored: &[&str] = match object["kind"].as_str() {
        Some("Workload") => &["phase", "framework", "pool", "resources", "attempts", "timeline"],
        Some("Cluster") => &["region", "frameworks", "running", "cordon"],
        _ => &[],
    };
    if let Some(status) = object.get_mut("status").and_then(Value::as_object_mut) {
        status.retain(|field, _| stored.contains(&field.as_str()));
    }
    object
}

/// Returns true if `now` has all of `before`, apart from wording. Later releases may add fields.
fn contains(now: &Value, before: &Value) -> bool {
    match (now, before) {
        (Value::Object(now), Value::Object(before)) => {
            before.iter().all(|(key, value)| now.get(key).is_some_and(|now| key == "message" || contains(now, value)))
        }
        (Value::Array(now), Value::Array(before)) => {
            now.len() == before.len() && now.iter().zip(before).all(|(now, before)| contains(now, before))
        }
        _ => now == before,
    }
}

/// Each command of each release still has all its flags.
pub fn flags_remain(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    for release in RELEASES {
        let all = std::fs::read_to_string(file(release, "flags.txt"))?;
        let entries: Vec<(&str, &str)> =
            all.lines().map(|line| line.split_at(line.find("--").unwrap_or(line.len()))).collect();
        for of_command in entries.chunk_by(|one, other| one.0.trim() == other.0.trim()) {
            let command = of_command[0].0;
            let arguments: Vec<&str> = command.split_whitespace().chain(["--help"]).collect();
            let help = test_env.run(&arguments)?.with_code(0)?.out;
            for (_, flag) in of_command.iter().filter(|(_, flag)| !flag.is_empty()) {
                let mut words = help.split(|c: char| !c.is_alphanumeric() && c != '-');
                ensure!(words.any(|word| word == *flag), "`tidewater {command}` of {release} had {flag}");
            }
        }
    }
    Ok(TestResult::Passed)
}

/// Each metric of 0.2.0 and 0.3.0 still has its name and type. Some appear only with agents and submissions.
pub fn metrics_remain(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let mut federation = Federation::prepare_of(test_env, 1, &["north"], FLEET)?.start_all()?;
    federation.api.submit(&batch("one", &["true"], 1, &[]))?;
    federation.api.until("one", &["Succeeded"], TIMEOUT)?;
    let metrics_of = |release| std::fs::read_to_string(file(release, "metrics.txt"));
    let before = metrics_of("0.2.0")? + &metrics_of("0.3.0")?;
    let now = federation.api.text("/metrics")?;
    let missing: Vec<&str> = before.lines().filter(|line| !now.lines().any(|now| now == *line)).collect();
    ensure!(missing.is_empty(), "metrics are missing: {missing:?}");
    federation.stop()?;
    Ok(TestResult::Passed)
}
