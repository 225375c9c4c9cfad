//! The federation that the pages show.

use api::Settings;
use coordinator::handle::NodeSource;
use engine::commands::Command;
use history::Samples;
use protocol::control::AttemptState;
use protocol::errors::FailureClass;
use protocol::ids::{CommandNumber, Uid};
use tokio::runtime::Runtime;

use crate::api_core::http::{Served, serve};
use crate::api_core::{Core, info, key, node};
use crate::devices::{Fleet, summed};
use crate::past;

/// The federation, and its running server.
pub struct Story {
    pub core: Core,
    served: Served,
    pub runtime: Runtime,
}

impl Story {
    pub fn start() -> Self {
        let runtime = runtime();
        let (core, served) = runtime.block_on(federation());
        Self { core, served, runtime }
    }

    pub fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.served.address)
    }
}

pub fn runtime() -> Runtime {
    tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap()
}

fn spec(json: serde_json::Value) -> Box<protocol::workload::WorkloadSpec> {
    Box::new(serde_json::from_value(json).unwrap())
}

pub fn batch_spec(count: u32, gpus: u32) -> Box<protocol::workload::WorkloadSpec> {
    spec(serde_json::json!({
        "batch": {"command": ["python", "step.py"], "groups": [{"count": count, "cpu": 4, "memory": "16Gi", "gpus": gpus}]}
    }))
}

pub fn ray(workers: u32, gpus: u32, models: &[&str], prefer: &[&str]) -> Box<protocol::workload::WorkloadSpec> {
    spec(serde_json::json!({
        "ray": {
            "entrypoint": "python train.py",
            "head": {"cpu": 4, "memory": "16Gi"},
            "workers": [{"name": "train", "count": workers, "cpu": 16, "memory": "128Gi", "gpus": gpus, "gpu": models}],
        },
        "placement": {"regions": {"prefer": prefer}},
    }))
}

fn spark(executors: u32) -> Box<protocol::workload::WorkloadSpec> {
    spec(serde_json::json!({
        "spark": {
            "main": "etl.py",
            "driver": {"cpu": 2, "memory": "8Gi"},
            "executors": {"count": executors, "cpu": 8, "memory": "64Gi"},
        }
    }))
}

pub async fn submit(core: &Core, name: &str, uid: u128, spec: Box<protocol::workload::WorkloadSpec>) {
    let command = Command::Submit { key: key(name), uid: Uid(uid), spec: spec.into() };
    core.handle.propose(command).await.unwrap();
}

/// Three clusters in two regions: one trains, one has finished its workloads, and a gang waits for
/// the third.
async fn federation() -> (Core, Served) {
    let core = Core::start();
    core.set(|switches| switches.behind_ms = past::LENGTH_MS);
    core.handle.propose(Command::RaiseLevel { to: engine::Level::LATEST }).await.unwrap();
    let nodes = |prefix: &str, count: u32, sku: &str, gpus: u64| {
        (1..=count).map(|i| node(&format!("{prefix}-{i}"), Some(sku), gpus)).collect::<Vec<_>>()
    };
    core.join(info("eu-west-1", "eu-west", &["H100"]), nodes("h100", 8, "H100", 8)).await;
    core.join(info("eu-west-2", "eu-west", &["A100-80GB"]), nodes("a100", 6, "A100-80GB", 8)).await;
    core.join(info("us-east-1", "us-east", &["L4"]), nodes("l4", 10, "L4", 4)).await;
    let samples = Samples::in_memory();
    past::live_through(&core, &samples).await;

    submit(&core, "vision/llama-ft", 1, ray(4, 8, &["H100"], &["eu-west"])).await;
    submit(&core, "search/embed-catalogue", 2, ray(3, 8, &["A100-80GB"], &[])).await;
    submit(&core, "search/rerank-eval", 3, batch_spec(1, 4)).await;
    submit(&core, "ads/clicks-daily", 4, spark(6)).await;
    submit(&core, "ads/features-backfill", 5, spark(4)).await;
    core.place().await;
    for name in
        ["vision/llama-ft", "search/embed-catalogue", "search/rerank-eval", "ads/clicks-daily", "ads/features-backfill"]
    {
        core.report(name, AttemptState::Accepted).await;
        core.report(name, AttemptState::Running).await;
    }
    let minutes_ago = |minutes: u64| core.set(|switches| switches.behind_ms = minutes * 60_000);
    minutes_ago(56);
    let failure = AttemptState::Failed {
        class: FailureClass::User,
        message: "AnalysisException: column user_id does not exist".into(),
        exit_code: Some(1),
    };
    core.report("ads/features-backfill", failure).await;
    minutes_ago(23);
    core.report("ads/clicks-daily", AttemptState::Succeeded).await;
    minutes_ago(17);
    submit(&core, "vision/llama-70b", 6, ray(6, 8, &["H100"], &["eu-west"])).await;

    past::measure_training(&core, &samples).await;
    submit(&core, "vision/sweep-lr", 7, ray(5, 8, &["H100"], &[])).await;
    submit(&core, "science/fold-whole-proteome", 8, ray(40, 8, &["H100", "A100-80GB"], &[])).await;
    core.set(|s| {
        for (name, capacity) in &mut s.capacity.clusters {
            capacity.nodes = Fleet.nodes(name).iter().map(summed).collect();
            // These frames include every launch.
            capacity.watermark = CommandNumber(1_000);
        }
        s.fleet = Some(Box::new(Fleet));
        s.log =
            vec![Ok(b"loading 10%\rloading 100%\n\x1b[32mstep 200\x1b[0m loss 2.31\nstep 400\x1b(B loss 1.92\r\r\n"
                .to_vec())];
    });
    let served = serve(&core, Settings { samples, ..Settings::default() }).await;
    (core, served)
}
