//! Keeps [`ObservedObjects`] up to date: follows each kind that matters, of all objects with this
//! cluster's label.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use k8s_openapi::api::core::v1::Pod;
use kube::Client;
use kube::core::{DynamicObject, Resource};
use tokio::sync::{mpsc, watch};

use super::job_events;
use super::store::{ObservedObject, ObservedObjects};
use super::watched::{ObjectKey, ObservedState, StatusObject};
use crate::kube::{Encoding, Followed, Selection, WatchUpdate, follow};
use crate::runtime::api_client::ApiClient;
use crate::runtime::objects::kind::Kind;

/// How often to look for a kind that the cluster doesn't have.
const MISSING_KIND: Duration = Duration::from_secs(30);
/// Updates of a kind that may wait to be applied.
const QUEUED_UPDATES: usize = 1024;

/// Follows the objects until dropped. `others` are the kinds that attempts have asked for.
pub(crate) async fn all(
    calls: ApiClient,
    labels: String,
    observed: Arc<ObservedObjects>,
    mut others: watch::Receiver<BTreeSet<Kind>>,
) {
    let client = calls.client();
    let pods = mirror(&client, Kind::Pod, || selection(Kind::Pod, &labels, Encoding::<Pod>::Json), &observed);
    let owners = Kind::OWNERS.map(|kind| {
        // Only built-in kinds are available in protobuf.
        let encoding =
            move || if kind == Kind::Job { Encoding::Protobuf(job_events::decode_event) } else { Encoding::Json };
        let client = &client;
        let labels = &labels;
        mirror(client, kind, move || selection(kind, labels, encoding()), &observed)
    });
    let on_demand = async {
        let mut followed = BTreeSet::from_iter(Kind::OWNERS.into_iter().chain([Kind::Pod]));
        let mut watches = FuturesUnordered::new();
        loop {
            let new: Vec<Kind> =
                others.borrow_and_update().iter().copied().filter(|kind| followed.insert(*kind)).collect();
            for kind in new {
                let labels = &labels;
                watches.push(mirror(
                    &client,
                    kind,
                    move || selection(kind, labels, Encoding::<StatusObject>::Json),
                    &observed,
                ));
            }
            tokio::select! {
                Ok(()) = others.changed() => {}
                Some(()) = watches.next() => {}
                else => return,
            }
        }
    };
    tokio::join!(pods, futures_util::future::join_all(owners), on_demand);
}

fn selection<T>(kind: Kind, labels: &str, encoding: Encoding<T>) -> Selection<T> {
    Selection {
        name: kind.plural(),
        path: DynamicObject::url_path(&kind.resource(), None).into(),
        fields: None,
        labels: Some(labels.to_owned()),
        optional: !matches!(kind, Kind::Pod | Kind::Job),
        encoding,
    }
}

/// Applies all changes of a kind to `observed`.
async fn mirror<T>(client: &Client, kind: Kind, selection: impl Fn() -> Selection<T>, observed: &ObservedObjects)
where
    T: Followed<Key = ObjectKey, Summary = ObservedState>,
{
    let is_own = |key: &ObjectKey| observed.may_be_in(key.attempt, &key.namespace);
    let object = |key: ObjectKey, state| ObservedObject::watched(kind, &key.namespace, key.name, state);
    loop {
        let (updates, mut received) = mpsc::channel(QUEUED_UPDATES);
        let apply = async {
            let mut failures = 0;
            while let Some(update) = received.recv().await {
                failures = if matches!(update, WatchUpdate::Failed(_)) { failures + 1 } else { 0 };
                match update {
                    WatchUpdate::Listed(all) => {
                        let own = all.into_iter().filter(|(key, _)| is_own(key));
                        observed.replace(kind, own.map(|(key, state)| (key.attempt, object(key, state))).collect());
                    }
                    WatchUpdate::Applied(key, state) if is_own(&key) => observed.put(key.attempt, object(key, state)),
                    WatchUpdate::Deleted(key) if is_own(&key) => observed.remove(key.attempt, kind, &key.name),
                    WatchUpdate::Applied(..) | WatchUpdate::Deleted(_) => {}
                    // A watch that breaks off is continued at once.
                    WatchUpdate::Failed(error) if failures == 1 => tracing::debug!(error, "a watch broke off"),
                    WatchUpdate::Failed(error) => {
                        tracing::warn!(error, "changes in the cluster can't be followed at the moment")
                    }
                    WatchUpdate::Current | WatchUpdate::NotServed => {}
                }
            }
        };
        tokio::join!(follow(client.clone(), selection(), updates), apply);
        // Keeps the known objects: an API server that starts may lack a kind for a moment.
        tokio::time::sleep(MISSING_KIND).await;
    }
}
