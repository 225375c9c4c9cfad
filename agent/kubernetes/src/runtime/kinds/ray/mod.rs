//! KubeRay's kinds: the `RayJob`, which also runs `spec.ray`, and in [`cluster`] the `RayCluster` and the `RayService`.

mod access;
pub(super) mod cluster;
pub(crate) mod judge;
pub(crate) mod launch;
pub(crate) mod layout;
mod resize;
pub(crate) mod resized_cluster;
mod submitter;
pub(super) mod translate;

use std::convert::Infallible;

use futures_util::future::BoxFuture;
use protocol::control::LaunchOrder;
use protocol::workload::WorkloadSpec;

use super::hook::{Dashboard, Hook, HookStep};
use crate::runtime::context::attempt::AttemptContext;
use crate::runtime::objects::kind::Kind;
use crate::runtime::records::launch_context::LaunchContext;

/// KubeRay's label of each pod of a Ray cluster.
pub(super) const CLUSTER_LABEL: &str = "ray.io/cluster";

pub(crate) struct RayJobHook;

impl Hook for RayJobHook {
    fn prepare_launch<'a>(
        &self,
        context: &'a AttemptContext,
        order: &'a LaunchOrder,
        launch: &'a mut LaunchContext,
    ) -> HookStep<'a> {
        Box::pin(async move {
            launch.isolation = Some(launch::choose_isolation(context, order).await?);
            Ok(())
        })
    }

    fn keep_size<'a>(&self, context: &'a AttemptContext) -> BoxFuture<'a, Infallible> {
        Box::pin(resize::keep_size(context))
    }

    fn dashboard(&self, _spec: &WorkloadSpec, launch: &LaunchContext) -> Option<Dashboard> {
        Some(access::dashboard(launch))
    }

    fn object_kinds(&self, _spec: &WorkloadSpec) -> &'static [Kind] {
        &[Kind::RayJob, Kind::RayCluster, Kind::Job, Kind::Pod, Kind::Service, Kind::ConfigMap, Kind::NetworkPolicy]
    }

    fn has_secret(&self) -> bool {
        true
    }
}
