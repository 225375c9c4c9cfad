//! An agent follows its fleet file, which is replaced the way a kubelet updates a ConfigMap.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

use anyhow::ensure;
use serde_json::json;

use super::api::clusters_of;
use super::environment::{TIMEOUT, TestEnvironment, wait_for};
use super::federation::Federation;
use super::ledger::Ledger;
use crate::TestResult;

const FLEET: &str = r#"[[cluster]]
name = "north"
region = "eu"
prices = { H100 = 4.25 }
nodes = [{ name = "n", count = 1, sku = "H100", gpus = 2, cpu = 8, memory = "16Gi" }]
"#;

/// Writes the file into a new directory, and points `..data` at that.
fn publish(file: &Path, version: &str, text: &str) -> std::io::Result<()> {
    let directory = file.with_file_name(version);
    fs::create_dir(&directory)?;
    fs::write(directory.join("fleet.toml"), text)?;
    symlink(version, file.with_file_name("..data_tmp"))?;
    fs::rename(file.with_file_name("..data_tmp"), file.with_file_name("..data"))
}

/// A lower price starts a job that waited for it, and a running job is not disturbed.
pub fn reloaded(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let ledger = Ledger::new(test_env);
    let mut federation = Federation::prepare_of(test_env, 1, &["north"], FLEET)?;
    let file = test_env.write("fleet.toml", FLEET)?;
    let file = Path::new(&file);
    publish(file, "..1", FLEET)?;
    fs::remove_file(file)?;
    symlink("..data/fleet.toml", file)?;
    federation.start_coordinator(1)?;
    federation.start_agent(0)?;
    federation.until_cluster("north", "Ready")?;
    let servers = federation.api.places().join(",");
    let cli = |arguments: &[&str]| test_env.run(&[&["--server", &servers], arguments].concat());
    federation.api.submit(&ledger.workload("steady", 1, 100_000))?;
    federation.api.until("steady", &["Running"], TIMEOUT)?;
    let mut thrifty = ledger.workload("thrifty", 1, 1);
    thrifty["spec"]["batch"]["groups"][0]["gpus"] = json!(1);
    thrifty["spec"]["placement"] = json!({"maxCostPerHour": 2});
    federation.api.submit(&thrifty)?;

    publish(file, "..2", &FLEET.replace("4.25", "1,5"))?;
    federation.agent(0)?.says("the previous values stay in use: TOML parse error at line 4", TIMEOUT)?;
    wait_for("the old price", TIMEOUT, || Ok(cli(&["why", "thrifty"])?.out.contains("4.25").then_some(())))?;

    publish(file, "..3", &FLEET.replace("4.25", "1.5").replace("count = 1", "count = 2"))?;
    federation.agent(0)?.says("these changes need a restart: nodes of cluster north", TIMEOUT)?;
    federation.api.until("thrifty", &["Succeeded"], TIMEOUT)?;
    let steady = federation.api.until("steady", &["Running"], TIMEOUT)?;
    ensure!(clusters_of(&steady) == ["north"], "{}", steady["status"]);
    cli(&["cancel", "steady"])?.with_code(0)?;
    federation.api.until("steady", &["Cancelled"], TIMEOUT)?;
    federation.stop()?;
    Ok(TestResult::Passed)
}
