//! Daily work with only kubectl, and with kube-rs: what a CRD can't be compared with, because jobs run.

use anyhow::{Context, ensure};
use futures_util::{StreamExt, TryStreamExt};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{Event, Pod};
use kube::api::{Api, ApiResource, DynamicObject, GroupVersionKind, Patch, PatchParams, WatchEvent, WatchParams};
use serde_json::{Value, json};
use testbed::Tool;

use super::deploy::Kubectl;
use super::environment::{MARK, TestEnvironment};
use super::planes::{programs, runtime};
use super::sign_in::secure_dev;
use crate::TestResult;

/// Returns a workload with two members that run a shell command.
pub fn workload(test_env: &TestEnvironment, name: &str, command: &str) -> Value {
    let batch = json!({"command": ["sh", "-c", command], "groups": [{"count": 2, "cpu": "100m", "memory": "64Mi"}]});
    let spec = json!({"batch": batch, "env": {MARK: test_env.mark()}});
    json!({"apiVersion": "tidewater.dev/v1", "kind": "Workload", "metadata": {"name": name}, "spec": spec})
}

fn job(name: &str, image: &str) -> Value {
    let container = json!({"name": "main", "image": image, "env": [{"name": "A", "value": "1"}]});
    let spec = json!({"template": {"spec": {"restartPolicy": "Never", "containers": [container]}}});
    json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name}, "spec": spec})
}

pub fn daily_work(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let (mut dev, _, admin) = secure_dev(test_env)?;
    let root = Kubectl::new(test_env, &programs(&[Tool::Kubectl])?, test_env.path("dev/kubeconfig"))?;
    let token = admin.run("token create ann --group team-a", 0)?.out.lines().last().context("no token")?.to_owned();
    let mut config: Value = serde_json::from_str(&root.run(&["config", "view", "--raw", "-o", "json"])?)?;
    (config["users"][0]["user"], config["contexts"][0]["context"]["namespace"]) =
        (json!({"token": token}), json!("team-a"));
    let ann = root.with_kubeconfig(test_env.write("ann.kubeconfig", &config.to_string())?.as_ref());

    ann.line("auth whoami", 0)?.prints("team-a")?;
    ann.line("auth can-i create workloads", 0)?;
    ann.line("auth can-i patch wl -n team-b", 1)?.prints("AccessBinding")?;
    ann.line("auth can-i --list", 0)?.prints("rayjobs.ray.io")?;
    ann.line("auth can-i get /version", 0)?;
    ann.line("auth can-i get /metrics", 1)?.prints("AccessBinding")?;
    ann.line("auth can-i update wl --subresource scale", 1)?;
    ann.line("get wl --as root", 1)?.says("impersonation")?;
    root.give(&["apply", "-n", "team-b", "-f", "-"], &[workload(test_env, "hidden", "true")])?;

    ann.line("create namespace team-a", 0)?.says("every namespace exists")?;
    ann.line("create namespace Team", 1)?.says("metadata.name")?;
    let namespace = [json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "team-a"}})];
    for line in ["create -f -", "apply -f -", "apply --server-side -f -", "diff -f -", "replace -f -"] {
        ann.give(&Vec::from_iter(line.split(' ')), &namespace)?;
    }

    ann.give(&["apply", "-f", "-"], &[workload(test_env, "train", "echo one; echo rank $RANK; exec sleep 600")])?;
    ann.line("wait wl/train --for=condition=Scheduled --timeout=100s", 0)?;
    ann.line("wait pod/train-1 --for=condition=Ready --timeout=100s", 0)?;
    ann.line("logs train-1 --follow --limit-bytes 11", 0)?.prints("rank 1")?;
    ensure!(ann.line("logs train-1 --tail 1", 0)?.out == "rank 1\n");
    ensure!(ann.line("logs train-0 --follow --limit-bytes 11", 0)?.out == "one\nrank 0\n");
    // kubectl reads the pods in any order.
    let last_lines = ann.line("logs -l tidewater.dev/workload=train --tail 1", 0)?.out;
    ensure!(["rank 0\nrank 1\n", "rank 1\nrank 0\n"].contains(&&*last_lines), "{last_lines}");
    ann.line("describe pod train-0", 0)?.prints("Workload/train")?;
    ann.line("describe wl train", 0)?.prints("Normal  Running")?;
    ann.line("events --for workload/train", 0)?.prints("Bound")?;
    for kind in ["all", "events", "ns"] {
        ensure!(!ann.line(&format!("get {kind} -A"), 0)?.out.contains("team-b"), "{kind}");
    }
    ann.line("delete pod train-0", 1)?;
    let patch = |spec: &str, code| ann.line(&format!(r#"patch wl train --type merge -p {{"spec":{spec}}}"#), code);
    patch(r#"{"priority":5,"gracePeriod":"5s","retries":{"limit":1}}"#, 0)?;
    patch(r#"{"gracePeriod":"1h"}"#, 1)?.says("only be shortened")?;
    patch(r#"{"workingDir":"/"}"#, 1)?.says("spec.workingDir: field is immutable")?;
    admin.run("get -n team-a train -o yaml", 0)?.prints("priority: 5")?;
    ann.line("delete wl train", 0)?;
    ann.line("get pods", 0)?.says("No resources found")?;

    root.line("wait wl/hidden -n team-b --for=condition=Succeeded --timeout=100s", 0)?;
    ann.give(&["apply", "-f", "-"], &[workload(test_env, "fails", "echo why; exit 3")])?;
    ann.line("wait wl/fails --for=condition=Finished --timeout=100s", 0)?;
    ann.line("label wl fails checked=yes", 0)?;
    ann.line("get wl -l checked --field-selector status.phase=Failed", 0)?.prints("fails")?;
    ann.line("logs fails-0", 0)?.prints("why")?;

    // No cluster of `dev` runs manifests, so this one stays queued.
    let apply = |image: &str| ann.give(&["apply", "-f", "-"], &[job("native", image)]);
    ensure!(apply("busybox")? == "job.batch/native created\n" && apply("busybox")? == "job.batch/native unchanged\n");
    ensure!(apply("alpine").is_err_and(|error| error.to_string().contains("spec.template: field is immutable")));
    ann.line("annotate job native tidewater.dev/priority=3", 0)?;
    ann.line("get wl native -o jsonpath={.spec.priority}", 0)?.prints("3")?;
    ann.line("describe job native", 0)?.prints("Waiting")?;
    ann.line("get rayjob native", 1)?.says("not found")?;
    ann.line("delete job native", 0)?;
    ann.line("create job typed --image busybox -- echo hi", 0)?;
    ann.line("get job typed -o jsonpath={..containers[0].command}", 0)?.prints(r#"["echo","hi"]"#)?;

    root.line("label cluster eu-west-1 tier=gold", 0)?;
    ann.line("get clusters -l tier", 0)?.prints("eu-west-1")?;
    ann.line("label cluster eu-west-1 tier-", 1)?.says("Forbidden")?;
    admin.run("audit --user ann", 0)?.prints("patch workloads")?;
    dev.terminate()?;
    Ok(TestResult::Passed)
}

/// kube-rs decodes every object into Kubernetes' own types, which kubectl's tables don't.
pub fn kube_rs(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let (mut dev, ..) = secure_dev(test_env)?;
    runtime()?.block_on(async {
        let client = testbed::connect(&test_env.path("dev/kubeconfig")).await?;
        let resource = ApiResource::from_gvk(&GroupVersionKind::gvk("tidewater.dev", "v1", "Workload"));
        let workloads: Api<DynamicObject> = Api::namespaced_with(client.clone(), "default", &resource);
        let (pods, jobs) =
            (Api::<Pod>::default_namespaced(client.clone()), Api::<Job>::default_namespaced(client.clone()));
        let mut changes = pods.watch(&WatchParams::default(), "0").await?.boxed();

        let created =
            workloads.create(&Default::default(), &serde_json::from_value(workload(test_env, "a", "true"))?).await?;
        let mut succeeded = 0;
        while succeeded < 2 {
            let event = changes.try_next().await?.context("the watch has ended")?;
            let (WatchEvent::Added(pod) | WatchEvent::Modified(pod)) = event else { continue };
            succeeded += usize::from(pod.status.and_then(|status| status.phase).as_deref() == Some("Succeeded"));
        }
        let stale = workloads.replace("a", &Default::default(), &created).await;
        ensure!(matches!(&stale, Err(kube::Error::Api(status)) if status.code == 409), "{stale:?}");
        ensure!(Api::<Event>::default_namespaced(client).list(&Default::default()).await?.items.len() > 2);
        ensure!(
            workloads.delete("a", &Default::default()).await?.is_right() && workloads.get_opt("a").await?.is_none()
        );

        let mut job = jobs.patch("b", &PatchParams::apply("test"), &Patch::Apply(job("b", "busybox"))).await?;
        job.metadata.labels = Some([("team".to_owned(), "x".to_owned())].into());
        ensure!(jobs.replace("b", &Default::default(), &job).await?.metadata.labels == job.metadata.labels);
        Ok(())
    })?;
    dev.terminate()?;
    Ok(TestResult::Passed)
}
