//! Lays out Spark workloads: a `SparkApplication` if the cluster has the Spark operator, otherwise
//! the objects that `spark-submit` would create in cluster mode.
//!
//! Environment and affinity are in pod templates, which Spark itself reads, so neither way needs a
//! webhook. The driver's pod has a fixed name, so that the API server rejects an application that
//! is submitted twice.

mod application;
mod conf;
mod defaults;
mod driver;
mod operator;

use super::super::records::launch_context::SparkSubmitter;
use super::error::ManifestError;
use super::layout::{FrameworkObjects, Layout};
use super::names::name;
use application::Application;

pub(in crate::runtime) use application::DRIVER_CONTAINER;
pub(super) use application::{EXECUTOR_CONTAINER, MAX_APPLICATION_NAME, SPARK_COMMAND};
pub(super) use defaults::add_defaults;
pub(in crate::runtime) use defaults::deletes_executors;
pub(super) use driver::{executor_properties, properties_file, with_properties};

/// Lays out the workload's application.
pub(super) fn objects(layout: &Layout<'_>) -> Result<FrameworkObjects, ManifestError> {
    let order = layout.order;
    let spec = order.spec.spark.as_ref().ok_or_else(|| ManifestError::NoPlacement("spark".into()))?;
    let application = Application {
        layout,
        spec,
        image: spec.image.as_deref().ok_or(ManifestError::NoImage { field: "spec.spark.image" })?,
        name: name(order, "", MAX_APPLICATION_NAME),
        driver: layout.placement("driver")?,
        executors: layout.placement(spec.executors.name.as_str())?,
    };
    let executor = application.executor_template()?;
    let mut samples = vec![layout.sample(&format!("{}-exec-1", application.name), &executor)];
    let objects = match layout.spark_by {
        SparkSubmitter::Operator => {
            let driver = application.driver_template(vec![])?;
            samples.insert(0, layout.sample(&application.driver_pod(), &driver));
            vec![operator::application(&application, driver, executor)]
        }
        SparkSubmitter::Agent => driver::objects(&application, &executor)?,
    };
    Ok(FrameworkObjects { objects, samples })
}
