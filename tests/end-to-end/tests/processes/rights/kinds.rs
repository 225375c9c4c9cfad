//! The part of the test for the kinds that definitions describe. Kubernetes' own have their controllers. The others have
//! only CRDs that accept anything, so their attempts keep waiting for an operator.

use anyhow::{Context, ensure};
use serde_json::{Value, json};

use super::Scenario;
use crate::deploy::Kubectl;
use crate::kinds::samples::{self, Sample, open_crd};

const NAMESPACE: &str = "kinds";
const CUSTOM: [(&str, &str, &str); 6] = [
    ("kubeflow.org/v1", "PyTorchJob", "pytorchjobs"),
    ("kubeflow.org/v2beta1", "MPIJob", "mpijobs"),
    ("jobset.x-k8s.io/v1alpha2", "JobSet", "jobsets"),
    ("trainer.kubeflow.org/v1alpha1", "TrainJob", "trainjobs"),
    ("trainer.kubeflow.org/v1alpha1", "TrainingRuntime", "trainingruntimes"),
    ("leaderworkerset.x-k8s.io/v1", "LeaderWorkerSet", "leaderworkersets"),
];
const SERVING: [&str; 5] = ["deployments", "statefulsets", "leaderworkersets", "rayclusters", "rayservices"];

pub fn crds() -> [Value; 6] {
    CUSTOM.map(|(api_version, kind, plural)| open_crd(api_version, kind, plural))
}

fn all() -> [Sample; 10] {
    [
        samples::pod(),
        samples::deployment(),
        samples::stateful_set(),
        samples::ray_cluster(),
        samples::ray_service(),
        samples::pytorch_job(),
        samples::job_set(),
        samples::mpi_job(),
        samples::train_job(),
        samples::leader_worker_set(),
    ]
}

impl Scenario<'_> {
    pub(super) fn begin_kinds(&self, user: &Kubectl<'_>) -> anyhow::Result<()> {
        let role = json!({"labels": {"trainer.kubeflow.org/trainjob-ancestor-step": "trainer"}});
        let node =
            json!({"name": "node", "template": {"metadata": role, "spec": {"template": samples::template("node")}}});
        let runtime = json!({
            "apiVersion": "trainer.kubeflow.org/v1alpha1", "kind": "ClusterTrainingRuntime",
            "metadata": {"name": "torch-distributed"}, "spec": {"template": {"spec": {"replicatedJobs": [node]}}},
        });
        // The nodes have too few GPUs for all.
        let without_gpus =
            |sample: Sample| serde_json::from_str(&sample.object.to_string().replace(r#""nvidia.com/gpu":"1""#, ""));
        let objects = [Ok(runtime)].into_iter().chain(all().map(without_gpus)).collect::<Result<Vec<Value>, _>>()?;
        user.give(&["create", "--namespace", NAMESPACE, "-f", "-"], &objects)?;
        for kind in CUSTOM.map(|(.., plural)| plural).into_iter().chain(SERVING) {
            self.one(kind, NAMESPACE)?;
        }
        Ok(())
    }

    /// Changes each kind that serves, waits until the next agent has found all objects, and ends them.
    pub(super) fn end_kinds(&self, user: &Kubectl<'_>) -> anyhow::Result<()> {
        for sample in all().iter().filter(|sample| sample.success.is_none()) {
            let path = match sample.resource {
                "raycluster" => "/spec/rayVersion",
                "rayservice" => "/spec/rayClusterConfig/rayVersion",
                "lws" => "/spec/leaderWorkerTemplate/workerTemplate/metadata/annotations/changed",
                _ => "/spec/template/metadata/annotations/changed",
            };
            let patch = json!([{"op": "add", "path": path, "value": "2.50.0"}]).to_string();
            user.run(&[
                "patch",
                sample.resource,
                sample.name(),
                "--namespace",
                NAMESPACE,
                "--type=json",
                "--patch",
                &patch,
            ])?;
        }
        let wanted =
            CUSTOM.map(|(.., plural)| ("get", plural)).into_iter().chain(SERVING.map(|plural| ("update", plural)));
        for (verb, plural) in wanted.chain([("get", "replicasets")]) {
            self.until_used(verb, plural)?;
        }
        user.run(&["delete", "workloads", "--all", "--namespace", NAMESPACE]).map(drop)
    }

    /// Checks that the agent's token is of no use against the Deployments of others.
    pub(super) fn objects_of_others_are_safe(&self, agent: &Kubectl<'_>) -> anyhow::Result<()> {
        let mut theirs = samples::deployment().object;
        theirs["spec"]["replicas"] = json!(0);
        self.kubectl.give(&["create", "-f", "-"], std::slice::from_ref(&theirs))?;
        let mut labelled = theirs.clone();
        labelled["metadata"]["labels"] = json!({"tidewater.dev/attempt": "a-1"});
        let denied = [
            (agent.give(&["replace", "-f", "-"], std::slice::from_ref(&labelled)), "objects of its attempts"),
            (agent.run(&["delete", "deployment", "deployment", "--wait=false"]), "objects of its attempts"),
            (
                agent.give(&["create", "--namespace", "kube-system", "-f", "-"], &[labelled]),
                "belongs to a control plane",
            ),
        ];
        for (result, expected) in denied {
            let error = result.err().with_context(|| format!("a request was not denied for {expected:?}"))?;
            ensure!(format!("{error:#}").contains(expected), "{error:#}");
        }
        Ok(())
    }
}
