//! Replaces the specification of a schedule. Its existing runs keep theirs.

use std::sync::Arc;

use protocol::api::ClientMetadata;
use protocol::ids::{LogIndex, Uid, WorkloadKey};
use protocol::workload::WorkloadSpec;
use record::Record;

use super::context::CommandContext;
use super::edit::invalid;
use super::submit::SentContents;
use super::{Outcome, Refusal};
use crate::lifecycle::Phase;
use crate::state::TimelineEvent;
use crate::state::pools::PoolError;

/// A change of a schedule.
#[derive(Debug, Clone, PartialEq, Eq, Record)]
pub struct Reschedule {
    /// The schedule.
    pub key: WorkloadKey,
    /// Its UID.
    pub uid: Uid,
    /// The version on which the change is based. It must still be the latest.
    pub version: LogIndex,
    /// Its new specification.
    pub spec: Arc<WorkloadSpec>,
    /// Its new metadata.
    pub metadata: Arc<ClientMetadata>,
}

impl CommandContext<'_> {
    pub(super) fn reschedule(&mut self, change: &Reschedule) -> Result<Outcome, Refusal> {
        let Reschedule { key, uid, version, spec, metadata } = change;
        let before = self.state.workloads.get(key).filter(|workload| workload.uid == *uid).cloned();
        let before = before.ok_or_else(|| Refusal::NoWorkload { key: key.clone() })?;
        if before.version != *version {
            return Err(PoolError::Changed { expected: version.0, now: before.version.0 }.into());
        }
        let Some((old, new)) = before.spec.schedule.as_ref().zip(spec.schedule.as_ref()) else {
            return Err(invalid("spec.schedule", "it can't be added or removed: submit a new workload"));
        };
        if before.phase != Phase::Queued {
            return Err(invalid("spec", "it can't be changed, because the schedule was cancelled: submit a new one"));
        }
        let pool = self.check_spec(key, spec)?;
        let mut spec = spec.clone();
        self.take_contents(key, &mut spec, &SentContents::new())?;
        // Later runs are those of the user who has decided what they do.
        let submitter = self.submitter(key, *uid, &spec)?;
        let has_new_times = (&old.cron, &old.time_zone) != (&new.cron, &new.time_zone);
        let changes_hold = spec.hold != before.spec.hold;
        let by = self.user().unwrap_or_default();
        self.change(key, |schedule, now| {
            schedule.spec = spec;
            schedule.pool = pool;
            schedule.submitter = submitter;
            schedule.metadata = Some(metadata.clone());
            schedule.edits = schedule.edits.saturating_add(1);
            schedule.remember(TimelineEvent::Rescheduled { by }, now);
        });
        self.state.recount(&before);
        if has_new_times {
            self.change_runs(key, |runs, now| runs.start_from(now));
        }
        if changes_hold {
            self.hold_changed(key);
        }
        Ok(Outcome::Set { version: self.index })
    }
}
