//! Lets a cluster join or return, with all the attempts that its agent holds. The agent's reports
//! settle every live attempt there:
//!
//! | the agent | the attempt |
//! |---|---|
//! | reports it | has the reported state; an agent that lost its records adopts it |
//! | does not report it, has its records, and made its launch durable | is gone: an infrastructure failure |
//! | does not report it, has its records, but did not get its launch | never began; the launch is sent again |
//! | does not report it, and has lost its records | may still run: it is `Unknown`, and is never replaced |
//! | does not report it any more, and never got its launch by its records | the same: these are an older copy |
//!
//! An attempt of the last kind stays `Unknown` until the agent reports it after all, or a user
//! declares it gone (see `forget`). Cancelling it makes its workload `Draining`, but does not end
//! it either: an agent that never knew an attempt would report it as gone.
//!
//! The first join after a restore also reports attempts that the state does not know (`found`). An
//! attempt in doubt is gone if the agent has its records and does not report it. Its launch is not
//! sent again, because another attempt may have followed it.

use std::collections::BTreeSet;

use protocol::control::{AttemptReport, AttemptState, ClusterInfo};
use protocol::errors::FailureClass;
use protocol::ids::{AttemptId, ClusterName, CommandNumber, Incarnation, WorkloadKey};

use super::context::CommandContext;
use super::cordon::removed_cluster;
use super::end::end_attempt;
use super::report::{KnownAttempt, lifecycle_event};
use super::{Outcome, Refusal};
use crate::level::Level;
use crate::lifecycle::{LifecycleEvent, Phase};
use crate::state::{Attempt, Cluster, TimelineEvent, Workload};

/// The incarnation of attempts that an agent no longer knows after its records were restored.
const NO_INCARNATION: Incarnation = Incarnation(0);

impl CommandContext<'_> {
    pub(super) fn join(
        &mut self,
        info: &ClusterInfo,
        incarnation: Incarnation,
        last_command: CommandNumber,
        attempts: &[AttemptReport],
    ) -> Result<Outcome, Refusal> {
        let cluster = &info.name;
        if self.state.removed.get(cluster).is_some_and(|removal| !removal.readmitted) {
            return Err(removed_cluster(self.state, cluster));
        }
        self.admit(info, incarnation, last_command);
        let orphans = self.apply_reports(cluster, incarnation, attempts);
        self.note_join_since_restore(cluster, attempts);
        let reported: BTreeSet<AttemptId> = attempts.iter().map(|r| r.attempt).collect();
        self.disown_if_records_are_old(cluster, &reported, last_command);
        for key in self.live_keys(cluster) {
            self.handle_unreported(&key, &reported, incarnation, last_command);
        }
        for key in self.live_keys(cluster) {
            self.restore_phase(&key, incarnation);
        }
        for (number, order) in self.state.outstanding(cluster) {
            self.send(cluster, number, order);
        }
        for attempt in orphans {
            self.stop_orphan(cluster, attempt);
        }
        Ok(Outcome::Done)
    }

    fn admit(&mut self, info: &ClusterInfo, incarnation: Incarnation, last_command: CommandNumber) {
        let now = self.now;
        if self.state.clusters.contains_key(&info.name) && self.state.is_restored_without(&info.name) {
            self.state.accounts.extend_loss(now);
        }
        let before = self.state.removed.remove(&info.name).map(|removal| removal.last_command);
        let joined = self.state.clusters.entry(info.name.clone()).or_insert_with(|| Cluster {
            info: info.clone(),
            incarnation,
            last_command,
            lost_since: None,
            cordon: None,
            joined_at: now,
            version: self.index,
            suspects: Default::default(),
            node_cordons: Default::default(),
        });
        let has_new_prices = joined.info.prices != info.prices;
        joined.info = info.clone();
        joined.incarnation = incarnation;
        // A number that the agent has seen is never used again.
        joined.last_command = joined.last_command.max(last_command).max(before.unwrap_or_default());
        joined.lost_since = None;
        self.cluster_changed(&info.name);
        if has_new_prices {
            self.state.account_for_cluster(&info.name);
        }
    }

    /// Applies the agent's reports. Returns the attempts that belong to no live workload.
    fn apply_reports(
        &mut self,
        cluster: &ClusterName,
        incarnation: Incarnation,
        attempts: &[AttemptReport],
    ) -> Vec<AttemptId> {
        let mut orphans = vec![];
        let mut unused = self.is_first_join_since_restore(cluster).then(|| self.unused_numbers(cluster));
        for report in attempts {
            match self.known_attempt(cluster, report.attempt) {
                KnownAttempt::Live(key) => {
                    if unused.is_some() {
                        self.discard_old_size(&key, report);
                    }
                    self.adopt(&key, incarnation, unused.is_some());
                    self.apply_report(&key, report);
                }
                _ if self.handle_unknown(cluster, report, unused.as_mut()) => {}
                _ if !report.state.is_final() => {
                    orphans.push(report.attempt);
                    continue;
                }
                _ => {}
            }
            self.acknowledge(cluster, report);
        }
        orphans
    }

    /// Lets an agent adopt a running attempt that it did not know, because it had lost its records.
    /// Its revisions start again from zero, and a pending stop gets a number that the agent can't
    /// have seen. The same happens at the first join after a restore, because the numbers in the
    /// state are old then.
    fn adopt(&mut self, key: &WorkloadKey, incarnation: Incarnation, is_restored: bool) {
        let Some(attempt) = self.state.workload(key).and_then(|w| w.live_attempt()) else { return };
        if attempt.incarnation == incarnation && !is_restored {
            return;
        }
        let cluster = attempt.cluster.clone();
        let resized = attempt.resize.is_some();
        let stop = attempt.stop.and_then(|(_, cause)| Some((self.next_number(&cluster)?, cause)));
        let resize = if resized { self.next_number(&cluster) } else { None };
        self.change(key, |w, _| {
            if let Some(attempt) = w.attempts.last_mut() {
                attempt.incarnation = incarnation;
                attempt.revision = 0;
                attempt.stop = stop;
                if let (Some(number), Some(known)) = (resize, &mut attempt.resize) {
                    (known.number, known.settled) = (number, false);
                }
            }
        });
    }

    /// Handles an agent whose records were restored from an older copy, as with the backup of an
    /// API server. It did not get launches, by its records, of which it has reported attempts
    /// before. Like an agent that lost its records, it can't know whether these still run.
    fn disown_if_records_are_old(
        &mut self,
        cluster: &ClusterName,
        reported: &BTreeSet<AttemptId>,
        last_command: CommandNumber,
    ) {
        if self.state.level < Level(2) {
            return;
        }
        let missing = |(workload, attempt): &(&Workload, &Attempt)| {
            attempt.launch > last_command && !reported.contains(&workload.attempt_id(attempt.number))
        };
        let later: Vec<_> = self.state.live_in(cluster).filter(missing).collect();
        if later.iter().all(|(_, attempt)| attempt.revision == 0) {
            return;
        }
        let keys: Vec<_> = later.into_iter().map(|(workload, _)| workload.key.clone()).collect();
        for key in keys {
            self.change(&key, |w, _| {
                if let Some(attempt) = w.attempts.last_mut() {
                    attempt.incarnation = NO_INCARNATION;
                }
            });
        }
    }

    fn handle_unreported(
        &mut self,
        key: &WorkloadKey,
        reported: &BTreeSet<AttemptId>,
        incarnation: Incarnation,
        last_command: CommandNumber,
    ) {
        let Some(workload) = self.state.workload(key) else { return };
        let Some(attempt) = workload.live_attempt() else { return };
        if reported.contains(&workload.attempt_id(attempt.number)) {
            return;
        }
        if attempt.incarnation != incarnation {
            let what = TimelineEvent::ClusterReplaced { cluster: attempt.cluster.clone() };
            let is_noted = workload.timeline.last().is_some_and(|m| m.what == what);
            if !is_noted {
                self.change(key, |w, now| w.enter(LifecycleEvent::Lost, what, now));
            }
        } else if workload.in_doubt {
            self.change(key, |w, now| w.end_unobserved("its agent does not hold it any more", now));
        } else if attempt.launch <= last_command {
            let gone = AttemptState::Failed {
                class: FailureClass::Infrastructure,
                message: "the agent has no record of it".into(),
                exit_code: None,
            };
            let level = self.state.level;
            self.change(key, |w, now| {
                if let Some(attempt) = w.attempts.last_mut() {
                    attempt.reported = Some(gone.clone());
                }
                end_attempt(w, &gone, level, now);
            });
        }
    }

    /// Restores the last reported phase of a workload that was `Unknown` only because its cluster
    /// was lost.
    fn restore_phase(&mut self, key: &WorkloadKey, incarnation: Incarnation) {
        let Some(workload) = self.state.workload(key) else { return };
        let Some(attempt) = workload.live_attempt() else { return };
        if workload.phase != Phase::Unknown || attempt.incarnation != incarnation {
            return;
        }
        let event = attempt.reported.as_ref().and_then(lifecycle_event).unwrap_or(LifecycleEvent::Returned);
        let what = TimelineEvent::ClusterReturned { cluster: attempt.cluster.clone() };
        self.change(key, |w, now| w.enter(event, what, now));
    }

    pub(super) fn live_keys(&self, cluster: &ClusterName) -> Vec<WorkloadKey> {
        self.state.live_in(cluster).map(|(w, _)| w.key.clone()).collect()
    }
}
