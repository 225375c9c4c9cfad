//! After a growth to three replicas, some agents may still know only the first one, the founder. Another
//! leader would lose their clusters, so it hands over to the founder if that reaches more agents.

use std::collections::BTreeSet;

use protocol::ids::{ClusterName, ReplicaId, Term};

use super::releases::ANNOUNCEMENT_TICKS;
use super::{Output, PeerFrame, Replica};

/// How long a leader waits for an agent that may be about to connect: two seconds, well within a lease.
const WAIT_TICKS: u64 = 2 * ANNOUNCEMENT_TICKS;

/// The moment since which a leader has lacked agents that the founder has.
#[derive(Debug, Clone, Copy)]
pub(super) struct PendingHandover {
    term: Term,
    tick: u64,
    commit: u64,
}

impl Replica {
    /// Tells the leader once a second which agents are connected, if this replica is the founder.
    pub(super) fn announce_agents(&mut self) {
        if self.ticks.is_multiple_of(ANNOUNCEMENT_TICKS)
            && self.driver.is_founder()
            && let Some(leader) = self.status.leader.filter(|leader| *leader != self.settings.id)
        {
            let clusters = self.sessions.versions().keys().cloned().collect();
            self.outputs.push(Output::Peer(leader, PeerFrame::Agents(clusters)));
        }
    }

    /// Hands over to the founder if it has all of this leader's agents, and more.
    pub(super) fn receive_agents(&mut self, founder: ReplicaId, clusters: &[ClusterName]) {
        let pending = self.handover.take();
        let Some(term) = self.leading_term else { return };
        let theirs: BTreeSet<_> = clusters.iter().collect();
        let own: BTreeSet<_> = self.sessions.versions().keys().collect();
        let Some(cluster) = theirs.difference(&own).next().filter(|_| own.is_subset(&theirs)) else { return };
        let now = PendingHandover { term, tick: self.ticks, commit: self.driver.commit_index() };
        let since = pending.filter(|since| since.term == term).unwrap_or(now);
        // A transfer blocks proposals until its target has caught up.
        let keeps_up = self.driver.progress().iter().any(|(id, matched)| *id == founder && *matched >= since.commit);
        if now.tick - since.tick < WAIT_TICKS || !keeps_up {
            self.handover = Some(since);
        } else if self.driver.transfer_leader(founder).is_ok() {
            tracing::warn!(
                %cluster,
                "an agent reaches replica {founder} but not this one, so that replica takes the lead: give the agent \
                 the addresses of all replicas (`tidewater join`, or --coordinator)"
            );
        }
    }
}
