//! The Services of a serving workload: which types its namespace allows, and which exist.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{Namespace, Service};
use kube::Api;
use protocol::control::AttemptState;
use protocol::workload::WorkloadSpec;

use crate::runtime::api_client::RequestError;
use crate::runtime::context::attempt::AttemptContext;

/// The annotation of a namespace that lists the types of Services beside `ClusterIP` which its workloads may have.
const ALLOWED_TYPES: &str = "tidewater.dev/service-types";

/// Checks that a namespace allows the types of a workload's Services. Another cluster may, if this one does not.
pub(super) fn check_types(spec: &WorkloadSpec, name: &str, namespace: Option<&Namespace>) -> Result<(), AttemptState> {
    let annotation = namespace.and_then(|namespace| namespace.metadata.annotations.as_ref()?.get(ALLOWED_TYPES));
    let is_allowed =
        |wanted: &String| annotation.is_some_and(|types| types.split(',').any(|allowed| allowed == wanted));
    match spec.exposed_service_types().into_iter().find(|wanted| !is_allowed(wanted)) {
        None => Ok(()),
        Some(wanted) => Err(AttemptState::missing_object(&format!(
            "namespace {name} allows no Services of the type {wanted}: write ClusterIP, or have the platform team run \
             `kubectl annotate namespace {name} {ALLOWED_TYPES}={wanted}` in the cluster"
        ))),
    }
}

/// Lists the Services of a namespace. The attempts there share the list.
pub(crate) async fn list(context: &AttemptContext, namespace: &str) -> Result<Arc<[Service]>, RequestError> {
    let api = context.api();
    let services: Api<Service> = Api::namespaced(api.client(), namespace);
    let list = |()| async { api.pages(&services, "").await.map(|(all, _)| Some(Arc::from(all))) };
    Ok(context
        .shared
        .launch_cache
        .services
        .get_or_send(&namespace.to_owned(), async {}, list)
        .await?
        .unwrap_or_default())
}
