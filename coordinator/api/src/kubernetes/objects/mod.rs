//! ConfigMaps and Services, which are stored by themselves. Secrets are served as a kind that has no objects.

mod watch;
mod write;

use std::sync::Arc;

use engine::State;
use engine::state::StoredObject;
use protocol::ids::Namespace;
use protocol::kubernetes::remove_nulls;
use protocol::workload::CompanionKind;
use serde_json::{Value, json};

use super::call::Call;
use super::configuration::Objects;
use super::kinds::Store;
use super::selector::Selector;
use crate::errors::ApiError;
use crate::paging::{Page, Remainder};
use crate::sign_in::Session;

pub use watch::watch;
pub use write::{decode, keep_empty_values, put};

/// Returns the refusal of a Secret.
pub fn no_secrets() -> ApiError {
    ApiError::MethodNotAllowed(
        "Tidewater stores no Secrets: create it in each cluster that may run the job, which then runs where it exists. \
         For Helm's own records, set HELM_DRIVER=configmap"
            .into(),
    )
}

/// Finds an object in the request's namespace.
pub async fn get(call: &Call, kind: CompanionKind, name: &str) -> Result<Option<Value>, ApiError> {
    let Some(namespace) = call.namespace.clone() else { return Ok(None) };
    let name = name.to_owned();
    let selection = Selection::of(call, Selector::default());
    let found = call.api.read(call.params.consistency()?, move |view| {
        view.state.objects.get(kind, &namespace, &name).filter(|found| selection.is_visible(view.state, found)).cloned()
    });
    Ok(found.await?.as_deref().map(shown))
}

/// Returns an object as clients get it.
fn shown(object: &StoredObject) -> Value {
    let mut shown = object.written.companion.object().unwrap_or_default();
    shown["metadata"] = metadata(object);
    if object.written.companion.kind == CompanionKind::Service {
        // Each copy gets its own address, but `helm --wait` waits until there is one.
        let mut spec = json!({"type": "ClusterIP", "clusterIP": "0.0.0.0"});
        json_patch::merge(&mut spec, &shown["spec"]);
        for port in spec.get_mut("ports").and_then(Value::as_array_mut).into_iter().flatten() {
            let mut complete = json!({"protocol": "TCP", "targetPort": port["port"]});
            json_patch::merge(&mut complete, port);
            *port = complete;
        }
        shown["spec"] = spec;
        shown["status"] = json!({"loadBalancer": {}});
    }
    shown
}

fn metadata(object: &StoredObject) -> Value {
    let written = &object.written;
    let client = &written.metadata;
    let parsed = |text: &str| serde_json::from_str::<Value>(text).ok();
    let [labels, annotations] =
        [&client.labels, &client.annotations].map(|map| Some(map).filter(|map| !map.is_empty()));
    let mut metadata = json!({
        "name": written.companion.name,
        "generateName": Some(&client.generate_name).filter(|prefix| !prefix.is_empty()),
        "namespace": written.namespace,
        "uid": written.uid,
        "resourceVersion": object.version.to_string(),
        "creationTimestamp": object.created_at.date().to_string(),
        "labels": labels,
        "annotations": annotations,
        "ownerReferences": parsed(&client.owner_references),
        "managedFields": parsed(&client.managed_fields),
    });
    remove_nulls(&mut metadata);
    metadata
}

/// The objects that a request selects, and its user may see.
pub struct Selection {
    /// `None` for Secrets.
    kind: Option<CompanionKind>,
    namespace: Option<Namespace>,
    selector: Selector,
    tenant: Option<Arc<Session>>,
}

impl Selection {
    pub fn of(call: &Call, selector: Selector) -> Self {
        let kind = if let Store::Objects(kind) = call.kind.store { Some(kind) } else { None };
        Self { kind, namespace: call.namespace.clone(), selector, tenant: call.api.tenant() }
    }

    fn is_visible(&self, state: &State, object: &StoredObject) -> bool {
        let namespace = &object.written.namespace;
        self.tenant.as_ref().is_none_or(|tenant| tenant.sees_in(&state.pools, namespace, object.pool.as_ref()))
    }

    fn includes(&self, state: &State, object: &StoredObject) -> bool {
        let written = &object.written;
        // A ConfigMap is selected by its metadata alone, and parsing its content would cost much more.
        let summary = || match written.companion.kind {
            CompanionKind::Service => shown(object),
            _ => {
                let name = &written.companion.name;
                json!({"metadata": {"name": name, "namespace": written.namespace, "labels": written.metadata.labels}})
            }
        };
        self.kind == Some(written.companion.kind)
            && self.namespace.as_ref().is_none_or(|namespace| *namespace == written.namespace)
            && self.is_visible(state, object)
            && (self.selector.is_empty() || self.selector.matches(&summary()))
    }

    /// Returns the selected objects that come after a key, with their keys.
    fn all<'a>(
        &'a self,
        state: &'a State,
        after: &'a str,
    ) -> impl Iterator<Item = (&'a String, &'a Arc<StoredObject>)> {
        let all = self.kind.into_iter().flat_map(|kind| state.objects.all(kind, self.namespace.as_ref()));
        all.filter(move |(key, object)| key.as_str() > after && self.includes(state, object))
    }

    pub fn page(&self, state: &State, page: &Page) -> Objects {
        let mut remaining = self.all(state, page.after().unwrap_or_default());
        let part: Vec<_> = remaining.by_ref().take(page.limit()).collect();
        // Counting the rest would make a list in pages quadratic.
        let rest = part.last().and_then(|(key, _)| Remainder::after(key, remaining.take(1).count()));
        let rest = rest.map(|rest| Remainder { remaining: None, ..rest });
        (part.into_iter().map(|(_, object)| shown(object)).collect(), rest)
    }
}
