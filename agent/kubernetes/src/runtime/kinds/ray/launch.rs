//! Checks the cluster's KubeRay, and decides whether a Ray cluster requires a token.

use agent_runtime::FrameworkCheck;
use pod_guard::messages::Key;
use protocol::control::{AttemptState, LaunchOrder};
use protocol::workload::{Framework, RAY_WITH_TOKENS};
use serde_json::json;

use crate::runtime::api_client::served_kinds::has_kind;
use crate::runtime::api_client::writes::{UnknownFields, WriteMode};
use crate::runtime::api_client::{ApiClient, RequestError};
use crate::runtime::context::attempt::AttemptContext;
use crate::runtime::objects::failure::infrastructure;
use crate::runtime::objects::kind::{Kind, Manifest};
use crate::runtime::records::launch_context::Isolation;

/// Finds out whether the cluster has KubeRay.
pub(crate) async fn check_cluster(api: &ApiClient) -> FrameworkCheck {
    let kind = Kind::RayJob;
    let version = kind.api_version();
    let missing = match has_kind(api, kind).await {
        Ok(true) => None,
        Ok(false) => Some(format!("the cluster does not know {version} {kind}; install KubeRay's operator")),
        Err(error) => Some(format!("whether it has {version} {kind} is not known: {error}")),
    };
    FrameworkCheck { framework: Framework::Ray, takes_manifests: missing.is_none(), missing }
}

pub(super) async fn choose_isolation(context: &AttemptContext, order: &LaunchOrder) -> Result<Isolation, AttemptState> {
    if !is_kuberay_supported(context).await? {
        let message = "this cluster's KubeRay is older than 1.6, and could submit a job twice after the loss of its head: \
                       upgrade KubeRay and its CRDs";
        return Err(infrastructure(message.to_owned()));
    }
    if !can_require_token(order) {
        tracing::debug!("Ray gets no token: its version has none, or the manifest has authOptions");
        return Ok(Isolation { ray_token: None });
    }
    let token =
        Key::new_text().map_err(|cause| infrastructure(format!("no token for Ray could be generated: {cause}")))?;
    Ok(Isolation { ray_token: Some(token) })
}

/// Returns whether Ray in the workload's image supports tokens, as far as its tag or manifest tells, and
/// the submitter has not chosen otherwise.
fn can_require_token(order: &LaunchOrder) -> bool {
    let manifest = order.spec.manifest.as_ref().map(|manifest| manifest.object()).unwrap_or_default();
    let is_chosen = !manifest["spec"]["rayClusterSpec"]["authOptions"].is_null();
    !is_chosen && order.spec.ray_version().is_none_or(|version| version >= RAY_WITH_TOKENS)
}

/// Returns whether the cluster's KubeRay is 1.6 or later. A dry run of a `RayJob` with a field of that
/// version shows that: an unknown field is reported before anything else is checked.
async fn is_kuberay_supported(context: &AttemptContext) -> Result<bool, AttemptState> {
    let api = context.api();
    let object = json!({
        "apiVersion": Kind::RayJob.api_version(),
        "kind": Kind::RayJob.name(),
        "metadata": {"name": "tidewater-probe"},
        "spec": {"rayClusterSpec": {"authOptions": {"secretName": "none"}}},
    });
    let probe = Manifest { kind: Kind::RayJob, name: "tidewater-probe".to_owned(), object };
    let namespace = &context.shared.settings.own_namespace;
    let send = |permit| async {
        match api.create(permit, namespace, &probe, UnknownFields::Reject, WriteMode::DryRun).await {
            Err(error) if error.to_string().contains("unknown field") => Ok(Some(false)),
            Err(error @ RequestError::NoResponse(_)) => Err(error),
            _ => Ok(Some(true)),
        }
    };
    let ask = || context.shared.launch_cache.is_operator_supported.get_or_send(&Kind::RayJob, api.permit(), send);
    Ok(context.read("checking KubeRay's version", ask).await?.unwrap_or_default())
}
