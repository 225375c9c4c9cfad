//! Restores from a backup. The system continued after the backup was made, and only agents may know
//! what has happened since: they report it when they join (`commands::join`). Until it is known how
//! far a workload got, it is in doubt and is not placed. docs/design/restore.md covers every case.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use protocol::api::{InDoubtWorkload, RestoreStatus, UnknownAttempt};
use protocol::control::AttemptReport;
use protocol::ids::{AttemptId, AttemptNumber, ClusterName, CommandNumber, LogIndex, Uid, UnixMs};
use record::Record;

use super::planner_memory::PlannerMemory;
use super::{State, TaskRun, TimelineEvent, Workload};
use crate::lifecycle::LifecycleEvent;
use crate::state::reasons::WaitCause;

/// How far the log index jumps at a restore. Objects have log indices as their versions, and those
/// that were used after the backup must not occur again.
pub const SKIPPED_ENTRIES: u64 = 1_000_000_000;
/// How many attempt numbers are skipped when a user resumes a workload: they may belong to attempts
/// that ended and that nobody remembers.
const SKIPPED_ATTEMPTS: u32 = 1_000;

/// The last restore, and what agents have reported since.
#[derive(Debug, Clone, PartialEq, Eq, Record)]
pub struct Restored {
    /// The time up to which the backup is complete.
    pub as_of: UnixMs,
    /// The log index of its last command.
    pub index: LogIndex,
    /// Clusters whose agents have joined since.
    pub heard: BTreeSet<ClusterName>,
    /// Attempts of workloads that are not in the backup, as their agents reported them. They are
    /// not stopped.
    pub strays: BTreeMap<AttemptId, Stray>,
}

impl State {
    /// Returns true if the state was restored and the agent of this cluster has not joined since.
    pub fn is_restored_without(&self, cluster: &ClusterName) -> bool {
        self.restored.as_ref().is_some_and(|restored| !restored.heard.contains(cluster))
    }

    /// Returns the highest number of a command for a cluster, also if it was removed.
    pub fn last_command(&self, cluster: &ClusterName) -> CommandNumber {
        let joined = self.clusters.get(cluster).map(|c| c.last_command);
        joined.max(self.removed.get(cluster).map(|removal| removal.last_command)).unwrap_or_default()
    }
}

/// An attempt of a workload that is not in the backup.
#[derive(Debug, Clone, PartialEq, Eq, Record)]
pub struct Stray {
    /// Its cluster.
    pub cluster: ClusterName,
    /// The latest report of its agent.
    pub report: AttemptReport,
}

impl State {
    /// Turns the state of a backup into one that can continue. Each replica does this by itself, so
    /// equal backups must give equal states.
    ///
    /// # Errors
    /// The state contradicts itself.
    pub fn restored(mut self) -> Result<Self, String> {
        let (as_of, index) = (self.now, self.applied);
        self.applied = LogIndex(index.0.saturating_add(SKIPPED_ENTRIES));
        for cluster in self.clusters.values_mut() {
            cluster.lost_since.get_or_insert(as_of);
            // That drain may be over, and what runs there now may have started later.
            let of_nodes = Arc::make_mut(&mut cluster.node_cordons).values_mut().map(|entry| &mut entry.cordon);
            for cordon in cluster.cordon.iter_mut().chain(of_nodes) {
                cordon.drain = None;
            }
            cluster.version = self.applied;
        }
        let unfinished = self.workloads().filter(|workload| !workload.phase.is_terminal());
        for key in unfinished.map(|workload| workload.key.clone()).collect::<Vec<_>>() {
            let Some(workload) = self.workloads.get_mut(&key).map(Arc::make_mut) else { continue };
            // A schedule goes on by itself, from the time of the restore.
            match workload.runs.as_mut().map(Arc::make_mut) {
                Some(runs) => (runs.is_restored, runs.pending) = (true, None),
                None => workload.in_doubt = true,
            }
            workload.version = self.applied;
            match workload.live_attempt() {
                Some(_) => workload.enter(LifecycleEvent::Lost, TimelineEvent::Restored, as_of),
                None => workload.remember(TimelineEvent::Restored, as_of),
            }
        }
        self.accounts.interrupt(&self.pools, as_of);
        // The planner's memory is of no use so long after it was written.
        self.memory = PlannerMemory::default();
        self.restored = Some(Restored { as_of, index, heard: BTreeSet::new(), strays: BTreeMap::new() });
        self.by_uid.clear();
        self.indexed().map_err(|error| error.to_string())
    }

    /// Returns the clusters of the backup whose agents have not joined since. There are none in a
    /// state that was never restored.
    pub fn unheard(&self) -> impl Iterator<Item = &ClusterName> {
        let restored = self.restored.as_ref();
        self.clusters.keys().filter(move |name| restored.is_some_and(|restored| !restored.heard.contains(*name)))
    }

    /// Returns the first version after the last restore, or 0. A client may know changes before it that were lost.
    pub fn first_version(&self) -> LogIndex {
        LogIndex(self.restored.as_ref().map_or(0, |restored| restored.index.0.saturating_add(SKIPPED_ENTRIES)))
    }

    /// Returns what is still unknown after the last restore, or `None` if there was none.
    pub fn restore_status(&self) -> Option<RestoreStatus> {
        let Restored { as_of, index, strays, .. } = self.restored.as_ref()?;
        let in_doubt = self.workloads().filter(|workload| workload.in_doubt).map(|workload| InDoubtWorkload {
            workload: workload.key.clone(),
            uid: workload.uid,
            phase: workload.phase,
            cluster: workload.live_attempt().map(|attempt| attempt.cluster.clone()),
        });
        let unknown = strays.iter().map(|(id, stray)| UnknownAttempt {
            uid: id.workload,
            attempt: id.number,
            cluster: stray.cluster.clone(),
            state: stray.report.state.clone(),
        });
        Some(RestoreStatus {
            as_of: *as_of,
            index: *index,
            unheard: self.unheard().cloned().collect(),
            in_doubt: in_doubt.collect(),
            unknown: unknown.collect(),
        })
    }

    /// Returns the attempts in a cluster that are left alone because their workloads are not in the
    /// backup.
    pub fn strays_in<'a>(&'a self, cluster: &'a ClusterName) -> impl Iterator<Item = AttemptId> + 'a {
        let strays = self.restored.iter().flat_map(|restored| &restored.strays);
        strays.filter(move |(_, stray)| stray.cluster == *cluster).map(|(id, _)| *id)
    }

    /// Returns those attempts without a workload that belong to tasks of this parent, with their indexes.
    pub(crate) fn stray_tasks(&self, parent: Uid) -> impl Iterator<Item = (AttemptId, u32)> {
        let strays = self.restored.iter().flat_map(|restored| restored.strays.keys());
        strays.filter_map(move |id| Some((*id, TaskRun::of(id.workload, parent)?.index)))
    }

    /// Returns the cause for which workloads in doubt wait.
    pub fn in_doubt_cause(&self) -> WaitCause {
        let as_of = self.restored.as_ref().map_or(self.now, |restored| restored.as_of);
        WaitCause::InDoubt { as_of, unheard: self.unheard().cloned().collect() }
    }
}

impl Workload {
    /// Lets it continue after a restore, because a user decided so.
    pub(crate) fn resume(&mut self, now: UnixMs) {
        self.in_doubt = false;
        self.not_before = None;
        let last = self.attempts.last().map_or(0, |attempt| attempt.number.0);
        self.skipped = AttemptNumber(last.saturating_add(SKIPPED_ATTEMPTS));
        self.remember(TimelineEvent::Resumed, now);
    }
}
