//! The workload's namespace: what it requires of pods, and its creation.

use k8s_openapi::api::core::v1::{LimitRange, Namespace};
use kube::Api;
use kube::api::PostParams;
use protocol::control::{AttemptState, LaunchOrder};
use protocol::workload::{DEFAULT_REQUESTS_ANNOTATION, pod_templates};
use serde_json::{Value, json};

use crate::kube::labels::{CLUSTER, MANAGED_BY, MANAGER};
use crate::runtime::api_client::writes::{UnknownFields, WriteMode};
use crate::runtime::context::attempt::{AttemptContext, RetryError};
use crate::runtime::layout::input::{NamespaceRules, PodSecurity};
use crate::runtime::objects::failure::infrastructure;
use crate::runtime::objects::kind::{Kind, Manifest};

/// The label of a namespace with the Pod Security Standard that it enforces.
const ENFORCED: &str = "pod-security.kubernetes.io/enforce";

/// Returns the namespace, if it exists.
pub(crate) async fn find(context: &AttemptContext, name: &str) -> Result<Option<Namespace>, AttemptState> {
    let api = context.api();
    let cache = &context.shared.launch_cache.namespaces;
    let namespaces: Api<Namespace> = Api::all(api.client());
    let key = name.to_owned();
    let get = || cache.get_or_send(&key, api.permit(), |permit| api.send_with(permit, namespaces.get_opt(name)));
    context.read(&format!("reading namespace {name}"), get).await
}

/// Returns the rules of a workload's namespace. One that does not exist yet will have the cluster's default.
pub(crate) async fn rules(
    context: &AttemptContext,
    order: &LaunchOrder,
    namespace: Option<&Namespace>,
) -> Result<NamespaceRules, AttemptState> {
    let Some(namespace) = namespace else { return Ok(default_security(context).await.into()) };
    let security = match namespace.metadata.labels.as_ref().and_then(|labels| labels.get(ENFORCED)).map(String::as_str)
    {
        Some("restricted") => PodSecurity::Restricted,
        _ => PodSecurity::Usual,
    };
    Ok(NamespaceRules { defaulted: defaulted_resources(context, order).await?, ..security.into() })
}

/// Returns true if an API server rejected a pod for the profile `restricted`.
pub(super) fn requires_restricted(message: &str) -> bool {
    message.contains("violates PodSecurity \"restricted")
}

/// Returns the profile of namespaces without a label. It is in the API server's configuration, so only a
/// dry run shows it.
async fn default_security(context: &AttemptContext) -> PodSecurity {
    let api = context.api();
    let name = "tidewater-probe".to_owned();
    let object = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": name},
        "spec": {"containers": [{"name": "main", "image": "none"}]},
    });
    let probe = Manifest { kind: Kind::Pod, name, object };
    let is_unlabelled =
        |found: &Namespace| !found.metadata.labels.as_ref().is_some_and(|labels| labels.contains_key(ENFORCED));
    if !matches!(find(context, "default").await, Ok(Some(found)) if is_unlabelled(&found)) {
        return PodSecurity::Usual;
    }
    match api.create(api.permit().await, "default", &probe, UnknownFields::Ignore, WriteMode::DryRun).await {
        Err(error) if requires_restricted(&error.to_string()) => PodSecurity::Restricted,
        _ => PodSecurity::Usual,
    }
}

/// Returns the resources for which the namespace has default requests, if the workload has Tidewater's.
async fn defaulted_resources(context: &AttemptContext, order: &LaunchOrder) -> Result<Vec<String>, AttemptState> {
    let object = order.spec.pod_source().unwrap_or_default();
    let has_defaults = |template: &Value| template["metadata"]["annotations"][DEFAULT_REQUESTS_ANNOTATION].is_string();
    if !pod_templates(&object).iter().filter_map(|pointer| object.pointer(pointer)).any(has_defaults) {
        return Ok(vec![]);
    }
    let api = context.api();
    let namespace = order.key.namespace.as_str();
    let ranges: Api<LimitRange> = Api::namespaced(api.client(), namespace);
    let (ranges, _) =
        context.read(&format!("reading the LimitRanges of namespace {namespace}"), || api.pages(&ranges, "")).await?;
    // The API server derives a default request from any other bound of a container.
    let limits = ranges.into_iter().filter_map(|range| range.spec).flat_map(|spec| spec.limits);
    Ok(limits.flat_map(|limit| limit.default_request.unwrap_or_default().into_keys()).collect())
}

/// Creates a namespace, if the agent's settings allow it.
pub(crate) async fn create(context: &AttemptContext, name: &str, security: PodSecurity) -> Result<(), AttemptState> {
    let api = context.api();
    let settings = &context.shared.settings;
    if !settings.make_namespaces {
        return Err(infrastructure(format!(
            "this cluster has no namespace {name}, and its agent may not create one; create it, or allow that in the agent's settings"
        )));
    }
    let namespaces: Api<Namespace> = Api::all(api.client());
    let mut namespace = Namespace::default();
    namespace.metadata.name = Some(name.to_owned());
    let labels = [
        (MANAGED_BY, MANAGER.to_owned()),
        (CLUSTER, settings.cluster.to_string()),
        // Jobs may not take over their nodes, even if the policies in `deploy` are missing.
        (ENFORCED, if security == PodSecurity::Restricted { "restricted" } else { "baseline" }.to_owned()),
    ];
    namespace.metadata.labels = Some(labels.map(|(label, value)| (label.to_owned(), value)).into());
    let parameters = PostParams::default();
    let create = || api.send(namespaces.create(&parameters, &namespace));
    match context.retry(&format!("namespace {name} can't be created"), create).await {
        Ok(_) | Err(RetryError::AlreadyExists) => Ok(()),
        Err(RetryError::Failed(state)) => Err(state),
    }
}
