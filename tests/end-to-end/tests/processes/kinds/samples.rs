//! A small object of each kind. Each pod has a GPU, and runs until it is ended.

use serde_json::{Value, json};

/// An object, and what is expected of it.
pub struct Sample {
    pub object: Value,
    /// The name of its kind for kubectl.
    pub resource: &'static str,
    /// The number of pods that its controller creates.
    pub pods: usize,
    /// What `kubectl wait --for` takes for its success. `None` if it serves.
    pub success: Option<&'static str>,
}

impl Sample {
    pub fn name(&self) -> &str {
        self.object["metadata"]["name"].as_str().unwrap_or_default()
    }
}

fn sample(resource: &'static str, (api_version, kind): (&str, &str), pods: usize, spec: Value) -> Sample {
    let name = resource.split('.').next().unwrap_or_default();
    let object = json!({"apiVersion": api_version, "kind": kind, "metadata": {"name": name}, "spec": spec});
    Sample { object, resource, pods, success: None }
}

fn finishing(success: &'static str, sample: Sample) -> Sample {
    Sample { success: Some(success), ..sample }
}

pub fn template(container: &str) -> Value {
    let resources = json!({"requests": {"cpu": "1", "memory": "1Gi"}, "limits": {"nvidia.com/gpu": "1"}});
    json!({
        "metadata": {"annotations": {"testbed.tidewater.dev/runs-for": "1h"}},
        "spec": {"containers": [{"name": container, "image": "none:1", "resources": resources}]},
    })
}

fn replicas(app: &str, count: u32) -> Value {
    let mut template = template("main");
    template["metadata"]["labels"] = json!({"app": app});
    json!({"replicas": count, "selector": {"matchLabels": {"app": app}}, "template": template})
}

pub fn pod() -> Sample {
    let mut spec = template("main")["spec"].take();
    spec["restartPolicy"] = json!("Never");
    finishing("jsonpath={.status.phase}=Succeeded", sample("pod", ("v1", "Pod"), 1, spec))
}

pub fn deployment() -> Sample {
    sample("deployment", ("apps/v1", "Deployment"), 2, replicas("deployment", 2))
}

pub fn stateful_set() -> Sample {
    sample("statefulset", ("apps/v1", "StatefulSet"), 3, replicas("statefulset", 3))
}

fn ray() -> Value {
    let workers =
        json!({"groupName": "gpu", "replicas": 1, "maxReplicas": 4, "numOfHosts": 2, "template": template("ray")});
    json!({"headGroupSpec": {"template": template("ray")}, "workerGroupSpecs": [workers]})
}

pub fn ray_cluster() -> Sample {
    sample("raycluster", ("ray.io/v1", "RayCluster"), 3, ray())
}

pub fn ray_service() -> Sample {
    sample(
        "rayservice",
        ("ray.io/v1", "RayService"),
        3,
        json!({"serveConfigV2": "applications: []", "rayClusterConfig": ray()}),
    )
}

pub fn pytorch_job() -> Sample {
    let group = |count: u32| json!({"replicas": count, "template": template("pytorch")});
    let spec = json!({"pytorchReplicaSpecs": {"Master": group(1), "Worker": group(2)}});
    finishing("condition=Succeeded", sample("pytorchjob", ("kubeflow.org/v1", "PyTorchJob"), 3, spec))
}

pub fn job_set() -> Sample {
    let job = |count: u32| json!({"spec": {"parallelism": count, "completions": count, "template": template("main")}});
    let workers =
        json!({"name": "work", "replicas": 2, "template": job(2), "dependsOn": [{"name": "lead", "status": "Ready"}]});
    let spec = json!({"replicatedJobs": [{"name": "lead", "template": job(1)}, workers]});
    finishing("condition=Completed", sample("jobset", ("jobset.x-k8s.io/v1alpha2", "JobSet"), 5, spec))
}

pub fn mpi_job() -> Sample {
    let group = |count: u32| json!({"replicas": count, "template": template("main")});
    let spec = json!({"launcherCreationPolicy": "WaitForWorkersReady", "mpiReplicaSpecs": {"Launcher": group(1), "Worker": group(2)}});
    finishing("condition=Succeeded", sample("mpijob", ("kubeflow.org/v2beta1", "MPIJob"), 3, spec))
}

/// It needs Kubeflow's runtime `torch-distributed`, or another of that name.
pub fn train_job() -> Sample {
    let mut template = template("node");
    let resources = template["spec"]["containers"][0]["resources"].take();
    let node = json!({"name": "node", "template": {"spec": {"template": {"metadata": template["metadata"]}}}});
    let patch = json!({"manager": "test", "trainingRuntimeSpec": {"template": {"spec": {"replicatedJobs": [node]}}}});
    let spec = json!({
        "runtimeRef": {"name": "torch-distributed"},
        "trainer": {"numNodes": 3, "resourcesPerNode": resources},
        "runtimePatches": [patch],
    });
    finishing("condition=Complete", sample("trainjob", ("trainer.kubeflow.org/v1alpha1", "TrainJob"), 3, spec))
}

pub fn leader_worker_set() -> Sample {
    let group = json!({"size": 3, "leaderTemplate": template("leader"), "workerTemplate": template("worker")});
    sample(
        "lws",
        ("leaderworkerset.x-k8s.io/v1", "LeaderWorkerSet"),
        6,
        json!({"replicas": 2, "leaderWorkerTemplate": group}),
    )
}

pub fn volcano_job() -> Sample {
    let mut template = template("main");
    template["spec"]["restartPolicy"] = json!("Never");
    let task = |name: &str, count: u32| json!({"name": name, "replicas": count, "template": template});
    let spec = json!({"plugins": {"svc": []}, "tasks": [task("server", 1), task("worker", 2)]});
    finishing(
        "jsonpath={.status.state.phase}=Completed",
        sample("vcjob", ("batch.volcano.sh/v1alpha1", "Job"), 3, spec),
    )
}

/// Returns a CRD that accepts any object.
pub fn open_crd(api_version: &str, kind: &str, plural: &str) -> Value {
    let (group, version) = api_version.split_once('/').unwrap_or_default();
    let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": format!("{plural}.{group}")},
        "spec": {
            "group": group, "scope": "Namespaced", "names": {"kind": kind, "plural": plural},
            "versions": [{"name": version, "served": true, "storage": true, "schema": schema, "subresources": {"status": {}}}],
        },
    })
}
