//! Follows the kinds that only scheduling facts need. The role of release 0.2.0 has no rights for them, so none of
//! them may hold up capacity.

use std::time::Duration;

use futures_util::future::{BoxFuture, join, join_all};
use kube::Client;
use serde::Deserialize;
use serde_json::Value;
use tokio::sync::mpsc::{self, Sender};
use tokio::time::sleep;

use super::devices::{ClaimTemplate, DeviceClass};
use super::json::labels;
use super::runtime_class::RuntimeClass;
use super::storage::{CsiDriver, CsiNode, StorageCapacity, StorageClass, Volume, VolumeClaim};
use super::table::{TableUpdate, qualified};
use super::{Ownership, Update};
use crate::kube::follow::{Encoding, Ended, Followed, Selection, WatchUpdate, follow_while_permitted};

const CORE: &str = "/api/v1";
const NODE: &str = "/apis/node.k8s.io/v1";
const STORAGE: &str = "/apis/storage.k8s.io/v1";
const RESOURCE: &str = "/apis/resource.k8s.io/v1";
/// How often a kind that is forbidden or missing is tried again.
const ASK_AGAIN: Duration = Duration::from_secs(30);

/// An object of any kind.
#[derive(Deserialize)]
pub(super) struct AnyObject(pub Value);

impl Followed for AnyObject {
    type Key = Box<str>;
    type Summary = Value;

    fn resource_version(&self) -> Option<&str> {
        self.0["metadata"]["resourceVersion"].as_str()
    }

    fn key(&self) -> Option<Box<str>> {
        let metadata = &self.0["metadata"];
        let name = metadata["name"].as_str()?;
        Some(metadata["namespace"].as_str().map_or_else(|| name.into(), |namespace| qualified(namespace, name).into()))
    }

    fn summary(self) -> Option<Value> {
        Some(self.0)
    }
}

pub(in crate::kube) struct Watches {
    pub client: Client,
    pub updates: Sender<Update>,
}

impl Watches {
    /// Follows namespaces, runtime classes and storage until the receiver is dropped.
    pub async fn follow_common(&self) {
        join_all([
            self.follow(CORE, "namespaces", labels, Update::Namespaces),
            self.follow(NODE, "runtimeclasses", RuntimeClass::read, Update::RuntimeClasses),
            self.follow(CORE, "persistentvolumeclaims", VolumeClaim::read, Update::VolumeClaims),
            self.follow(CORE, "persistentvolumes", Volume::read, Update::Volumes),
            self.follow(STORAGE, "storageclasses", StorageClass::read, Update::StorageClasses),
            self.follow(STORAGE, "csidrivers", CsiDriver::read, Update::CsiDrivers),
            self.follow(STORAGE, "csinodes", CsiNode::read, Update::CsiNodes),
            self.follow(STORAGE, "csistoragecapacities", StorageCapacity::read, Update::StorageCapacities),
        ])
        .await;
    }

    /// Does the same for the classes and templates of a cluster with DRA.
    pub async fn follow_dra(&self, ownership: &Ownership) {
        let template = |template: &Value| ClaimTemplate::read(template, ownership);
        let classes = self.follow(RESOURCE, "deviceclasses", DeviceClass::read, Update::DeviceClasses);
        join(classes, self.follow(RESOURCE, "resourceclaimtemplates", template, Update::ClaimTemplates)).await;
    }

    /// Reports that the cluster has no such kinds.
    pub async fn report_no_dra(&self) {
        // The receiver only ends together with all watches.
        let _ = self.updates.send(Update::DeviceClasses(WatchUpdate::NotServed.into())).await;
        let _ = self.updates.send(Update::ClaimTemplates(WatchUpdate::NotServed.into())).await;
    }

    fn follow<'a, T: Send + 'static, R: Into<Option<T>>>(
        &'a self,
        group: &'static str,
        name: &'static str,
        read: impl Fn(&Value) -> R + Send + Sync + 'a,
        wrap: fn(TableUpdate<T>) -> Update,
    ) -> BoxFuture<'a, ()> {
        let summary = move |object: AnyObject| -> Option<T> { read(&object.0).into() };
        Box::pin(async move {
            let mut is_reported = false;
            loop {
                let path = format!("{group}/{name}").into();
                let selection =
                    Selection { name, path, fields: None, labels: None, optional: true, encoding: Encoding::Json };
                let (sender, mut receiver) = mpsc::channel(1);
                let forward = async {
                    while let Some(update) = receiver.recv().await {
                        // A role may allow lists without watches, so only the latter prove the rights.
                        is_reported &= !matches!(update, WatchUpdate::Current);
                        if let WatchUpdate::Failed(error) = &update {
                            tracing::debug!(error, "a watch broke off");
                        }
                        if self.updates.send(wrap(update.into())).await.is_err() {
                            receiver.close();
                        }
                    }
                };
                let watch = follow_while_permitted(self.client.clone(), selection, sender, &summary);
                let last = match join(watch, forward).await.0 {
                    Ended::Unwanted => return,
                    Ended::NotServed => WatchUpdate::NotServed.into(),
                    Ended::Forbidden => TableUpdate::Forbidden,
                };
                if matches!(last, TableUpdate::Forbidden) && !std::mem::replace(&mut is_reported, true) {
                    tracing::error!(
                        "the agent may not list and watch {name}, so placements ignore them: apply \
                         deploy/agent/access of this release"
                    );
                }
                if self.updates.send(wrap(last)).await.is_err() {
                    return;
                }
                sleep(ASK_AGAIN).await;
            }
        })
    }
}
