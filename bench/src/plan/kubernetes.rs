//! The jobs of `bench plan` as pods, with kube-scheduler, kube-apiserver and one etcd member. Shares become
//! whole GPUs. Kubernetes has less to do than Tidewater: its nodes are empty, and its pods are only created
//! and bound, never started or ended. A binding counts once a watch reports it.

use std::collections::HashMap;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use futures_util::{StreamExt, TryFutureExt, TryStreamExt, stream};
use k8s_openapi::api::core::v1::Pod;
use kube::api::{PostParams, WatchEvent, WatchParams};
use kube::{Api, ResourceExt};
use serde_json::{Value, json};
use testbed::{Binaries, Component, ControlPlane, FakeNodes, Settings};
use tokio::sync::watch;

use super::Sizes;
use super::fleet::JobMix;
use super::latency::{self, JobClient};
use crate::nodes::AT_ONCE;

/// The time limit for the last binding.
const TIMEOUT: Duration = Duration::from_secs(200);

impl JobClient for Api<Pod> {
    async fn submit_job(&mut self, mix: &JobMix, number: usize) -> Result<()> {
        let job = mix.pod(number);
        let (cpu, memory) = (format!("{}m", job.cpu_milli), format!("{}Mi", job.memory_mib));
        let limits = json!({"cpu": cpu, "memory": memory, "nvidia.com/gpu": job.devices.to_string()});
        let container = json!({"name": "main", "image": "job", "command": ["true"], "resources": {"limits": limits}});
        let pod = json!({"metadata": {"name": format!("w{number}")}, "spec": {"containers": [container]}});
        Box::pin(self.create(&PostParams::default(), &serde_json::from_value(pod)?)).await?;
        Ok(())
    }

    async fn read_job(&mut self, name: &str) -> Result<()> {
        Ok(Box::pin(self.get(name)).await.map(drop)?)
    }
}

/// Measures latency and then throughput with the smaller fleet.
pub async fn measure(folder: &Path, mix: &JobMix, sizes: &Sizes) -> Result<Value> {
    let (settings, nodes) = (Settings::api_only(folder.join("plane")).and(&[Component::Scheduler]), sizes.fleets[0]);
    let binaries = Binaries::provide(&settings.tools(), &|line| eprintln!("{line}"))?;
    let plane = ControlPlane::start(&binaries, settings).await?;
    crate::nodes::make(&plane.client(), &FakeNodes::h100("gpu", nodes as u32), || {}).await?;
    let pods: Api<Pod> = Api::namespaced(plane.client(), "default");
    let (sender, mut bound) = watch::channel(HashMap::new());
    let watching = tokio::spawn(watch_bindings(pods.clone(), sender).inspect_err(|error| eprintln!("{error:#}")));
    tokio::time::sleep(latency::SETTLE).await;

    let samples = latency::submit_steadily(vec![pods.clone(); latency::CLIENTS], mix, sizes.time).await?;
    let mut until_bound = async |count: usize| {
        let all = tokio::time::timeout(TIMEOUT, bound.wait_for(|bound| bound.len() >= count)).await;
        anyhow::Ok(all.context("pods stay pending")?.context("the watch of pods has ended")?.clone())
    };
    let mut figures = latency::figures(&samples, &until_bound(samples.len()).await?)?;

    let (began, numbers) = (Instant::now(), samples.len()..samples.len() + nodes);
    let create = async |number| pods.clone().submit_job(mix, number).await;
    stream::iter(numbers.clone()).map(create).buffer_unordered(AT_ONCE).try_collect::<()>().await?;
    until_bound(numbers.end).await?;
    figures[format!("bindings_per_s_{nodes}")] = json!((nodes as f64 / began.elapsed().as_secs_f64()).round());
    watching.abort();
    plane.stop();
    Ok(figures)
}

/// Collects when each pod was seen to be bound.
async fn watch_bindings(pods: Api<Pod>, bound: watch::Sender<HashMap<String, Instant>>) -> Result<()> {
    let mut version = "0".to_owned();
    // The API server ends a watch that falls behind.
    loop {
        let mut events = pods.watch(&WatchParams::default().fields("spec.nodeName!="), &version).await?.boxed();
        while let Some(event) = events.try_next().await? {
            match event {
                WatchEvent::Added(pod) => {
                    bound.send_modify(|bound| _ = bound.entry(pod.name_any()).or_insert_with(Instant::now));
                    version = pod.resource_version().unwrap_or(version);
                }
                WatchEvent::Error(_) => version = "0".into(),
                _ => {}
            }
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}
