//! Reads what autoscalers say about the objects that ask for nodes. Most causes of a wait appear nowhere else.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Event;
use kube::Api;
use kube::api::ListParams;
use protocol::autoscaling::PLACEHOLDERS;
use tokio::time::Instant;

use super::super::shared::Shared;

/// The components as which autoscalers write events.
const AUTOSCALERS: [&str; 2] = ["cluster-autoscaler", "karpenter"];

/// The autoscalers' events, as they were last listed.
#[derive(Default)]
pub(super) struct AutoscalerEvents {
    /// The oldest first.
    events: Vec<Event>,
    listed_at: Option<Instant>,
}

impl AutoscalerEvents {
    /// Returns the last comment on each demand. `objects` has the names of the demands by the UIDs of their objects.
    pub(super) async fn latest(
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
            let reason = event.reason.as_deref().unwrap_or_default();
            Some((demand.clone(), format!("{reason}: {}", event.message.as_deref()?)))
        };
        self.events.iter().filter_map(comment).collect()
    }

    async fn list(&mut self, shared: &Shared) {
        let api = &shared.api;
        let all: Api<Event> = Api::namespaced(api.client(), PLACEHOLDERS);
        self.listed_at = Some(Instant::now());
        let mut events = vec![];
        for autoscaler in AUTOSCALERS {
            match api.send(all.list(&ListParams::default().fields(&format!("source={autoscaler}")))).await {
                Ok(listed) => events.extend(listed.items),
                Err(error) => return tracing::debug!(%error, "the autoscaler's events can't be read"),
            }
        }
        events.sort_by_key(|event| event.last_timestamp.clone().or(event.metadata.creation_timestamp.clone()));
        self.events = events;
    }
}
