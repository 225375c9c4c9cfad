//! Changes the manifest of a serving workload within its live attempt, and takes back the members that it has no more
//! use for. New members come from the planner (`grow`).

use std::sync::Arc;

use protocol::api::ClientMetadata;
use protocol::control::GroupPlacement;
use protocol::ids::{LogIndex, Uid, WorkloadKey};
use protocol::object_report::ObjectReport;
use protocol::placement::{all_members, beyond, members};
use protocol::workload::{MAX_GROUPS, NativeManifest, WorkloadSpec};
use record::Record;

use super::context::CommandContext;
use super::edit::{EditableFields, invalid};
use super::{Outcome, Refusal};
use crate::state::pools::PoolError;
use crate::state::{Attempt, TimelineEvent, Workload};

/// A new manifest for a serving workload.
#[derive(Debug, Clone, PartialEq, Eq, Record)]
pub struct Revise {
    /// The workload.
    pub key: WorkloadKey,
    /// Its UID.
    pub uid: Uid,
    /// The version on which the change is based. It must still be the latest.
    pub version: LogIndex,
    /// Its new manifest, which has been admitted.
    pub manifest: NativeManifest,
    /// Its other fields.
    pub fields: EditableFields,
    /// Its new metadata.
    pub metadata: Arc<ClientMetadata>,
}

impl CommandContext<'_> {
    pub(super) fn revise(&mut self, change: &Revise) -> Result<Outcome, Refusal> {
        let Revise { key, uid, version, fields, metadata, .. } = change;
        let before = self.state.workloads.get(key).filter(|workload| workload.uid == *uid).cloned();
        let before = before.ok_or_else(|| Refusal::NoWorkload { key: key.clone() })?;
        if before.version != *version {
            return Err(PoolError::Changed { expected: version.0, now: before.version.0 }.into());
        }
        let manifest = successor(&before, &change.manifest)?;
        let revision = manifest.revision();
        let mut spec = WorkloadSpec { manifest: Some(manifest), ..fields.applied_to(&before.spec) };
        spec.hold = spec.is_scaled_to_zero() || (spec.hold && !before.spec.is_scaled_to_zero());
        let pool = self.check_change(&before, &spec)?;
        let changes_hold = spec.hold != before.spec.hold;
        let by = self.user().unwrap_or_default();
        self.change(key, |workload, now| {
            workload.spec = Arc::new(spec);
            workload.pool = pool;
            workload.metadata = Some(metadata.clone());
            workload.edits = workload.edits.saturating_add(1);
            if let Some(attempt) = workload.attempts.last_mut().filter(|attempt| attempt.ended_at.is_none()) {
                attempt.placement = groups_in_use(attempt, &before.spec);
            }
            workload.remember(TimelineEvent::Revised { revision, by }, now);
        });
        self.state.recount(&before);
        if changes_hold {
            self.hold_changed(key);
        }
        let live = self.state.workload(key).and_then(Workload::adjustable_attempt);
        if let Some(number) = live.map(|attempt| attempt.cluster.clone()).and_then(|cluster| self.next_number(&cluster))
        {
            // The order carries the manifest.
            self.resize(key, number, (&[], &[]), |_| None);
        }
        Ok(Outcome::Set { version: self.index })
    }

    /// Removes the members that an agent has reported as spare, unless a resize has come between.
    pub(super) fn take_back_spare(&mut self, key: &WorkloadKey, report: &ObjectReport) {
        let Some(attempt) = self.state.workload(key).and_then(Workload::adjustable_attempt) else { return };
        let is_current = report.sized_by == attempt.resize.as_ref().map(|resize| resize.number);
        let count = all_members(&report.spare);
        let keeps_some = count < all_members(&attempt.placement);
        if count == 0 || !is_current || !keeps_some || !beyond(&report.spare, &attempt.placement).is_empty() {
            return;
        }
        let cluster = attempt.cluster.clone();
        let attempt = attempt.number;
        if let Some(number) = self.next_number(&cluster) {
            self.resize(key, number, (&[], &report.spare), |workload| {
                Some(TimelineEvent::GaveBack { attempt, members: count, size: workload.resizable_members() })
            });
        }
    }
}

/// Returns a new manifest as the next revision of a workload.
fn successor(workload: &Workload, new: &NativeManifest) -> Result<NativeManifest, Refusal> {
    let old = workload.spec.manifest.as_ref().filter(|_| workload.spec.is_serving());
    let old =
        old.filter(|old| old.defined_kind().map(|kind| kind.names()) == new.defined_kind().map(|kind| kind.names()));
    let old =
        old.ok_or_else(|| invalid("spec.manifest", "only that of a serving workload can be changed, within its kind"))?;
    if !workload.may_run_again() || workload.cancel_requested {
        return Err(invalid(
            "spec",
            "it can't be changed, because the workload has ended: delete it, and submit it again",
        ));
    }
    let live = workload.live_attempt();
    if live.is_some_and(|attempt| attempt.placement.is_empty() && attempt.stop.is_none()) {
        let problem = "its attempt was found after a restore, so its size is unknown: restart it with `tidewater hold` \
                       and `tidewater release`";
        return Err(invalid("spec", problem));
    }
    let mut manifest = new.clone();
    manifest.succeed(old, &live.map(|attempt| groups_in_use(attempt, &workload.spec)).unwrap_or_default());
    if manifest.all_groups().count() > 2 * MAX_GROUPS {
        return Err(invalid("spec", "too many earlier templates still have pods: let their rollouts finish first"));
    }
    Ok(manifest)
}

/// Returns an attempt's placement without the retired groups whose members are all gone. The others keep their GPU model.
fn groups_in_use(attempt: &Attempt, spec: &WorkloadSpec) -> Vec<GroupPlacement> {
    let is_retired = |name: &_| spec.manifest.as_ref().is_some_and(|manifest| manifest.is_retired(name));
    let is_used =
        |name: &_| !is_retired(name) || attempt.held().any(|group| group.group == *name && members(group) > 0);
    attempt.placement.iter().filter(|group| is_used(&group.group)).cloned().collect()
}
