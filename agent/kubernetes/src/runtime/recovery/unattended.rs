//! Finds attempts of other clusters with records in the agent's own namespace that no agent follows.
//! Usually their cluster was renamed. They go on, and nobody reports or ends them.

use std::collections::{BTreeMap, BTreeSet};

use agent_runtime::clock;
use k8s_openapi::api::coordination::v1::Lease;
use kube::Api;
use protocol::ids::MonotonicMs;

use crate::kube::labels::{CLUSTER, deletion_command};
use crate::kube::leadership::lease_name;
use crate::runtime::api_client::RequestError;
use crate::runtime::context::shared::Shared;

/// How long a Lease stays unchanged until its agent has certainly ended, in ms. A new agent needs a
/// moment to take over, and leaders renew it every few seconds.
const SILENT_MS: u64 = 120_000;

/// The findings of earlier searches.
#[derive(Debug, Default)]
pub(crate) struct UnattendedClusters {
    /// The last version of each cluster's Lease, `None` if it has none, and when it was first seen.
    leases: BTreeMap<String, (Option<String>, MonotonicMs)>,
    logged: BTreeSet<String>,
}

impl UnattendedClusters {
    /// Searches for such clusters, and logs each once.
    pub(crate) async fn search(&mut self, shared: &Shared) -> Result<(), RequestError> {
        let leases: Api<Lease> = Api::namespaced(shared.api.client(), &shared.settings.own_namespace);
        for (cluster, attempts) in shared.records.count_other_clusters().await? {
            let lease = shared.api.send(leases.get_opt(&lease_name(&cluster))).await?;
            let version = lease.and_then(|lease| lease.metadata.resource_version);
            if self.is_silent(&cluster, version, clock::monotonic()) && self.logged.insert(cluster.clone()) {
                let settings = &shared.settings;
                tracing::warn!("{}", advice(&cluster, attempts, settings.cluster.as_str(), &settings.own_namespace));
            }
        }
        Ok(())
    }

    /// Takes the version of a cluster's Lease. Returns whether no agent has renewed it for long
    /// enough.
    fn is_silent(&mut self, cluster: &str, version: Option<String>, now: MonotonicMs) -> bool {
        let (known, since) = self.leases.entry(cluster.to_owned()).or_insert_with(|| (version.clone(), now));
        if *known != version {
            (*known, *since) = (version, now);
        }
        now.since(*since) >= SILENT_MS
    }
}

/// Returns what happened, and how a person resolves it.
fn advice(cluster: &str, attempts: usize, own: &str, namespace: &str) -> String {
    let delete = deletion_command(&format!("{CLUSTER}={cluster}"));
    format!(
        "namespace {namespace} has records of {attempts} attempts of cluster {cluster}, whose agent does not run. If the \
         cluster was renamed to {own}, they may still run, and nobody follows them. Either start an agent with --cluster \
         {cluster} again until they have ended, or delete them and let their workloads start elsewhere: {delete}; \
         tidewater cluster remove {cluster} --lost-for-good"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lease_renewal_resets_silence_timer() {
        let mut clusters = UnattendedClusters::default();
        let mut at = |seconds: u64, version: Option<&str>| {
            clusters.is_silent("old", version.map(str::to_owned), MonotonicMs(seconds * 1000))
        };
        assert!(!at(0, Some("1")) && !at(60, Some("1")) && !at(119, Some("2")));
        assert!(!at(200, None), "another replica takes over");
        assert!(!at(319, None) && at(320, None));
        assert!(!at(330, Some("3")));
    }
}
