//! Lists and watches of a long history, and its retention.

use std::time::Duration;

use anyhow::ensure;
use futures_util::{StreamExt, TryStreamExt, stream};
use reqwest::Method;
use serde_json::{Value, json};

use super::{Capped, WORKLOADS, bodies, status_bytes};
use crate::TestResult;
use crate::environment::{TIMEOUT, TestEnvironment, wait_for};

/// The number of ended workloads. A thousand stay in memory.
const ENDED: usize = 4_000;
/// The size of each.
const BYTES: usize = 20_000;
const READERS: usize = 12;
/// The memory that all readers may take together. Each would need 60 MB for the archive.
const MAX_GROWTH: u64 = 200 << 20;

/// Concurrent lists and watches take little memory, and the retention then empties the archive.
pub fn is_not_loaded(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let mut capped = Capped::start(test_env)?;
    fill(&capped)?;
    let memory = |capped: &mut Capped<'_>, field| status_bytes(capped.federation.coordinator(1)?, field);
    // This resets the peak.
    std::fs::write(format!("/proc/{}/clear_refs", capped.federation.coordinator(1)?.pid()), "5")?;
    let before = memory(&mut capped, "VmRSS:")?;
    let of_nothing = ["/api/v1/pods?watch=true&timeoutSeconds=1&labelSelector=no", "/apis/batch/v1/jobs"];
    let of_all = [WORKLOADS.to_owned(), format!("{WORKLOADS}?watch=true&timeoutSeconds=1")];
    let paths = of_all.iter().map(String::as_str).chain(of_nothing.into_iter().cycle()).take(READERS);
    let readers = paths
        .map(|path| capped.request(Method::GET, path))
        .map(async |request| anyhow::Ok(request.send().await?.error_for_status()?.bytes().await?.len()));
    let sizes = capped.runtime.block_on(futures_util::future::try_join_all(readers))?;
    ensure!(sizes[..2].iter().all(|bytes| *bytes > ENDED * BYTES), "{sizes:?}");
    let growth = memory(&mut capped, "VmHWM:")?.saturating_sub(before);
    eprintln!("    {READERS} lists and watches took {} MiB", growth >> 20);
    ensure!(growth < MAX_GROWTH, "they took {growth} bytes");

    let api = &capped.federation.api;
    let retention = |new: &[&str]| test_env.run(&[&["--server", &api.places()[0], "retention"], new].concat());
    retention(&[])?.prints("deleted after 30d")?;
    retention(&["6m"])?.says("180d for six months")?;
    retention(&["0s", "--force"])?.says("at least 1s")?;
    retention(&["1s", "--force"])?.with_code(0)?;
    wait_for("the deletions", TIMEOUT, || {
        Ok(api.text("/metrics")?.contains("{phase=\"Cancelled\"} 1\n").then_some(()))
    })?;
    ensure!(api.workloads()?.keys().eq(["w0"]));
    retention(&["off"])?.prints("are kept")?;
    capped.federation.stop()?;
    Ok(TestResult::Passed)
}

fn fill(capped: &Capped<'_>) -> anyhow::Result<()> {
    let workload = |number: usize| {
        let mut workload = bodies::object("workloads", &format!("w{number}"))?;
        workload["spec"]["env"] = json!({"PADDING": "x".repeat(BYTES)});
        workload["metadata"]["uid"] = json!(uuid::Uuid::new_v4().to_string());
        if number == 0 {
            workload["metadata"]["labels"] = json!({"kustomize.toolkit.fluxcd.io/name": "jobs"});
        }
        Some(workload)
    };
    for first in (0..ENDED).step_by(100) {
        let items: Value = (first..first + 100).filter_map(workload).collect();
        capped.federation.api.submit(&json!({"kind": "List", "items": items}))?;
        let cancellations = stream::iter(first..first + 100).map(|number| async move {
            capped
                .request(Method::POST, &format!("{WORKLOADS}/w{number}/cancel"))
                .send()
                .await?
                .error_for_status()?
                .bytes()
                .await
                .map(drop)
        });
        capped.runtime.block_on(cancellations.buffered(20).try_collect::<()>())?;
    }
    // Workloads are archived three seconds after their end.
    std::thread::sleep(Duration::from_secs(5));
    Ok(())
}
