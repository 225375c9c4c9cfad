//! The `SparkApplication`, which also runs `spec.spark` and what `spark-submit` sends.

pub(crate) mod application;
mod conf;
mod defaults;
mod driver;
pub(crate) mod judge;
pub(crate) mod launch;
pub(crate) mod layout;
mod spark_submit;
pub(super) mod translate;

use protocol::control::LaunchOrder;
use protocol::workload::WorkloadSpec;

use super::hook::{Dashboard, Hook, HookStep};
use crate::runtime::context::attempt::AttemptContext;
use crate::runtime::objects::kind::Kind;
use crate::runtime::records::launch_context::{Isolation, LaunchContext};

/// The label with an executor's number, which counts from 1.
pub(super) const EXECUTOR_LABEL: &str = "spark-exec-id";
/// The default port of the UI on Spark's driver.
const SPARK_PORT: u16 = 4040;
/// The Spark property that sets another port.
const SPARK_PORT_PROPERTY: &str = "spark.ui.port";

pub(crate) struct SparkHook;

impl Hook for SparkHook {
    fn prepare_launch<'a>(
        &self,
        context: &'a AttemptContext,
        order: &'a LaunchOrder,
        launch: &'a mut LaunchContext,
    ) -> HookStep<'a> {
        Box::pin(async move {
            launch.spark_by = launch::submitter(context, order.key.namespace.as_str()).await?;
            launch.isolation = Some(Isolation::default());
            tracing::debug!(submitter = ?launch.spark_by, "chose who submits the Spark application");
            Ok(())
        })
    }

    fn check_namespace<'a>(&self, context: &'a AttemptContext, order: &'a LaunchOrder) -> HookStep<'a> {
        Box::pin(launch::check_driver_rights(context, order))
    }

    fn leaves_ended_workers(&self, spec: &WorkloadSpec) -> bool {
        defaults::deletes_executors(spec)
    }

    fn dashboard(&self, spec: &WorkloadSpec, _launch: &LaunchContext) -> Option<Dashboard> {
        Some(Dashboard { group: "driver", port: spark_port(spec).unwrap_or(SPARK_PORT), token: None })
    }

    fn object_kinds(&self, _spec: &WorkloadSpec) -> &'static [Kind] {
        &[Kind::SparkApplication, Kind::Pod, Kind::Service, Kind::ConfigMap, Kind::NetworkPolicy]
    }
}

fn spark_port(spec: &WorkloadSpec) -> Option<u16> {
    spec.spark_property(SPARK_PORT_PROPERTY)?.trim().parse().ok().filter(|port| *port != 0)
}
