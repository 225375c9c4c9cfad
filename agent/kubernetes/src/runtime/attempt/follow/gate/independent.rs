//! The gate of a Job whose controller replaces its pods. Only the gate knows which members are about to get a pod, so
//! it also decides which ones the Job returns.

use agent_cluster::{Assignment, MemberAssignment};
use agent_runtime::Devices;
use agent_runtime::members::{Member, members};
use k8s_openapi::api::core::v1::Pod;

use super::Gate;
use super::assignment::{Occupant, assign};
use crate::runtime::judge::observation::job_status;
use crate::runtime::objects::pods::{has_ended, is_terminating, node_of};
use crate::runtime::observe::store::AttemptObjects;
use crate::runtime::run_policy::rules::JobRules;
use crate::runtime::run_policy::slots::{hold_replacements, surplus_members, unconfirmed};

impl Gate<'_> {
    /// Returns the members that are no longer needed, and chooses the pods to release to the others.
    pub(crate) fn admit_independent(&mut self, rules: &JobRules, objects: &AttemptObjects) {
        let context = self.context;
        let status = job_status(self.manifests, objects);
        if status.has_failed() || status.has_succeeded() {
            return;
        }
        let unconfirmed = unconfirmed(objects.pods.values(), context.shared.seen.departed(context.attempt));
        let may_run = |pod: &&Pod| !has_ended(pod) && (node_of(pod).is_some() || !is_terminating(pod));
        let (mut waiting, released): (Vec<&Pod>, Vec<&Pod>) =
            objects.pods.values().filter(may_run).partition(|pod| self.is_waiting(pod));
        let mut occupants: Vec<_> = released.iter().map(|pod| self.occupant(pod)).collect();
        occupants.extend(unconfirmed.iter().map(|pod| Occupant { bound: Some(&pod.node), assigned: None }));

        let mut members = self.remaining_members();
        let needed = (status.unfinished(rules) as usize).max(released.len() + waiting.len());
        // Without any need the attempt is about to end, which frees everything.
        if (1..members.len()).contains(&needed) {
            let occupied: Vec<&str> = occupants.iter().filter_map(|pod| pod.bound.or(pod.assigned)).collect();
            let surplus = surplus_members(&members, &occupied, needed, |node| context.shared.nodes.is_closed(node));
            members.retain(|member| !surplus.contains(member.rank));
            let mut tally = context.lock_tally();
            tally.ledger.returned = tally.ledger.returned.union(&surplus);
            context.members_returned.notify_one();
        }

        hold_replacements(&mut waiting, &released, &unconfirmed);
        if !waiting.is_empty()
            && let Some(placement) = (Assignment { members }).placement(self.order).first()
        {
            let assigned = assign(placement, &occupants, waiting);
            self.release(placement, assigned);
        }
    }

    /// Returns the members that are not returned, on the nodes where their room is kept.
    fn remaining_members(&self) -> Vec<MemberAssignment> {
        let planned = |m: Member| MemberAssignment { group: m.group, rank: m.index, node: m.node, devices: vec![] };
        let mut remaining = match &*self.context.handle.relocated.borrow() {
            Some(moved) => moved.members.clone(),
            None => members(self.order, &Devices::default()).into_iter().map(planned).collect(),
        };
        let tally = self.context.lock_tally();
        remaining.retain(|member| !tally.ledger.returned.contains(member.rank));
        remaining
    }
}
