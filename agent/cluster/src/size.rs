//! Resizing of running attempts. New members get devices at once or count as missing. Removed
//! members keep their devices until the runtime confirms that they are gone, and members that ended
//! by themselves until the coordinators have recorded that. Everything is durable before the
//! runtime is told, and repeated after a restart: the latest placement counts, however far the
//! runtime got with earlier ones.

use protocol::control::ResizeOrder;
use protocol::ids::{AttemptId, CommandNumber, GroupName, UnixMs};
use protocol::placement::add;

use super::Agent;
use super::attempt::{ChangeRecording, Launched, MemberAssignment, SizeChange};
use super::interface::Output;
use super::journal::JournalError;
use super::landing::MemberChanges;

impl Agent {
    /// Carries out a resize. It does nothing if the attempt has ended, is being stopped or never
    /// started.
    pub(super) fn resize(
        &mut self,
        number: CommandNumber,
        order: ResizeOrder,
        unix: UnixMs,
        out: &mut Vec<Output>,
    ) -> Result<(), JournalError> {
        let attempt = order.attempt;
        let is_persistent = self.journal.is_persistent();
        let Some(record) = self.records.get_mut(&attempt) else { return Ok(()) };
        let may_have_moved = self.table.has_all_nodes() && record.may_have_moved();
        let ends = record.is_final() || record.progress.stop.is_some();
        let Some(launched) = record.launched.as_mut().filter(|_| !ends) else {
            self.reports.send(record, out);
            return Ok(());
        };
        // This order either starts lost members again or no longer includes them.
        if launched.release_unreported() {
            self.table.set_allocation(&launched.order, &launched.held());
        }
        let before = launched.sized.take();
        let mut sized = SizeChange {
            number,
            grace_ms: order.grace_ms,
            leaving: before.as_ref().map_or_else(Vec::new, |before| before.leaving.clone()),
            missing: vec![],
            untold: vec![],
            next: before.map_or_else(|| next_ranks(launched), |before| before.next),
        };
        let has = launched.placement();
        let mut changes = MemberChanges::between(&has, &order.placement);
        if may_have_moved {
            changes.drop_moves(&MemberChanges::between(&has, &launched.order.placement));
        }
        let MemberChanges { more, less } = changes;
        launched.order.placement.clone_from(&order.placement);
        if order.manifest.is_some() {
            launched.order.spec.manifest = order.manifest;
        }
        for group in less {
            for share in &group.nodes {
                for _ in 0..share.members {
                    // Removes the youngest member on the node.
                    let mut there = launched.assignment.members.iter();
                    let there = there.rposition(|m| m.group == group.group && m.node == share.node);
                    sized.leaving.extend(there.map(|at| launched.assignment.members.remove(at)));
                }
            }
        }
        match self.table.assign_more(&more) {
            Ok(members) => launched.assignment.members.extend(members.into_iter().map(|member| {
                let next = sized.next.entry(member.group.clone()).or_default();
                let rank = *next;
                *next += 1;
                MemberAssignment { rank, ..member }
            })),
            Err(_) => add(&mut sized.missing, &more),
        }
        launched.sized = Some(sized);
        record.size = if is_persistent { ChangeRecording::Recorded } else { ChangeRecording::Awaited };
        self.resized(attempt, unix, out)?;
        // A new member may have a pod already.
        self.follow_pods(unix, out)
    }

    /// Processes the confirmation that a resize is recorded. Only then is it reported as settled,
    /// so that until then the order is sent again to this agent's successor.
    pub(super) fn size_recorded(
        &mut self,
        attempt: AttemptId,
        number: CommandNumber,
        unix: UnixMs,
        out: &mut Vec<Output>,
    ) -> Result<(), JournalError> {
        let Some(record) = self.records.get_mut(&attempt).filter(|record| !record.is_final()) else { return Ok(()) };
        let newest = record.launched.as_ref().and_then(|launched| launched.sized.as_ref()).map(|sized| sized.number);
        if newest != Some(number) || record.size != ChangeRecording::Awaited {
            return Ok(());
        }
        record.size = ChangeRecording::Recorded;
        self.save_and_report_members(attempt, unix, out)
    }

    /// Processes the runtime's report that members are gone or never started.
    pub(super) fn members_gone(
        &mut self,
        attempt: AttemptId,
        gone: &[(GroupName, u32)],
        unix: UnixMs,
        out: &mut Vec<Output>,
    ) -> Result<(), JournalError> {
        let Some(record) = self.records.get_mut(&attempt).filter(|record| !record.is_final()) else { return Ok(()) };
        let Some(launched) = &mut record.launched else { return Ok(()) };
        let Some(mut sized) = launched.sized.take() else { return Ok(()) };
        let is = |m: &MemberAssignment| gone.iter().any(|(group, rank)| m.group == *group && m.rank == *rank);
        let before = (sized.leaving.len(), launched.assignment.members.len());
        sized.leaving.retain(|m| !is(m));
        let lost: Vec<MemberAssignment> = launched.assignment.members.iter().filter(|m| is(m)).cloned().collect();
        launched.assignment.members.retain(|m| !is(m));
        lost.iter().for_each(|m| add(&mut sized.missing, &launched.placement_of(m)));
        sized.untold.extend(lost);
        let changed = before != (sized.leaving.len(), launched.assignment.members.len());
        launched.sized = Some(sized);
        if !changed {
            return Ok(());
        }
        self.save_and_report_members(attempt, unix, out)
    }

    /// Updates the journal, the table, the coordinators and the runtime after a change of the
    /// members.
    fn resized(&mut self, attempt: AttemptId, unix: UnixMs, out: &mut Vec<Output>) -> Result<(), JournalError> {
        self.save_and_report_members(attempt, unix, out)?;
        out.extend(self.records.get(&attempt).and_then(|record| resize_output(record.launched.as_ref()?)));
        Ok(())
    }

    pub(super) fn save_and_report_members(
        &mut self,
        attempt: AttemptId,
        unix: UnixMs,
        out: &mut Vec<Output>,
    ) -> Result<(), JournalError> {
        let Some(record) = self.records.get_mut(&attempt) else { return Ok(()) };
        let Some(launched) = &record.launched else { return Ok(()) };
        self.table.set_allocation(&launched.order, &launched.held());
        self.journal.put_launched(attempt, launched)?;
        let resized = record.resized();
        let landed = record.landed();
        let report = &mut record.progress.report;
        report.revision = self.least_revision.max(report.revision + 1);
        report.resized = resized;
        report.landed = landed;
        report.at = unix;
        self.save_and_report(attempt, out)
    }
}

/// Returns the output that tells the runtime the current members. `None` if the attempt was never
/// resized.
pub(super) fn resize_output(launched: &Launched) -> Option<Output> {
    let sized = launched.sized.as_ref()?;
    Some(Output::Resize {
        number: sized.number,
        order: Box::new(launched.order.clone()),
        assignment: launched.assignment.clone(),
        leaving: sized.leaving.clone(),
        grace_ms: sized.grace_ms,
    })
}

fn next_ranks(launched: &Launched) -> std::collections::BTreeMap<GroupName, u32> {
    let mut next = std::collections::BTreeMap::new();
    for member in &launched.assignment.members {
        let known = next.entry(member.group.clone()).or_insert(0);
        *known = member.rank.saturating_add(1).max(*known);
    }
    next
}
