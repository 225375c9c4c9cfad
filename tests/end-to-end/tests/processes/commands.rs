//! Correct and wrong commands in a real federation.

use anyhow::ensure;
use serde_json::Value;

use super::dev::Dev;
use super::environment::{MARK, TIMEOUT, TestEnvironment, wait_for};
use super::federation::Federation;
use super::ledger::Ledger;
use crate::TestResult;

/// Invalid input is rejected before anything is sent, with file, line, field and the expected
/// value. Typos get suggestions. Workloads that can't run now, or ever, are accepted with an
/// explanation.
pub fn bad_input(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let mut dev = Dev::start(test_env)?;
    let unknown = ["submit", "--name", "typo", "--gpus", "1", "--gpu", "H10O", "--", "true"];
    let ran = dev.run(test_env, &unknown)?;
    ensure!(ran.code.is_some_and(|code| code > 0), "{ran:?}");
    ran.says("H10O")?;
    ran.says("H100")?;
    let ran = dev.run(test_env, &["capacity", "--sku", "A10O-80GB"])?;
    ensure!(ran.code.is_some_and(|code| code > 0), "{ran:?}");
    ran.says("A100-80GB")?;

    let manifest = "apiVersion: tidewater.dev/v1\nkind: Workload\nmetadata:\n  name: bad\nspec:\n  batch:\n    \
                    command: [sleep, \"1\"]\n    groups:\n    - {name: g, count: 1, cpu: 1, memory: 1Gi}\n";
    let cases = [
        ("command: [sleep, \"1\"]", "comand: [sleep, \"1\"]", vec!["bad.yaml:7", "comand", "command"]),
        ("cpu: 1,", "cpu: lots,", vec!["bad.yaml:9", "cpu", "lots"]),
        ("memory: 1Gi", "memory: 1gig", vec!["bad.yaml:9", "memory", "1gig"]),
        ("kind: Workload", "kind: Wrokload", vec!["bad.yaml", "Wrokload", "Workload"]),
        ("count: 1", "count: -1", vec!["bad.yaml:9", "count"]),
    ];
    for (right, wrong, words) in cases {
        let file = test_env.write("bad.yaml", &manifest.replace(right, wrong))?;
        let ran = dev.run(test_env, &["submit", "-f", &file])?.with_code(2)?;
        words.iter().try_for_each(|word| ran.says(word))?;
    }
    ensure!(dev.api.workloads()?.is_empty(), "bad input was taken");
    dev.run(test_env, &["get", "nobody"])?.with_code(3)?.says("nobody")?;
    dev.run(test_env, &["logs", "nobody"])?.with_code(3)?.says("nobody")?;

    // A gang that fits no cluster is accepted with a warning and a reason.
    let huge = ["submit", "--name", "huge", "--count", "100", "--gpus", "8", "--gpu", "H100", "--", "true"];
    let ran = dev.run(test_env, &huge)?.with_code(0)?;
    ran.says("warning")?;
    let why = dev.run(test_env, &["why", "huge"])?.with_code(0)?;
    ["eu-west-1", "us-east-1"].iter().try_for_each(|cluster| why.prints(cluster))?;
    let seen = dev.api.workload("huge")?;
    ensure!(seen["status"]["phase"] == "Queued", "{}", seen["status"]);

    let nobody = ["--server", "http://127.0.0.1:1", "--retry-for", "200ms", "get"];
    test_env.run(&nobody)?.with_code(4)?.says("127.0.0.1:1")?;
    dev.program.terminate()?;
    Ok(TestResult::Passed)
}

/// A waiting gang names its obstacles. After their holder is cancelled, the whole gang starts
/// together.
pub fn waiting_gang(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let ledger = Ledger::new(test_env);
    let mut dev = Dev::start(test_env)?;
    let mark = format!("{MARK}={}", test_env.mark());
    let everything = ["--count", "6", "--gpus", "8", "--gpu", "H100", "--region", "us-east"];
    let hold = [&["submit", "--name", "hold", "--env", &mark][..], &everything, &["--", "sleep", "600"]].concat();
    dev.run(test_env, &hold)?.with_code(0)?;
    dev.api.until("hold", &["Running"], TIMEOUT)?;
    let mut gang = ledger.workload("gang", 6, 5);
    let group = &mut gang["spec"]["batch"]["groups"][0];
    group["gpus"] = Value::from(8);
    group["gpu"] = serde_json::json!(["H100"]);
    dev.api.submit(&gang)?;

    let why = wait_for("a reason", TIMEOUT, || {
        let why = dev.run(test_env, &["why", "gang"])?.with_code(0)?;
        Ok(why.out.contains("us-east-1").then_some(why))
    })?;
    why.prints("hold")?;
    why.prints("eu-west-1")?;
    ensure!(ledger.len() == 0, "a part of the gang started");
    let fits =
        dev.run(test_env, &["capacity", "--sku", "H100", "--gang", "6", "--gpus-per-node", "8"])?.with_code(0)?;
    eprintln!("    {}", fits.out.lines().last().unwrap_or_default());

    dev.run(test_env, &["cancel", "hold"])?.with_code(0)?;
    dev.api.until("gang", &["Succeeded"], TIMEOUT)?;
    dev.api.until("hold", &["Cancelled"], TIMEOUT)?;
    ensure!(ledger.count("start", "gang") == 6 && ledger.count("end", "gang") == 6, "the gang was not whole");
    ledger.check(&dev.api.workloads()?)?;
    dev.program.terminate()?;
    Ok(TestResult::Passed)
}

/// `submit --follow` shows the whole log once, although the leader is killed meanwhile, and exits
/// with the workload's result.
pub fn followed_through_a_kill(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let mut federation = Federation::start(test_env)?;
    let servers = federation.api.places().join(",");
    let mark = format!("{MARK}={}", test_env.mark());
    let counts = "n=0; while [ $n -lt 60 ]; do echo line $n; n=$((n + 1)); sleep 0.1; done";
    let given = ["--server", &servers, "submit", "--name", "w", "--env", &mark, "--follow", "--", "sh", "-c", counts];
    let mut follower = test_env.start("follower", &given)?;
    follower.line("line 5")?;
    let leader = federation.api.leader()? as usize;
    federation.kill_coordinator(leader);
    let status = follower.until_ended(TIMEOUT)?;
    ensure!(status.success(), "it ended with {status}: {}", follower.err());
    let out = follower.out();
    let expected: Vec<String> = (0..60).map(|n| format!("line {n}")).collect();
    let shown: Vec<&str> = out.lines().filter(|line| line.starts_with("line ")).collect();
    ensure!(shown == expected, "the log came out as {shown:?}\n{}", follower.err());
    federation.start_coordinator(leader)?;
    federation.stop()?;
    Ok(TestResult::Passed)
}
