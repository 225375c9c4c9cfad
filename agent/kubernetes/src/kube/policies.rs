//! Checks that the cluster has the admission policies of `deploy/agent/access` that confine jobs. An agent with an
//! administrator's kubeconfig works without them, and would start privileged pods unnoticed.

use std::time::Duration;

use k8s_openapi::api::admissionregistration::v1::{ValidatingAdmissionPolicy, ValidatingAdmissionPolicyBinding};
use kube::{Api, Client};
use tokio::sync::watch;

/// The names of the policies, and of their bindings.
const POLICIES: [&str; 2] = ["tidewater-pods", "tidewater-job-accounts"];
/// The time between two checks, and the time limit of each.
const INTERVAL: Duration = Duration::from_secs(20);

/// Reports for ever whether a policy is missing. While the API server does not answer, the last result stays.
pub async fn follow(client: Client, is_lacking: watch::Sender<bool>) {
    loop {
        if let Ok(Ok(missing)) = tokio::time::timeout(INTERVAL, first_missing(&client)).await
            && !is_lacking.send_replace(missing.is_some())
            && let Some(policy) = missing
        {
            tracing::warn!(policy, "an admission policy is not enforced, or can't be read: apply deploy/agent/access");
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

async fn first_missing(client: &Client) -> kube::Result<Option<&'static str>> {
    for name in POLICIES {
        match is_enforced(client, name).await {
            Ok(true) => {}
            Ok(false) => return Ok(Some(name)),
            Err(kube::Error::Api(status)) if matches!(status.code, 403 | 404) => return Ok(Some(name)),
            Err(error) => return Err(error),
        }
    }
    Ok(None)
}

async fn is_enforced(client: &Client, name: &str) -> kube::Result<bool> {
    Api::<ValidatingAdmissionPolicy>::all(client.clone()).get_metadata(name).await?;
    let binding =
        Api::<ValidatingAdmissionPolicyBinding>::all(client.clone()).get(name).await?.spec.unwrap_or_default();
    Ok(binding.policy_name.as_deref() == Some(name)
        && binding.validation_actions.iter().flatten().any(|action| action == "Deny"))
}
