//! The `RayCluster` and the `RayService`. Their definitions do all but this.

use protocol::kubernetes::GROUP;
use protocol::workload::WorkloadSpec;
use serde_json::Value;

use super::access;
use crate::kube::labels::attempt_selector;
use crate::runtime::api_client::RequestError;
use crate::runtime::api_client::writes::UnknownFields;
use crate::runtime::context::attempt::AttemptContext;
use crate::runtime::judge::hook::JudgeHook;
use crate::runtime::kinds::hook::{Dashboard, Hook, HookStep};
use crate::runtime::layout::hook::LayoutHook;
use crate::runtime::layout::input::Layout;
use crate::runtime::layout::manifests::Manifests;
use crate::runtime::objects::kind::{Kind, Manifest};
use crate::runtime::records::launch_context::LaunchContext;

pub(crate) struct RayClusterHook;

impl LayoutHook for RayClusterHook {
    fn ingress_rules(&self, layout: &Layout<'_>) -> Option<Vec<Value>> {
        Some(access::cluster_ingress(layout))
    }
}

impl JudgeHook for RayClusterHook {}

impl Hook for RayClusterHook {
    fn prepare_revision<'a>(&self, context: &'a AttemptContext, revision: &'a Manifests) -> HookStep<'a> {
        Box::pin(async move {
            let Some(service) = revision.root().filter(|root| root.kind != Kind::RayCluster) else { return Ok(()) };
            let resize = || resize_ray_clusters(context, &revision.namespace, service);
            context.update("its RayCluster can't be resized", resize).await
        })
    }

    fn dashboard(&self, _spec: &WorkloadSpec, launch: &LaunchContext) -> Option<Dashboard> {
        Some(access::dashboard(launch))
    }
}

async fn resize_ray_clusters(
    context: &AttemptContext,
    namespace: &str,
    service: &Manifest,
) -> Result<(), RequestError> {
    let api = context.api();
    for listed in api.list(Kind::RayCluster, Some(namespace), &attempt_selector(context.attempt)).await? {
        let name = listed.metadata.name.unwrap_or_default();
        let cluster = api.send(api.objects(Kind::RayCluster, Some(namespace)).get(&name)).await?;
        if let Some(object) = with_counts_of(&service.object, serde_json::to_value(cluster).unwrap_or_default()) {
            api.replace(namespace, &Manifest { kind: Kind::RayCluster, name, object }, UnknownFields::Reject).await?;
        }
    }
    Ok(())
}

/// Returns a RayService's cluster with the service's numbers of workers, or `None` if it has them. KubeRay passes on all
/// changes but these. Groups of an earlier revision keep their size until they are replaced.
fn with_counts_of(service: &Value, mut cluster: Value) -> Option<Value> {
    let before = cluster.clone();
    let wanted = service["spec"]["rayClusterConfig"]["workerGroupSpecs"].as_array()?;
    let label = |group: &Value| group["template"]["metadata"]["labels"][GROUP].clone();
    for group in cluster.pointer_mut("/spec/workerGroupSpecs")?.as_array_mut()? {
        let Some(new) = wanted.iter().find(|new| label(new) == label(group)) else { continue };
        for (count, default) in [("replicas", 0), ("minReplicas", 0), ("maxReplicas", i32::MAX)] {
            group[count] = new.get(count).cloned().unwrap_or(default.into());
        }
    }
    (cluster != before).then_some(cluster)
}
