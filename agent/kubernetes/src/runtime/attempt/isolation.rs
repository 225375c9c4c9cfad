//! Chooses how an attempt is protected from other pods, as it is launched.

use pod_guard::messages::Key;
use protocol::control::{AttemptState, LaunchOrder};
use protocol::workload::{Framework, RAY_WITH_TOKENS};
use serde_json::json;

use super::super::api_client::RequestError;
use super::super::api_client::writes::{UnknownFields, WriteMode};
use super::super::failure::infrastructure;
use super::super::kinds::{Kind, Manifest};
use super::super::records::launch_context::Isolation;
use super::context::AttemptContext;

/// Returns `None` for batch workloads.
pub(super) async fn choose(context: &AttemptContext, order: &LaunchOrder) -> Result<Option<Isolation>, AttemptState> {
    let ray_token = match order.spec.framework() {
        Ok(Framework::Ray) if !is_kuberay_supported(context).await? => {
            return Err(infrastructure(
                "this cluster's KubeRay is older than 1.6, and could submit a job twice after the loss of its head: \
                 upgrade KubeRay and its CRDs"
                    .to_owned(),
            ));
        }
        Ok(Framework::Ray) if can_require_token(order) => {
            let no_token = |cause| infrastructure(format!("no token for Ray could be generated: {cause}"));
            Some(Key::new_text().map_err(no_token)?)
        }
        Ok(Framework::Ray | Framework::Spark) => None,
        _ => return Ok(None),
    };
    Ok(Some(Isolation { ray_token }))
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
    let ask = || context.shared.launch_cache.is_kuberay_supported.get_or_send(&(), api.permit(), send);
    Ok(context.read("checking KubeRay's version", ask).await?.unwrap_or_default())
}
