//! The commands of `docs/tasks/helm.md` on a real API server, with its controllers and scheduler. The nodes are
//! simulated, so no container runs.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, ensure};
use serde_json::{Value, json};
use testbed::{ControlPlane, FakeNodes, Settings, Tool};

use super::{Shell, clouds, has, id, with_helm};
use crate::TestResult;
use crate::deploy::{Kubectl, NAMESPACE};
use crate::environment::{TIMEOUT, TestEnvironment, wait_for};
use crate::planes::{programs, runtime};
use crate::task_pages::example_with;

const DATA: &str = "namespaces,persistentvolumeclaims,jobs";
const INSTALLATION: &str = "statefulsets,deployments,daemonsets,services,persistentvolumeclaims,configmaps";
const UPGRADE: &str = "helm upgrade --install tidewater deploy/chart -n tidewater -f base.yaml";

struct Cluster<'a> {
    shell: &'a Shell<'a>,
    kubectl: Kubectl<'a>,
}

pub fn adopts_kustomize_installations(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    with_helm(test_env, |shell| {
        let settings = Settings::with_fake_nodes(test_env.path("plane"));
        let binaries = programs(&[settings.tools(), vec![Tool::Kubectl]].concat())?;
        let runtime = runtime()?;
        let plane = runtime.block_on(async {
            let plane = ControlPlane::start(&binaries, settings).await?;
            FakeNodes { gpus: 0, ..FakeNodes::h100("cpu", 5) }.make(&plane.client()).await?;
            anyhow::Ok(plane)
        })?;
        std::fs::copy(plane.kubeconfig(), test_env.path("kubeconfig"))?;
        let cluster = Cluster { shell, kubectl: Kubectl::of(test_env, &binaries, &plane)? };
        clouds::api_server_accepts_all(shell, &cluster.kubectl)?;
        shell.run("mkdir old; tar -xzf deploy/../tests/releases/0.2.0/deploy.tar.gz -C old --strip-components=1")?;
        shell.run("kubectl create job training --image=none")?;
        for folder in ["old", "deploy"] {
            cluster.install_with_kustomize(folder)?;
            cluster.preserves(INSTALLATION, || cluster.adopt()).context(folder)?;
            cluster.preserves(DATA, || cluster.uninstall()).context(folder)?;
        }
        cluster.preserves(DATA, || cluster.reinstall())?;
        plane.stop();
        Ok(())
    })
}

impl Cluster<'_> {
    fn list(&self, kinds: &str) -> anyhow::Result<Vec<Value>> {
        let mut items: Vec<Value> = serde_json::from_value(self.kubectl.get(&[kinds, "-A"])?["items"].take())?;
        items.retain(|object| object["metadata"]["deletionTimestamp"].is_null());
        Ok(items)
    }

    /// Checks that an action neither deletes nor replaces any object of these kinds.
    fn preserves(&self, kinds: &str, action: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<()> {
        let before = self.list(kinds)?;
        action()?;
        let after = self.list(kinds)?;
        for old in before {
            ensure!(after.iter().any(|new| new["metadata"]["uid"] == old["metadata"]["uid"]), "{} is gone", id(&old));
        }
        Ok(())
    }

    fn install_with_kustomize(&self, folder: &str) -> anyhow::Result<()> {
        self.shell.run(&format!(
            "for part in namespace coordinator outside agent node; do kubectl apply --server-side -k {folder}/$part; done
             kubectl -n tidewater create configmap agent --from-literal=cluster=east --from-literal=fleet.toml=
             kubectl -n tidewater-nodes create configmap node --from-literal=cluster=east"
        ))?;
        let metadata = json!({"name": "records", "namespace": NAMESPACE});
        let records = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata});
        self.kubectl.give(&["apply", "-f", "-"], &[records])?;
        wait_for("three claims", TIMEOUT, || Ok((self.list("persistentvolumeclaims")?.len() == 3).then_some(())))
    }

    fn adopt(&self) -> anyhow::Result<()> {
        let shell = self.shell;
        let review = example_with("helm.md", "sh", "kubectl diff")?;
        shell.test_env.write("values.yaml", "coordinator: {enabled: true, storage: {className: other}}")?;
        shell.expect(2, &review)?.says("updates to statefulset spec")?;
        shell.test_env.write("values.yaml", &example_with("helm.md", "yaml", "existingConfigMap")?)?;
        shell.expect(1, &review)?.prints("--access=/access/access.yaml")?;
        let mut hand_over = example_with("helm.md", "sh", "--take-ownership")?;
        if shell.run("helm version --short")?.starts_with("v3") {
            hand_over = hand_over.replace("--server-side=false", "");
        }
        shell.run(&hand_over)?;
        // 0.2.0 had this field.
        has(&self.list("daemonsets")?[0]["spec"]["template"]["spec"], "runtimeClassName: null")?;

        // Helm can now change and remove fields that kubectl has set.
        let changes = "image.tag=next,agent.zoneSpread=none,commonLabels.team=a,spark.namespaces={default}";
        shell.run(&format!("{UPGRADE} --take-ownership --set '{changes}'"))?;
        let pod = "{topologySpreadConstraints: null, containers: [{image: 'localhost/tidewater:next'}]}";
        has(&self.list("deployments")?[0]["spec"]["template"]["spec"], pod)?;
        shell.expect(0, "kubectl -n tidewater get configmap agent -o yaml")?.prints("H100")
    }

    fn uninstall(&self) -> anyhow::Result<()> {
        self.shell.run("helm uninstall tidewater -n tidewater")?;
        // Once the pods are gone, the garbage collector has had its chance to delete the claims too.
        wait_for("the end of Tidewater's pods", TIMEOUT, || {
            Ok(self.shell.run("kubectl -n tidewater get pods,statefulsets,services -o name")?.is_empty().then_some(()))
        })?;
        self.shell.run(
            "kubectl -n tidewater get configmap/records validatingadmissionpolicy{,binding}/tidewater-{pods,job-accounts}
             kubectl get serviceaccount/spark role{,binding}/tidewater-spark-driver",
        )?;
        Ok(())
    }

    /// A new release takes up what the last one left, and can grow from one replica to three zones.
    fn reinstall(&self) -> anyhow::Result<()> {
        let mut zones = BTreeMap::new();
        for (node, zone) in self.list("nodes")?.iter().zip(["a", "a", "a", "b", "c"]) {
            let name = node["metadata"]["name"].as_str().context("a node's name")?;
            self.kubectl.run(&[
                "label",
                "--overwrite",
                "node",
                name,
                &format!("topology.kubernetes.io/zone={zone}"),
            ])?;
            zones.insert(name.to_owned(), zone);
        }
        let volumes = ["a", "b", "c"].map(|name| {
            let spec = json!({"capacity": {"storage": "10Gi"}, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": "/none"}});
            json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name}, "spec": spec})
        });
        self.kubectl.give(&["create", "-f", "-"], &volumes)?;
        self.shell.test_env.write("east.yaml", &example_with("helm.md", "yaml", "cluster: east")?)?;
        let install = example_with("helm.md", "sh", "create secret")?;
        self.shell.run(&format!("{} --set coordinator.replicas=1", install.trim_end()))?;
        self.shell.run(&format!("{UPGRADE} --set coordinator.zoneSpread=required"))?;
        wait_for("coordinators in three zones", TIMEOUT, || {
            let pods = self.list("pods")?;
            let coordinators = pods.iter().filter(|pod| id(pod).starts_with("Pod/coordinator-"));
            let used: BTreeSet<_> =
                coordinators.filter_map(|pod| zones.get(pod["spec"]["nodeName"].as_str()?)).collect();
            Ok((used.len() == 3).then_some(()))
        })
    }
}
