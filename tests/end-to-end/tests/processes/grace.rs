//! Jobs save their work when they are preempted, and end with the result of an undisturbed run: as
//! processes, and in the pods of a real node.

use std::time::Duration;

use anyhow::{Context, ensure};
use serde_json::{Value, json};
use testbed::images::RAY_VERSION;
use testbed::{Component, ControlPlane, Image, Images, NodeSettings, Settings, drivers_may_make_executors, node};

use super::api::is_terminal;
use super::environment::{TestEnvironment, wait_for};
use super::federation::{CLUSTERS, Federation};
use super::planes::{programs, runtime};
use super::program::CommandResult;
use crate::TestResult;

const LOOP: &str = include_str!("../../../../examples/resume_loop.py");
const RAY: &str = include_str!("../../../../examples/resume_ray.py");
/// The steps of a job. At 0.1 s each they outlast the 30 s before a preemption.
const STEPS: u32 = 400;
/// The time that a job needs to save: more than the 10 s that an orphan gets.
const SAVE_S: u32 = 12;
const PATIENCE: Duration = Duration::from_secs(400);

/// The driver and an actor of Ray each take two seconds to save.
const RAY_ACTOR: &str = r#"
import ray, signal, sys, time
@ray.remote(num_cpus=0)
class Trainer:
    def run(self):
        signals = []
        signal.signal(signal.SIGTERM, lambda *_: signals.append(1))
        print("handlers are set")
        while not signals: time.sleep(0.1)
        time.sleep(2)
        return "the worker has saved"
ray.init()
signal.signal(signal.SIGTERM, lambda *_: print("the driver was told"))
trainer = Trainer.remote()
print(ray.get(trainer.run.remote()))
"#;
/// The driver of Spark waits until a task on an executor has saved.
const SPARK_DRIVER: &str = r#"
import os, signal, threading, time
from pyspark import SparkContext
folder = os.path.dirname(os.path.abspath(__file__))
def until(name):
    while not os.path.exists(f"{folder}/{name}"): time.sleep(0.1)
def on_signal(name):
    signal.signal(signal.SIGTERM, lambda *_: open(f"{folder}/{name}", "w").close())
def task(_):
    on_signal("worker-was-told")
    open(f"{folder}/worker-runs", "w").close()
    until("worker-was-told")
context = SparkContext()
on_signal("driver-was-told")
threading.Thread(target=lambda: context.range(1, numSlices=1).foreach(task), daemon=True).start()
until("worker-runs")
print("handlers are set", flush=True)
until("driver-was-told"), until("worker-was-told"), time.sleep(2)
print("the driver and the worker have saved", flush=True)
"#;

/// A batch job resumes, and `describe` tells how each kind of stop went.
pub fn of_processes(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let mut federation = Federation::start(test_env)?;
    let scene = Scenario { test_env, federation: &federation, in_pods: false };
    scene.stops_are_described()?;
    scene.resumes("loop", |name, command| scene.batch(name, LOOP, command))?;
    federation.stop()?;
    Ok(TestResult::Passed)
}

/// Ray Train resumes, and the processes of Ray and Spark jobs are told.
pub fn of_frameworks(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let mut federation = Federation::start(test_env)?;
    let scene = Scenario { test_env, federation: &federation, in_pods: false };
    scene.spark_saves()?;
    scene.ray_saves()?;
    federation.stop()?;
    Ok(TestResult::Passed)
}

/// All of that holds for Jobs and RayJobs on a real node.
pub fn in_pods(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    on_a_real_node(test_env, |scene| {
        scene.stops_are_described()?;
        scene.resumes("loop", |name, command| scene.batch(name, LOOP, command))?;
        scene.ray_saves()
    })
}

/// It holds for a SparkApplication too.
pub fn of_spark_in_pods(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    on_a_real_node(test_env, |scene| scene.spark_saves())
}

fn on_a_real_node(
    test_env: &TestEnvironment,
    test: fn(&Scenario<'_>) -> anyhow::Result<()>,
) -> anyhow::Result<TestResult> {
    let operators = [Component::KubeRay, Component::SparkOperator];
    node::check_with(&operators)?;
    let images = Images::provide(&[Image::Ray, Image::Spark], &|line| eprintln!("    {line}"))?;
    let settings = Settings::with_real_node(test_env.path("plane"), NodeSettings::new(images)).and(&operators);
    let (binaries, runtime) = (programs(&settings.tools())?, runtime()?);
    let plane = runtime.block_on(ControlPlane::start(&binaries, settings))?;
    runtime.block_on(drivers_may_make_executors(&plane.client(), "default"))?;
    let mut federation = Federation::prepare(test_env, 1)?;
    federation.kubeconfigs = vec![plane.kubeconfig()];
    federation.agent_arguments = ["--image-pull-policy", "never"].map(str::to_owned).into();
    federation.start_coordinator(1)?;
    federation.start_agent(0)?;
    federation.until_cluster(CLUSTERS[0], "Ready")?;
    test(&Scenario { test_env, federation: &federation, in_pods: true })?;
    federation.stop()?;
    plane.end()?;
    Ok(TestResult::Passed)
}

struct Scenario<'a> {
    test_env: &'a TestEnvironment,
    federation: &'a Federation<'a>,
    in_pods: bool,
}

impl Scenario<'_> {
    fn tidewater(&self, arguments: &[&str]) -> anyhow::Result<CommandResult> {
        self.test_env.run(&[&["--server", &self.federation.api.places().join(",")], arguments].concat())?.with_code(0)
    }

    /// Submits a workload with a program, which is `job.py` in its working directory.
    fn submit(&self, name: &str, program: &str, mut spec: Value) -> anyhow::Result<()> {
        let mut file = String::new();
        if self.in_pods {
            let code = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "code"}, "data": {"job.py": program}});
            file = format!("{code}\n---\n");
        } else {
            std::fs::create_dir_all(self.test_env.path(name))?;
            self.test_env.write(&format!("{name}/job.py"), program)?;
            (spec["workingDir"], spec["gracePeriod"]) = (json!(self.test_env.path(name)), json!("2m"));
        }
        file +=
            &json!({"apiVersion": "tidewater.dev/v1", "kind": "Workload", "metadata": {"name": name}, "spec": spec})
                .to_string();
        self.tidewater(&["submit", "-f", &self.test_env.write(&format!("{name}.yaml"), &file)?]).map(drop)
    }

    /// Makes a pod template whose working directory has the program, and outlives the pod.
    fn pod(name: &str, image: Image, memory: &str, command: &Value) -> Value {
        let mounts = json!([{"name": "work", "mountPath": "/work"}, {"name": "code", "mountPath": "/work/job.py", "subPath": "job.py"}]);
        let container = json!({
            "name": "main", "image": image.reference(), "command": command, "workingDir": "/work", "volumeMounts": mounts,
            "resources": {"requests": {"cpu": "200m", "memory": memory}},
        });
        let work = json!({"name": "work", "hostPath": {"path": format!("/var/lib/saved/{name}"), "type": "DirectoryOrCreate"}});
        let volumes = json!([work, {"name": "code", "configMap": {"name": "code"}}]);
        json!({"spec": {"terminationGracePeriodSeconds": 120, "restartPolicy": "Never", "containers": [container], "volumes": volumes}})
    }

    fn batch(&self, name: &str, program: &str, command: &str) -> anyhow::Result<()> {
        let command = json!(["sh", "-c", format!("{command} && echo done")]);
        let job = json!({"apiVersion": "batch/v1", "kind": "Job", "spec": {"template": Self::pod(name, Image::Ray, "64Mi", &command)}});
        let batch = json!({"command": command, "groups": [{"cpu": "200m", "memory": "64Mi"}]});
        self.submit(name, program, if self.in_pods { json!({"manifest": job}) } else { json!({"batch": batch}) })
    }

    fn ray(&self, name: &str, program: &str, command: &str) -> anyhow::Result<()> {
        let pod = |memory| Self::pod(name, Image::Ray, memory, &Value::Null);
        let cluster = json!({
            "rayVersion": RAY_VERSION,
            "headGroupSpec": {"rayStartParams": {"num-cpus": "1"}, "template": pod("4Gi")},
            "workerGroupSpecs": [{"groupName": "w", "replicas": 1, "rayStartParams": {"num-cpus": "1"}, "template": pod("2Gi")}],
        });
        let job = json!({"apiVersion": "ray.io/v1", "kind": "RayJob", "spec": {"entrypoint": command, "rayClusterSpec": cluster}});
        let member = json!({"cpu": "200m", "memory": "2Gi"});
        let ray = json!({"entrypoint": command, "head": member, "workers": [member]});
        self.submit(name, program, if self.in_pods { json!({"manifest": job}) } else { json!({"ray": ray}) })
    }

    fn spark(&self, name: &str, program: &str) -> anyhow::Result<()> {
        let part = json!({"coreRequest": "200m", "memory": "640m", "template": Self::pod(name, Image::Spark, "1Gi", &Value::Null)});
        let application = json!({"apiVersion": "sparkoperator.k8s.io/v1beta2", "kind": "SparkApplication", "spec": {
            "type": "Python", "mode": "cluster", "sparkVersion": "4.0.1", "image": Image::Spark.reference(),
            "mainApplicationFile": "local:///work/job.py", "driver": part, "executor": part,
        }});
        let member = json!({"cpu": 1, "memory": "1Gi"});
        let spark = json!({"main": "job.py", "driver": member, "executors": member});
        self.submit(
            name,
            program,
            if self.in_pods { json!({"manifest": application}) } else { json!({"spark": spark}) },
        )
    }

    fn log(&self, name: &str, attempt: &str) -> anyhow::Result<String> {
        Ok(self.tidewater(&["logs", "--attempt", attempt, name])?.out)
    }

    /// Waits for a line in the log of a workload's first attempt.
    fn until_logged(&self, name: &str, line: &str) -> anyhow::Result<()> {
        wait_for(&format!("{line:?} in the log of {name}"), PATIENCE, || {
            let (workload, log) = (self.federation.api.workload(name)?, self.log(name, "1").unwrap_or_default());
            ensure!(
                log.contains(line) || !is_terminal(&super::api::phase(&workload)),
                "{:#}\n{log}",
                workload["status"]
            );
            std::thread::sleep(Duration::from_millis(500));
            Ok(log.contains(line).then_some(()))
        })
    }

    /// Waits for a phase, and returns the stop of the first attempt.
    fn stop_of(&self, name: &str, phase: &str) -> anyhow::Result<Value> {
        Ok(self.federation.api.until(name, &[phase], PATIENCE)?["status"]["attempts"][0]["stop"].take())
    }

    fn stops_are_described(&self) -> anyhow::Result<()> {
        let stubborn = "trap '' TERM; echo it has $TIDEWATER_GRACE_PERIOD_SECONDS s; sleep 600";
        self.batch("stubborn", "", stubborn)?;
        self.batch("careless", "", "echo it has $TIDEWATER_GRACE_PERIOD_SECONDS s; exec sleep 600")?;
        ["stubborn", "careless"].iter().try_for_each(|name| self.until_logged(name, "it has 120 s"))?;
        let began = std::time::Instant::now();
        self.tidewater(&["cancel", "careless"])?;
        self.tidewater(&["cancel", "--now", "stubborn"])?;
        let (careless, stubborn) = (self.stop_of("careless", "Cancelled")?, self.stop_of("stubborn", "Cancelled")?);
        ensure!(began.elapsed() < Duration::from_secs(60), "they have used their grace period");
        ensure!(careless["killed"] == false && careless["gracePeriod"] == "2m", "{careless}");
        ensure!(stubborn["killed"] == true && stubborn["gracePeriod"] == "0s", "{stubborn}");
        let page = self.tidewater(&["describe", "stubborn"])?.out;
        let row = page.split_once("KILLED").and_then(|(_, rest)| rest.lines().nth(1)).unwrap_or_default();
        ensure!(row.contains("user") && row.trim_end().ends_with("yes"), "{page}");
        Ok(())
    }

    fn ray_saves(&self) -> anyhow::Result<()> {
        self.resumes("train", |name, command| self.ray(name, RAY, command))?;
        self.ray("actor", RAY_ACTOR, "python3 job.py")?;
        self.saves_when_cancelled("actor", &["the driver was told", "the worker has saved"])
    }

    fn spark_saves(&self) -> anyhow::Result<()> {
        self.spark("spark", SPARK_DRIVER)?;
        self.saves_when_cancelled("spark", &["the driver and the worker have saved"])
    }

    fn saves_when_cancelled(&self, name: &str, lines: &[&str]) -> anyhow::Result<()> {
        self.until_logged(name, "handlers are set")?;
        self.tidewater(&["cancel", name])?;
        let (stop, log) = (self.stop_of(name, "Cancelled")?, self.log(name, "1")?);
        ensure!(stop["killed"] == false && lines.iter().all(|line| log.contains(line)), "{stop}\n{log}");
        Ok(())
    }

    /// Preempts a job, and compares its result with that of a run that nobody disturbs.
    fn resumes(&self, name: &str, submit: impl Fn(&str, &str) -> anyhow::Result<()>) -> anyhow::Result<()> {
        let pool = json!({"preemptionWithin": "byPriority", "resources": {"cpu": {"limit": "400m"}}});
        self.set_default_pool(&pool)?;
        submit(name, &format!("python3 job.py . {STEPS} 0.1 {SAVE_S}"))?;
        self.until_logged(name, "finished step 1")?;
        let (urgent, image) = (format!("urgent-{name}"), Image::Batch.reference());
        let options = ["--priority", "1", "--cpu", "400m", "--memory", "64Mi", "--image", &image, "--", "true"];
        self.tidewater(&[&["submit", "--name", &urgent][..], &options].concat())?;
        self.federation.api.until(name, &["Draining"], PATIENCE)?;
        self.tidewater(&["why", &urgent])?
            .prints(&format!("waits for its victims to save their work (default/{name})"))?;
        let stop = self.stop_of(name, "Succeeded")?;
        ensure!(stop["killed"] == false && stop["requestedBy"] == format!("preemption for default/{urgent}"), "{stop}");
        let (first, second) = (self.log(name, "1")?, self.log(name, "2")?);
        let (stopped, resumed) = (last_after(&first, "finished step ")?, last_after(&second, "starting after step ")?);
        ensure!(
            stopped == resumed && stopped != STEPS.to_string(),
            "it stopped after step {stopped}, and resumed after {resumed}"
        );
        self.set_default_pool(&json!({}))?;
        let undisturbed = format!("undisturbed-{name}");
        submit(&undisturbed, &format!("python3 job.py . {STEPS} 0"))?;
        self.federation.api.until(&undisturbed, &["Succeeded"], PATIENCE)?;
        let expected = self.log(&undisturbed, "1")?;
        ensure!(last_after(&second, "result ")? == last_after(&expected, "result ")?, "{second}\n{expected}");
        eprintln!("    {name} resumed after step {resumed}, with result {}", last_after(&second, "result ")?);
        Ok(())
    }

    fn set_default_pool(&self, spec: &Value) -> anyhow::Result<()> {
        let pool = json!({"apiVersion": "tidewater.dev/v1", "kind": "ResourcePool", "metadata": {"name": "default"}, "spec": spec});
        self.tidewater(&["pool", "apply", "-f", &self.test_env.write("pool.yaml", &pool.to_string())?]).map(drop)
    }
}

/// Returns the number after the last occurrence of a text.
fn last_after<'a>(log: &'a str, text: &str) -> anyhow::Result<&'a str> {
    let (_, rest) = log.rsplit_once(text).with_context(|| format!("no {text:?} in {log}"))?;
    Ok(rest.split(|c: char| !c.is_ascii_digit() && c != '.').next().unwrap_or_default())
}
