//! The members that a plan has added to nodes, or counts as gone.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::pods::{Members, Placed, Pod};

/// The pods that a view of a cluster's capacity begins with.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Present {
    Nobody,
    ForeignPods,
    #[default]
    AllPods,
}

/// The changes of a plan to the pods in one view of a cluster.
#[derive(Debug, Clone, Default)]
pub(crate) struct Occupancy {
    pub(super) present: Present,
    /// Each with the checkpoint of the free capacity before it.
    changes: Vec<(usize, Placed<Members>)>,
    /// Indices of `changes`.
    by_row: BTreeMap<u32, Vec<usize>>,
    /// The indices of the changes whose members have an anti-affinity.
    repelling: Vec<usize>,
}

impl Occupancy {
    pub(crate) fn new(present: Present) -> Self {
        Self { present, ..Self::default() }
    }

    pub(crate) fn record(&mut self, checkpoint: usize, members: &Arc<Members>, row: u32, count: i64) {
        self.by_row.entry(row).or_default().push(self.changes.len());
        if !members.anti_affinity().is_empty() {
            self.repelling.push(self.changes.len());
        }
        self.changes.push((checkpoint, Placed { pod: Arc::clone(members), row, count }));
    }

    pub(crate) fn roll_back_to(&mut self, checkpoint: usize) {
        while let Some((_, change)) = self.changes.pop_if(|(before, _)| *before >= checkpoint) {
            self.by_row.get_mut(&change.row).and_then(Vec::pop);
            self.repelling.pop_if(|index| *index == self.changes.len());
        }
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &Placed<Members>> {
        self.changes.iter().map(|(_, change)| change)
    }

    pub(super) fn on_node(&self, row: u32) -> impl Iterator<Item = &Placed<Members>> + Clone {
        self.by_row.get(&row).into_iter().flatten().map(|index| &self.changes[*index].1)
    }

    pub(super) fn repelling(&self) -> impl Iterator<Item = &Placed<Members>> {
        self.repelling.iter().map(|index| &self.changes[*index].1)
    }
}
