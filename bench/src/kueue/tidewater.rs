//! Our side: one coordinator and one agent.

use std::path::Path;

use anyhow::Result;
use serde_json::json;
use testbed::ControlPlane;

use super::Scheduler;
use super::fleet::{Fleet, Job};
use crate::clients::tidewater::Submitter;
use crate::federation::Federation;
use crate::landing::cluster::federate;

pub struct Tidewater {
    federation: Federation,
    submitter: Submitter,
}

impl Tidewater {
    pub async fn start(program: &Path, folder: &Path, plane: &ControlPlane, fleet: Fleet) -> Result<Self> {
        let federation = federate(program, folder, plane, &[]).await?;
        let mut submitter = Submitter::connect(federation.replicas[0].http, String::new()).await?;
        for (team, gpus) in fleet.quotas() {
            // Kueue has no reclaim delay.
            let spec =
                json!({"reclaimAfter": "0s", "resources": {format!("gpu/{}", team.model.name): {"reservation": gpus}}});
            let pool = json!({
                "apiVersion": "tidewater.dev/v1", "kind": "ResourcePool", "metadata": {"name": team.name}, "spec": spec,
            });
            submitter.create("resourcepools", &pool.to_string()).await?;
        }
        Ok(Self { federation, submitter })
    }
}

impl Scheduler for Tidewater {
    async fn submit(&mut self, job: &Job) -> Result<()> {
        let workload = json!({
            "apiVersion": "tidewater.dev/v1", "kind": "Workload", "metadata": {"name": job.gang.name},
            "spec": {"pool": job.team.name, "manifest": job.manifest()},
        });
        self.submitter.post(&workload.to_string()).await
    }

    fn processes(&self) -> Vec<u32> {
        [self.federation.processes(), self.federation.agents()].concat()
    }
}
