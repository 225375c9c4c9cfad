//! Starts that can't succeed: they print one line to stderr with a remedy, exit with an error code,
//! and leave nothing behind.

use std::net::TcpListener;

use anyhow::{Context, ensure};

use super::dev::Dev;
use super::environment::{SmallDisk, TestEnvironment};
use super::federation::{CLUSTERS, Federation, free_port, identity};
use super::program::CommandResult;
use crate::TestResult;

fn refused(ran: CommandResult, words: &[&str]) -> anyhow::Result<()> {
    refused_with(1, ran, words)
}

fn refused_with(code: i32, ran: CommandResult, words: &[&str]) -> anyhow::Result<()> {
    let ran = ran.with_code(code)?;
    let lines: Vec<&str> = ran.err.lines().collect();
    ensure!(lines.len() == 1, "{} lines on stderr instead of one: {}", lines.len(), ran.err);
    words.iter().try_for_each(|word| ran.says(word))?;
    ensure!(!ran.out.contains("ready"), "it said that it was ready: {}", ran.out);
    Ok(())
}

/// Runs all of them.
pub fn one_line_each(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let own = |name: &str| test_env.path(name).display().to_string();
    let start = |dir: &str, more: &[&str]| test_env.run(&[&["dev", "--data-dir", dir, "--port", "0"], more].concat());

    let mut dev = Dev::start(test_env)?;
    let pid = dev.program.pid().to_string();
    let second = start(&own("dev"), &[])?;
    eprintln!("    a second dev was refused after {:.1} s", second.took.as_secs_f64());
    refused(second, &["is in use by process", &pid, "--data-dir"])?;
    let port = dev.url.rsplit(':').next().context("a port")?.to_owned();
    refused(
        test_env.run(&["dev", "--data-dir", &own("other"), "--port", &port])?,
        &[&format!("port {port} of 127.0.0.1"), "--port"],
    )?;
    dev.program.terminate()?;
    drop(dev);

    let held = TcpListener::bind("127.0.0.1:0")?;
    let port = held.local_addr()?.port().to_string();
    refused(test_env.run(&["dev", "--data-dir", &own("other"), "--port", &port])?, &[&port, "choose another"])?;

    test_env.write("a-file", "")?;
    refused(start(&own("a-file"), &[])?, &["a-file", "--data-dir"])?;
    refused(start(&own("a-file/below"), &[])?, &["a-file/below", "--data-dir"])?;
    refused(start("/proc/tidewater", &[])?, &["/proc/tidewater", "--data-dir"])?;

    let fleets = [
        ("[[cluster]]\nname = \"a\"\nregoin = \"eu\"\nnodes = []\n", vec!["regoin", "line 3"]),
        ("[[cluster]\n", vec!["line 1"]),
        ("cluster = []\n", vec!["at least one"]),
        (
            "[[cluster]]\nname = \"a\"\nregion = \"eu\"\nnodes = [{ name = \"n\", count = 0, cpu = 1, memory = \"1Gi\" }]\n",
            vec!["cluster a", "count is 0"],
        ),
        (
            "[[cluster]]\nname = \"a\"\nregion = \"eu\"\nnodes = [{ name = \"n\", count = 1, cpu = 1, memory = \"1Gi\", gpus = 8 }]\n",
            vec!["sku and gpus go together"],
        ),
    ];
    for (text, words) in fleets {
        let file = test_env.write("fleet-wrong.toml", text)?;
        let ran = start(&own("other"), &["--fleet", &file])?.with_code(2)?;
        ran.says("fleet-wrong.toml")?;
        words.iter().try_for_each(|word| ran.says(word))?;
    }
    refused_with(2, start(&own("other"), &["--fleet", "/nowhere.toml"])?, &["/nowhere.toml", "can't read"])?;
    refused(start(&own("other"), &["--nvml-lib", "/nowhere.so"])?, &["--nvml-lib /nowhere.so"])?;

    // None of them may prevent a later start.
    let mut dev = Dev::start(test_env)?;
    dev.program.terminate()?;
    Ok(TestResult::Passed)
}

/// Roles with an unusable folder, port or identity.
pub fn roles(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let mut federation = Federation::prepare(test_env, 1)?;
    federation.start_coordinator(1)?;
    federation.start_agent(0)?;
    federation.until_cluster(CLUSTERS[0], "Ready")?;
    let dir = |path: std::path::PathBuf| path.display().to_string();
    let (of_replica, of_agent) =
        (identity(test_env, "ca", ["--replica", "1"])?, identity(test_env, "ca", ["--cluster", CLUSTERS[0]])?);
    let of_another = identity(test_env, "ca", ["--cluster", "eu-west-1"])?;
    let port = free_port()?.to_string();
    let (free, taken) = (format!("127.0.0.1:{port}"), federation.api.places()[0].replace("http://", ""));
    let coordinator = |dir: &str, http: &str, identity: &str| {
        let given = ["--data-dir", dir, "--identity", identity, "--listen", "127.0.0.1:0", "--http", http];
        test_env.run(&[&["coordinator", "--id", "1"], &given[..]].concat())
    };
    let used = dir(federation.data_dir(1));
    refused(coordinator(&used, &free, &of_replica)?, &["log store", "another process has it open"])?;
    refused(coordinator(&dir(test_env.path("new")), &taken, &of_replica)?, &["--http", &taken])?;
    refused(coordinator(&dir(test_env.path("new")), &free, "/nowhere")?, &["/nowhere", "tidewater identity"])?;
    let agent = |cluster: &str, dir: &str, identity: &str| {
        let given = ["--data-dir", dir, "--identity", identity, "--coordinator", "1=127.0.0.1:1"];
        test_env.run(&[&["agent", "--cluster", cluster], &given[..]].concat())
    };
    let new = dir(test_env.path("new"));
    refused(agent("eu-west-1", &dir(federation.agent_dir(0)), &of_another)?, &["agent.redb", "another process"])?;
    refused(agent("eu-west-1", &new, &of_agent)?, &["this is the agent of cluster eu-west-1", CLUSTERS[0]])?;
    refused(agent("nowhere", &new, &of_agent)?, &["cluster nowhere is not in the fleet", "eu-west-1"])?;
    federation.until_cluster(CLUSTERS[0], "Ready")?;
    federation.stop()?;
    Ok(TestResult::Passed)
}

/// A data folder on a full disk. With each size, the space ends at another file.
pub fn full_disk(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    for kib in (16..=288).step_by(16) {
        let Some(disk) = SmallDisk::mount(test_env.path(&format!("disk-{kib}")), kib)? else {
            return Ok(TestResult::Unsupported("a small file system can't be mounted here".into()));
        };
        let ran = test_env.run(&["dev", "--data-dir", &disk.place().join("dev").display().to_string(), "--port", "0"]);
        let ran = ran?.with_code(1)?;
        // Three replicas share this disk, and any of them may fail.
        ensure!((1..=3).contains(&ran.err.lines().count()), "{kib} KiB: not a line each: {}", ran.err);
        let is_clear = |line: &str| {
            line.contains("No space left") && ["has space", "free space on"].iter().any(|remedy| line.contains(remedy))
        };
        ensure!(ran.err.lines().all(is_clear), "{kib} KiB: {}", ran.err);
    }
    Ok(TestResult::Passed)
}
