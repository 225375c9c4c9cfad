//! The records of an attempt: its launch order, its devices, its progress, and what is still to be
//! done. The journal stores them.

use std::collections::BTreeMap;

use protocol::control::{AttemptReport, GroupPlacement, LaunchOrder, NodeShare, Resized, StopOrder};
use protocol::ids::{AttemptId, CommandNumber, GroupName, NodeName};
use protocol::placement::add;
use protocol::resources::Span;
use serde::{Deserialize, Serialize};

use super::job::JobUpdate;
use crate::Devices;

/// The node and devices of one member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, record::Record)]
pub struct MemberAssignment {
    /// Its group.
    pub group: GroupName,
    /// Its rank within the group, from 0.
    pub rank: u32,
    /// Its node: the planned one, until its pod is found on another.
    pub node: NodeName,
    /// Its devices, by their NVML index on the node. Empty once it has left its planned node.
    pub devices: Vec<u16>,
}

/// The nodes and devices of all members of an attempt: groups in the order of the launch order,
/// members by rank.
#[derive(Debug, Clone, Default, PartialEq, Eq, record::Record)]
pub struct Assignment {
    /// The members.
    pub members: Vec<MemberAssignment>,
}

impl Assignment {
    /// Converts the members to a placement of the order's groups.
    pub fn placement(&self, order: &LaunchOrder) -> Vec<GroupPlacement> {
        let mut placement: Vec<GroupPlacement> =
            order.placement.iter().map(|g| GroupPlacement { nodes: vec![], ..g.clone() }).collect();
        for member in &self.members {
            add(&mut placement, &member.as_placement(order));
        }
        placement
    }
}

impl MemberAssignment {
    /// Converts this member to a placement.
    pub(crate) fn as_placement(&self, order: &LaunchOrder) -> Vec<GroupPlacement> {
        let share = NodeShare { node: self.node.clone(), members: 1 };
        let group = order.placement.iter().find(|g| g.group == self.group);
        group.map(|group| GroupPlacement { nodes: vec![share], ..group.clone() }).into_iter().collect()
    }
}

impl From<&Assignment> for Devices {
    fn from(assignment: &Assignment) -> Self {
        let mut devices = Devices::default();
        // Members are sorted by rank within a group, so each index matches its rank.
        for member in &assignment.members {
            let indices = member.devices.iter().map(|d| u32::from(*d)).collect();
            devices.by_group.entry(member.group.clone()).or_default().push(indices);
        }
        devices
    }
}

/// The launch of an attempt. It is written when the launch is accepted and at each resize.
#[derive(Debug, Clone, PartialEq, Eq, record::Record)]
pub(crate) struct Launched {
    /// The order, with the latest placement.
    pub order: LaunchOrder,
    /// The members that should run.
    pub assignment: Assignment,
    /// The latest resize, if there was one.
    pub sized: Option<SizeChange>,
}

/// The progress of a resize.
#[derive(Debug, Clone, PartialEq, Eq, record::Record)]
#[n(name = "Sized")]
pub(crate) struct SizeChange {
    /// The command.
    pub number: CommandNumber,
    /// Time that removed members get to end before they are killed, in ms.
    pub grace_ms: u64,
    /// Members to be removed that are not confirmed gone. They still hold their devices.
    pub leaving: Vec<MemberAssignment>,
    /// Ordered members that don't run.
    pub missing: Vec<GroupPlacement>,
    /// Members that ended by themselves while no coordinator has them recorded as missing. They
    /// keep their devices: if a frame already showed these as free, an order given in ignorance of
    /// the loss would start the members a second time.
    pub untold: Vec<MemberAssignment>,
    /// The rank of the next member of each group. Ranks are never reused, so a report on a removed
    /// member can't be mistaken for one on a new member.
    pub next: BTreeMap<GroupName, u32>,
}

impl Launched {
    /// Returns all members that hold devices: running ones, ones to be removed, and lost ones that
    /// are not reported yet.
    pub fn held(&self) -> Assignment {
        let beyond = self.sized.iter().flat_map(|sized| sized.leaving.iter().chain(&sized.untold));
        Assignment { members: self.assignment.members.iter().chain(beyond).cloned().collect() }
    }

    /// Releases the devices of members that ended by themselves. Returns true if there were any.
    pub fn release_unreported(&mut self) -> bool {
        self.sized.as_mut().is_some_and(|sized| !std::mem::take(&mut sized.untold).is_empty())
    }

    /// Converts the running members to a placement.
    pub fn placement(&self) -> Vec<GroupPlacement> {
        self.assignment.placement(&self.order)
    }

    /// Converts one member to a placement.
    pub fn placement_of(&self, member: &MemberAssignment) -> Vec<GroupPlacement> {
        member.as_placement(&self.order)
    }

    /// Returns the state of the latest resize for the coordinators.
    pub fn resized(&self) -> Option<Resized> {
        let sized = self.sized.as_ref()?;
        let missing = sized.missing.clone();
        let mut leaving = vec![];
        sized.leaving.iter().for_each(|member| add(&mut leaving, &self.placement_of(member)));
        Some(Resized { number: sized.number, settled: sized.leaving.is_empty(), missing, leaving })
    }
}

/// The progress of an attempt, written again at each change.
#[derive(Debug, Clone, PartialEq, Eq, record::Record)]
pub(crate) struct Progress {
    pub report: AttemptReport,
    /// The highest revision that a coordinator committed. It is only written along with other
    /// changes, never by itself. So it may be too low after a restart, which only causes a report
    /// to be sent again.
    pub acked: u64,
    /// The order to stop the attempt. It is stored so that stopping continues after a restart.
    pub stop: Option<StopOrder>,
}

/// An attempt that was recovered from a source other than the journal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KnownAttempt {
    /// The attempt.
    pub attempt: AttemptId,
    /// Its launch. `None` if only its objects are known, if it was stopped before its launch
    /// arrived, or if a later version wrote its record in a form that this version can't read.
    pub launch: Option<KnownLaunch>,
    /// The facts that are known even if the record can't be read.
    pub outline: Outline,
}

/// The known facts about an attempt whose record can't be read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Outline {
    /// The highest command whose effect the record includes.
    pub number: CommandNumber,
    /// The time that the attempt runs on without permission. `None` if there is no limit.
    pub fence: Option<Span>,
}

/// The recovered launch of an attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KnownLaunch {
    /// The command.
    pub number: CommandNumber,
    /// The order, with the current placement.
    pub order: LaunchOrder,
    /// The assigned nodes and devices.
    pub assignment: Assignment,
    /// The latest resize, if there was one.
    pub sized: Option<KnownSize>,
    /// The recorded progress of its Job.
    pub job: Option<JobUpdate>,
}

/// The latest resize of an attempt, as recorded by a runtime.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KnownSize {
    /// The command.
    pub number: CommandNumber,
    /// Time that removed members get to end before they are killed, in ms.
    pub grace_ms: u64,
    /// Members to be removed that were not confirmed gone.
    pub leaving: Vec<MemberAssignment>,
    /// The rank of the next member of each group.
    pub next: BTreeMap<GroupName, u32>,
}

impl From<KnownLaunch> for Launched {
    /// The runtime reports missing members again, so they start out empty.
    fn from(known: KnownLaunch) -> Self {
        let sized = known.sized.map(|KnownSize { number, grace_ms, leaving, next }| SizeChange {
            number,
            grace_ms,
            leaving,
            missing: vec![],
            untold: vec![],
            next,
        });
        Self { order: known.order, assignment: known.assignment, sized }
    }
}

/// Everything that is known about one attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TrackedAttempt {
    /// `None` if the attempt was stopped before its launch arrived, or if it never started.
    pub launched: Option<Box<Launched>>,
    pub progress: Progress,
    /// The number of the launch, while the runtime has not confirmed that it recorded it and this
    /// journal is not persistent. Until then the attempt is not reported, so that the launch is sent
    /// again to this agent's successor.
    pub unrecorded: Option<CommandNumber>,
    /// Whether the latest resize is recorded. Until then it is not reported as settled.
    pub size: ChangeRecording,
    /// The time that the attempt runs on without permission, if its launch can't be read.
    pub unread_fence: Option<Span>,
}

/// Whether a successor of this agent would find a resize.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ChangeRecording {
    /// It is recorded.
    Recorded,
    /// The runtime is about to record it and has not confirmed that yet.
    Awaited,
    /// It was found in the runtime's records. Members that it lacked may never have been reported.
    /// So it only counts as settled once it is ordered again, which every coordinator does that has
    /// not heard that it is settled.
    Found,
}

impl TrackedAttempt {
    /// Returns the report, if it may be sent yet.
    pub fn report(&self) -> Option<&AttemptReport> {
        self.unrecorded.is_none().then_some(&self.progress.report)
    }

    /// Returns the state of the latest resize for the coordinators.
    pub fn resized(&self) -> Option<Resized> {
        let word = self.launched.as_ref()?.resized()?;
        Some(if self.size == ChangeRecording::Recorded {
            word
        } else {
            Resized { settled: false, leaving: vec![], ..word }
        })
    }

    /// Returns the time that the attempt runs on without permission. `None` if there is no limit.
    pub fn fence(&self) -> Option<Span> {
        self.launched.as_ref().map_or(self.unread_fence, |launched| launched.order.spec.fence())
    }

    pub fn is_final(&self) -> bool {
        self.progress.report.state.is_final()
    }

    pub fn is_acked(&self) -> bool {
        self.progress.acked >= self.progress.report.revision
    }
}

// An order is at most as large as the message that carried it. An assignment has at most 100,000
// members.
protocol::stored! {
    Launched: 16 * 1024 * 1024,
    Progress: 1024 * 1024,
}
