//! Finds out which frameworks a cluster can run.

use agent_runtime::FrameworkCheck;
use protocol::workload::Framework;

use super::api_client::{ApiClient, RequestError};
use super::kinds::Kind;

/// Checks all frameworks. Ray needs KubeRay's operator, and Spark runs with its operator or
/// without.
pub(super) async fn check(api: &ApiClient) -> Vec<FrameworkCheck> {
    let kind = Kind::RayJob;
    let version = kind.api_version();
    let missing = match has_kind(api, kind).await {
        Ok(true) => None,
        Ok(false) => Some(format!("the cluster does not know {version} {kind}; install KubeRay's operator")),
        Err(error) => Some(format!("whether it has {version} {kind} is not known: {error}")),
    };
    let ray = FrameworkCheck { framework: Framework::Ray, takes_manifests: missing.is_none(), missing };
    // Only the operator reads a `SparkApplication`.
    let takes_manifests = has_kind(api, Kind::SparkApplication).await.unwrap_or(false);
    // The rights of Spark's drivers depend on the namespace, so they are checked at the launch.
    let spark = FrameworkCheck { framework: Framework::Spark, missing: None, takes_manifests };
    vec![ray, spark, FrameworkCheck { framework: Framework::Batch, missing: None, takes_manifests: true }]
}

/// Returns whether the cluster has a kind.
pub(super) async fn has_kind(api: &ApiClient, kind: Kind) -> Result<bool, RequestError> {
    let version = kind.api_version();
    let client = api.client();
    match api.send(client.list_api_group_resources(&version)).await {
        Ok(list) => Ok(list.resources.iter().any(|resource| resource.name == kind.plural())),
        Err(error) if error.is_not_found() => Ok(false),
        Err(error) => Err(error),
    }
}
