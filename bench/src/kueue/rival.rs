//! The real Kueue, with topology-aware scheduling and without a client rate limit. The parts that Jobs don't need are
//! off, so that they cost it nothing: other integrations, webhooks for pods, and the conversion to its old API version.

use std::path::Path;

use anyhow::{Context, Result};
use k8s_openapi::api::core::v1::Secret;
use kube::{Api, Client};
use serde_json::{Value, json};
use testbed::process::{Lifetime, Process, Program, tail};
use testbed::{Binaries, ControlPlane, Tool};

use super::Scheduler;
use super::fleet::{Fleet, H100, Job, L4, LEVELS, PRODUCT};
use crate::landing::cluster::NAMESPACE;
use crate::objects::{self, until};

const API_VERSION: &str = "kueue.x-k8s.io/v1beta2";
const OWN_NAMESPACE: &str = "kueue-system";
const SERVICE: &str = "kueue-webhook-service";
const SECRET: &str = "kueue-webhook-server-cert";

/// How Kueue divides idle quota. Both ways are measured, so that the choice can't favour Tidewater.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sharing {
    /// Kueue's default: the first borrower keeps what it has.
    FirstCome,
    /// Equal shares, for which Kueue preempts. This is closer to Tidewater's policy.
    Fair,
}

pub struct Kueue {
    process: Process,
    client: Client,
}

impl Kueue {
    pub async fn start(binaries: &Binaries, plane: &ControlPlane, fleet: Fleet, sharing: Sharing) -> Result<Self> {
        let port = testbed::free_port()?;
        install(binaries, plane, port).await?;
        let certificates = plane.folder().join("kueue-certificates");
        let file = plane.folder().join("kueue.yaml");
        std::fs::write(&file, configuration(port, &certificates, sharing).to_string())?;
        let program = Program {
            name: Tool::Kueue.name(),
            path: binaries.path(Tool::Kueue).context("Kueue was not built")?.to_owned(),
            arguments: vec![format!("--config={}", file.display()).into()],
            environment: vec![("KUBECONFIG", plane.kubeconfig().into())],
            folder: plane.folder().to_owned(),
            lifetime: Lifetime::Ours,
        };
        let kueue = Self { process: program.start()?, client: plane.client() };
        let prepared = async {
            kueue.mount_certificate(&certificates).await?;
            kueue.create_queues(fleet).await
        };
        prepared.await.with_context(|| tail(&kueue.process.program().log()))?;
        Ok(kueue)
    }

    /// Does the kubelet's part: Kueue writes its certificate to a Secret, and waits for the files.
    async fn mount_certificate(&self, folder: &Path) -> Result<()> {
        let secrets = Api::<Secret>::namespaced(self.client.clone(), OWN_NAMESPACE);
        std::fs::create_dir_all(folder)?;
        until("certificate", async || {
            let files = secrets.get(SECRET).await?.data.unwrap_or_default();
            // The key comes first, because Kueue goes on once the certificate exists.
            for (name, content) in files.iter().rev() {
                std::fs::write(folder.join(name), &content.0)?;
            }
            Ok(!files.is_empty())
        })
        .await
    }

    async fn create_queues(&self, fleet: Fleet) -> Result<()> {
        for object in queues(fleet) {
            // Creation fails until the webhooks are served.
            let is_created = async || Ok(objects::create(self.client.clone(), &object).await.is_ok());
            until(&format!("accepted {object}"), is_created).await?;
        }
        let queues = objects::api(self.client.clone(), API_VERSION, "LocalQueue");
        until("active queues", async || {
            Ok(queues.list(&Default::default()).await?.iter().all(|queue| objects::has_condition(queue, "Active")))
        })
        .await
    }
}

impl Scheduler for Kueue {
    async fn submit(&mut self, job: &Job) -> Result<()> {
        let mut manifest = job.manifest();
        manifest["metadata"]["namespace"] = json!(NAMESPACE);
        manifest["metadata"]["labels"]["kueue.x-k8s.io/queue-name"] = json!(job.team.name);
        objects::create(self.client.clone(), &manifest).await
    }

    fn processes(&self) -> Vec<u32> {
        Vec::from_iter(self.process.pid().map(i32::cast_unsigned))
    }
}

/// Creates the objects of Kueue's release. Its service leads to a port on loopback.
async fn install(binaries: &Binaries, plane: &ControlPlane, port: u16) -> Result<()> {
    let service = |path: &Value| json!({"namespace": OWN_NAMESPACE, "name": SERVICE, "port": port, "path": path});
    testbed::make_namespace(&plane.client(), OWN_NAMESPACE).await?;
    let mut definitions = binaries.custom_resources(Tool::Kueue)?;
    for spec in definitions.iter_mut().map(|definition| &mut definition["spec"]) {
        spec["versions"].as_array_mut().context("a kind has no versions")?.retain(|version| version["storage"] == true);
        // Kueue does not start without this, although one version needs no conversion.
        let webhook =
            json!({"clientConfig": {"service": service(&json!("/convert"))}, "conversionReviewVersions": ["v1"]});
        spec["conversion"] = json!({"strategy": "Webhook", "webhook": webhook});
    }
    plane.serve(&definitions).await?;
    let mut configurations = binaries.webhooks(Tool::Kueue)?;
    for configuration in &mut configurations {
        let name = format!("kueue-{}", configuration["metadata"]["name"].as_str().unwrap_or_default());
        configuration["metadata"]["name"] = json!(name);
        let webhooks = configuration["webhooks"].as_array_mut().context("a configuration has no webhooks")?;
        webhooks.retain(|webhook| {
            ["batch", "kueue.x-k8s.io"].iter().any(|group| webhook["rules"][0]["apiGroups"][0] == *group)
        });
        for target in webhooks.iter_mut().map(|webhook| &mut webhook["clientConfig"]["service"]) {
            *target = service(&target["path"]);
        }
    }
    let metadata = |name| json!({"namespace": OWN_NAMESPACE, "name": name});
    let loopback = json!({"type": "ExternalName", "externalName": "127.0.0.1"});
    let others = [
        json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata(SECRET)}),
        json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata(SERVICE), "spec": loopback}),
    ];
    for object in others.iter().chain(&configurations) {
        objects::create(plane.client(), object).await?;
    }
    Ok(())
}

fn configuration(port: u16, certificates: &Path, sharing: Sharing) -> Value {
    let mut configuration = json!({
        "apiVersion": "config.kueue.x-k8s.io/v1beta2",
        "kind": "Configuration",
        "namespace": OWN_NAMESPACE,
        "webhook": {"host": "127.0.0.1", "port": port, "certDir": certificates},
        "health": {"healthProbeBindAddress": "0"},
        "metrics": {"bindAddress": "0"},
        "leaderElection": {"leaderElect": false},
        // As in its release.
        "controller": {"groupKindConcurrency": {"Job.batch": 5, "Pod": 5, "Workload.kueue.x-k8s.io": 5}},
        "clientConnection": {"qps": -1},
        "integrations": {"frameworks": ["batch/job"]},
        // That server would listen on all interfaces.
        "featureGates": {"VisibilityOnDemand": false},
    });
    if sharing == Sharing::Fair {
        let strategies = ["LessThanOrEqualToFinalShare", "LessThanInitialShare"];
        configuration["fairSharing"] = json!({"preemptionStrategies": strategies});
    }
    configuration
}

/// Returns one cohort in which each team may borrow, and reclaims its own quota. Only GPUs are scarce.
fn queues(fleet: Fleet) -> Vec<Value> {
    let object = |kind: &str, name: &str, spec: Value| json!({"apiVersion": API_VERSION, "kind": kind, "metadata": {"name": name.to_lowercase()}, "spec": spec});
    let levels = Vec::from_iter(LEVELS.iter().chain(&["kubernetes.io/hostname"]).map(|key| json!({"nodeLabel": key})));
    let mut all = vec![object("Topology", "network", json!({"levels": levels}))];
    for model in [H100, L4] {
        let spec = json!({"nodeLabels": {PRODUCT: model.product}, "topologyName": "network"});
        all.push(object("ResourceFlavor", model.name, spec));
    }
    for (team, gpus) in fleet.quotas() {
        let quotas = [("cpu", "1M".to_owned()), ("memory", "10Pi".to_owned()), ("nvidia.com/gpu", gpus.to_string())];
        let covered = quotas.each_ref().map(|(name, _)| *name);
        let resources = quotas.map(|(name, quota)| json!({"name": name, "nominalQuota": quota}));
        let flavor = json!({"name": team.model.name.to_lowercase(), "resources": resources});
        let spec = json!({
            "cohortName": "all",
            "namespaceSelector": {},
            "preemption": {"reclaimWithinCohort": "Any"},
            "resourceGroups": [{"coveredResources": covered, "flavors": [flavor]}],
        });
        all.push(object("ClusterQueue", team.name, spec));
        let mut queue = object("LocalQueue", team.name, json!({"clusterQueue": team.name}));
        queue["metadata"]["namespace"] = json!(NAMESPACE);
        all.push(queue);
    }
    all
}
