//! The gate of a serving attempt. Its operator decides which pods come and go. The members follow: the coordinators add
//! some for pods that wait, and the gate offers them those that have no pod.

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kube::api::DeleteParams;
use protocol::control::{GroupPlacement, NodeShare};
use protocol::ids::GroupName;
use protocol::object_report::ObjectReport;
use protocol::placement::{add, all_members, members};
use tokio::time::Instant;

use super::assignment::{Occupant, assign, free_members, nodes_by_rank};
use super::{Gate, delete_pod};
use crate::runtime::api_client::RequestError;
use crate::runtime::attempt::follow::serving::summary::live_pods;
use crate::runtime::context::member_reports::{report, report_gone};
use crate::runtime::objects::pods::{group_of, is_terminating, name_of};
use crate::runtime::observe::store::AttemptObjects;
use crate::runtime::records::AttemptRecord;

/// How long a member has no pod before it is offered. An operator creates the next pod of a rollout within this time.
const IDLE_TIME: Duration = Duration::from_secs(3);
/// How long an offer stands without an answer.
const OFFER_TIME: Duration = Duration::from_secs(30);
/// The time between two steps while members are idle or offered.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The members that the attempt has no use for.
#[derive(Default)]
pub(crate) struct Spare {
    /// Since when each group has had some.
    idle_since: BTreeMap<GroupName, Instant>,
    /// The members on offer to the coordinator, and since when. They get no pod meanwhile.
    offer: Option<(Vec<GroupPlacement>, Instant)>,
}

impl Gate<'_> {
    /// Records a new order with its manifest, and reports that.
    pub(crate) async fn record_revision(&mut self) -> Result<(), RequestError> {
        let context = self.context;
        let Some(ordered) = self.surplus.ordered.clone() else { return Ok(()) };
        let Some(order) = context.handle.revised.borrow().clone() else { return Ok(()) };
        if context.shared.records.reorder(context.attempt, &order, &ordered).await? {
            report(context, vec![], Some(ordered.number)).await;
        }
        self.surplus.ordered = None;
        self.spare.offer = None;
        Ok(())
    }

    /// Chooses the pods to release and the members to give back. Returns when to look again if nothing changes.
    pub(crate) async fn admit_serving(&mut self, objects: &AttemptObjects) -> Result<Duration, RequestError> {
        let Some(record) = self.context.shared.records.get(self.context.attempt) else { return Ok(Duration::MAX) };
        self.spare.offer.take_if(|(_, since)| since.elapsed() > OFFER_TIME);
        let offered = self.spare.offer.clone().map(|(members, _)| members).unwrap_or_default();
        let placement = self.placement();
        let mut stranded = BTreeMap::new();
        for group in &placement {
            let (waiting, mut occupants) = self.pods_of(&group.group, objects);
            let occupant = |node| Occupant { bound: Some(node), assigned: None };
            let closed = offered.iter().filter(|offer| offer.group == group.group).flat_map(nodes_by_rank);
            occupants.extend(closed.map(|node| occupant(node.as_str())));
            let mut unusable = free_members(group, &occupants);
            unusable.retain(|node| self.is_unusable(node.as_str()));
            stranded.extend((!unusable.is_empty()).then(|| (group.group.clone(), unusable.len() as u32)));
            occupants.extend(unusable.into_iter().map(|node| occupant(node.as_str())));
            let assigned = assign(group, &occupants, waiting);
            self.release(group, assigned);
        }
        self.confirm_leaving(&record, &placement, objects).await?;
        if self.spare.offer.is_none() {
            self.spare.offer = Some((self.choose_spare(&record, &placement, objects), Instant::now()));
            self.spare.offer.take_if(|(members, _)| members.is_empty());
        }
        let spare = self.spare.offer.clone().map(|(members, _)| members).unwrap_or_default();
        let sized_by = record.size.as_ref().map(|size| size.number);
        self.context.rollout.send_if_modified(|rollout| {
            let has_changed = (&rollout.spare, &rollout.stranded, rollout.sized_by) != (&spare, &stranded, sized_by);
            (rollout.spare, rollout.stranded, rollout.sized_by) = (spare, stranded, sized_by);
            has_changed
        });
        Ok(if self.spare.idle_since.is_empty() && self.spare.offer.is_none() { Duration::MAX } else { CHECK_INTERVAL })
    }

    /// Reports leaving members as gone. They were offered without a pod, but an earlier agent's offer is forgotten.
    async fn confirm_leaving(
        &self,
        record: &AttemptRecord,
        placement: &[GroupPlacement],
        objects: &AttemptObjects,
    ) -> Result<(), RequestError> {
        let Some(size) = record.size.as_ref().filter(|size| !size.leaving.is_empty()) else { return Ok(()) };
        let mut gone = size.leaving.clone();
        for group in placement.iter().filter(|group| size.leaving.iter().any(|member| member.group == group.group)) {
            let is_admitted = |pod: &&Pod| {
                group_of(pod) == Some(group.group.as_str()) && self.needs_capacity(pod) && !self.is_waiting(pod)
            };
            let mut admitted: Vec<&Pod> = objects.pods.values().filter(is_admitted).collect();
            admitted.sort_by_key(|pod| (is_terminating(pod), pod.metadata.creation_timestamp.as_ref().map(|at| at.0)));
            for pod in admitted.into_iter().skip(members(group) as usize) {
                gone.retain(|member| member.group != group.group);
                if !is_terminating(pod) {
                    delete_pod(self.context, &self.pods(), name_of(pod), &DeleteParams::default()).await?;
                }
            }
        }
        if !gone.is_empty() {
            report_gone(self.context, size.clone(), gone).await?;
        }
        Ok(())
    }

    fn choose_spare(
        &mut self,
        record: &AttemptRecord,
        placement: &[GroupPlacement],
        objects: &AttemptObjects,
    ) -> Vec<GroupPlacement> {
        let manifest = record.order.as_ref().and_then(|order| order.spec.manifest.as_ref());
        let Some((manifest, revision)) = manifest.zip(self.context.rollout.borrow().revision) else { return vec![] };
        let state = ObjectReport { revision, pods: live_pods(objects.pods.values()), ..ObjectReport::default() };
        let has_ending_pods = objects.pods.values().any(|pod| is_terminating(pod) && self.needs_capacity(pod));
        let is_replacing = placement.iter().any(|group| members(group) > 0 && manifest.is_retired(&group.group));
        let mut idle_since = BTreeMap::new();
        let mut offered = vec![];
        for (need, wanted) in manifest.wanted_members(placement, Some(&state)) {
            let Some(group) = placement.iter().find(|group| group.group == need.name) else { continue };
            // An operator that replaces pods one by one creates the next only once the last is gone.
            let is_awaited = is_replacing && has_ending_pods && !manifest.is_retired(&group.group);
            let free = free_members(group, &self.pods_of(&group.group, objects).1).into_iter();
            let (mut unused, usable): (Vec<_>, Vec<_>) = free.partition(|node| self.is_unusable(node.as_str()));
            let surplus = (members(group).saturating_sub(wanted) as usize).saturating_sub(unused.len());
            unused.extend(usable.into_iter().rev().take(if is_awaited { 0 } else { surplus }));
            if unused.is_empty() {
                continue;
            }
            let since = self.spare.idle_since.get(&group.group).copied().unwrap_or_else(Instant::now);
            idle_since.insert(group.group.clone(), since);
            for node in unused.into_iter().filter(|_| since.elapsed() >= IDLE_TIME) {
                offered.push(GroupPlacement {
                    nodes: vec![NodeShare { node: node.clone(), members: 1 }],
                    ..group.clone()
                });
            }
        }
        self.spare.idle_since = idle_since;
        // An attempt without members would be in no cluster.
        if all_members(&offered) == all_members(placement) {
            offered.pop();
        }
        let mut spare = vec![];
        add(&mut spare, &offered);
        spare
    }
}
