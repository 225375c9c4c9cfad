//! Schedules with real coordinators, and in comparison with Kubernetes.

pub mod cron_jobs;
pub mod timetables;

use std::time::{Duration, SystemTime};

use anyhow::ensure;
use protocol::ids::UnixMs;

use crate::TestResult;
use crate::environment::{MARK, TIMEOUT, TestEnvironment, wait_for};
use crate::federation::Federation;

const PERIOD_S: u64 = 10;

/// Each run notes its own name, so the file shows what really started.
pub fn through_faults(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let mut federation = Federation::start(test_env)?;
    let servers = federation.api.places().join(",");
    let cli = |line: &[&str]| test_env.run(&[&["--server", &servers], line].concat())?.with_code(0);
    let starts = test_env.write("starts", "")?;
    let started = || -> anyhow::Result<Vec<u64>> {
        let text = std::fs::read_to_string(&starts)?;
        let ticks = text.lines().map(|name| name.trim_start_matches("default/beat-").parse());
        let mut ticks = ticks.collect::<Result<Vec<u64>, _>>()?;
        ticks.sort_unstable();
        Ok(ticks)
    };
    let until_started =
        |after: u64| wait_for("another run", TIMEOUT, || Ok(started()?.last().copied().filter(|tick| *tick > after)));
    let script = format!("echo $TIDEWATER_WORKLOAD | tee -a {starts}");
    let mark = format!("{MARK}={}", test_env.mark());
    let every = format!("@every {PERIOD_S}s");
    cli(&["submit", "--name", "beat", "--schedule", &every, "--env", &mark, "--", "sh", "-c", &script])?;
    cli(&["get"])?.prints("Scheduled")?;
    cli(&["why", "beat"])?.prints("beat is scheduled: the next run is due at")?;

    let mut last = until_started(0)?;
    let backup = test_env.path("tw.backup").display().to_string();
    cli(&["backup", &backup])?;
    // The leader dies just before a tick, and just after one.
    for offset_ms in [PERIOD_S * 1_000 - 100, PERIOD_S * 1_000 + 900] {
        let leader = usize::try_from(federation.api.leader()?)?;
        let at = UnixMs(last * 1_000 + offset_ms).time();
        std::thread::sleep(at.duration_since(SystemTime::now()).unwrap_or_default());
        federation.kill_coordinator(leader);
        last = until_started(last)?;
        federation.start_coordinator(leader)?;
    }
    cli(&["hold", "beat"])?;
    let all_ended = || Ok((!cli(&["describe", "beat"])?.out.contains("not ended")).then_some(()));
    wait_for("the end of all runs", TIMEOUT, all_ended)?;
    let before = started()?;
    ensure!(before.windows(2).all(|pair| pair[1] - pair[0] == PERIOD_S), "ticks were lost or repeated: {before:?}");
    cli(&["logs", "beat"])?.prints(&format!("default/beat-{}", before[before.len() - 1]))?;

    // The backup has neither the later runs nor the hold.
    for id in 1..=3 {
        federation.kill_coordinator(id);
        let dir = federation.data_dir(id);
        std::fs::remove_dir_all(&dir)?;
        let restore = ["restore", &backup, "--data-dir", &dir.display().to_string(), "--id", &id.to_string()];
        test_env.run(&restore)?.with_code(0)?.prints("held or deleted since: default/beat\n")?;
    }
    let restored_at = UnixMs::from(SystemTime::now()).0 / 1_000;
    (1..=3).try_for_each(|id| federation.begin_coordinator(id))?;
    until_started(restored_at)?;
    let after = started()?;
    ensure!(after.iter().filter(|tick| **tick <= restored_at).eq(&before), "{before:?} became {after:?}");
    cli(&["describe", "beat"])?.prints("they may have run since the backup")?;

    cli(&["delete", "beat"])?;
    wait_for("the deletion of all runs", Duration::from_secs(120), || {
        Ok(federation.api.workloads()?.is_empty().then_some(()))
    })?;
    federation.stop()?;
    Ok(TestResult::Passed)
}
