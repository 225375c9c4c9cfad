//! Takes an installation from `deploy/` through several lifetimes of its certificates. libfaketime moves the date of
//! its pods, and nothing else of the manifests is changed.

use std::path::PathBuf;

use anyhow::{Context, ensure};
use serde_json::json;

use super::deploy::{Kubectl, NAMESPACE};
use super::environment::{TIMEOUT, TestEnvironment, wait_for};
use super::install::{forward, hello};

/// The days between two restarts. Certificates last 90, so each start needs the renewal after the last one.
const STEP_DAYS: u32 = 85;
const STEPS: u32 = 3;

/// Returns the path of libfaketime, if it is installed.
pub fn library() -> Option<PathBuf> {
    Some(PathBuf::from(format!("/usr/lib/{}-linux-gnu/faketime/libfaketimeMT.so.1", std::env::consts::ARCH)))
        .filter(|path| path.exists())
}

/// Restarts all pods at later and later dates. Each time, a job must run and all certificates must be renewed.
pub fn survives(test_env: &TestEnvironment, kubectl: &Kubectl<'_>) -> anyhow::Result<()> {
    let run = |line: &str| kubectl.run(&Vec::from_iter(line.split(' ').chain(["--namespace", NAMESPACE])));
    run(&format!("create configmap faketime --from-file=lib.so={}", library().context("no libfaketime")?.display()))?;
    for days in (1..=STEPS).map(|step| step * STEP_DAYS) {
        run("scale statefulset/coordinator deployment/agent --replicas=0")?;
        wait_for("the end of all pods", TIMEOUT, || Ok(run("get pods -o name")?.is_empty().then_some(())))?;
        for (kind, name, replicas) in [("statefulset", "coordinator", 3), ("deployment", "agent", 1)] {
            let variables =
                [("LD_PRELOAD", "/faketime/lib.so"), ("FAKETIME", &format!("+{days}d")), ("DONT_FAKE_MONOTONIC", "1")];
            let container = json!({
                "name": name,
                "env": variables.map(|(name, value)| json!({"name": name, "value": value})),
                "volumeMounts": [{"name": "faketime", "mountPath": "/faketime"}],
            });
            let pod = json!({"containers": [container], "volumes": [{"name": "faketime", "configMap": {"name": "faketime"}}]});
            run(&format!(
                "patch {kind} {name} --patch {}",
                json!({"spec": {"replicas": replicas, "template": {"spec": pod}}})
            ))?;
        }
        run("rollout status statefulset/coordinator --timeout=150s")?;
        let (_forwarding, api) = forward(test_env, kubectl)?;
        let name = format!("day-{days}");
        api.submit(&hello(&name))?;
        let ended = api.until(&name, &["Succeeded"], 2 * TIMEOUT)?;
        let today = protocol::ids::UnixMs::from(std::time::SystemTime::now());
        let day_before = today.plus(u64::from(days - 1) * 86_400_000).date().to_string();
        ensure!(ended["metadata"]["creationTimestamp"].as_str() > Some(&day_before), "the date has not moved: {ended}");
        wait_for("the renewal of both certificates", TIMEOUT, || {
            let metrics = api.text("/metrics")?;
            let lines = metrics.lines().filter(|line| line.starts_with("tidewater_certificate_remaining_seconds"));
            let seconds = lines.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok());
            Ok((seconds.filter(|seconds| *seconds > 89.0 * 86_400.0).count() == 2).then_some(()))
        })?;
        let clusters = api.text("/apis/tidewater.dev/v1/clusters")?;
        ensure!(!clusters.contains("policyWarning") && !clusters.contains("certificateWarning"), "{clusters}");
        // The default retention has deleted the jobs of earlier dates.
        wait_for("the retention", TIMEOUT, || Ok(api.workloads()?.keys().eq([&name]).then_some(())))?;
        eprintln!("    day {days}: a job ran, and the certificates are renewed");
    }
    Ok(())
}
