//! The nodes on which gangs wait for their victims to reach their minimum run time, or the end of their turns.
//!
//! Free capacity there is not withheld, since that wait may take hours. But whatever starts there meanwhile is a
//! backfill, which has no minimum run time against the gang. Otherwise one of many victims would always be too young.

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::OrdMap;
use protocol::ids::{ClusterName, NodeName, Uid, UnixMs};

use super::PlanContext;
use super::request::PlacementRequest;
use crate::lifecycle::Phase;
use crate::placement::clusters::TargetCluster;
use crate::state::planner_memory::{Earmark, PlannerMemory};
use crate::state::{QueueKey, State, Workload};

/// How long an earmark outlasts the minimum run time for which it waits, in ms. The gang's search follows well before.
const KEPT_MS: u64 = 10_000;

#[derive(Default)]
pub(super) struct Earmarks<'a> {
    pub(super) all: OrdMap<Uid, Arc<Earmark>>,
    /// It may name gangs that are no longer in `all`.
    by_node: BTreeMap<ClusterName, BTreeMap<NodeName, Vec<&'a Workload>>>,
}

impl<'a> Earmarks<'a> {
    pub(super) fn restore(PlanContext { state, now }: PlanContext<'a>, memory: &PlannerMemory) -> Self {
        let mut earmarks = Self::default();
        for (uid, earmark) in
            memory.local.earmarks.iter().filter(|(_, earmark)| now.0.saturating_sub(earmark.until.0) < KEPT_MS)
        {
            if let Some(gang) =
                state.workload_by_uid(*uid).filter(|gang| gang.phase == Phase::Queued && !gang.spec.hold)
            {
                earmarks.insert(gang, Arc::clone(earmark));
            }
        }
        earmarks
    }

    pub(super) fn insert(&mut self, gang: &'a Workload, earmark: Arc<Earmark>) {
        let nodes = self.by_node.entry(earmark.cluster.clone()).or_default();
        earmark.nodes.iter().for_each(|node| nodes.entry(node.clone()).or_default().push(gang));
        self.all.insert(gang.uid, earmark);
    }

    /// Returns when the first earmark is dropped, unless a search renews it.
    pub(super) fn next_expiry(&self) -> Option<UnixMs> {
        self.all.values().map(|earmark| earmark.until.plus(KEPT_MS)).min()
    }

    /// Returns all, with their gangs.
    pub(super) fn iter(&self, state: &'a State) -> impl Iterator<Item = (&'a Workload, &Earmark)> {
        self.all.iter().filter_map(|(uid, earmark)| Some((state.workload_by_uid(*uid)?, &**earmark)))
    }

    /// Returns the gangs that a workload bypasses on a node.
    pub(super) fn against(
        &self,
        request: &PlacementRequest<'a>,
        target: &TargetCluster<'_>,
        row: u32,
    ) -> impl Iterator<Item = &'a Workload> {
        let gangs = self.by_node.get(&target.cluster.info.name).and_then(|nodes| nodes.get(&target.node(row)?.name));
        let is_behind = |gang: &Workload| gang.pool == request.class.pool && request.position <= QueueKey::of(gang);
        gangs.into_iter().flatten().copied().filter(move |gang| self.all.contains_key(&gang.uid) && !is_behind(gang))
    }
}
