//! An array runs as processes in two clusters, driven from the command line.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, ensure};
use serde_json::Value;

use super::environment::{TIMEOUT, TestEnvironment, wait_for};
use super::federation::{CLUSTERS, Federation};
use crate::TestResult;

/// Index 3 fails once, and index 7 until the file `fixed` exists. Those from 6 on wait for the file `go`.
const TASK: &str = r#"
index=$TIDEWATER_ARRAY_INDEX
echo "start $index" >> ledger
trap 'echo "end $index" >> ledger' EXIT
echo "task $index of $TIDEWATER_ARRAY_SIZE in $TIDEWATER_ARRAY_NAME"
while [ "$index" -ge 6 ] && [ ! -e go ]; do sleep 0.1; done
if [ "$index" = 3 ] && mkdir failed-once 2> /dev/null; then exit 1; fi
if [ "$index" = 7 ] && [ ! -e fixed ]; then exit 42; fi
"#;

/// Each cluster has room for four tasks, so the limit of five needs both, and is below their capacity.
pub fn sweep(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let mut federation = Federation::prepare(test_env, 1)?.start_all()?;
    let server = federation.api.places().join(",");
    let arguments = |line: &'static str| ["--server", &server].into_iter().chain(line.split(' ')).collect::<Vec<_>>();
    let cli = |line: &'static str, code| test_env.run(&arguments(line))?.with_code(code).context(line);
    let folder = test_env.path("").display().to_string();
    let mut submit = arguments("submit --name sweep --array 0-15%5 --cpu 4 --retries 1 --follow --retry-for 5m");
    submit.extend(["--working-dir", &folder, "--", "sh", "-c", TASK]);
    let mut follower = test_env.start("submit", &submit)?;
    follower.line("[10] ")?;
    wait_for("five blocked tasks", TIMEOUT, || {
        Ok((cli("tasks sweep --state running", 0)?.out.matches(": running").count() == 5).then_some(()))
    })?;

    let list = cli("get", 0)?;
    ensure!(list.out.lines().count() == 2 && list.out.contains("Running (6/16)"), "{}", list.out);
    cli("why sweep", 0)?.prints("6 of 16 tasks succeeded")?;
    cli("logs sweep --index 14", 3)?.says("waiting for its turn")?;
    cli("cancel sweep --index 15", 0)?;

    federation.kill_coordinator(1);
    test_env.write("go", "")?;
    federation.start_coordinator(1)?;
    ensure!(follower.until_ended(TIMEOUT)?.code() == Some(1), "{}", follower.err());
    follower.says("14 of 16 tasks succeeded, 1 failed, 1 cancelled", TIMEOUT)?;
    let mut expected: BTreeMap<u32, usize> = (0..15).map(|index| (index, 1)).collect();
    expected.extend([(3, 2), (7, 2)]);
    check_starts(test_env, &expected)?;
    for (index, starts) in &expected {
        let printed = follower.out().matches(&format!("[{index}] task {index} of 16 in sweep\n")).count();
        ensure!(printed == *starts, "index {index}: {}{}", follower.out(), follower.err());
    }

    let tasks: Value = serde_json::from_str(&cli("tasks sweep -o json", 0)?.out)?;
    let clusters: BTreeSet<_> = (0..16).filter_map(|index| tasks["items"][index]["cluster"].as_str()).collect();
    ensure!(clusters == BTreeSet::from(CLUSTERS) && tasks["items"][7]["exitCode"] == 42, "{tasks:#}");
    cli("describe sweep", 0)?.prints("indexes 7\n")?;
    cli("describe sweep --index 7", 0)?.prints("index 7 of sweep")?;
    cli("logs sweep --index 7 --attempt 1", 0)?.prints("task 7 of 16 in sweep\n")?;
    cli("logs sweep", 0)?.prints("[14] task 14 of 16 in sweep\n")?;
    cli("logs sweep --index 16", 3)?.says("has no index 16")?;

    test_env.write("fixed", "")?;
    cli("rerun sweep", 0)?.prints("reruns 1 task")?;
    cli("rerun sweep --index 0-15 --wait", 0)?.says("16 of 16 tasks succeeded")?;
    expected.extend([(7, 3), (15, 1)]);
    check_starts(test_env, &expected)?;
    federation.stop()?;
    Ok(TestResult::Passed)
}

/// Checks how often each index has started, and that the limit was reached but never exceeded.
fn check_starts(test_env: &TestEnvironment, expected: &BTreeMap<u32, usize>) -> anyhow::Result<()> {
    let ledger = std::fs::read_to_string(test_env.path("ledger"))?;
    let mut starts = BTreeMap::<u32, usize>::new();
    let mut running = 0;
    let mut peak = 0;
    for line in ledger.lines() {
        if let Some(index) = line.strip_prefix("start ") {
            *starts.entry(index.parse()?).or_default() += 1;
            running += 1;
            peak = i32::max(peak, running);
        } else {
            running -= 1;
        }
    }
    ensure!(starts == *expected && peak == 5, "{peak} ran at once:\n{ledger}");
    Ok(())
}
