//! Changes the metadata of a workload, and the fields of its specification that decide when and where it
//! runs. A binding that was planned before is checked against the new ones.

use std::collections::BTreeSet;
use std::sync::Arc;

use protocol::api::ClientMetadata;
use protocol::ids::{LogIndex, PoolName, Uid, WorkloadKey};
use protocol::pool::PoolPath;
use protocol::resources::Span;
use protocol::workload::{PlacementSpec, RetrySpec, SpecError, WorkloadSpec};
use record::Record;

use super::context::CommandContext;
use super::hold::check_release;
use super::submit::check_companion;
use super::{Outcome, Refusal};
use crate::state::pools::PoolError;
use crate::state::{Attempt, Workload, WorkloadRecord};

/// A change of a workload.
#[derive(Debug, Clone, PartialEq, Eq, Record)]
pub struct Edit {
    /// The workload.
    pub key: WorkloadKey,
    /// Its UID.
    pub uid: Uid,
    /// The version on which the change is based. It must still be the latest.
    pub version: LogIndex,
    /// Its new fields; `None` if they stay.
    pub fields: Option<EditableFields>,
    /// Its new metadata.
    pub metadata: Arc<ClientMetadata>,
}

/// The fields of a specification that can be changed.
#[derive(Debug, Clone, PartialEq, Eq, Record)]
pub struct EditableFields {
    /// The pool, which only a queued workload can change.
    pub pool: Option<PoolPath>,
    /// The priority.
    pub priority: i32,
    /// The placement. A live attempt stays where it is.
    pub placement: PlacementSpec,
    /// The policy for retries.
    pub retries: RetrySpec,
    /// The grace period. That of a live attempt can only be shortened.
    pub grace_period: Option<Span>,
    /// The time limit. The time that it has run so far counts.
    #[n(5, default, level = 7)]
    pub time_limit: Option<Span>,
    /// Whether it is on hold.
    #[n(6, default, level = 7)]
    pub hold: bool,
}

impl EditableFields {
    /// The names of these fields in the API.
    pub const NAMES: [&str; 7] = ["gracePeriod", "hold", "placement", "pool", "priority", "retries", "timeLimit"];

    /// Copies the fields of a specification.
    pub fn of(spec: &WorkloadSpec) -> Self {
        Self {
            pool: spec.pool.clone(),
            priority: spec.priority,
            placement: spec.placement.clone(),
            retries: spec.retries.clone(),
            grace_period: spec.grace_period,
            time_limit: spec.time_limit,
            hold: spec.hold,
        }
    }

    pub(super) fn applied_to(&self, spec: &WorkloadSpec) -> WorkloadSpec {
        let Self { pool, priority, placement, retries, grace_period, time_limit, hold } = self.clone();
        WorkloadSpec { pool, priority, placement, retries, grace_period, time_limit, hold, ..spec.clone() }
    }
}

impl CommandContext<'_> {
    pub(super) fn edit(&mut self, edit: &Edit) -> Result<Outcome, Refusal> {
        let Edit { key, uid, version, fields, metadata } = edit;
        let record = self.state.find(key).ok_or_else(|| Refusal::NoWorkload { key: key.clone() })?;
        if record.uid() != *uid {
            return Err(Refusal::OtherUid { key: key.clone(), uid: record.uid() });
        }
        self.check_not_task(key)?;
        if !self
            .state
            .workload(key)
            .map_or(record.version() == *version, |workload| workload.is_unedited_since(*version))
        {
            return Err(PoolError::Changed { expected: version.0, now: record.version().0 }.into());
        }
        if fields.is_some() && !self.state.workload(key).is_some_and(Workload::may_run_again) {
            return Err(invalid("spec", "it can't be changed, because the workload has ended: submit a new one"));
        }
        check_finalizers(record, metadata)?;
        let WorkloadRecord::InMemory(before) = record else {
            self.state.relabel_archived(key, metadata, self.index);
            self.workload_changed(key);
            return Ok(Outcome::Set { version: self.index });
        };
        let before = before.clone();
        let spec = fields.as_ref().map(|fields| fields.applied_to(&before.spec));
        let changes = spec.map(|spec| self.check_change(&before, &spec).map(|pool| (spec, pool))).transpose()?;
        let is_released = before.delete_requested && before.has_finalizers() && metadata.finalizers.is_empty();
        self.change(key, |workload, _| {
            workload.metadata = Some(metadata.clone());
            // It is deleted below, once its new size is counted.
            workload.delete_requested &= !is_released;
            if let Some((spec, pool)) = changes {
                (workload.spec, workload.pool) = (Arc::new(spec), pool);
                workload.edits = workload.edits.saturating_add(1);
            }
        });
        self.state.recount(&before);
        if is_released {
            self.change(key, |workload, _| workload.delete_requested = true);
        }
        if fields.as_ref().is_some_and(|fields| fields.hold != before.spec.hold) {
            self.hold_changed(key);
        }
        Ok(Outcome::Set { version: self.index })
    }

    /// Checks the new specification of a workload that may still run, and returns its pool.
    pub(super) fn check_change(&self, workload: &Workload, spec: &WorkloadSpec) -> Result<PoolName, Refusal> {
        let key = &workload.key;
        check_release(spec, spec.hold)?;
        let problems = spec.problems();
        if !problems.is_empty() {
            return Err(Refusal::Invalid(problems));
        }
        check_companion(self.state, key, spec)?;
        // Ownership rules may have changed since, which moves no workload.
        let pool = if spec.pool == workload.spec.pool { workload.pool.clone() } else { self.pool_of(key, spec)? };
        let tasks = workload.unfinished_tasks();
        let tasks = tasks.iter().filter_map(|task| self.state.workload(task));
        let live: Vec<&Attempt> = tasks.chain([workload]).filter_map(Workload::live_attempt).collect();
        if pool != workload.pool && !live.is_empty() {
            let problem =
                "it can only be changed while the workload is queued, because a running one uses its pool's quota";
            return Err(invalid("spec.pool", problem));
        }
        if spec.grace_period != workload.spec.grace_period {
            let is_longer = |group| spec.grace_period_of(group) > workload.spec.grace_period_of(group);
            let mut placed = live.iter().flat_map(|attempt| &attempt.placement);
            if live.iter().any(|attempt| attempt.stop.is_some()) || placed.any(|placed| is_longer(&placed.group)) {
                let problem = "while the workload runs, it can only be shortened, and only before it is stopped";
                return Err(invalid("spec.gracePeriod", problem));
            }
        }
        Ok(pool)
    }
}

/// Checks that no finalizer is added that could not keep the record any more.
fn check_finalizers(record: WorkloadRecord<'_>, new: &ClientMetadata) -> Result<(), Refusal> {
    let problem = match record {
        WorkloadRecord::Archived(..) if !new.finalizers.is_empty() => {
            "none can be added, because the workload is archived: keep it with the label tidewater.dev/keep"
        }
        WorkloadRecord::InMemory(workload) if workload.delete_requested => {
            let old: BTreeSet<&String> = workload.metadata.iter().flat_map(|old| &old.finalizers).collect();
            if new.finalizers.iter().all(|name| old.contains(name)) {
                return Ok(());
            }
            "Forbidden: no new finalizers can be added if the object is being deleted"
        }
        _ => return Ok(()),
    };
    Err(invalid("metadata.finalizers", problem))
}

pub(super) fn invalid(field: &str, problem: &(impl ToString + ?Sized)) -> Refusal {
    Refusal::Invalid(vec![SpecError { field: field.into(), problem: problem.to_string() }])
}
