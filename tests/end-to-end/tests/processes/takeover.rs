//! The agent of the real node's cluster is replaced after it has launched a job, so that its successor has to release
//! Ray's workers or Spark's executors from the scheduling gate.

use std::time::Duration;

use anyhow::ensure;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use kube::api::{Api, ListParams};
use testbed::{Component, ControlPlane};
use tokio::runtime::Runtime;

use super::environment::wait_for;
use super::federation::{CLUSTERS, Federation};
use super::planes::made;

/// The number of workers or executors of each job.
const WORKERS: usize = 2;
/// Keeps polls from taking the CPU from starting containers.
const POLL_PAUSE: Duration = Duration::from_millis(250);

pub struct Takeover<'a> {
    pub runtime: &'a Runtime,
    pub plane: &'a ControlPlane,
    /// The time limit of each step.
    pub timeout: Duration,
}

impl Takeover<'_> {
    /// KubeRay creates the workers while no agent leads.
    pub fn of_ray(
        &self,
        federation: &mut Federation<'_>,
        name: &str,
        submit: impl FnOnce() -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        self.launch_and_resign(federation, name, Component::KubeRay, submit)?;
        let is_gated = |pod: &Pod| pod.spec.as_ref().is_some_and(|spec| spec.scheduling_gates.is_some());
        self.until_workers(name, "gated workers", is_gated)?;
        self.successor_releases(federation, name)
    }

    /// The driver starts, and requests its executors, only under the next agent.
    pub fn of_spark(
        &self,
        federation: &mut Federation<'_>,
        name: &str,
        submit: impl FnOnce() -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        self.launch_and_resign(federation, name, Component::Scheduler, submit)?;
        self.successor_releases(federation, name)
    }

    /// Pauses a component meanwhile, so that the first agent never sees a worker.
    fn launch_and_resign(
        &self,
        federation: &mut Federation<'_>,
        name: &str,
        paused: Component,
        submit: impl FnOnce() -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        self.plane.stall(paused);
        submit()?;
        federation.api.until(name, &["Starting"], self.timeout)?;
        federation.agent(0)?.terminate()?;
        self.plane.resume(paused);
        Ok(())
    }

    fn successor_releases(&self, federation: &mut Federation<'_>, name: &str) -> anyhow::Result<()> {
        federation.start_agent(0)?;
        federation.agent(0)?.line("ready: ")?;
        let workers = self.until_workers(name, "workers on their planned node", |pod| {
            let node = pod.spec.as_ref().and_then(|spec| spec.node_name.as_ref());
            node.is_some() && pod.annotations().get("tidewater.dev/pinned-node") == node
        })?;
        let patches = made(self.plane, "patch", "pods")?;
        for worker in workers.iter().map(Pod::name_any) {
            let releases = patches.iter().filter(|patch| patch.user == "admin" && patch.name == worker).count();
            ensure!(releases == 1, "{worker} was released {releases} times");
        }
        federation.until_cluster(CLUSTERS[0], "Ready")?;
        federation.api.until(name, &["Starting", "Running", "Succeeded"], self.timeout).map(drop)
    }

    fn until_workers(&self, name: &str, what: &str, is_wanted: impl Fn(&Pod) -> bool) -> anyhow::Result<Vec<Pod>> {
        let pods = Api::<Pod>::namespaced(self.plane.client(), "default");
        let selector =
            format!("tidewater.dev/workload={name},tidewater.dev/group,tidewater.dev/group notin (head,driver)");
        wait_for(&format!("{name}: {what}"), self.timeout, || {
            std::thread::sleep(POLL_PAUSE);
            let workers = self.runtime.block_on(pods.list(&ListParams::default().labels(&selector)))?.items;
            Ok((workers.len() == WORKERS && workers.iter().all(&is_wanted)).then_some(workers))
        })
    }
}
