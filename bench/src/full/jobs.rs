//! The nodes, pools and jobs of `bench full`.

use agent::cluster::DeclaredNode;
use anyhow::Result;
use protocol::ids::NodeName;
use protocol::sku::Sku;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};

use super::{GRACE, Scale};

pub const GPUS_PER_NODE: usize = 8;
/// Enough for 2.5 s of probes, so that a probe never waits for the end of an earlier one.
const PROBE_NODES: usize = 8;
/// One node in this many is lent.
const LENT_EVERY: usize = 5;

/// A part of the fleet with a GPU model of its own. Each cluster has nodes of all parts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Part {
    /// Jobs end here all the time.
    Busy,
    /// The owners have reserved it, and the teams borrow it. Only preemption ends a job here.
    Lent,
    /// Only probes ask for it.
    Spare,
}

impl Part {
    fn model(self) -> &'static str {
        match self {
            Part::Busy => "H100",
            Part::Lent => "H200",
            Part::Spare => "L4",
        }
    }
}

/// A pool: the teams fill fleet and queue, and the owners reclaim.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pool {
    Team(usize),
    Owner(usize),
    Probes,
}

impl Pool {
    fn name(self) -> String {
        match self {
            Pool::Team(number) => format!("team-{number}"),
            Pool::Owner(number) => format!("owner-{number}"),
            Pool::Probes => "probes".into(),
        }
    }
}

/// A preemptible job with one member on each of its nodes.
#[derive(Debug, Clone, Copy)]
pub struct Job {
    pub pool: Pool,
    pub part: Part,
    nodes: usize,
    gpus_each: usize,
}

impl Job {
    pub const PROBE: Self = Self { pool: Pool::Probes, part: Part::Spare, nodes: 1, gpus_each: 1 };

    pub fn gpus(&self) -> usize {
        self.nodes * self.gpus_each
    }

    /// Returns the manifest of the job with this number, whose name is `w` and that number.
    pub fn manifest(&self, number: usize) -> String {
        // The moduli are coprime, so no two jobs request the same. No job takes more of a node's cpu or memory
        // than of its GPUs, so any free GPU can be used.
        let cpu = self.gpus_each * (4_000 + number % 3_989);
        let memory = self.gpus_each * (16_384 + number * 7_919 % 40_009);
        let group = json!({
            "count": self.nodes, "gpus": self.gpus_each, "gpu": [self.part.model()],
            "cpu": format!("{cpu}m"), "memory": format!("{memory}Mi"),
        });
        let spec = json!({
            "pool": self.pool.name(), "gracePeriod": format!("{}s", GRACE.as_secs()),
            "batch": {"command": ["true"], "groups": [group]},
        });
        object("Workload", &format!("w{number}"), spec)
    }
}

/// Returns the number of the job with this name.
pub fn number_of(name: &str) -> Option<usize> {
    name.strip_prefix('w')?.parse().ok()
}

fn object(kind: &str, name: &str, spec: Value) -> String {
    json!({"apiVersion": "tidewater.dev/v1", "kind": kind, "metadata": {"name": name}, "spec": spec}).to_string()
}

impl Scale {
    fn part_of(&self, node: usize) -> Part {
        match node {
            _ if node.is_multiple_of(LENT_EVERY) => Part::Lent,
            _ if node % (self.nodes / PROBE_NODES) == 1 => Part::Spare,
            _ => Part::Busy,
        }
    }

    fn nodes_in(&self, part: Part) -> usize {
        (0..self.nodes).filter(|node| self.part_of(*node) == part).count()
    }

    pub fn node(&self, number: usize) -> Result<DeclaredNode> {
        Ok(DeclaredNode {
            name: NodeName::new(format!("gpu-{number}"))?,
            sku: Some(Sku::from_driver(self.part_of(number).model())),
            devices: GPUS_PER_NODE as u16,
            cpu_milli: 64_000,
            memory_mib: 512 << 10,
            zone: None,
            domains: vec![],
        })
    }

    /// Returns the manifests of all pools.
    pub fn pools(&self) -> impl Iterator<Item = String> {
        let reserving = |part: Part, pools: usize| {
            let quota = json!({"reservation": self.nodes_in(part) * GPUS_PER_NODE / pools});
            json!({"resources": {"gpu": quota, format!("gpu/{}", part.model()): quota}})
        };
        let teams = (0..self.teams).map(|number| (Pool::Team(number), json!({})));
        let owners = (0..self.owners).map(move |number| (Pool::Owner(number), reserving(Part::Lent, self.owners)));
        let all = teams.chain(owners).chain([(Pool::Probes, reserving(Part::Spare, 1))]);
        all.map(|(pool, spec)| object("ResourcePool", &pool.name(), spec))
    }

    /// Returns jobs that fill the fleet exactly, the largest first. Those with several nodes hold about half of it.
    pub fn running(&self) -> Vec<Job> {
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        let mut jobs = vec![];
        for part in [Part::Busy, Part::Lent] {
            let mut free = self.nodes_in(part) * GPUS_PER_NODE;
            while free > 0 {
                let job = self.random_job(&mut rng, part, 0.02);
                if job.gpus() <= free {
                    free -= job.gpus();
                    jobs.push(job);
                }
            }
        }
        jobs.sort_by_key(|job| std::cmp::Reverse(job.gpus()));
        jobs
    }

    /// Returns the queue. Half of its jobs have several nodes.
    pub fn waiting(&self) -> Vec<Job> {
        let mut rng = ChaCha8Rng::seed_from_u64(2);
        let part = |number: usize| if number.is_multiple_of(LENT_EVERY) { Part::Lent } else { Part::Busy };
        (0..self.queued).map(|number| self.random_job(&mut rng, part(number), 0.5)).collect()
    }

    /// Returns a job for each lent node. They leave the teams no entitlement there, so all of them are owed
    /// whichever victims are chosen first.
    pub fn owed(&self) -> Vec<Job> {
        let job = |pool| Job { pool, part: Part::Lent, nodes: 1, gpus_each: GPUS_PER_NODE };
        (0..self.nodes_in(Part::Lent)).map(|number| job(Pool::Owner(number % self.owners))).collect()
    }

    fn random_job(&self, rng: &mut ChaCha8Rng, part: Part, multi_node_chance: f64) -> Job {
        let pool = Pool::Team(rng.random_range(0..self.teams));
        if rng.random_bool(multi_node_chance) {
            let nodes = rng.random_range(1.0..=(self.largest_gang as f64).log2()).exp2().round() as usize;
            Job { pool, part, nodes, gpus_each: GPUS_PER_NODE }
        } else {
            Job { pool, part, nodes: 1, gpus_each: [1, 1, 2, 4, 8][rng.random_range(0..5)] }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn scenario_has_the_documented_size() {
        let scale = Scale::FULL;
        assert_eq!(scale.pools().count(), 200);
        assert_eq!(scale.owed().len(), 1_000);
        assert_eq!(scale.running().iter().map(Job::gpus).sum::<usize>(), (5_000 - PROBE_NODES) * GPUS_PER_NODE);
        assert_eq!(scale.waiting().iter().map(|job| job.nodes).collect::<HashSet<_>>(), (1..=64).collect());
    }

    #[test]
    fn equal_jobs_get_distinct_requests() {
        let unnamed = |number| Job::PROBE.manifest(number).replace(&format!("w{number}"), "");
        assert_eq!((0..10_000).map(unnamed).collect::<HashSet<_>>().len(), 10_000);
    }
}
