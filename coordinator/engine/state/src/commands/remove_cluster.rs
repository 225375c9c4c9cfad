//! Removes a cluster from the list of clusters. Its agent is rejected until a user lets it join
//! again (`Cordoning::Lift`).
//!
//! This is rejected while the cluster has attempts, unless the user declares that it is lost for
//! good: then each attempt there is gone, as after `Forget`. If its agent comes back and is let in
//! all the same, the attempts that it still holds have no owner, and are ended before it does
//! anything else.

use protocol::ids::{ClusterName, WorkloadKey};

use super::context::CommandContext;
use super::cordon::unknown_cluster;
use super::forget::MAX_REASON;
use super::{Outcome, Refusal};
use crate::state::{CLUSTER_KIND, Removal, State};

/// The most workloads that an error names.
const MAX_LISTED: usize = 8;

impl CommandContext<'_> {
    pub(super) fn remove_cluster(
        &mut self,
        cluster: &ClusterName,
        reason: &str,
        lost_for_good: bool,
    ) -> Result<Outcome, Refusal> {
        let known = self.state.clusters.contains_key(cluster);
        if !known && self.state.removed.contains_key(cluster) {
            // A repeated request, from a client that did not get the response; or the cluster was
            // let in again, but has not joined yet.
            if let Some(removal) = self.state.removed.get_mut(cluster).filter(|removal| removal.readmitted) {
                removal.readmitted = false;
                self.cluster_changed(cluster);
            }
            return Ok(Outcome::Done);
        }
        if !known {
            return Err(unknown_cluster(self.state, cluster));
        }
        let live = self.live_keys(cluster);
        check(self.state, cluster, &live, lost_for_good)
            .map_err(|why| Refusal::ClusterStays { cluster: cluster.clone(), why })?;
        let reason: String = reason.chars().take(MAX_REASON).collect();
        let message = match reason.is_empty() {
            true => format!("cluster {cluster} was removed: it is lost for good"),
            false => format!("cluster {cluster} was removed: it is lost for good: {reason}"),
        };
        for key in live {
            let number = self.state.workload(&key).and_then(|w| w.live_attempt()).map(|attempt| attempt.number);
            if let Some(number) = number {
                self.declare_gone(&key, number, &message);
            }
        }
        if let Some(joined) = self.state.clusters.remove(cluster) {
            let removal = Removal { at: self.now, reason, last_command: joined.last_command, readmitted: false };
            self.state.removed.insert(cluster.clone(), removal);
        }
        self.remove_metadata(CLUSTER_KIND, cluster.as_str());
        self.cluster_changed(cluster);
        Ok(Outcome::Done)
    }
}

/// Checks whether the cluster can be removed. The error says why not, and what to do.
fn check(state: &State, cluster: &ClusterName, live: &[WorkloadKey], lost_for_good: bool) -> Result<(), String> {
    let lost = state.clusters.get(cluster).is_some_and(|joined| joined.lost_since.is_some());
    if lost_for_good && !lost {
        return Err(format!(
            "there is contact with it, so it is not lost: run `tidewater cluster drain {cluster}`, then remove it without --lost-for-good"
        ));
    }
    if live.is_empty() || lost_for_good {
        return Ok(());
    }
    let mut listed: Vec<String> = live.iter().take(MAX_LISTED).map(ToString::to_string).collect();
    if live.len() > MAX_LISTED {
        listed.push(format!("{} more", live.len() - MAX_LISTED));
    }
    let listed = listed.join(", ");
    if lost {
        return Err(format!(
            "there is no contact with it, and {listed} may still run there: drain it when it is back, or, if it never comes \
             back, run `tidewater cluster remove {cluster} --lost-for-good`"
        ));
    }
    let unseen = state.live_in(cluster).all(|(workload, _)| super::forget::is_abandoned(state, workload));
    if unseen {
        return Err(format!(
            "no agent can tell whether it still runs {listed}: check, and then run `tidewater forget` for each"
        ));
    }
    Err(format!("it still runs {listed}: run `tidewater cluster drain {cluster}` first"))
}
