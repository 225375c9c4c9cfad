//! Finds out why controllers can't create the pods of Jobs and Ray clusters.
//!
//! They report it in events only. An API server reads all events of a namespace even if it is asked
//! for those of one object, so all attempts that need them at about the same time share one list.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Event;
use kube::Api;
use kube::api::ListParams;

use crate::runtime::api_client::ApiClient;
use crate::runtime::api_client::response_cache::ResponseCache;
use crate::runtime::objects::failure::{self, PodObstacle};
use crate::runtime::objects::kind::Kind;

/// The longest time for which a list is used. Only those of slow API servers are used for longer
/// than the shortest time.
const MAX_AGE: Duration = Duration::from_secs(30);

/// Errors by the name, and by the UID, of the object whose pods can't be created.
type ErrorsByOwner = BTreeMap<String, PodObstacle>;

/// Recent errors of controllers that create pods.
pub(crate) struct PodCreationErrors {
    /// By the owners' kind and namespace.
    lists: ResponseCache<(Kind, String), Arc<ErrorsByOwner>>,
}

impl PodCreationErrors {
    /// Creates a cache that uses each list for at least `min_age`.
    pub(crate) fn new(min_age: Duration) -> Self {
        Self { lists: ResponseCache::new(min_age, MAX_AGE.max(min_age)) }
    }

    /// Returns why the pods of an object can't be created. `None` if its controller reports no
    /// error or the events can't be read.
    pub(crate) async fn obstacle_for_owner(
        &self,
        api: &ApiClient,
        namespace: &str,
        kind: Kind,
        name_or_uid: &str,
    ) -> Option<PodObstacle> {
        let key = (kind, namespace.to_owned());
        // Each page of the list acquires its own permit.
        let list = |()| async { Ok::<_, Infallible>(Some(Arc::new(read(api, namespace, kind).await))) };
        let Ok(errors) = self.lists.get_or_send(&key, async {}, list).await;
        errors?.get(name_or_uid).cloned()
    }
}

/// Returns no errors if the events can't be read: waiting attempts ask again.
async fn read(api: &ApiClient, namespace: &str, kind: Kind) -> ErrorsByOwner {
    let events: Api<Event> = Api::namespaced(api.client(), namespace);
    let warnings = ListParams::default().fields(&format!("involvedObject.kind={kind},type=Warning"));
    match api.pages_with(&events, warnings).await {
        Ok((events, _)) => by_owner(events),
        Err(error) => {
            tracing::debug!(namespace, %kind, %error, "events about missing pods can't be read");
            ErrorsByOwner::new()
        }
    }
}

fn by_owner(events: Vec<Event>) -> ErrorsByOwner {
    let mut all: BTreeMap<String, Vec<Event>> = BTreeMap::new();
    for event in events {
        for key in event.involved_object.name.iter().chain(&event.involved_object.uid) {
            all.entry(key.clone()).or_default().push(event.clone());
        }
    }
    all.into_iter().filter_map(|(name, events)| Some((name, failure::creation_obstacle(events)?))).collect()
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::sync::Mutex;

    use http::{Request, Response};
    use kube::Client;
    use kube::client::Body;
    use protocol::errors::FailureClass;
    use serde_json::{Value, json};

    use super::*;
    use crate::runtime::api_client::response_cache::AGE_FACTOR;

    fn warning(name: &str, at: &str, reason: &str, message: &str) -> Value {
        json!({
            "metadata": {"name": format!("{name}.{at}")}, "involvedObject": {"kind": "Job", "name": name},
            "reason": reason, "message": message, "lastTimestamp": at, "type": "Warning",
        })
    }

    /// Returns a client of an API server that always responds with `response`, and the URIs that it
    /// requested.
    fn server(response: Value) -> (ApiClient, Arc<Mutex<Vec<String>>>) {
        let requested = Arc::new(Mutex::new(vec![]));
        let uris = requested.clone();
        let service = tower::service_fn(move |request: Request<Body>| {
            uris.lock().unwrap().push(request.uri().to_string());
            let body = Body::from(response.to_string().into_bytes());
            async move {
                // Gives the others time to ask.
                tokio::time::sleep(Duration::from_millis(20)).await;
                Ok::<_, Infallible>(Response::new(body))
            }
        });
        (ApiClient::new(Client::new(service, "default"), Duration::from_secs(60)), requested)
    }

    #[tokio::test]
    async fn concurrent_lookups_share_one_event_list() {
        let (api, requested) = server(json!({"metadata": {}, "items": [
            warning("one", "2026-01-01T00:00:00Z", "FailedCreate", "pods \"one-x\" is forbidden: exceeded quota: q"),
            warning("two", "2026-01-01T00:00:01Z", "FailedCreate", "before"),
            warning("two", "2026-01-01T00:00:02Z", "FailedCreate", "and last"),
            warning("four", "2026-01-01T00:00:02Z", "BackoffLimitExceeded", "of something else"),
        ]}));
        let errors = PodCreationErrors::new(Duration::from_secs(3600));
        let ask = |name: &'static str| errors.obstacle_for_owner(&api, "a", Kind::Job, name);
        let (one, two, three, four) = tokio::join!(ask("one"), ask("two"), ask("three"), ask("four"));
        let quota = "pods \"one-x\" is forbidden: exceeded quota: q".to_owned();
        assert_eq!(one, Some(PodObstacle { class: FailureClass::Capacity, message: quota }));
        assert_eq!(two, Some(PodObstacle { class: FailureClass::User, message: "and last".to_owned() }));
        assert_eq!((three, four), (None, None));
        let first = requested.lock().unwrap().clone();
        assert_eq!(first.len(), 1, "{first:?}");
        assert!(first[0].starts_with("/api/v1/namespaces/a/events?"), "{first:?}");
        assert!(first[0].contains("involvedObject.kind%3DJob%2Ctype%3DWarning"), "{first:?}");

        assert_eq!(errors.obstacle_for_owner(&api, "b", Kind::Job, "three").await, None);
        assert_eq!(requested.lock().unwrap().len(), 2, "another namespace has a list of its own");
        assert!(ask("one").await.is_some());
        assert_eq!(requested.lock().unwrap().len(), 2, "the list is cached");
    }

    #[tokio::test]
    async fn expired_event_list_is_read_again() {
        let (api, requested) = server(json!({"metadata": {}, "items": []}));
        let min_age = Duration::from_millis(500);
        let errors = PodCreationErrors::new(min_age);
        let began = std::time::Instant::now();
        errors.obstacle_for_owner(&api, "a", Kind::Job, "one").await;
        // A slow response is cached for longer.
        tokio::time::sleep((began.elapsed() * AGE_FACTOR).clamp(min_age, MAX_AGE)).await;
        errors.obstacle_for_owner(&api, "a", Kind::Job, "one").await;
        assert_eq!(requested.lock().unwrap().len(), 2);
    }

    #[tokio::test]
    async fn malformed_event_list_yields_no_obstacle() {
        let (api, _) = server(json!({"items": "what is this"}));
        assert_eq!(
            PodCreationErrors::new(Duration::from_secs(1)).obstacle_for_owner(&api, "a", Kind::Job, "one").await,
            None
        );
    }
}
