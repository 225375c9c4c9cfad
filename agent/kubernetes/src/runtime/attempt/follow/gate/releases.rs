//! The releases that the watch does not show yet.
//!
//! A patch applies to one version of its pod. Once the watch shows another, the patch has either taken effect or never
//! will. Until then the pod counts on its node, and only the same patch is sent again.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use kube::api::{Patch, PatchParams};
use serde_json::Value;
use tokio::time::Instant;

use super::assignment::{Tie, release_patch};
use crate::runtime::api_client::{ApiClient, RequestError};
use crate::runtime::objects::pods::name_of;
use crate::runtime::observe::store::AttemptObjects;

/// How long the watch may take to show a release before it is sent again. A restore of etcd may have undone it.
const RESEND_TIME: Duration = Duration::from_secs(30);

/// The most patches of one attempt that are under way, so that a large gang does not hold up other launches.
const AT_ONCE: usize = 16;

/// Releases by the name of their pod.
#[derive(Default)]
pub(crate) struct Releases(BTreeMap<String, Release>);

struct Release {
    version: Option<String>,
    node: String,
    patch: Patch<Value>,
    send_at: Instant,
    /// False while the API server has rejected every request.
    may_take_effect: bool,
}

impl Releases {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the node to which a pod is being released.
    pub(crate) fn node_of(&self, pod: &Pod) -> Option<&str> {
        self.0.get(name_of(pod)).map(|release| release.node.as_str())
    }

    pub(crate) fn add(&mut self, pod: &Pod, node: &str, tie: Tie<'_>) {
        let release = Release {
            version: pod.metadata.resource_version.clone(),
            node: node.to_owned(),
            patch: Patch::Merge(release_patch(pod, node, tie)),
            send_at: Instant::now(),
            may_take_effect: false,
        };
        self.0.insert(name_of(pod).to_owned(), release);
    }

    /// Forgets the releases whose result is known.
    pub(crate) fn forget_settled(&mut self, objects: &AttemptObjects) {
        self.0.retain(|name, release| {
            release.may_take_effect
                && objects.pods.get(name).is_some_and(|pod| pod.metadata.resource_version == release.version)
        });
    }

    /// Sends all patches that are due, in parallel. Returns the first error.
    pub(crate) async fn send(&mut self, api: &ApiClient, pods: &Api<Pod>) -> Result<(), RequestError> {
        let now = Instant::now();
        let due = self.0.iter_mut().filter(|(_, release)| release.send_at <= now);
        let requests: Vec<_> = due.map(|(name, release)| release.send(api, pods, name)).collect();
        stream::iter(requests).buffer_unordered(AT_ONCE).collect::<Vec<_>>().await.into_iter().collect()
    }
}

impl Release {
    async fn send(&mut self, api: &ApiClient, pods: &Api<Pod>, name: &str) -> Result<(), RequestError> {
        match api.send(pods.patch_metadata(name, &PatchParams::default(), &self.patch)).await {
            Err(error) if !error.is_conflict() && !error.is_not_found() => {
                self.may_take_effect |= error.may_take_effect();
                Err(error)
            }
            // The pod has changed, by this patch or otherwise. The watch will tell.
            _ => {
                self.may_take_effect = true;
                self.send_at = Instant::now() + RESEND_TIME;
                Ok(())
            }
        }
    }
}
