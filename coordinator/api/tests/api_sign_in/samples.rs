//! A small object of each kind.

use serde_json::{Value, json};

/// Returns the definition of the added kind `flocks`.
pub fn flock_kind() -> Value {
    json!({
        "apiVersion": "birds.example/v1", "kind": "Flock", "plural": "flocks", "operator": "the shepherd",
        "serving": {"replicas": "/spec/replicas"}, "groups": [{"template": "/spec/template"}],
    })
}

/// Returns a manifest of this kind for the pool `research`.
pub fn native(plural: &str, name: &str) -> Value {
    let template =
        json!({"spec": {"restartPolicy": "Never", "containers": [{"name": "main", "image": "train-command"}]}});
    let server = json!({"metadata": {"labels": {"app": "a"}}, "spec": {"containers": template["spec"]["containers"]}});
    let replicas = json!({"selector": {"matchLabels": {"app": "a"}}, "template": server});
    let ray = json!({"headGroupSpec": {"template": template}});
    let jobs = json!({"replicatedJobs": [{"name": "node", "template": {"spec": {"template": template}}}]});
    let (api_version, kind, spec) = match plural {
        "pods" => ("v1", "Pod", template["spec"].clone()),
        "deployments" => ("apps/v1", "Deployment", replicas),
        "statefulsets" => ("apps/v1", "StatefulSet", replicas),
        "flocks" => ("birds.example/v1", "Flock", replicas),
        "leaderworkersets" => (
            "leaderworkerset.x-k8s.io/v1",
            "LeaderWorkerSet",
            json!({"leaderWorkerTemplate": {"workerTemplate": server}}),
        ),
        "rayclusters" => ("ray.io/v1", "RayCluster", ray),
        "rayservices" => ("ray.io/v1", "RayService", json!({"rayClusterConfig": ray})),
        "pytorchjobs" => {
            ("kubeflow.org/v1", "PyTorchJob", json!({"pytorchReplicaSpecs": {"Master": {"template": template}}}))
        }
        "mpijobs" => {
            ("kubeflow.org/v2beta1", "MPIJob", json!({"mpiReplicaSpecs": {"Launcher": {"template": template}}}))
        }
        "jobsets" => ("jobset.x-k8s.io/v1alpha2", "JobSet", jobs),
        "trainjobs" => ("trainer.kubeflow.org/v1alpha1", "TrainJob", json!({"runtimeRef": {"name": "torch"}})),
        "clustertrainingruntimes" => {
            // Everybody may read a runtime.
            let jobs: Value = serde_json::from_str(&jobs.to_string().replace("train-command", "public")).unwrap();
            ("trainer.kubeflow.org/v1alpha1", "ClusterTrainingRuntime", json!({"template": {"spec": jobs}}))
        }
        "jobs" => ("batch/v1", "Job", json!({"template": template})),
        "cronjobs" => {
            ("batch/v1", "CronJob", json!({"schedule": "@yearly", "jobTemplate": {"spec": {"template": template}}}))
        }
        "scheduledsparkapplications" => {
            let spec = json!({"schedule": "@yearly", "template": native("sparkapplications", name)["spec"]});
            ("sparkoperator.k8s.io/v1beta2", "ScheduledSparkApplication", spec)
        }
        "rayjobs" => (
            "ray.io/v1",
            "RayJob",
            json!({"entrypoint": "x", "rayClusterSpec": {"headGroupSpec": {"template": template}}}),
        ),
        _ => {
            let spec = json!({"type": "Python", "mode": "cluster", "image": "train-command", "sparkVersion": "4.0.1",
                "mainApplicationFile": "local:///a.py", "driver": {}, "executor": {}});
            ("sparkoperator.k8s.io/v1beta2", "SparkApplication", spec)
        }
    };
    let metadata = json!({"name": name, "labels": {"tidewater.dev/pool": "research"}});
    json!({"apiVersion": api_version, "kind": kind, "metadata": metadata, "spec": spec})
}

/// Returns a ConfigMap or a Service for the pool `research`.
pub fn stored(plural: &str, name: &str) -> Value {
    let metadata = json!({"name": name, "labels": {"tidewater.dev/pool": "research"}});
    let spec = json!({"clusterIP": "None", "selector": {"app": "train-command"}});
    match plural {
        "services" => json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec}),
        _ => json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"a": "train-command"}}),
    }
}
