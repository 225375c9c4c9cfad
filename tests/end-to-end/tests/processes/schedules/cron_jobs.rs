//! The same kubectl commands for CronJobs, against Kubernetes' own controller and against Tidewater. The runs of both
//! are in one real control plane, whose kubelets are simulated.

use std::time::{Duration, SystemTime};

use anyhow::{Context, ensure};
use serde_json::{Value, json};
use testbed::{Settings, Tool};

use crate::TestResult;
use crate::api::text;
use crate::deploy::Kubectl;
use crate::environment::{TIMEOUT, TestEnvironment, wait_for};
use crate::federation::Federation;
use crate::planes::{programs, runtime, with_h100_nodes};

/// The namespace of the CronJobs that Kubernetes runs itself. Tidewater's are in `default`.
const PLAIN: &str = "plain";

/// Returns a CronJob for every minute. Its runs find no node, and so never end, unless it has the name `history`.
fn cron_job(name: &str, settings: &Value) -> Value {
    let mut pod = json!({"restartPolicy": "Never", "containers": [{"name": "main", "image": "none"}]});
    if name != "history" {
        pod["nodeSelector"] = json!({"kind": "none"});
    }
    let template = json!({"metadata": {"labels": {"of": name}}, "spec": {"template": {"spec": pod}}});
    let mut spec = json!({"schedule": "* * * * *", "timeZone": "Asia/Kathmandu", "jobTemplate": template});
    settings.as_object().into_iter().flatten().for_each(|(field, value)| spec[field] = value.clone());
    json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": name}, "spec": spec})
}

fn items(kubectl: &Kubectl<'_>, namespace: &str, kind: &str) -> anyhow::Result<Vec<Value>> {
    let list: Value = serde_json::from_str(&kubectl.run(&["get", kind, "-n", namespace, "-o", "json"])?)?;
    list["items"].as_array().cloned().context("no items")
}

/// Describes the CronJobs and Jobs of a namespace, one per line.
fn describe(kubectl: &Kubectl<'_>, namespace: &str) -> anyhow::Result<Vec<String>> {
    let schedules = items(kubectl, namespace, "cronjobs")?.into_iter().map(|object| {
        let status = &object["status"];
        let active = status["active"].as_array().into_iter().flatten().map(|job| text(&job["name"]));
        let has_succeeded = status["lastSuccessfulTime"].is_string();
        let name = &object["metadata"]["name"];
        format!("{name} {} {:?} {has_succeeded}", status["lastScheduleTime"], Vec::from_iter(active))
    });
    let jobs = items(kubectl, namespace, "jobs")?.into_iter().map(|job| {
        let metadata = &job["metadata"];
        let owner = &metadata["ownerReferences"][0];
        let has_tick = metadata["annotations"]["batch.kubernetes.io/cronjob-scheduled-timestamp"].is_string();
        let name = &metadata["name"];
        format!("{name} {} {} {} {has_tick}", metadata["labels"]["of"], owner["kind"], owner["name"])
    });
    Ok(schedules.chain(jobs).collect())
}

/// Applies two versions of a CronJob, and returns the fields of the result that a strategic merge could get wrong.
fn after_change(kubectl: &Kubectl<'_>, namespace: &str) -> anyhow::Result<String> {
    let variable = |name: &str| json!({"name": name, "value": "1"});
    let versions = [
        ("old", json!([variable("B"), variable("C")]), json!({"name": "v", "emptyDir": {}})),
        ("new", json!([variable("A"), variable("B")]), json!({"name": "v", "nfs": {"server": "s", "path": "/"}})),
    ];
    for (image, env, volume) in versions {
        let mut object = cron_job("changed", &json!({"schedule": "0 0 30 2 *"}));
        let pod = &mut object["spec"]["jobTemplate"]["spec"]["template"]["spec"];
        pod["containers"] = json!([{"name": "main", "image": image, "command": ["work"], "env": env}]);
        pod["volumes"] = json!([volume]);
        kubectl.give(&["apply", "-n", namespace, "-f", "-"], &[object])?;
    }
    let run = |line: &str| kubectl.line(&format!("{line} -n {namespace}"), 0);
    run("set env cronjob/changed D=2")?;
    run(r#"patch cronjob changed -p {"spec":{"suspend":true}}"#)?;
    run("create job by-hand --from cronjob/changed")?;
    let fields = "jsonpath={..image}{..command}{..env[*].name}{..volumes}";
    let shown =
        run(&format!("get job by-hand -o {fields}"))?.out + &run("get cj changed -o jsonpath={.spec.suspend}")?.out;
    run("create cronjob typed --image none --schedule @yearly")?;
    run("describe cronjob typed")?.prints("@yearly")?;
    run("delete job/by-hand cronjob/changed cronjob/typed")?;
    Ok(shown)
}

pub fn behave_as_on_kubernetes(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let runtime = runtime()?;
    let settings = Settings::with_fake_nodes(test_env.path("plane"));
    let binaries = programs(&[&settings.tools()[..], &[Tool::Kubectl]].concat())?;
    let plane = runtime.block_on(with_h100_nodes(&binaries, settings, 1))?;
    let mut federation = Federation::prepare(test_env, 1)?;
    federation.kubeconfigs = vec![plane.kubeconfig()];
    let mut federation = federation.start_all()?;
    let plain = Kubectl::of(test_env, &binaries, &plane)?;
    let tidewater = Kubectl::at(test_env, &binaries, &federation.api.places()[0])?;
    plain.line(&format!("create namespace {PLAIN}"), 0)?;
    let sides = [(&plain, PLAIN), (&tidewater, "default")];

    let [expected, changed] = sides.map(|(kubectl, namespace)| after_change(kubectl, namespace));
    let expected = expected?;
    ensure!(expected.starts_with("new") && changed.as_ref().ok() == Some(&expected), "{changed:?}, not {expected}");

    let cases = [
        cron_job("allow", &json!({})),
        cron_job("forbid", &json!({"concurrencyPolicy": "Forbid"})),
        cron_job("replace", &json!({"concurrencyPolicy": "Replace"})),
        cron_job("suspended", &json!({"suspend": true})),
        cron_job("history", &json!({"successfulJobsHistoryLimit": 1})),
    ];
    let since_epoch = || SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs();
    // Both sides must have the same first tick.
    let minute =
        wait_for("a minute with time left", TIMEOUT, || Ok(Some(since_epoch()).filter(|now| now % 60 < 30)))? / 60;
    for (kubectl, namespace) in sides {
        kubectl.give(&["apply", "-n", namespace, "-f", "-"], &cases)?;
    }
    let mut last = Default::default();
    wait_for("equal results after two ticks", Duration::from_secs(420), || {
        std::thread::sleep(Duration::from_secs(if since_epoch() / 60 < minute + 2 { 5 } else { 2 }));
        if since_epoch() / 60 < minute + 2 {
            return Ok(None);
        }
        last = (describe(&plain, PLAIN)?, describe(&tidewater, "default")?);
        let runs = |prefix: &str| last.0.iter().filter(|line| line.starts_with(&format!("\"{prefix}-"))).count();
        Ok((last.0 == last.1 && runs("allow") > 1 && runs("history") == 1).then_some(()))
    })
    .with_context(|| format!("Kubernetes, then Tidewater: {last:#?}"))?;

    tidewater.line("get cronjobs", 0)?.prints("Asia/Kathmandu")?;
    tidewater.line("describe cronjob allow", 0)?.prints("submitted the run allow-")?;
    tidewater.line("delete cronjobs --all", 0)?;
    wait_for("the deletion of all runs", TIMEOUT, || Ok(federation.api.workloads()?.is_empty().then_some(())))?;
    federation.stop()?;
    plane.stop();
    Ok(TestResult::Passed)
}
