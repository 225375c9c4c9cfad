//! The workloads that users submit, and how their programs run.

use engine::commands::Command;
use protocol::ids::{AttemptId, GroupName, Namespace, Uid, WorkloadKey, WorkloadName};
use protocol::resources::{Cpu, Gpus, Memory, Span};
use protocol::workload::{BatchSpec, GroupSpec, RetrySpec, Spread, WorkloadSpec};
use serde_json::Value;

use super::faults::Schedule;
use super::kubelets::Fate;
use crate::simulation::random::Random;

const SECOND: u64 = 1_000_000;
/// The retries after failures of the program.
const RETRIES: u32 = 2;

/// A workload.
pub(super) struct Workload {
    pub uid: Uid,
    pub key: WorkloadKey,
    spec: WorkloadSpec,
    pub submitted_us: u64,
    /// When it is cancelled, if it is.
    pub cancelled_us: Option<u64>,
    pub members: u32,
    runs_us: u64,
    /// The number of first attempts whose program fails.
    pub failures: u32,
}

impl Workload {
    /// Draws a workload that is submitted before the last fault. The federations of a seed have
    /// different numbers.
    pub fn new(number: u64, schedule: &Schedule, random: &mut Random) -> Self {
        let group = |name: &str, count: u32, gpus: u64| GroupSpec {
            name: GroupName::new(name).expect("it is a name"),
            count: Some(count),
            min: None,
            max: None,
            cpu: Cpu(1_000),
            memory: Memory(1_024),
            gpus: Gpus(gpus * 1_000),
            gpu: vec![],
        };
        let first = random.between(1, 2) as u32;
        let mut groups = vec![group("workers", first, random.below(2))];
        if random.chance(200) {
            groups.push(group("data", 1, 0));
        }
        if schedule.scales_from_zero {
            groups = vec![group("workers", first + 1, 4)];
        }
        let members = groups.iter().map(GroupSpec::least).sum();
        let batch = BatchSpec { command: vec!["train".into()], image: Some("image".into()), groups, launcher: None };
        let retries = RetrySpec { limit: RETRIES, backoff: Span(random.between(100, 1_000)) };
        let mut spec = WorkloadSpec { batch: Some(batch), retries, ..WorkloadSpec::default() };
        if schedule.has_only_lost_peers {
            spec.placement.spread = Spread::Nodes;
        }
        let submitted_us = random.between(SECOND / 2, schedule.calm_us);
        Self {
            uid: Uid(u128::from(number)),
            key: WorkloadKey {
                namespace: Namespace::new("team").expect("it is a name"),
                name: WorkloadName::new(format!("job-{number}")).expect("it is a name"),
            },
            spec,
            submitted_us,
            cancelled_us: random.chance(150).then(|| submitted_us + random.between(SECOND, 8 * SECOND)),
            members,
            runs_us: random.between(SECOND / 2, schedule.longest_us),
            failures: if random.chance(350) { random.between(1, u64::from(RETRIES)) as u32 } else { 0 },
        }
    }

    pub fn submission(&self) -> Command {
        Command::Submit { key: self.key.clone(), uid: self.uid, spec: self.spec.clone().into() }
    }

    /// Returns how the program runs in this pod. If an attempt fails, its first member does, and the
    /// others wait for that one.
    pub fn fate(&self, attempt: AttemptId, pod: &Value) -> Fate {
        let is_first = pod["metadata"]["annotations"]["batch.kubernetes.io/job-completion-index"] == "0";
        match (attempt.number.0 <= self.failures, is_first) {
            (false, _) => Fate { runs_us: self.runs_us, exit_code: 0 },
            (true, true) => Fate { runs_us: self.runs_us, exit_code: 1 },
            (true, false) => Fate { runs_us: 100 * SECOND, exit_code: 0 },
        }
    }
}
