//! Lets a rerun take the name of a failed workload, and with the name its dependents.
//!
//! The rerun is an ordinary submission with a UID of its own, so it has its caller's identity, rights and limits. The
//! failed workload stays as it ended, under another name.

use std::sync::Arc;

use protocol::access::Role;
use protocol::api::ClientMetadata;
use protocol::ids::{Uid, WorkloadKey};

use super::context::CommandContext;
use super::edit::invalid;
use super::{Command, Outcome, Refusal};
use crate::lifecycle::Phase;
use crate::state::{TimelineEvent, WorkloadRecord};

impl CommandContext<'_> {
    pub(super) fn replace(
        &mut self,
        earlier: Uid,
        metadata: &Arc<ClientMetadata>,
        submission: &Command,
    ) -> Result<Outcome, Refusal> {
        let Command::Submit { key, uid, .. } = submission.action() else {
            return Err(invalid("spec", "only a single workload can take the place of another"));
        };
        // The command is repeated, so the name has changed hands already.
        if self.state.by_uid.contains_key(uid) || self.state.deleted.contains(*uid) {
            return self.apply(submission);
        }
        self.check_replaceable(key, earlier)?;
        let retired = self.state.name_for_earlier_run(key);
        self.check_not_task(&retired)?;
        let before = self.state.clone();
        self.state.rename(key, &retired);
        self.relabel(&retired, metadata);
        let outcome = self.apply(submission);
        if outcome.is_ok() {
            self.keep_met_dependencies(key, &retired);
            self.change(key, |rerun, now| rerun.remember(TimelineEvent::Replaces { earlier: retired.name }, now));
        } else {
            self.roll_back(before);
        }
        outcome
    }

    /// The record of a dependency that the earlier run no longer waited for may have been deleted since.
    fn keep_met_dependencies(&mut self, key: &WorkloadKey, earlier: &WorkloadKey) {
        let unmet = match self.state.find(earlier) {
            Some(WorkloadRecord::InMemory(workload)) if workload.spec.array.is_none() => workload.awaits.clone(),
            Some(archived) if archived.cluster().is_some() => Default::default(),
            _ => return,
        };
        self.change(key, |rerun, _| rerun.awaits.retain(|name, _| unmet.contains_key(name)));
        self.update_blocker(key);
    }

    fn check_replaceable(&self, key: &WorkloadKey, uid: Uid) -> Result<(), Refusal> {
        if let Some(rights) = self.rights() {
            self.state.check_workload(rights, "replace this workload", Role::Submitter, key)?;
        }
        let record = self.state.find(key).ok_or_else(|| Refusal::NoWorkload { key: key.clone() })?;
        if record.uid() != uid {
            return Err(Refusal::OtherUid { key: key.clone(), uid: record.uid() });
        }
        self.check_not_task(key)?;
        let workload = self.state.workload(key);
        let problem = if !matches!(record.phase(), Phase::Failed | Phase::Cancelled) {
            format!("it is {}, and only a failed or cancelled workload can be replaced", record.phase())
        } else if workload.is_some_and(|own| own.runs.is_some()) || self.state.schedule_of(key, uid).is_some() {
            "a schedule and its runs find each other by their names".into()
        } else if workload.is_some_and(|own| own.has_finalizers() || own.delete_requested) {
            "it has finalizers, or is being deleted".into()
        } else {
            return Ok(());
        };
        Err(invalid("metadata.name", &format!("{problem}: rerun it under a new name")))
    }

    fn relabel(&mut self, key: &WorkloadKey, metadata: &Arc<ClientMetadata>) {
        if let Some(before) = self.state.workloads.get(key).cloned() {
            self.change(key, |workload, _| workload.metadata = Some(metadata.clone()));
            self.state.recount(&before);
        } else {
            self.state.relabel_archived(key, metadata, self.index);
            self.workload_changed(key);
        }
    }
}
