//! A small object of each kind. Each is named after its kind, and has pods that run until they are
//! deleted.

use serde_json::{Value, json};
use testbed::Image;

fn template(container: &str) -> Value {
    json!({
        "metadata": {"annotations": {"testbed.tidewater.dev/runs-for": "1h"}},
        "spec": {"terminationGracePeriodSeconds": 0, "containers": [{
            "name": container, "image": Image::Batch.reference(), "imagePullPolicy": "Never", "command": ["sleep", "3600"],
        }]},
    })
}

fn object(api_version: &str, kind: &str, name: &str, spec: Value) -> Value {
    json!({"apiVersion": api_version, "kind": kind, "metadata": {"name": name, "namespace": "default"}, "spec": spec})
}

/// Returns a Deployment or StatefulSet.
pub fn replicated(kind: &str) -> Value {
    let name = kind.to_lowercase();
    let mut template = template("main");
    template["metadata"]["labels"] = json!({"app": name});
    object(
        "apps/v1",
        kind,
        &name,
        json!({"replicas": 2, "selector": {"matchLabels": {"app": name}}, "template": template}),
    )
}

pub fn pytorch_job(container: &str) -> Value {
    let replicas = json!({"replicas": 1, "template": template(container)});
    object(
        "kubeflow.org/v1",
        "PyTorchJob",
        "torch",
        json!({"pytorchReplicaSpecs": {"Master": replicas, "Worker": replicas}}),
    )
}

pub fn job_set() -> Value {
    let job = json!({"spec": {"parallelism": 2, "completions": 2, "template": template("main")}});
    object("jobset.x-k8s.io/v1alpha2", "JobSet", "set", json!({"replicatedJobs": [{"name": "work", "template": job}]}))
}

pub fn leader_worker_set() -> Value {
    let spec = json!({"leaderWorkerTemplate": {"size": 2, "workerTemplate": template("main")}});
    object("leaderworkerset.x-k8s.io/v1", "LeaderWorkerSet", "lws", spec)
}

pub fn mpi_job() -> Value {
    let replicas = json!({"replicas": 1, "template": template("main")});
    object(
        "kubeflow.org/v2beta1",
        "MPIJob",
        "mpi",
        json!({"mpiReplicaSpecs": {"Launcher": replicas, "Worker": replicas}}),
    )
}

pub fn train_job(runtime: &str) -> Value {
    let trainer = json!({"numNodes": 2, "image": Image::Batch.reference(), "command": ["sleep", "3600"]});
    object(
        "trainer.kubeflow.org/v1alpha1",
        "TrainJob",
        "train",
        json!({"runtimeRef": {"name": runtime}, "trainer": trainer}),
    )
}

pub fn volcano_job(min_available: u32) -> Value {
    let tasks = json!([{"name": "work", "replicas": 2, "template": template("main")}]);
    object("batch.volcano.sh/v1alpha1", "Job", "volcano", json!({"minAvailable": min_available, "tasks": tasks}))
}
