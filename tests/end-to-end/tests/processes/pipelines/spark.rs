//! `spark-submit --master k8s://ADDRESS --deploy-mode cluster`.

use std::process::Command;

use anyhow::{Context, ensure};
use testbed::{Image, Images};

use super::tools::{Server, command_in};
use crate::environment::{TIMEOUT, TestEnvironment};
use crate::program::Program;
use crate::sign_in::{self, User};
use crate::{TestResult, laptop};

/// Spark's executors compute a checked result, and kubectl's commands for pods and ConfigMaps work.
pub fn with_kubectl(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let mut stage = laptop::pods::stage(test_env, &[Image::Spark], &[])?;
    let cases = ["spark:submit_succeeds", "kubectl"];
    Server::tidewater(&mut stage)?.run_all(&cases).map_err(|error| error.context(stage.state()))?;
    stage.end()
}

/// All of Spark's cases run directly in the cluster, and then through Tidewater.
pub fn as_on_kubernetes(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let mut stage = laptop::pods::stage(test_env, &[Image::Spark], &[])?;
    let fleet = Server::tidewater(&mut stage)?;
    Server::kubernetes(test_env, &stage.binaries, &stage.plane)?.run("spark").context("on Kubernetes")?;
    fleet.run("spark").map_err(|error| error.context(stage.state()))?;
    stage.end()
}

const BINDINGS: &str = "
apiVersion: tidewater.dev/v1
kind: AccessBinding
metadata: {name: submitters}
spec: {role: submitter, subjects: [{kind: Group, name: submitters}], namespaces: [team-a]}
---
apiVersion: tidewater.dev/v1
kind: AccessBinding
metadata: {name: viewers}
spec: {role: viewer, subjects: [{kind: Group, name: viewers}], namespaces: [team-a]}
";

/// A token and the CA suffice, also for the watch over a WebSocket. Without a cluster, the job stays in the queue.
pub fn signs_in(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let images = Images::provide(&[Image::Spark], &|line| eprintln!("    {line}"))?;
    let program = images.spark_home().context("Spark was asked for")?.join("bin/spark-submit");
    let port = sign_in::init(test_env)?;
    let mut coordinator = sign_in::start(test_env, port)?;
    coordinator.line("ready: https")?;
    let admin = User::new(test_env, "admin", "access/admin.kubeconfig");
    test_env.write("bindings.yaml", BINDINGS)?;
    admin.run("access apply -f bindings.yaml --retry-for 60s", 0)?;
    let submit = |group: &str| -> anyhow::Result<Command> {
        let created = admin.run(&format!("token create {group} --group {group} --expires 1d"), 0)?;
        let token = created.out.lines().last().context("no token")?;
        let settings = [
            &format!("authenticate.submission.oauthToken={token}"),
            "authenticate.submission.caCertFile=access/coordinator/ca.pem",
            "submission.connectionTimeout=60000",
            "submission.requestTimeout=60000",
            "namespace=team-a",
            "container.image=spark",
            &format!("driver.pod.name=of-{group}"),
        ];
        let mut command = command_in(test_env, &program);
        command.env("SPARK_HOME", program.ancestors().nth(2).context("no home")?).env("SPARK_LOCAL_IP", "127.0.0.1");
        // Spark would add the credentials of the user's own kubeconfig.
        command.env("KUBECONFIG", test_env.path("none"));
        command.args(["--master", &format!("k8s://https://127.0.0.1:{port}"), "--deploy-mode", "cluster"]);
        for setting in settings {
            command.args(["--conf", &format!("spark.kubernetes.{setting}")]);
        }
        command.arg("local:///job.py");
        Ok(command)
    };

    Program::run(submit("viewers")?, &test_env.path(""))?.with_code(1)?.says("role: submitter")?;
    let mut accepted = Program::start("spark-submit", submit("submitters")?, &test_env.path(""))?;
    // It reports the first status once its watch is open.
    accepted.says("phase: Pending", TIMEOUT)?;
    let listed = admin.run("get -n team-a", 0)?.out;
    ensure!(listed.contains("of-submitters") && !listed.contains("of-viewers"), "{listed}");
    admin.run("cancel -n team-a of-submitters", 0)?;
    accepted.until_ended(TIMEOUT)?;
    ensure!(accepted.err().contains("phase: Failed"), "{}", accepted.err());
    coordinator.terminate()?;
    Ok(TestResult::Passed)
}
