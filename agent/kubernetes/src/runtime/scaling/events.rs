//! Reads what autoscalers say about the objects that ask for nodes. Most causes of a wait appear nowhere else.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Event;
use k8s_openapi::jiff::Timestamp;
use kube::Api;
use kube::api::ListParams;
use protocol::autoscaling::PLACEHOLDERS;
use protocol::ids::UnixMs;
use tokio::time::Instant;

use crate::runtime::context::shared::Shared;

/// The namespace of the Cluster Autoscaler's status ConfigMap, unless its `--namespace` names another one.
const STATUS_NAMESPACE: &str = "kube-system";
/// The namespaces and field selectors of the events that matter.
const SELECTIONS: [(&str, &str); 3] = [
    (PLACEHOLDERS, "source=cluster-autoscaler"),
    (PLACEHOLDERS, "source=karpenter"),
    (STATUS_NAMESPACE, "source=cluster-autoscaler,type=Warning,involvedObject.kind=ConfigMap"),
];
/// The reasons with which the Cluster Autoscaler reports that the cloud has not delivered. These events belong to its
/// status ConfigMap, and name the node group only by the cloud's identifier.
const CLOUD_FAILURES: [&str; 3] = ["ScaleUpFailed", "ScaleUpTimedOut", "FailedToScaleUpGroup"];

/// The autoscalers' events, as they were last listed.
#[derive(Default)]
pub(crate) struct AutoscalerEvents {
    /// The oldest first.
    events: Vec<Event>,
    listed_at: Option<Instant>,
}

impl AutoscalerEvents {
    /// Returns the last comment on each demand. `objects` has the names of the demands by the UIDs of their objects.
    pub(crate) async fn latest(
        &mut self,
        shared: &Shared,
        objects: &BTreeMap<String, String>,
    ) -> BTreeMap<String, String> {
        if objects.is_empty() {
            *self = Self::default();
        } else if self.listed_at.is_none_or(|at| at.elapsed() >= shared.settings.look_every) {
            self.list(shared).await;
        }
        let comment = |event: &Event| {
            let demand = objects.get(event.involved_object.uid.as_ref()?)?;
            Some((demand.clone(), quote(event)?))
        };
        self.events.iter().filter_map(comment).collect()
    }

    /// Returns the cloud's last failure in any node group, unless that failure was before `since`.
    pub(crate) fn cloud_failure(&self, since: UnixMs) -> Option<String> {
        let is_failure =
            |event: &&Event| event.reason.as_deref().is_some_and(|reason| CLOUD_FAILURES.contains(&reason));
        let event = self.events.iter().rfind(is_failure)?;
        // The times of events have whole seconds.
        if u64::try_from(last_seen(event)?.as_second()).ok()? < since.0 / 1_000 {
            return None;
        }
        Some(format!("the last failure in this cluster was {}", quote(event)?))
    }

    async fn list(&mut self, shared: &Shared) {
        let api = &shared.api;
        self.listed_at = Some(Instant::now());
        let mut events = vec![];
        for (namespace, fields) in SELECTIONS {
            let all: Api<Event> = Api::namespaced(api.client(), namespace);
            match api.send(all.list(&ListParams::default().fields(fields))).await {
                Ok(listed) => events.extend(listed.items),
                Err(error) if error.is_forbidden() => tracing::debug!(%error, namespace, "events may not be listed"),
                Err(error) => return tracing::debug!(%error, "the autoscaler's events can't be read"),
            }
        }
        events.sort_by_key(last_seen);
        self.events = events;
    }
}

fn last_seen(event: &Event) -> Option<Timestamp> {
    event.last_timestamp.as_ref().or(event.metadata.creation_timestamp.as_ref()).map(|time| time.0)
}

fn quote(event: &Event) -> Option<String> {
    Some(format!("{}: {}", event.reason.as_deref().unwrap_or_default(), event.message.as_deref()?))
}
