//! The jobs, which are the same for both sides.

use anyhow::Result;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};

use super::cluster::FABRIC;

/// Members, GPUs of each, and percent of the jobs. Two thirds of the jobs have one pod, which a scheduler without gangs
/// can't start partly. None has more than the eight nodes that a workload's status names.
const SHAPES: [(usize, usize, u32); 11] = [
    (1, 1, 32),
    (1, 2, 15),
    (1, 4, 10),
    (1, 8, 10),
    (2, 4, 7),
    (4, 1, 6),
    (4, 2, 5),
    (5, 2, 3),
    (2, 8, 7),
    (4, 8, 4),
    (8, 8, 1),
];
/// The share of jobs that have each of the two constraints.
const CONSTRAINED: f64 = 0.15;

/// Identical pods that run until the benchmark ends.
#[derive(Default)]
pub struct Gang {
    pub name: String,
    pub members: usize,
    /// The GPUs of each member.
    pub gpus: usize,
    pub needs_fabric: bool,
    pub has_anti_affinity: bool,
}

/// Returns seeded jobs that together request at least this many GPUs.
pub fn requesting(mut total_gpus: usize) -> Result<Vec<Gang>> {
    let mut random = ChaCha8Rng::seed_from_u64(1);
    let mut gangs = vec![];
    while total_gpus > 0 {
        let &(members, gpus, _) = SHAPES.choose_weighted(&mut random, |shape| shape.2)?;
        total_gpus = total_gpus.saturating_sub(members * gpus);
        gangs.push(Gang {
            name: format!("gang-{}", gangs.len()),
            members,
            gpus,
            needs_fabric: random.random_bool(CONSTRAINED),
            has_anti_affinity: random.random_bool(CONSTRAINED),
        });
    }
    Ok(gangs)
}

impl Gang {
    pub fn job(&self) -> Value {
        let labels = json!({"app": self.name});
        let limits = json!({
            "cpu": (12 * self.gpus).to_string(),
            "memory": format!("{}Gi", 128 * self.gpus),
            "nvidia.com/gpu": self.gpus.to_string(),
        });
        let container = json!({"name": "main", "image": "none", "resources": {"limits": limits}});
        let mut pod = json!({"restartPolicy": "Never", "containers": [container]});
        if self.needs_fabric {
            pod["nodeSelector"][FABRIC.0] = json!(FABRIC.1);
        }
        if self.has_anti_affinity {
            let term = json!({"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": labels}});
            pod["affinity"]["podAntiAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"] = json!([term]);
        }
        let metadata = json!({"labels": labels, "annotations": {"testbed.tidewater.dev/runs-for": "24h"}});
        json!({
            "apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": self.name},
            "spec": {
                "completionMode": "Indexed", "completions": self.members, "parallelism": self.members,
                "template": {"metadata": metadata, "spec": pod},
            },
        })
    }

    pub fn workload(&self) -> String {
        json!({
            "apiVersion": "tidewater.dev/v1", "kind": "Workload", "metadata": {"name": self.name},
            "spec": {"manifest": self.job()},
        })
        .to_string()
    }
}
