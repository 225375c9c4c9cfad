//! A cluster without nodes, in which the real Karpenter adds simulated ones through its kwok provider.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use kube::api::{Api, ListParams};
use kube::core::DynamicObject;
use serde_json::{Value, json};
use testbed::fake::FAKE_LABEL;
use testbed::process::{Lifetime, Process, Program};
use testbed::{Binaries, ControlPlane, Settings, Tool};

use crate::federation::free_ports;
use crate::objects;

/// The time from the purchase of a node until it registers.
pub const BOOT_TIME: Duration = Duration::from_secs(10);
pub const NAMESPACE: &str = "bench";

/// Returns the programs of such a cluster.
pub fn programs() -> Result<Binaries> {
    let tools = [Settings::with_fake_nodes("").tools(), vec![Tool::Karpenter]].concat();
    Ok(Binaries::provide(&tools, &|line| eprintln!("{line}"))?)
}

/// A control plane with its Karpenter. Dropping it ends both.
pub struct Cloud {
    _karpenter: Process,
    pub plane: ControlPlane,
}

impl Cloud {
    /// Starts a cluster whose cloud has this many nodes of 8 H100 in stock.
    pub async fn start(binaries: &Binaries, folder: &Path, stock: u32) -> Result<Self> {
        // Karpenter listens on all interfaces, and has no setting against that.
        let interfaces = std::fs::read_to_string("/proc/net/dev")?;
        let routes = std::fs::read_to_string("/proc/net/route")?;
        ensure!(
            routes.lines().count() <= 1,
            "Karpenter needs a network without routes, and this one has:\n{interfaces}"
        );
        let plane = ControlPlane::start(binaries, Settings::with_fake_nodes(folder)).await?;
        plane.serve(&binaries.custom_resources(Tool::Karpenter)?).await?;
        testbed::make_namespace(&plane.client(), NAMESPACE).await?;
        let types = folder.join("instance-types.json");
        std::fs::write(&types, instance_types().to_string())?;
        let ports = free_ports(2)?;
        let program = Program {
            name: Tool::Karpenter.name(),
            path: binaries.path(Tool::Karpenter).unwrap_or(Path::new("karpenter")).to_owned(),
            arguments: vec![
                "--disable-leader-election".into(),
                format!("--instance-types-file-path={}", types.display()).into(),
                format!("--metrics-port={}", ports[0].port()).into(),
                format!("--health-probe-port={}", ports[1].port()).into(),
            ],
            environment: vec![("KUBECONFIG", plane.kubeconfig().into())],
            folder: folder.to_owned(),
            lifetime: Lifetime::Ours,
        };
        let cloud = Self { _karpenter: program.start()?, plane };
        for object in node_pool(stock) {
            objects::create(cloud.plane.client(), &object).await?;
        }
        objects::until("a ready NodePool", async || {
            Ok(objects::has_condition(&cloud.api("karpenter.sh/v1", "NodePool").get("gpu").await?, "Ready"))
        })
        .await?;
        Ok(cloud)
    }

    fn api(&self, api_version: &str, kind: &str) -> Api<DynamicObject> {
        objects::api(self.plane.client(), api_version, kind)
    }

    /// Returns the number of machines that are paid for now.
    pub async fn machines(&self) -> Result<usize> {
        Ok(self.api("karpenter.sh/v1", "NodeClaim").list(&ListParams::default()).await?.items.len())
    }

    /// Returns the number of machines that were ever bought.
    pub fn purchases(&self) -> Result<usize> {
        let audited = self.plane.audited()?.into_iter();
        Ok(audited
            .filter(|entry| entry.verb == "create" && entry.resource == "nodeclaims" && entry.code == 201)
            .count())
    }

    /// Returns the uids of the jobs' running pods.
    pub async fn running(&self) -> Result<BTreeSet<String>> {
        let running = ListParams::default().fields(&format!("metadata.namespace={NAMESPACE},status.phase=Running"));
        let pods = self.api("v1", "Pod").list(&running).await?;
        Ok(pods.into_iter().filter_map(|pod| pod.metadata.uid).collect())
    }
}

fn instance_types() -> Value {
    let label = |key: &str, value: &str| json!({"key": key, "operator": "In", "values": [value]});
    let offering = json!({
        "Price": 30.0, "Available": true,
        "Requirements": [label("karpenter.sh/capacity-type", "on-demand"), label("topology.kubernetes.io/zone", "zone-a")],
    });
    json!([{
        "name": "p5.48xlarge", "architecture": "amd64", "operatingSystems": ["linux"], "offerings": [offering],
        "resources": {"cpu": "192", "memory": "2048Gi", "ephemeral-storage": "1Ti", "nvidia.com/gpu": "8"},
    }])
}

/// Returns a NodePool that consolidates as early and as much as it can, after its node class.
fn node_pool(stock: u32) -> [Value; 2] {
    let class = json!({
        "apiVersion": "karpenter.kwok.sh/v1alpha1", "kind": "KWOKNodeClass", "metadata": {"name": "gpu"},
        "spec": {"nodeRegistrationDelay": format!("{}s", BOOT_TIME.as_secs())},
    });
    let template = json!({
        "metadata": {"labels": {FAKE_LABEL.0: FAKE_LABEL.1}},
        "spec": {
            "nodeClassRef": {"group": "karpenter.kwok.sh", "kind": "KWOKNodeClass", "name": "gpu"},
            "requirements": [{"key": "kubernetes.io/os", "operator": "In", "values": ["linux"]}],
        },
    });
    let disruption = json!({"consolidationPolicy": "WhenEmptyOrUnderutilized", "consolidateAfter": "0s", "budgets": [{"nodes": "100%"}]});
    let pool = json!({
        "apiVersion": "karpenter.sh/v1", "kind": "NodePool", "metadata": {"name": "gpu"},
        "spec": {"template": template, "disruption": disruption, "limits": {"nvidia.com/gpu": 8 * stock}},
    });
    [class, pool]
}
