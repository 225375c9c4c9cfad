//! A watch of all pods, which notes when each is bound.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use anyhow::{Result, bail};
use futures_util::{StreamExt, TryStreamExt};
use k8s_openapi::api::core::v1::Pod;
use kube::api::{WatchEvent, WatchParams};
use kube::{Api, ResourceExt};

use super::fleet::Job;
use crate::landing::cluster::node_of;

#[derive(Default)]
struct GangPods {
    /// When each pod was first seen on a node.
    bound_at: BTreeMap<String, Instant>,
    /// The bound pods that have not ended and are not being deleted.
    live: BTreeSet<String>,
}

#[derive(Default)]
pub struct Seen {
    gangs: BTreeMap<String, GangPods>,
    pub last_change: Option<Instant>,
}

impl Seen {
    fn note(&mut self, pod: &Pod, is_deleted: bool, now: Instant) {
        self.last_change = Some(now);
        let Some(name) = pod.labels().get("app").filter(|_| node_of(pod).is_some()) else { return };
        let gang = self.gangs.entry(name.clone()).or_default();
        gang.bound_at.entry(pod.name_any()).or_insert(now);
        let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
        if is_deleted || pod.metadata.deletion_timestamp.is_some() || matches!(phase, Some("Succeeded" | "Failed")) {
            gang.live.remove(&pod.name_any());
        } else {
            gang.live.insert(pod.name_any());
        }
    }

    /// Returns when as many pods of a job had been bound as it has members.
    pub fn bound_at(&self, job: &Job) -> Option<Instant> {
        let mut times = Vec::from_iter(self.gangs.get(&job.gang.name)?.bound_at.values().copied());
        times.sort_unstable();
        times.get(job.gang.members - 1).copied()
    }

    /// Returns the pods of a job if all of them are bound now.
    pub fn complete(&self, job: &Job) -> Option<&BTreeSet<String>> {
        self.gangs.get(&job.gang.name).map(|gang| &gang.live).filter(|live| live.len() == job.gang.members)
    }

    /// Returns the number of a job's pods that were bound and are gone.
    pub fn ended(&self, job: &Job) -> usize {
        self.gangs.get(&job.gang.name).map_or(0, |gang| gang.bound_at.len() - gang.live.len())
    }
}

#[derive(Clone, Default)]
pub struct Pods(Arc<Mutex<Seen>>);

impl Pods {
    pub fn seen(&self) -> MutexGuard<'_, Seen> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Follows the pods. It returns only if that fails.
    pub async fn watch(self, api: Api<Pod>) -> Result<()> {
        let mut version = "0".to_owned();
        // The API server may end a watch at any time.
        loop {
            let mut events = api.watch(&WatchParams::default(), &version).await?.boxed();
            while let Some(event) = events.try_next().await? {
                let (pod, is_deleted) = match event {
                    WatchEvent::Added(pod) | WatchEvent::Modified(pod) => (pod, false),
                    WatchEvent::Deleted(pod) => (pod, true),
                    WatchEvent::Bookmark(_) => continue,
                    WatchEvent::Error(status) => bail!("the watch of pods has failed: {status}"),
                };
                self.seen().note(&pod, is_deleted, Instant::now());
                version = pod.resource_version().unwrap_or(version);
            }
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::time::Duration;

    use serde_json::json;

    use super::super::fleet::Fleet;
    use super::*;

    #[test]
    fn gang_counts_only_while_all_its_pods_are_bound() {
        let job = &Fleet { racks: 4, probes: 0 }.owners()[0];
        let pod = |name: &str, node: Option<&str>| -> Pod {
            let metadata = json!({"name": name, "labels": {"app": job.gang.name}});
            serde_json::from_value(json!({"metadata": metadata, "spec": {"containers": [], "nodeName": node}})).unwrap()
        };
        let began = Instant::now();
        let later = began + Duration::from_secs(1);
        let mut seen = Seen::default();
        seen.note(&pod("a", Some("n1")), false, began);
        seen.note(&pod("b", None), false, began);
        assert_eq!((seen.bound_at(job), seen.complete(job)), (None, None));
        seen.note(&pod("b", Some("n2")), false, later);
        assert!(seen.complete(job).is_some());
        seen.note(&pod("a", Some("n1")), true, later + Duration::from_secs(1));
        assert_eq!((seen.bound_at(job), seen.complete(job), seen.ended(job)), (Some(later), None, 1));
    }
}
