//! Cancels a workload, and deletes its record if requested. Once this is acknowledged it is final:
//! the workload ends as `Cancelled`, whatever is reported on its attempt afterwards.
//!
//! If the agent has lost its records since it launched the attempt, it can't end it, because it
//! could not tell when the attempt is gone. The workload stays `Draining` until the attempt is
//! reported (see `join`).

use protocol::control::StopCause;
use protocol::ids::{CommandNumber, WorkloadKey};

use super::context::CommandContext;
use super::edit::invalid;
use super::tasks::all_indexes;
use super::{Command, MAX_REASON};
use super::{Outcome, Refusal};
use crate::lifecycle::{LifecycleEvent, Phase};
use crate::state::outstanding::stop_order;
use crate::state::{Archived, TimelineEvent, WorkloadRecord};

/// The handling of the record after the workload has ended.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum AfterEnd {
    KeepRecord,
    DeleteRecord,
}

impl CommandContext<'_> {
    pub(super) fn cancel(&mut self, key: &WorkloadKey, after_end: AfterEnd) -> Result<Outcome, Refusal> {
        self.check_not_job_index(key)?;
        self.cancel_with(key, after_end, "", false)
    }

    pub(super) fn cancel_by(&mut self, key: &WorkloadKey, user: &str, is_immediate: bool) -> Result<Outcome, Refusal> {
        self.check_not_job_index(key)?;
        self.cancel_with(key, AfterEnd::KeepRecord, user, is_immediate)
    }

    pub(super) fn apply_with_reason(&mut self, reason: &str, command: &Command) -> Result<Outcome, Refusal> {
        self.reason = Some(reason.chars().take(MAX_REASON).collect());
        let outcome = self.apply(command);
        self.reason = None;
        outcome
    }

    fn cancel_event(&self, user: &str) -> TimelineEvent {
        match self.reason.clone() {
            Some(reason) => TimelineEvent::CancelExplained { by: self.user().unwrap_or_else(|| user.into()), reason },
            None => TimelineEvent::CancelRequested,
        }
    }

    /// Rejects a single index of a Job. It could not be rerun, so the Job would go on and could never succeed.
    fn check_not_job_index(&self, key: &WorkloadKey) -> Result<(), Refusal> {
        match self.state.workload(key).and_then(|workload| workload.task.as_ref()).filter(|task| task.is_job_index) {
            Some(task) => {
                let problem =
                    format!("it is index {} of the Job {}: cancel or delete the whole Job", task.index, task.parent);
                Err(invalid("metadata.name", &problem))
            }
            None => Ok(()),
        }
    }

    pub(super) fn cancel_with(
        &mut self,
        key: &WorkloadKey,
        after_end: AfterEnd,
        user: &str,
        is_immediate: bool,
    ) -> Result<Outcome, Refusal> {
        if after_end == AfterEnd::DeleteRecord && self.state.find(key).is_some_and(WorkloadRecord::is_task) {
            self.check_not_task(key)?;
        }
        let workload = match self.state.find(key) {
            Some(WorkloadRecord::InMemory(workload)) => workload,
            Some(WorkloadRecord::Archived(_, &Archived { phase, version, .. })) => {
                let version =
                    if after_end == AfterEnd::DeleteRecord && self.discard(key) { self.index } else { version };
                return Ok(Outcome::Ended { phase, version });
            }
            None => return Err(Refusal::NoWorkload { key: key.clone() }),
        };
        let (phase, version) = (workload.phase, workload.version);
        let cancels = !phase.is_terminal() && !workload.cancel_requested;
        let deletes = after_end == AfterEnd::DeleteRecord && !workload.delete_requested;
        let event = self.cancel_event(user);
        if workload.delegates() && !phase.is_terminal() {
            let is_schedule = workload.runs.is_some();
            self.change(key, |parent, now| {
                parent.delete_requested |= deletes;
                if cancels {
                    parent.cancel_requested = true;
                    parent.phase = Phase::Draining;
                    parent.remember(event, now);
                }
            });
            if is_schedule {
                self.stop_runs(key, user, is_immediate);
            } else {
                self.stop_tasks(key, &all_indexes(), user, is_immediate);
            }
            return Ok(self.settled_outcome(key));
        }
        let hurries = is_immediate && workload.live_attempt().is_some_and(|attempt| !attempt.stops_immediately());
        if !cancels && !deletes && !hurries {
            return Ok(Outcome::Ended { phase, version });
        }
        let stop = if cancels || hurries { self.stop_number(key) } else { None };
        let (level, user) = (self.state.level, &self.user().unwrap_or_else(|| user.to_owned()));
        self.change(key, |w, now| {
            w.delete_requested |= deletes;
            if let (Some(number), Some(attempt)) = (stop, w.attempts.last_mut()) {
                attempt.order_stop((number, StopCause::Cancelled), user, level, now);
                attempt.stopping.iter_mut().for_each(|stopping| stopping.is_immediate |= is_immediate);
            }
            if cancels {
                w.cancel_requested = true;
                w.not_before = None;
                w.enter(LifecycleEvent::Cancel, event, now);
            }
        });
        if stop.is_some() {
            self.send_stop(key);
        }
        let phase = phase_after(phase, cancels);
        Ok(Outcome::Ended { phase, version: self.index })
    }

    /// Returns the answer to a request that cancelled tasks of this parent.
    pub(super) fn settled_outcome(&mut self, key: &WorkloadKey) -> Outcome {
        self.settle_parents();
        let phase = self.state.workload(key).map_or(Phase::Cancelled, |parent| parent.phase);
        Outcome::Ended { phase, version: self.index }
    }

    /// Requests the end of a workload's live attempt. `event` is what happens to the workload.
    /// Returns false if it has no live attempt.
    pub(super) fn request_end(
        &mut self,
        key: &WorkloadKey,
        cause: StopCause,
        event: LifecycleEvent,
        timeline_event: TimelineEvent,
    ) -> bool {
        let Some(number) = self.stop_number(key) else { return false };
        let level = self.state.level;
        let by = match &timeline_event {
            TimelineEvent::Preempted { by, .. } => by.to_string(),
            TimelineEvent::Drained { reason, .. } => reason.clone(),
            TimelineEvent::Held { by } => by.clone(),
            _ => String::new(),
        };
        self.change(key, |w, now| {
            if let Some(attempt) = w.attempts.last_mut() {
                attempt.order_stop((number, cause), &by, level, now);
                if let (Some(stopping), TimelineEvent::Drained { node, .. }) = (&mut attempt.stopping, &timeline_event)
                {
                    stopping.drained_node.clone_from(node);
                }
            }
            w.enter(event, timeline_event, now);
        });
        self.send_stop(key);
        true
    }

    /// Returns a number for the stop command, if there is an attempt to stop.
    pub(super) fn stop_number(&mut self, key: &WorkloadKey) -> Option<CommandNumber> {
        let cluster = self.state.workload(key)?.live_attempt()?.cluster.clone();
        self.next_number(&cluster)
    }

    pub(super) fn send_stop(&mut self, key: &WorkloadKey) {
        let Some(workload) = self.state.workload(key) else { return };
        let Some(attempt) = workload.live_attempt() else { return };
        let cluster = attempt.cluster.clone();
        let known = self.state.clusters.get(&cluster).is_some_and(|c| c.incarnation == attempt.incarnation);
        if let Some((number, order)) = stop_order(workload, attempt).filter(|_| known) {
            self.send(&cluster, number, order);
        }
    }
}

/// Returns the phase after the request. The record itself may be gone by then.
fn phase_after(before: Phase, cancels: bool) -> Phase {
    if cancels { before.after(LifecycleEvent::Cancel).unwrap_or(before) } else { before }
}
