//! The part of the test for a job with a ComputeDomain. No controller creates its claim template, so its pod keeps waiting.

use serde_json::json;

use super::{CLAIMABLE, Scenario};
use crate::compute_domains::{channel_class, channel_of, domain};

const NAMESPACE: &str = "fabric";

impl Scenario<'_> {
    pub(super) fn begin_fabric(&self) -> anyhow::Result<()> {
        self.kubectl.give(&["create", "-f", "-"], &[channel_class(), channel_of(&format!("{CLAIMABLE}-0"))])?;
        let pod = json!({
            "restartPolicy": "Never", "containers": [{"name": "c", "image": "none"}],
            "resourceClaims": [{"name": "channel", "resourceClaimTemplateName": "imex"}],
        });
        let job = json!({
            "apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "joined"}, "spec": {"template": {"spec": pod}},
        });
        let file = self.test_env.write("fabric.yaml", &format!("{job}\n---\n{}", domain("imex")))?;
        self.tidewater(&["submit", "-f", &file, "--namespace", NAMESPACE])?;
        self.one("computedomains", NAMESPACE).map(drop)
    }

    pub(super) fn end_fabric(&self) -> anyhow::Result<()> {
        self.until_used("get", "computedomains")?;
        self.tidewater(&["cancel", "joined", "--namespace", NAMESPACE])?;
        self.until_used("delete", "computedomains")
    }
}
