//! A workload and its attempts.

use std::collections::BTreeMap;
use std::sync::Arc;

use protocol::api::ClientMetadata;
use protocol::ids::{
    AttemptId, AttemptNumber, ClusterName, LogIndex, PoolName, Uid, UnixMs, WorkloadKey, WorkloadName,
};
use protocol::workload::{Task, WorkloadSpec};
use record::Record;
use serde::Serialize;

use super::attempt::Attempt;
use super::reasons::ReservationHolder;
use super::timeline::{TimelineEntry, TimelineEvent};
use crate::level::Level;
use crate::lifecycle::{LifecycleEvent, Phase};

/// How many attempts of a workload are kept.
pub const KEPT_ATTEMPTS: usize = 16;
/// How many entries of a workload's timeline are kept.
pub const KEPT_TIMELINE_ENTRIES: usize = 64;
/// How many entries an attempt adds to the timeline if all goes well: bound, accepted, running and ended.
const ENTRIES_PER_ATTEMPT: usize = 4;

/// A workload and its attempts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Record)]
#[serde(rename_all = "camelCase")]
pub struct Workload {
    /// Its name.
    pub key: WorkloadKey,
    /// Its id.
    pub uid: Uid,
    /// The submitted specification. That of a task is derived from its parent's.
    #[n(with = super::tasks::specs)]
    pub spec: Arc<WorkloadSpec>,
    /// Its pool: the one that it names, else the one that its owner's rules chose when it was
    /// submitted.
    pub pool: PoolName,
    /// Its number among all workloads, from 0; kept over retries. It decides the queue position
    /// among equals.
    pub order: u64,
    /// When it was submitted.
    pub submitted_at: UnixMs,
    /// By how much its attained service delays it in its pool's queue, in ms.
    pub late_ms: u64,
    /// The service that its ended attempts have attained, in GPU-ms; in core-ms if they had no
    /// GPUs.
    pub served: u64,
    /// Its phase.
    pub phase: Phase,
    /// Its attempts, oldest first. All but the last have ended. At most [`KEPT_ATTEMPTS`] are kept.
    pub attempts: Vec<Attempt>,
    /// How many of its own failures count against its retries.
    pub user_failures: u32,
    /// The end of its backoff: it is not placed before.
    pub not_before: Option<UnixMs>,
    /// Its dependencies that have not succeeded yet, each with the phase in which it ended, if it
    /// has.
    pub awaits: BTreeMap<WorkloadName, Option<Phase>>,
    /// When it ended.
    pub ended_at: Option<UnixMs>,
    /// Whether it was cancelled. That is final.
    pub cancel_requested: bool,
    /// Whether it was deleted: its record goes once it has ended.
    pub delete_requested: bool,
    /// The log entry that created it.
    pub created: LogIndex,
    /// The log entry that last changed it; the API's resourceVersion.
    pub version: LogIndex,
    /// Its history, oldest first. At most [`KEPT_TIMELINE_ENTRIES`] are kept.
    pub timeline: Vec<TimelineEntry>,
    /// Whether it comes from a backup, and it is unknown whether it has run since: then it is not
    /// placed.
    #[serde(skip)]
    #[n(20, default, critical)]
    pub in_doubt: bool,
    /// Its next attempt has a higher number than this, whatever attempts are known.
    #[serde(skip)]
    #[n(21, default)]
    pub skipped: AttemptNumber,
    /// How many of its attempts failed because of the infrastructure.
    #[serde(skip)]
    #[n(22, default, level = 3)]
    pub infrastructure_failures: u32,
    /// The user who submitted it, if sign-in was enabled.
    #[serde(skip)]
    #[n(23, default, level = 4)]
    pub submitter: Option<Arc<crate::access::Submitter>>,
    /// Its labels, and whatever else clients store with it.
    #[serde(skip)]
    #[n(24, default, level = 4)]
    pub metadata: Option<Arc<ClientMetadata>>,
    /// How often its specification was changed.
    #[serde(skip)]
    #[n(25, default, level = 4)]
    pub edits: u32,
    /// The cluster to whose volume claims an attempt before the last may have written.
    #[serde(skip)]
    #[n(30, default, level = 7)]
    pub claim_cluster: Option<ClusterName>,
    /// Its tasks, if it is an array or a Job whose remaining indexes run as tasks.
    #[serde(skip)]
    #[n(70, default, critical, level = 7)]
    pub tasks: Option<Arc<super::Tasks>>,
    /// Set if it is a task of another workload.
    #[serde(skip)]
    #[n(71, default, critical, level = 7)]
    pub task: Option<Arc<Task>>,
    /// The progress of its ended attempts, if it has a manifest.
    #[serde(skip)]
    #[n(72, default, critical, level = 7)]
    pub job: Option<Arc<super::JobHistory>>,
    /// The nodes on which a scheduler refused its members.
    #[serde(skip)]
    #[n(31, default, level = 7)]
    pub refusals: Option<Arc<super::Refusals>>,
    /// Its times for limits and holds.
    #[serde(skip)]
    #[n(85, default, level = 7)]
    pub clock: Option<Box<super::Clock>>,
    /// Its ticks and runs, if it is a schedule.
    #[serde(skip)]
    #[n(90, default, critical, level = 7)]
    pub runs: Option<Arc<super::Runs>>,
    /// Whether it waits because a budget is used up.
    #[serde(skip)]
    #[n(91, default, level = 7)]
    pub is_over_budget: bool,
    /// The resources that a cluster has added to its pods.
    #[serde(skip)]
    #[n(92, default, level = 8)]
    pub additions: Option<Arc<super::Additions>>,
    /// The run time of the attempts whose records were dropped, in ms.
    #[serde(skip)]
    #[n(93, default, level = 8)]
    pub dropped_runs_ms: u64,
    /// The result of [`State::blocker`](super::State::blocker). Its dependents take it from here, without a search.
    #[serde(skip)]
    #[n(94, default, level = 8)]
    pub blocked_by: Option<Box<protocol::api::FailedDependency>>,
    /// For a task that was rerun with changes or by another user, the number of its variant in the array.
    #[serde(skip)]
    #[n(95, default, critical, level = 8)]
    pub variant: Option<u32>,
}

impl Workload {
    /// Creates a queued workload.
    pub(crate) fn new(
        key: WorkloadKey,
        uid: Uid,
        spec: Arc<WorkloadSpec>,
        pool: PoolName,
        created: LogIndex,
        now: UnixMs,
    ) -> Self {
        let mut workload = Self {
            key,
            uid,
            spec,
            pool,
            order: 0,
            submitted_at: now,
            late_ms: 0,
            served: 0,
            phase: Phase::Queued,
            attempts: vec![],
            user_failures: 0,
            not_before: None,
            awaits: BTreeMap::new(),
            ended_at: None,
            cancel_requested: false,
            delete_requested: false,
            created,
            version: created,
            timeline: vec![],
            in_doubt: false,
            skipped: AttemptNumber(0),
            infrastructure_failures: 0,
            submitter: None,
            metadata: None,
            edits: 0,
            claim_cluster: None,
            refusals: None,
            additions: None,
            dropped_runs_ms: 0,
            blocked_by: None,
            variant: None,
            tasks: None,
            task: None,
            job: None,
            clock: None,
            runs: None,
            is_over_budget: false,
        };
        workload.remember(TimelineEvent::Submitted, now);
        workload
    }

    /// Identifies it as the holder of a reservation.
    pub fn as_holder(&self) -> ReservationHolder {
        ReservationHolder { workload: self.key.clone(), uid: self.uid }
    }

    /// Returns the size that counts against the storage limits.
    pub(crate) fn stored_bytes(&self) -> u64 {
        match &self.task {
            Some(task) if task.is_job_index => super::TASK_BYTES,
            // An array counts all its tasks from the start.
            Some(_) => 0,
            None => {
                let variants = self.tasks.as_ref().map_or(0, |tasks| tasks.variant_bytes());
                super::stored_size(&self.spec) + self.metadata.as_deref().map_or(0, ClientMetadata::bytes) + variants
            }
        }
    }

    /// Returns the attempt that may be alive.
    pub fn live_attempt(&self) -> Option<&Attempt> {
        self.attempts.last().filter(|a| a.ended_at.is_none())
    }

    /// Returns when it last entered the queue: at its submission, or at the end of an attempt.
    pub fn queued_since(&self) -> UnixMs {
        self.attempts.iter().rev().find_map(|attempt| attempt.ended_at).unwrap_or(self.submitted_at)
    }

    /// Returns the id of one of its attempts.
    pub fn attempt_id(&self, number: AttemptNumber) -> AttemptId {
        AttemptId { workload: self.uid, number }
    }

    /// Returns why it is not retried although it has retries left, if that is so.
    pub fn given_up(&self) -> Option<&TimelineEvent> {
        let last = &self.timeline.last()?.what;
        matches!(last, TimelineEvent::GivenUp { .. }).then_some(last)
    }

    /// Returns the event with a user's reason for cancelling it.
    pub fn cancel_reason(&self) -> Option<&TimelineEvent> {
        let events = self.timeline.iter().filter(|_| self.cancel_requested).map(|entry| &entry.what);
        let mut latest = events.rev().take_while(|event| **event != TimelineEvent::CancelRequested);
        latest.find(|event| matches!(event, TimelineEvent::CancelExplained { .. }))
    }

    /// Returns why it failed, if its last attempt was ended for being idle.
    pub fn failed_idle(&self) -> Option<&TimelineEvent> {
        self.attempts.last().filter(|a| a.is_idle() && self.phase == Phase::Failed)?;
        self.timeline.iter().rev().map(|entry| &entry.what).find(|what| matches!(what, TimelineEvent::Idle { .. }))
    }

    /// Returns the number that its next attempt must have.
    pub fn next_attempt(&self) -> AttemptNumber {
        AttemptNumber(self.attempts.last().map_or(0, |a| a.number.0).max(self.skipped.0) + 1)
    }

    /// Returns true if a client has to release its record before that can be deleted.
    pub fn has_finalizers(&self) -> bool {
        self.task.is_none() && self.metadata.as_ref().is_some_and(|metadata| !metadata.finalizers.is_empty())
    }

    /// Returns true if its record is never archived, because others or a finalizer depend on it.
    pub(crate) fn stays_in_memory(&self) -> bool {
        self.delegates() || self.has_finalizers()
    }

    /// Returns when its record expires.
    pub fn expires_at(&self) -> Option<UnixMs> {
        if self.delete_requested {
            // A parent outlasts its deletion while the records of its tasks are deleted in batches.
            return self.ended_at.filter(|_| !self.has_finalizers());
        }
        let ttl = self.spec.ttl_after_finished?;
        self.ended_at.map(|at| UnixMs(at.0.saturating_add(ttl.0)))
    }

    /// Adds an attempt. The oldest ones make room.
    pub(crate) fn begin(&mut self, attempt: Attempt, level: Level) {
        self.not_before = None;
        self.claim_cluster = self.wrote_in().cloned();
        // Most workloads have one attempt, and a vector would make room for four.
        self.attempts.reserve_exact(1);
        self.attempts.push(attempt);
        self.timeline.reserve_exact(ENTRIES_PER_ATTEMPT);
        let extra = self.attempts.len().saturating_sub(KEPT_ATTEMPTS);
        self.clock_attempt(extra);
        if level >= Level(8) {
            self.keep_run_times(extra);
        }
        self.attempts.drain(..extra);
    }

    /// Enters the phase that follows an event, and remembers what happened. The first entry of the
    /// timeline is always kept; the others make room for newer ones.
    pub(crate) fn enter(&mut self, event: LifecycleEvent, what: TimelineEvent, now: UnixMs) {
        self.phase = self.phase.after(event).unwrap_or(self.phase);
        if self.phase.is_terminal() {
            self.in_doubt = false;
            self.ended_at.get_or_insert(now);
        }
        self.remember(what, now);
    }

    /// Remembers what happened.
    pub(crate) fn remember(&mut self, what: TimelineEvent, now: UnixMs) {
        if self.timeline.len() >= KEPT_TIMELINE_ENTRIES {
            self.timeline.remove(1);
        }
        self.timeline.reserve_exact(1);
        self.timeline.push(TimelineEntry { at: now, phase: self.phase, what });
    }
}
