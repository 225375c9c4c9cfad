//! Handles an agent's report on an attempt. Agents repeat a report until they hear that it is
//! committed. So every report is acknowledged, even if it changes nothing.

use std::sync::Arc;

use protocol::control::{AttemptReport, AttemptState, Order, Resized, StopCause, StopOrder};
use protocol::ids::{AttemptId, ClusterName, UnixMs, WorkloadKey};
use protocol::incident::NodeIncident;
use protocol::placement::all_members;

use super::context::CommandContext;
use super::end::end_attempt;
use super::{Outcome, Refusal};
use crate::level::Level;
use crate::lifecycle::{LifecycleEvent, Phase};
use crate::requirements::{Requirements, unmet_requirement};
use crate::state::{Cluster, KEPT_ATTEMPTS, TimelineEvent, Workload, WorkloadKind, WorkloadRecord};

/// The grace period of an attempt without a workload, in ms. It is short, because its successor may run already.
const ORPHAN_GRACE_MS: u64 = 10_000;

/// The state's record of an attempt that a cluster reports.
pub(super) enum KnownAttempt {
    /// The live attempt of this workload.
    Live(WorkloadKey),
    /// An attempt that ended there, with its last stored revision.
    Ended(u64),
    /// No attempt of this cluster.
    Unknown,
}

impl CommandContext<'_> {
    pub(super) fn report(&mut self, cluster: &ClusterName, report: &AttemptReport) -> Result<Outcome, Refusal> {
        if !self.state.clusters.contains_key(cluster) {
            return Err(Refusal::NoCluster { cluster: cluster.clone() });
        }
        match self.known_attempt(cluster, report.attempt) {
            KnownAttempt::Live(key) => {
                let revision = self.apply_report(&key, report);
                self.committed(cluster, report.attempt, revision);
                return Ok(Outcome::Done);
            }
            KnownAttempt::Ended(revision) if report.state.is_final() || report.revision <= revision => {}
            KnownAttempt::Unknown if self.handle_unknown(cluster, report, None) => {}
            KnownAttempt::Ended(_) | KnownAttempt::Unknown => {
                if report.state.is_final() {
                    // The agent can delete its record of the attempt.
                    self.committed(cluster, report.attempt, report.revision);
                } else {
                    self.stop_orphan(cluster, report.attempt);
                }
                return Err(Refusal::StrayReport { cluster: cluster.clone(), attempt: report.attempt });
            }
        }
        self.acknowledge(cluster, report);
        Ok(Outcome::Done)
    }

    /// Acknowledges a report. If a later one on a live attempt was applied before, the agent gets
    /// its revision. Then it knows that its records are an older copy, and reports the attempt again.
    pub(super) fn acknowledge(&mut self, cluster: &ClusterName, report: &AttemptReport) {
        let applied = match self.known_attempt(cluster, report.attempt) {
            KnownAttempt::Live(key) => self.state.workload(&key).and_then(|w| w.live_attempt()).map(|a| a.revision),
            KnownAttempt::Ended(_) | KnownAttempt::Unknown => None,
        };
        self.committed(cluster, report.attempt, report.revision.max(applied.unwrap_or_default()));
    }

    pub(super) fn known_attempt(&self, cluster: &ClusterName, id: AttemptId) -> KnownAttempt {
        let there = self.state.by_uid.get(&id.workload).and_then(|key| self.state.find(key));
        let workload = match there {
            Some(WorkloadRecord::InMemory(workload)) => workload,
            // All its attempts have ended. Their last revisions are not in memory any more.
            Some(WorkloadRecord::Archived(..)) => return KnownAttempt::Ended(0),
            None => return KnownAttempt::Unknown,
        };
        match workload.attempts.iter().find(|a| a.number == id.number && a.cluster == *cluster) {
            Some(attempt) if attempt.ended_at.is_some() => KnownAttempt::Ended(attempt.revision),
            Some(_) => KnownAttempt::Live(workload.key.clone()),
            None => KnownAttempt::Unknown,
        }
    }

    /// Applies a report on a live attempt, unless a newer one was applied before. Returns the later
    /// of their revisions.
    pub(super) fn apply_report(&mut self, key: &WorkloadKey, report: &AttemptReport) -> u64 {
        let has_landed = !report.landed.is_empty() && self.state.level >= Level(7);
        if has_landed {
            self.apply_landing(key, report);
        }
        let has_additions = !report.additions.is_empty() && self.state.level >= Level(8);
        if has_additions {
            self.apply_additions(key, report);
        }
        let Some(workload) = self.state.workload(key) else { return report.revision };
        let Some(attempt) = workload.live_attempt() else { return report.revision };
        if report.revision <= attempt.revision {
            return attempt.revision;
        }
        let joined = self.state.clusters.get(&attempt.cluster);
        // The agent lost its records after it sent this report. So the report says nothing about
        // what the agent holds now, and can't end the phase `Unknown`.
        let other_incarnation = joined.is_some_and(|c| c.incarnation != attempt.incarnation);
        if report.state == AttemptState::Succeeded
            && let Some((kind, ms)) = typical_run(workload, self.now)
        {
            Arc::make_mut(&mut self.state.durations).record(kind, ms);
        }
        let level = self.state.level;
        let lacked_object = level >= Level(3) && report.state.is_missing_object() && self.may_try_another_cluster(key);
        let mut incident = None;
        if level >= Level(7) && report.state.is_final() {
            incident = NodeIncident::of(&report.state).map(|(incident, _)| Box::new(incident));
            self.judge_nodes(key, &report.state);
        }
        let object = report.object.as_deref().filter(|_| level >= Level(7));
        let change = |w: &mut Workload, now| {
            let Some(attempt) = w.attempts.last_mut() else { return };
            attempt.revision = report.revision;
            attempt.note_progress(report.progress.as_deref().filter(|_| level >= Level(7)));
            if let Some(object) = object {
                attempt.object = Some(Arc::new(object.clone()));
            }
            let known = attempt.reported.as_ref() == Some(&report.state);
            // A live attempt is always the newest one.
            w.in_doubt &= other_incarnation || report.state.is_final();
            attempt.reported = Some(report.state.clone());
            if let Some(notice) = report.state.notice().filter(|_| level >= Level(7)) {
                attempt.notice = Some(Arc::new(notice.to_owned()));
            }
            if report.state == AttemptState::Running {
                attempt.running_at.get_or_insert(now);
            }
            if report.state.is_final() {
                attempt.lacked_object = lacked_object;
                attempt.incident = incident;
                if let Some(stopping) = attempt.stopping.as_mut().filter(|_| report.state.is_killed()) {
                    stopping.was_killed = true;
                    attempt.reported = Some(AttemptState::Stopped);
                    return end_attempt(w, &AttemptState::Stopped, level, now);
                }
                return end_attempt(w, &report.state, level, now);
            }
            if let Some(resized) = &report.resized {
                apply_resize_report(w, resized, now);
                if known && w.phase == Phase::Running {
                    return;
                }
            }
            let has_details = has_landed || has_additions || report.progress.is_some() || object.is_some();
            if known && has_details && w.phase != Phase::Unknown {
                return;
            }
            let what = TimelineEvent::Reported { attempt: report.attempt.number, state: report.state.clone() };
            match lifecycle_event(&report.state) {
                Some(event) if !(other_incarnation && w.phase == Phase::Unknown) => w.enter(event, what, now),
                _ => w.remember(what, now),
            }
        };
        match report.state.is_final() || report.resized.is_some() || object.is_some() {
            true => self.change(key, change),
            false => self.change_progress(key, change),
        }
        if let Some(object) = object.filter(|_| !other_incarnation) {
            self.take_back_spare(key, object);
        }
        report.revision
    }

    fn apply_additions(&mut self, key: &WorkloadKey, report: &AttemptReport) {
        let further = self.state.workload(key).map(|workload| workload.further_additions(report));
        if let Some(further) = further.filter(|further| !further.is_empty()) {
            self.change(key, |workload, _| workload.enlarge(&further));
        }
    }

    /// Moves the members of a live attempt to the nodes that its agent reports, and drops those that it has returned.
    fn apply_landing(&mut self, key: &WorkloadKey, report: &AttemptReport) {
        let Some(workload) = self.state.workload(key) else { return };
        if let Some(remaining) = workload.remaining_members(report) {
            self.change(key, |workload, now| workload.keep_members(remaining, now));
        } else if let Some(placement) = workload.live_attempt().and_then(|attempt| attempt.landed_placement(report)) {
            self.change(key, |workload, now| workload.land(placement, now));
        }
    }

    /// Returns true if a workload whose cluster lacks an object should go to one that it has not tried. If it
    /// fits in none of those, the planner sends it back, and that second failure counts.
    fn may_try_another_cluster(&self, key: &WorkloadKey) -> bool {
        let Some(workload) = self.state.workload(key) else { return false };
        let (Some((current, earlier)), Ok(framework), Ok(requirements)) = (
            workload.attempts.split_last(),
            workload.spec.framework(),
            Requirements::of_workload(self.state, workload),
        ) else {
            return false;
        };
        let lacked_it = |cluster: &ClusterName| earlier.iter().any(|a| a.lacked_object && a.cluster == *cluster);
        let is_untried = |(name, cluster): (&ClusterName, &Cluster)| {
            *name != current.cluster
                && !lacked_it(name)
                && unmet_requirement(&cluster.info, &requirements, framework).is_none()
        };
        // Older attempts are forgotten, and with them the clusters that were tried.
        let tried = earlier.iter().filter(|attempt| attempt.lacked_object).count();
        tried + 1 < KEPT_ATTEMPTS && !lacked_it(&current.cluster) && self.state.clusters.iter().any(is_untried)
    }

    /// Tells an agent to end an attempt that belongs to no live workload. The state does not keep
    /// this command: the agent reports the attempt until it is gone, and gets a new stop command
    /// each time.
    pub(super) fn stop_orphan(&mut self, cluster: &ClusterName, attempt: AttemptId) {
        if let Some(number) = self.next_number(cluster) {
            let order = Order::Stop(StopOrder { attempt, cause: StopCause::Orphaned, grace_ms: ORPHAN_GRACE_MS });
            self.send(cluster, number, order);
        }
    }
}

/// Returns the kind of a workload that succeeds now, and how long it has run, in ms: others of its kind are likely
/// to run as long. Preempted workloads are ignored: they may have resumed from a checkpoint, so their last attempt
/// says little.
fn typical_run(workload: &Workload, now: UnixMs) -> Option<(WorkloadKind, u64)> {
    let since = workload.live_attempt()?.running_at.filter(|_| workload.attempts.iter().all(|a| !a.is_preempted()))?;
    Some((WorkloadKind::of(workload)?, now.0.saturating_sub(since.0)))
}

/// Applies what an agent reports about a resize.
fn apply_resize_report(workload: &mut Workload, resized: &Resized, now: UnixMs) {
    let Some(attempt) = workload.attempts.last_mut() else { return };
    let missing = attempt.apply_size_report(resized, &workload.spec, now);
    let attempt = attempt.number;
    if !missing.is_empty() {
        let members = all_members(&missing);
        let size = workload.resizable_members();
        workload.remember(TimelineEvent::Missing { attempt, members, size }, now);
    }
}

/// Returns the event that corresponds to a state. `None` if it is final.
pub(super) fn lifecycle_event(state: &AttemptState) -> Option<LifecycleEvent> {
    match state {
        AttemptState::Accepted => Some(LifecycleEvent::Accepted),
        AttemptState::Starting { .. } => Some(LifecycleEvent::Starting),
        AttemptState::Running => Some(LifecycleEvent::Running),
        AttemptState::Succeeded | AttemptState::Failed { .. } | AttemptState::Stopped => None,
    }
}
