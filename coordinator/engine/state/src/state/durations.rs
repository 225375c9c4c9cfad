//! How long workloads of each kind ran, learnt from those that succeeded. Workloads that an owner
//! runs again and again take about as long as before (Tsafrir, Etsion and Feitelson, "Backfilling
//! Using System-Generated Predictions Rather than User Runtime Estimates", IEEE TPDS 18(6), 2007).
//!
//! Each success is recorded here, and the planner reads it (`queue::estimates`). It is part of the
//! replicated state, so that every leader plans alike.

use std::fmt;

use imbl::OrdMap;
use protocol::ids::Namespace;
use protocol::workload::Framework;
use record::{Fault, Reader, Record, Schema, Writer};

use super::Workload;
use super::codec::shared_map;

/// The number of runs that are kept of each kind, the latest ones.
const KEPT_RUNS: usize = 16;
/// The most kinds that are kept. The one that ran longest ago is dropped first.
const MAX_KINDS: usize = 10_000;

/// A kind of workloads that probably run equally long: they have the same namespace, framework and
/// size.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Record)]
#[n(name = "Kind")]
pub struct WorkloadKind {
    namespace: Namespace,
    framework: Framework,
    gpu_milli: u64,
    /// The size of a gang without GPUs: the binary logarithm of its CPU request in thousandths of a
    /// core, rounded down.
    cpu_steps: u32,
}

impl WorkloadKind {
    /// Returns a workload's kind, or `None` if its specification names no framework.
    pub fn of(workload: &Workload) -> Option<Self> {
        let framework = workload.spec.framework().ok()?;
        let gang = workload.spec.gang();
        let sum = |amount: fn(&protocol::workload::GroupNeed) -> u64| {
            gang.iter().map(|g| amount(g).saturating_mul(u64::from(g.count))).fold(0, u64::saturating_add)
        };
        let gpu_milli = sum(|g| g.each.gpu_milli);
        let cpu_steps = if gpu_milli == 0 { sum(|g| g.each.cpu_milli).checked_ilog2().unwrap_or(0) } else { 0 };
        Some(Self { namespace: workload.key.namespace.clone(), framework, gpu_milli, cpu_steps })
    }
}

impl fmt::Display for WorkloadKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a kind of {} workloads in {}", self.framework, self.namespace)
    }
}

/// The latest runs of one kind.
#[derive(Debug, Clone, Default, PartialEq, Eq, Record)]
struct Runs {
    /// The number of the last run among the runs of all kinds.
    last: u64,
    /// How long each run took, in ms, oldest first.
    ms: Vec<u64>,
}

/// It is stored exactly like a `BTreeMap`, which is omitted if it is empty.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct RunsByKind(OrdMap<WorkloadKind, Runs>);

impl Record for RunsByKind {
    fn write(&self, to: &mut Writer) {
        shared_map::write(&self.0, to);
    }
    fn read(from: &mut Reader<'_>) -> Result<Self, Fault> {
        shared_map::read(from).map(Self)
    }
    fn describe(schema: &mut Schema) -> String {
        shared_map::describe::<WorkloadKind, Runs>(schema)
    }
    fn is_blank(&self) -> bool {
        self.0.is_empty()
    }
    fn blank() -> Option<Self> {
        Some(Self::default())
    }
}

/// How long workloads ran, by kind. Clones share their memory, because runs end while a plan holds a clone.
#[derive(Debug, Clone, Default, PartialEq, Eq, Record)]
#[n(check = Durations::indexed)]
pub struct Durations {
    recorded: u64,
    kinds: RunsByKind,
    /// The kinds by the number of their last run.
    #[n(skip)]
    by_last: OrdMap<u64, WorkloadKind>,
}

impl Durations {
    /// Restores what is not stored.
    fn indexed(mut self) -> Result<Self, &'static str> {
        self.by_last = self.kinds.0.iter().map(|(kind, runs)| (runs.last, kind.clone())).collect();
        Ok(self)
    }

    /// Records how long a successful run of this kind took, in ms.
    pub(crate) fn record(&mut self, kind: WorkloadKind, ms: u64) {
        self.recorded += 1;
        let runs = self.kinds.0.entry(kind.clone()).or_default();
        self.by_last.remove(&runs.last);
        runs.last = self.recorded;
        self.by_last.insert(self.recorded, kind);
        runs.ms.push(ms);
        let extra = runs.ms.len().saturating_sub(KEPT_RUNS);
        runs.ms.drain(..extra);
        if self.kinds.0.len() > MAX_KINDS
            && let Some((last, oldest)) = self.by_last.get_min().cloned()
        {
            self.by_last.remove(&last);
            self.kinds.0.remove(&oldest);
        }
    }

    /// Returns how long the latest runs of a kind took, in ms, oldest first.
    pub fn runs(&self, kind: &WorkloadKind) -> &[u64] {
        self.kinds.0.get(kind).map_or(&[], |runs| &runs.ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kind(gpus: u64) -> WorkloadKind {
        let namespace = Namespace::new("vision").expect("a constant name is valid");
        WorkloadKind { namespace, framework: Framework::Batch, gpu_milli: gpus * 1000, cpu_steps: 0 }
    }

    #[test]
    fn latest_runs_are_kept_per_kind() {
        let mut durations = Durations::default();
        for ms in 0..20 {
            durations.record(kind(1), ms);
        }
        assert_eq!(durations.runs(&kind(1)), (4..20).collect::<Vec<u64>>());
        assert_eq!(durations.runs(&kind(2)), &[] as &[u64]);
    }

    #[test]
    fn least_recently_run_kind_is_evicted() {
        let mut durations = Durations::default();
        for gpus in 0..=MAX_KINDS as u64 {
            durations.record(kind(gpus), 1);
            durations.record(kind(0), 2);
        }
        assert_eq!(durations.kinds.0.len(), MAX_KINDS);
        assert_eq!(durations.by_last.len(), MAX_KINDS);
        assert_eq!((durations.runs(&kind(0)).len(), durations.runs(&kind(1)).len()), (KEPT_RUNS, 0));
    }
}
