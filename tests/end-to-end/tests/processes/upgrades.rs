//! A rolling upgrade as an operator does it: one coordinator after the other, one of them back, and
//! finally to the end. The next release is part of test builds (`engine::commands::next`). Other
//! builds have none, and skip this test.

use anyhow::{Context, ensure};
use serde_json::Value;

use super::environment::{TIMEOUT, TestEnvironment, wait_for};
use super::federation::Federation;
use super::ledger::Ledger;
use crate::TestResult;

/// Workloads start, run and end while replicas of both releases exist. The old release is rejected
/// once the upgrade is finished.
// Covers: fault 20.
pub fn one_by_one(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    if !cfg!(feature = "planted") {
        return Ok(TestResult::Unsupported("only a build by `tests/run` has a next release".into()));
    }
    let ledger = Ledger::new(test_env);
    let mut federation = Federation::start(test_env)?;
    let level = known(&federation)?["featureLevel"].as_u64().context("a level")?;
    federation.api.submit(&ledger.workload("whole", 2, 300))?;
    federation.api.until("whole", &["Running"], TIMEOUT)?;

    for id in 1..=3 {
        replace(&mut federation, id, "next")?;
        federation.api.submit(&ledger.workload(&format!("beside{id}"), 1, 5))?;
        federation.api.until(&format!("beside{id}"), &["Succeeded"], TIMEOUT)?;
        if id == 2 {
            // The upgrade can't be finished yet, and a replica can still return to the old release.
            wait_for("the third as the last one", TIMEOUT, || {
                let status = known(&federation)?;
                Ok(status["blockedBy"].as_str().is_some_and(|why| why.contains("replica 3")).then_some(()))
            })?;
            let refused = upgrade(test_env, &federation, &["upgrade", "finish"])?;
            ensure!(
                refused.0 != 0 && refused.1.contains("replica 3 runs") && refused.1.contains("upgrade it first"),
                "{refused:?}"
            );
            replace(&mut federation, 2, "today")?;
            replace(&mut federation, 2, "next")?;
        }
    }
    wait_for("the upgrade as possible to finish", TIMEOUT, || {
        let status = known(&federation)?;
        Ok((status["nextFeatureLevel"] == level + 1 && status["blockedBy"].is_null()).then_some(()))
    })?;
    let (code, printed) = upgrade(test_env, &federation, &["upgrade", "finish"])?;
    ensure!(code == 0 && printed.contains(&format!("at feature level {}", level + 1)), "{printed}");

    // The old release now refuses to start, with a reason.
    federation.coordinator(1)?.terminate()?;
    federation.release = "today";
    federation.begin_coordinator(1)?;
    let status = federation.coordinator(1)?.until_ended(TIMEOUT)?;
    let printed = federation.coordinator(1)?.err();
    ensure!(!status.success() && printed.trim_end().ends_with("start a later one"), "{status}: {printed}");
    federation.release = "next";
    federation.start_coordinator(1)?;

    federation.api.until("whole", &["Succeeded"], TIMEOUT * 2)?;
    ledger.check(&federation.api.workloads()?)?;
    federation.stop()?;
    Ok(TestResult::Passed)
}

/// Stops a replica, starts another release with its data, and waits until it has caught up.
fn replace(federation: &mut Federation<'_>, id: usize, release: &'static str) -> anyhow::Result<()> {
    federation.coordinator(id)?.terminate()?;
    federation.release = release;
    federation.start_coordinator(id)?;
    wait_for(&format!("replica {id} to be ready"), TIMEOUT, || Ok(federation.api.readiness(id - 1).0.then_some(())))
}

/// Returns the response of `GET /upgrade` once all replicas have reported their releases.
fn known(federation: &Federation<'_>) -> anyhow::Result<Value> {
    wait_for("the replicas' releases", TIMEOUT, || {
        let status = federation.api.get("/upgrade")?;
        let replicas = status["replicas"].as_array().cloned().unwrap_or_default();
        Ok(replicas.iter().map(|replica| replica["version"].is_string()).eq([true; 3]).then_some(status))
    })
}

/// Runs the command on any replica. Returns its exit code and output.
fn upgrade(
    test_env: &TestEnvironment,
    federation: &Federation<'_>,
    arguments: &[&str],
) -> anyhow::Result<(i32, String)> {
    known(federation)?;
    let ran = test_env.run(&[&["--server", &federation.api.places().join(",")], arguments].concat())?;
    Ok((ran.code.context("it was killed")?, ran.out + &ran.err))
}
