//! Finds out whether the cluster has ResourceSlices and ResourceClaims, and requests single slices.

use std::time::Duration;

use agent_runtime::backoff::Backoff;
use kube::Client;
use kube::core::Request;
use kube::core::params::ListParams;
use protocol::ids::NodeName;
use serde::Deserialize;
use tokio::sync::mpsc::Sender;
use tokio::time::sleep;

use super::DRIVER;
use super::objects::{CLAIMS, ClaimObject, SLICES, SliceObject};
use super::summary::{self, ClaimSummary, SliceSummary};
use super::taints::{TaintRule, follow_taint_rules};
use crate::kube::facts::{DeviceClaim, DeviceSlice, Ownership, Watches};
use crate::kube::follow::{WatchUpdate, follow_with};
use crate::kube::http::{Failure, json, send};
use crate::kube::objects::Page;

const GROUP: &str = "/apis/resource.k8s.io/v1";
/// How often a cluster without them is asked again.
const ASK_AGAIN: Duration = Duration::from_secs(30);

/// The API server's description of a group's version.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct GroupVersion {
    resources: Option<Vec<Resource>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Resource {
    name: String,
}

/// The updates of slices and claims, with a summary for capacity and one for scheduling facts.
pub(in crate::kube) type SliceUpdate = WatchUpdate<(Option<SliceSummary>, Option<DeviceSlice>)>;
pub(in crate::kube) type ClaimUpdate = WatchUpdate<(Option<ClaimSummary>, Option<DeviceClaim>)>;

/// Follows the kinds of DRA while the cluster has them, until a receiver is dropped. A cluster
/// without them is only asked for the group from time to time.
pub(in crate::kube) async fn follow_devices(
    client: Client,
    slices: Sender<SliceUpdate>,
    claims: Sender<ClaimUpdate>,
    taint_rules: Sender<WatchUpdate<TaintRule>>,
    watches: &Watches,
    ownership: &Ownership,
) {
    let slice = |slice: SliceObject| Some((summary::slice(&slice), Some(DeviceSlice::read(&slice))));
    let claim = |claim: ClaimObject| Some((summary::claim(&claim), DeviceClaim::read(&claim, ownership)));
    let mut backoff = Backoff::new();
    loop {
        match is_served(&client).await {
            Ok(true) => {
                // The first two end once the API server lacks their kind.
                tokio::select! {
                    () = follow_with(client.clone(), SLICES, slices.clone(), slice) => {}
                    () = follow_with(client.clone(), CLAIMS, claims.clone(), claim) => {}
                    () = follow_taint_rules(client.clone(), taint_rules.clone()) => {}
                    () = watches.follow_dra(ownership) => {}
                }
            }
            Ok(false) => {}
            Err(failure) => {
                if slices.send(WatchUpdate::Failed(format!("{GROUP}: {failure}"))).await.is_err() {
                    return;
                }
                sleep(backoff.next(failure.retry_after())).await;
                continue;
            }
        }
        backoff.reset();
        watches.report_no_dra().await;
        if slices.send(WatchUpdate::NotServed).await.is_err() || claims.send(WatchUpdate::NotServed).await.is_err() {
            return;
        }
        sleep(ASK_AGAIN).await;
    }
}

async fn is_served(client: &Client) -> Result<bool, Failure> {
    let request = http::Request::get(GROUP).body(vec![]).map_err(Failure::broken)?;
    match send(client, request).await {
        Ok(response) => {
            let GroupVersion { resources } = json(response).await?;
            let has = |name: &str| resources.iter().flatten().any(|resource| resource.name == name);
            Ok(has(SLICES.name) && has(CLAIMS.name))
        }
        Err(Failure::Refused { code: 404, .. }) => Ok(false),
        Err(failure) => Err(failure),
    }
}

/// A list of slices.
#[derive(Debug, Default, Deserialize)]
#[serde(transparent)]
pub(crate) struct NodeSlices(Option<Page<SliceObject>>);

impl NodeSlices {
    /// True if the list is empty.
    pub fn is_empty(&self) -> bool {
        self.0.as_ref().and_then(|page| page.items.as_ref()).is_none_or(Vec::is_empty)
    }

    pub(super) fn summaries(&self) -> Vec<SliceSummary> {
        let page = self.0.as_ref();
        page.and_then(|page| page.items.as_ref()).into_iter().flatten().filter_map(summary::slice).collect()
    }
}

/// Returns the request for NVIDIA's slices of a node.
pub(crate) fn slices_of(node: &NodeName) -> Result<http::Request<Vec<u8>>, kube::core::request::Error> {
    list(&ListParams::default().fields(&format!("spec.driver={DRIVER},spec.nodeName={node}")))
}

/// Returns a request for a single slice, which shows whether there are any.
pub(crate) fn any_slice() -> Result<http::Request<Vec<u8>>, kube::core::request::Error> {
    list(&ListParams::default().fields(&format!("spec.driver={DRIVER}")).limit(1))
}

fn list(params: &ListParams) -> Result<http::Request<Vec<u8>>, kube::core::request::Error> {
    Request::new(&*SLICES.path).list(params)
}
