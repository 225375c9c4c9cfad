//! The capacity that victims would free for a gang in one cluster. The survey is restored when a trial is dropped.

use std::collections::BTreeMap;

use protocol::resources::Resources;
use smallvec::SmallVec;

use super::Pick;
use crate::placement::clusters::TargetCluster;
use crate::placement::fit::{BestFit, Fit, GangShape, GroupAssignment, GroupShape, fit, fitting_members};
use crate::placement::free_resources::FreeResources;
use crate::queue::reservations::ReservationAccess;
use crate::queue::survey::{Survey, on_rows};

/// A node on which victims run.
struct TrialNode {
    before: FreeResources,
    /// The index of a pick, the resources that each of its members frees, and their number.
    freed: SmallVec<[(usize, Resources, u64); 4]>,
}

pub(super) struct Trial<'t, 'a> {
    pub(super) survey: &'t mut Survey<'a>,
    target: &'t TargetCluster<'a>,
    pub(super) shapes: &'t [GroupShape],
    access: &'t ReservationAccess,
    checkpoint: usize,
    nodes: BTreeMap<u32, TrialNode>,
    /// By group: an upper bound on the members that fit. It saves nearly all real searches.
    room: Vec<u128>,
    /// The nodes that were visited, weighted by their cost.
    pub(super) work: usize,
}

/// Returns what a member frees for the gang.
pub(super) fn freed_by(each: Resources, frees_gpus: bool) -> Resources {
    if frees_gpus { each } else { Resources { gpu_milli: 0, ..each } }
}

impl<'t, 'a> Trial<'t, 'a> {
    pub(super) fn new(
        survey: &'t mut Survey<'a>,
        target: &'t TargetCluster<'a>,
        shapes: &'t [GroupShape],
        access: &'t ReservationAccess,
    ) -> Self {
        // Marks break ties between nodes. If open earmarks did, each plan would choose other nodes than the last.
        let marks = target.free_capacity.marks().iter().map(|mark| mark.filter(|id| !access.is_open_earmark(*id)));
        survey.outlook.set_marks(&Vec::from_iter(marks));
        let room = shapes.iter().map(|shape| {
            let models = shape.models().map(Some).chain((shape.each.gpu_milli == 0).then_some(None));
            models.map(|model| u128::from(fitting_members(&survey.outlook, access, shape, model))).sum()
        });
        let room = room.collect();
        Self {
            checkpoint: survey.outlook.checkpoint(),
            survey,
            target,
            shapes,
            access,
            nodes: BTreeMap::new(),
            room,
            work: 5,
        }
    }

    /// Returns the most members of a group that a node may get, whatever is free on it.
    pub(super) fn admitted(&self, group: usize, row: u32) -> u64 {
        let shape = &self.shapes[group];
        let outlook = &self.survey.outlook;
        let has_model = shape.each.gpu_milli == 0 || shape.models().any(|model| outlook.sku(row) == Some(model));
        if has_model && self.access.allows_node(outlook.reserved_for(row)) {
            shape.spread.most(shape.admitted(outlook, row))
        } else {
            0
        }
    }

    /// Returns how many members of a group a node's resources hold, with the victims so far and `more` gone.
    pub(super) fn members_on(&self, group: usize, row: u32, more: impl IntoIterator<Item = (Resources, u64)>) -> u64 {
        self.free_on(row, more).members(&self.shapes[group].each)
    }

    fn free_on(&self, row: u32, more: impl IntoIterator<Item = (Resources, u64)>) -> FreeResources {
        let node = self.nodes.get(&row);
        let freed = node.into_iter().flat_map(|node| &node.freed).map(|(_, each, members)| (*each, *members));
        self.survey.free_after(
            row,
            node.map_or(self.survey.outlook.on_node(row), |node| &node.before),
            freed.chain(more),
        )
    }

    /// Counts the victim with this index as gone, or as running again.
    pub(super) fn set(&mut self, index: usize, pick: &Pick<'_>, is_gone: bool) {
        let rows = self.survey.rows.clone();
        for group in &*pick.members {
            let pods = self.target.members_of(pick.workload, &group.group);
            for (row, members) in on_rows(&rows, group) {
                let before = self.survey.outlook.on_node(row).clone();
                let node = self
                    .nodes
                    .entry(row)
                    .or_insert_with(|| TrialNode { before: before.clone(), freed: SmallVec::new() });
                match is_gone {
                    true => node.freed.push((index, freed_by(group.each, pick.offer.frees_gpus), members)),
                    false => node.freed.retain(|(other, ..)| *other != index),
                }
                let after = self.free_on(row, []);
                for (group, shape) in self.shapes.iter().enumerate() {
                    let most = self.admitted(group, row);
                    let room = |free: &FreeResources| u128::from(free.members(&shape.each).min(most));
                    self.room[group] = (self.room[group] + room(&after)).saturating_sub(room(&before));
                }
                let change = if is_gone { -members.cast_signed() } else { members.cast_signed() };
                self.survey.outlook.set_for(pods.as_ref(), row, change, after);
                self.work += 2;
            }
        }
    }

    /// Returns false if a group does not fit even alone.
    pub(super) fn has_room(&self, group: usize) -> bool {
        self.room[group] >= u128::from(self.shapes[group].count)
    }

    /// Returns where these groups fit together.
    pub(super) fn fit(&mut self, groups: &[usize]) -> Option<Vec<GroupAssignment>> {
        if !groups.iter().all(|group| self.has_room(*group)) {
            return None;
        }
        let shapes: GangShape = groups.iter().map(|group| self.shapes[*group].clone()).collect();
        self.work += 3 + self.nodes.len() / 4;
        match fit(&mut self.survey.outlook, self.access, &shapes, &BestFit) {
            Fit::Fits(assignments, _) => Some(assignments),
            Fit::No | Fit::NotFound => None,
        }
    }

    /// Returns where the whole gang fits.
    pub(super) fn fit_all(&mut self) -> Option<Vec<GroupAssignment>> {
        self.fit(&SmallVec::<[usize; 4]>::from_iter(0..self.shapes.len()))
    }
}

impl Drop for Trial<'_, '_> {
    fn drop(&mut self) {
        self.survey.outlook.roll_back_to(self.checkpoint);
    }
}
