//! Ends of jobs that KubeRay and the Spark operator decide, on a node that runs containers. The test
//! takes minutes, so it runs before releases; CI checks the same classes on the operators' statuses.

use std::time::Duration;

use anyhow::ensure;
use serde_json::{Value, json};
use testbed::images::RAY_VERSION;
use testbed::{Component, ControlPlane, Image, Images, NodeSettings, Settings, Tool, drivers_may_make_executors, node};

use super::api::{Api, clusters_of, is_terminal, phase};
use super::deploy::Kubectl;
use super::environment::{TestEnvironment, wait_for};
use super::federation::{CLUSTERS, Federation};
use super::planes::{programs, runtime};
use crate::TestResult;

const OPERATORS: [Component; 2] = [Component::KubeRay, Component::SparkOperator];
const PATIENCE: Duration = Duration::from_secs(300);

/// A job's own failures are final, and a lost driver is replaced.
pub fn decide_ends(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    node::check_with(&OPERATORS)?;
    let images = Images::provide(&[Image::Ray, Image::Spark], &|line| eprintln!("    {line}"))?;
    let settings = Settings::with_real_node(test_env.path("plane"), NodeSettings::new(images)).and(&OPERATORS);
    let binaries = programs(&[settings.tools(), vec![Tool::Kubectl]].concat())?;
    let runtime = runtime()?;
    let plane = runtime.block_on(ControlPlane::start(&binaries, settings))?;
    runtime.block_on(drivers_may_make_executors(&plane.client(), "default"))?;
    let mut federation = Federation::prepare(test_env, 1)?;
    federation.kubeconfigs = vec![plane.kubeconfig()];
    federation.agent_arguments = ["--image-pull-policy", "never"].map(str::to_owned).into();
    federation.start_coordinator(1)?;
    federation.start_agent(0)?;
    federation.until_cluster(CLUSTERS[0], "Ready")?;
    let user = Kubectl::at(test_env, &binaries, &federation.api.places()[0])?;
    ray_jobs_end_once(&federation.api, &user)?;
    a_lost_driver_is_replaced(&federation.api, &user, &Kubectl::of(test_env, &binaries, &plane)?)?;
    federation.stop()?;
    plane.end()?;
    Ok(TestResult::Passed)
}

fn submit(user: &Kubectl<'_>, name: &str, (version, kind): (&str, &str), spec: &Value) -> anyhow::Result<()> {
    let manifest = json!({"apiVersion": version, "kind": kind, "metadata": {"name": name}, "spec": spec});
    user.give(&["apply", "-f", "-"], &[manifest]).map(drop)
}

fn ray_jobs_end_once(api: &Api, user: &Kubectl<'_>) -> anyhow::Result<()> {
    let pod = |memory: &str, command: Value| {
        let resources = json!({"requests": {"cpu": "100m", "memory": memory}, "limits": {"memory": memory}});
        json!({"spec": {"containers": [{"name": "c", "image": Image::Ray.reference(), "resources": resources, "command": command}]}})
    };
    let submits =
        "ray job submit --address http://$RAY_DASHBOARD_ADDRESS --submission-id $RAY_JOB_SUBMISSION_ID -- true";
    let jobs = [
        ("late", json!({"entrypoint": "sleep 600", "activeDeadlineSeconds": 5}), "Failed", "DeadlineExceeded"),
        ("invalid", json!({"entrypoint": "true", "runtimeEnvYAML": "pip: 5"}), "Failed", "runtime environment"),
        ("own-submitter", json!({"submitterPodTemplate": pod("1Gi", json!(["bash", "-c", submits]))}), "Succeeded", ""),
    ];
    for (name, spec, ..) in &jobs {
        let mut spec = spec.clone();
        let head = json!({"rayStartParams": {"num-cpus": "1"}, "template": pod("3Gi", Value::Null)});
        spec["rayClusterSpec"] = json!({"rayVersion": RAY_VERSION, "headGroupSpec": head});
        submit(user, name, ("ray.io/v1", "RayJob"), &spec)?;
    }
    for (name, _, wanted, says) in jobs {
        let ended = wait_for(&format!("the end of {name}"), PATIENCE, || {
            Ok(Some(api.workload(name)?)
                .filter(|workload| is_terminal(&phase(workload)) || clusters_of(workload).len() > 1))
        })?;
        let status = &ended["status"];
        ensure!(
            phase(&ended) == wanted && clusters_of(&ended).len() == 1 && status.to_string().contains(says),
            "{status:#}"
        );
        ensure!(user.get(&["rayjob", name])?["status"]["jobStatus"] == wanted.to_uppercase());
    }
    Ok(())
}

fn a_lost_driver_is_replaced(api: &Api, user: &Kubectl<'_>, kubectl: &Kubectl<'_>) -> anyhow::Result<()> {
    let part = json!({"coreRequest": "200m", "memory": "640m"});
    // The program waits for more executors than it gets.
    let spec = json!({
        "type": "Python", "mode": "cluster", "sparkVersion": "4.0.1", "image": Image::Spark.reference(),
        "mainApplicationFile": "local:///opt/tidewater/squares.py", "arguments": ["1000", "9"], "driver": part, "executor": part,
    });
    submit(user, "spark", ("sparkoperator.k8s.io/v1beta2", "SparkApplication"), &spec)?;
    api.until("spark", &["Running"], PATIENCE)?;
    ensure!(user.get(&["sparkapp", "spark"])?["status"]["applicationState"]["state"] == "RUNNING");
    kubectl.run(&["delete", "pods", "-l", "spark-role=driver", "--wait=false"])?;
    wait_for("a second attempt", PATIENCE, || {
        let workload = api.workload("spark")?;
        ensure!(!is_terminal(&phase(&workload)), "{:#}", workload["status"]);
        Ok((clusters_of(&workload).len() == 2).then_some(()))
    })?;
    ensure!(user.get(&["sparkapp", "spark"])?["status"]["executionAttempts"] == 2);
    api.cancel("spark")?;
    api.until("spark", &["Cancelled"], PATIENCE).map(drop)
}
