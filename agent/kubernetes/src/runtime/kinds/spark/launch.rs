//! Checks what Spark applications need of the cluster: who submits them, and the rights of their
//! drivers.

use agent_runtime::FrameworkCheck;
use k8s_openapi::api::authorization::v1::{ResourceAttributes, SubjectAccessReview, SubjectAccessReviewSpec};
use kube::Api;
use kube::api::PostParams;
use protocol::control::{AttemptState, LaunchOrder};
use protocol::workload::Framework;
use tokio::time::Instant;

use super::application::driver_account;
use crate::kube::Backoff;
use crate::runtime::api_client::ApiClient;
use crate::runtime::api_client::served_kinds::has_kind;
use crate::runtime::context::attempt::{AttemptContext, START_TIME};
use crate::runtime::objects::failure::infrastructure;
use crate::runtime::objects::kind::Kind;
use crate::runtime::records::launch_context::SparkSubmitter;

/// Verbs and resources that a Spark driver needs in its namespace.
const DRIVER_RIGHTS: [(&str, &str); 5] =
    [("create", "pods"), ("delete", "pods"), ("get", "pods"), ("list", "pods"), ("watch", "pods")];

/// Spark runs in every cluster, but only the operator reads a `SparkApplication`. The rights of drivers depend on the
/// namespace, so they are checked at the launch.
pub(crate) async fn check_cluster(api: &ApiClient) -> FrameworkCheck {
    let takes_manifests = has_kind(api, Kind::SparkApplication).await.unwrap_or(false);
    FrameworkCheck { framework: Framework::Spark, missing: None, takes_manifests }
}

/// Returns who submits Spark applications in a namespace now.
pub(crate) async fn submitter(context: &AttemptContext, namespace: &str) -> Result<SparkSubmitter, AttemptState> {
    let watched = &context.shared.settings.spark_operator_namespaces;
    if !watched.is_empty() && watched.iter().all(|name| name != namespace) {
        return Ok(SparkSubmitter::Agent);
    }
    let kind = Kind::SparkApplication;
    let what = format!("checking whether the cluster has {kind}");
    let has_operator = context.read(&what, || has_kind(context.api(), kind)).await?;
    Ok(if has_operator { SparkSubmitter::Operator } else { SparkSubmitter::Agent })
}

/// Checks that Spark's driver may create its executors. Otherwise it would fail with an exception
/// in its own log only.
pub(super) async fn check_driver_rights(context: &AttemptContext, order: &LaunchOrder) -> Result<(), AttemptState> {
    let default_account = &context.shared.settings.spark_service_account;
    let account = &driver_account(&order.spec, &context.shared.settings);
    let namespace = order.key.namespace.as_str();
    let began = Instant::now();
    let mut backoff = Backoff::new();
    while let Some(right) = missing_right(context, account, namespace).await? {
        let message = format!(
            "service account {account} may not {right} in namespace {namespace}, and Spark's driver creates its executors with its \
             rights; give it those of deploy/spark there, or name another in the agent's settings"
        );
        // A new role binding takes a moment to reach every API server.
        if began.elapsed() > START_TIME {
            // An account of the workload's own may exist in other clusters only.
            return Err(if account == default_account {
                infrastructure(message)
            } else {
                AttemptState::missing_object(&message)
            });
        }
        context.report_waiting(message).await;
        backoff.wait().await;
    }
    Ok(())
}

/// Returns the first right of a driver that the service account lacks.
async fn missing_right(
    context: &AttemptContext,
    account: &str,
    namespace: &str,
) -> Result<Option<String>, AttemptState> {
    let api = context.api();
    let reviews: Api<SubjectAccessReview> = Api::all(api.client());
    let parameters = PostParams::default();
    let what = format!("checking the rights of service account {account} in namespace {namespace}");
    for (verb, resource) in DRIVER_RIGHTS {
        let review = review(account, namespace, verb, resource);
        let reviewed = context.read(&what, || api.send(reviews.create(&parameters, &review))).await?;
        if !reviewed.status.is_some_and(|status| status.allowed) {
            return Ok(Some(format!("{verb} {resource}")));
        }
    }
    Ok(None)
}

fn review(account: &str, namespace: &str, verb: &str, resource: &str) -> SubjectAccessReview {
    let attributes = ResourceAttributes {
        namespace: Some(namespace.to_owned()),
        verb: Some(verb.to_owned()),
        resource: Some(resource.to_owned()),
        ..ResourceAttributes::default()
    };
    // The groups that Kubernetes gives to a service account that authenticates with its token.
    let all = "system:serviceaccounts";
    let groups = vec![all.to_owned(), format!("{all}:{namespace}"), "system:authenticated".to_owned()];
    let spec = SubjectAccessReviewSpec {
        user: Some(format!("system:serviceaccount:{namespace}:{account}")),
        groups: Some(groups),
        resource_attributes: Some(attributes),
        ..SubjectAccessReviewSpec::default()
    };
    SubjectAccessReview { spec, ..SubjectAccessReview::default() }
}
