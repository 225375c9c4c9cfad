//! The jobs and nodes of `bench plan`. Jobs are the pods of Alibaba's openb trace, shuffled and repeated.
//! Nodes have 8 GPUs of one of four models. Other pods of the trace occupy a random part of each, half on
//! average, so that few nodes are equal.

use agent::cluster::DeclaredNode;
use anyhow::{Context, Result};
use protocol::ids::NodeName;
use protocol::sku::Sku;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use replay::fleet::Pod;
use replay::trace::{Table, pods};

const MODELS: [&str; 4] = ["H100", "H200", "A100-80GB", "L40S"];
const GPUS: u16 = 8;

/// The pods of the trace.
pub struct JobMix(Vec<Pod>);

impl JobMix {
    pub fn read() -> Result<Self> {
        let file = crate::quality::traces("openb").join("openb_pod_list_default.csv");
        let mut pods = pods(&Table::read(&file).context("TIDEWATER_TRACES names the folder of the traces")?)?;
        pods.shuffle(&mut ChaCha8Rng::seed_from_u64(1));
        Ok(Self(pods))
    }

    pub fn pod(&self, number: usize) -> &Pod {
        &self.0[number % self.0.len()]
    }

    /// Returns the manifest of the job with this number, whose name is `w` and that number.
    pub fn workload(&self, number: usize) -> String {
        let pod = self.pod(number);
        let (cpu, memory, gpus) = (pod.cpu_milli.max(1), pod.memory_mib.max(1), pod.gpu_milli() as f64 / 1000.0);
        let group = format!(r#"{{"cpu":"{cpu}m","memory":"{memory}Mi","gpus":{gpus}}}"#);
        format!(
            r#"{{"apiVersion":"tidewater.dev/v1","kind":"Workload","metadata":{{"name":"w{number}"}},"spec":{{"batch":{{"command":["true"],"groups":[{group}]}}}}}}"#
        )
    }

    /// Returns what other pods leave of the node with this number.
    pub fn node(&self, number: usize) -> Result<DeclaredNode> {
        let mut rng = ChaCha8Rng::seed_from_u64(number as u64);
        let (mut cpu_milli, mut memory_mib, mut devices) = (128_000u64, 786_432u64, GPUS);
        let free = rng.random_range(0..=GPUS);
        while devices > free {
            let pod = self.pod(rng.random_range(0..self.0.len()));
            cpu_milli = cpu_milli.saturating_sub(pod.cpu_milli);
            memory_mib = memory_mib.saturating_sub(pod.memory_mib);
            devices = devices.saturating_sub(pod.devices);
        }
        let sku = (devices > 0).then(|| Sku::from_driver(MODELS[number % MODELS.len()]));
        Ok(DeclaredNode {
            name: NodeName::new(format!("gpu-{number}"))?,
            sku,
            devices,
            cpu_milli,
            memory_mib,
            zone: None,
            domains: vec![],
        })
    }
}
