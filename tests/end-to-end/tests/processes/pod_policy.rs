//! The policy in `deploy/agent/access/pods.yaml`, on a real API server.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use serde_json::{Value, json};

use super::deploy::{Kubectl, folder};
use super::environment::{TIMEOUT, wait_for};

/// Checks that the API server denies pods of jobs that could take over their node, and allows what
/// their namespace allows.
pub fn holds(kubectl: &Kubectl<'_>) -> anyhow::Result<()> {
    let namespace = |name: &str, profile: &str, annotations: Value| {
        let metadata = json!({"name": name, "labels": {"tidewater.dev/pods": profile}, "annotations": annotations});
        json!({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata})
    };
    let annotations =
        json!({"tidewater.dev/host-paths": "/mnt/nvme,/data", "tidewater.dev/service-accounts": "reader"});
    let account = |namespace: &str| json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "reader", "namespace": namespace}});
    kubectl.give(
        &["create", "-f", "-"],
        &[
            namespace("strict", "baseline", json!({})),
            namespace("training", "gpu-training", annotations),
            namespace("free", "privileged", json!({})),
            account("strict"),
            account("training"),
        ],
    )?;
    for namespace in ["strict", "training", "free"] {
        until_has_account(kubectl, namespace)?;
    }
    let container = |context: Value| json!({"containers": [{"name": "c", "image": "i", "securityContext": context}]});
    let volume = |path: &str| {
        let mut pod = container(json!({}));
        pod["volumes"] = json!([{"name": "v", "hostPath": {"path": path}}]);
        pod
    };
    let with = |field: &str, value: Value| {
        let mut pod = container(json!({}));
        pod[field] = value;
        pod
    };
    let add = |capability: &str| container(json!({"capabilities": {"add": [capability]}}));
    let port = json!({"containers": [{"name": "c", "image": "i", "ports": [{"containerPort": 1, "hostPort": 1}]}]});
    // Each with the namespaces that allow it, and a part of the error elsewhere.
    let cases: [(Value, &[&str], &str); 14] = [
        (container(json!({})), &["strict", "training", "free"], ""),
        (add("CHOWN"), &["strict", "training", "free"], ""),
        (with("hostNetwork", json!(true)), &["free"], "may not use the node's network"),
        (with("hostPID", json!(true)), &["free"], "may not use the node's network"),
        (container(json!({"privileged": true})), &["free"], "may not be privileged"),
        (add("IPC_LOCK"), &["training", "free"], "tidewater.dev/pods=gpu-training"),
        (add("SYS_ADMIN"), &["free"], "may not add these capabilities, as container "),
        (volume("/"), &["free"], "tidewater.dev/host-paths"),
        (volume("/data/sets"), &["training", "free"], "tidewater.dev/host-paths"),
        (volume("/data/../etc"), &[], ""),
        (port, &["free"], "hostPort"),
        (with("serviceAccountName", json!("reader")), &["training"], ""),
        (container(json!({"procMount": "Unmasked"})), &[], ""),
        (with("securityContext", json!({"seccompProfile": {"type": "Unconfined"}})), &["free"], "seccomp"),
    ];
    for (place, (pod, allowed_in, expected)) in cases.into_iter().enumerate() {
        for namespace in ["strict", "training", "free"] {
            let labels = json!({"tidewater.dev/attempt": "a-1"});
            let metadata = json!({"name": format!("p{place}"), "namespace": namespace, "labels": labels});
            let object = json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": pod});
            let result = kubectl.give(&["create", "--dry-run=server", "-f", "-"], &[object]);
            match result {
                Ok(_) => ensure!(allowed_in.contains(&namespace), "pod {place} is allowed in {namespace}"),
                Err(error) => {
                    let error = format!("{error:#}");
                    ensure!(!allowed_in.contains(&namespace), "pod {place} is denied in {namespace}: {error}");
                    ensure!(error.contains(expected), "pod {place} in {namespace}: {error}");
                }
            }
        }
    }
    // Network policies would take it for KubeRay.
    let labels = json!({"tidewater.dev/attempt": "a-1", "app.kubernetes.io/component": "kuberay-operator"});
    let metadata = json!({"name": "disguised", "namespace": "strict", "labels": labels});
    let object = json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": container(json!({}))});
    let disguised = kubectl.give(&["create", "--dry-run=server", "-f", "-"], &[object]);
    ensure!(disguised.is_err_and(|error| format!("{error:#}").contains("kuberay-operator")), "it is allowed");
    // Pods of others are none of Tidewater's business.
    let other = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "other", "namespace": "strict"},
        "spec": with("hostNetwork", json!(true)),
    });
    kubectl.give(&["create", "--dry-run=server", "-f", "-"], &[other]).context("a pod without an attempt")?;
    holds_for_controllers(kubectl, &with("hostNetwork", json!(true)))
}

/// Checks that the accounts of jobs get no forbidden pod through a controller, even with the role `edit`.
fn holds_for_controllers(kubectl: &Kubectl<'_>, forbidden: &Value) -> anyhow::Result<()> {
    let create = |account: &str, what: &str| {
        let line =
            format!("{what} x --image=i -n training --dry-run=server --as=system:serviceaccount:training:{account}");
        kubectl.run(&Vec::from_iter(line.split(' '))).unwrap_or_else(|error| error.to_string())
    };
    kubectl.run(&["apply", "-n", "training", "-k", &folder().join("spark").display().to_string()])?;
    wait_for("the driver's role", TIMEOUT, || Ok(create("spark", "run").contains("pod/x created").then_some(())))?;
    ensure!(create("spark", "create deployment").contains("cannot create resource"));

    kubectl.line("create rolebinding all -n training --clusterrole=edit --group=system:serviceaccounts", 0)?;
    wait_for("the role edit", TIMEOUT, || Ok(create("other", "create job").contains("x created").then_some(())))?;
    let controllers =
        ["create deployment", "create job", "create cronjob --schedule=@daily"].map(|what| ("spark", what));
    for (account, what) in controllers.into_iter().chain([("reader", "run"), ("default", "create job")]) {
        let answer = create(account, what);
        ensure!(answer.contains("tidewater.dev/of-job"), "{account}, {what}: {answer}");
    }
    kubectl.line("run others -n training --image=i", 0)?;
    kubectl.line("create deployment others -n training --image=i --replicas=0", 0)?;
    let as_spark = "-n training --as=system:serviceaccount:training:spark";
    for object in ["pod/others", "deployment/others"] {
        kubectl.line(&format!("annotate {object} a=b {as_spark}"), 0)?;
        let change = format!("set image {object} *=own {as_spark}");
        let answer = kubectl.run(&Vec::from_iter(change.split(' '))).unwrap_or_else(|error| error.to_string());
        ensure!(answer.contains("jobs may use service account spark"), "{object}: {answer}");
    }
    let mut template = json!({"metadata": {"labels": {"tidewater.dev/of-job": ""}}, "spec": forbidden});
    template["spec"]["restartPolicy"] = json!("Never");
    let job =
        json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "x"}, "spec": {"template": template}});
    kubectl.give(&["create", "-n", "training", "--as=system:serviceaccount:training:spark", "-f", "-"], &[job])?;
    wait_for("the denial of the Job's pod", TIMEOUT, || {
        Ok(kubectl.run(&["get", "events", "-n", "training"])?.contains("may not use the node's network").then_some(()))
    })?;
    kubectl.line("delete -n training job/x rolebinding/all pod/others deployment/others", 0).map(drop)
}

/// Waits until Kubernetes has created the default service account of a new namespace.
fn until_has_account(kubectl: &Kubectl<'_>, namespace: &str) -> anyhow::Result<()> {
    let started = Instant::now();
    while let Err(error) = kubectl.get(&["serviceaccount", "default", "--namespace", namespace]) {
        ensure!(started.elapsed() < TIMEOUT, "{error:#}");
        std::thread::sleep(Duration::from_millis(100));
    }
    Ok(())
}
