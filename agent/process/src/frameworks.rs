//! Chooses the module of a framework for each step. The rest of the runtime is the same for all.

use std::path::Path;

use agent_runtime::FrameworkCheck;
use agent_runtime::guard::plan::Plan;
use agent_runtime::guard::record::GuardRecord;
use protocol::workload::Framework;

use crate::page::PageAddress;
use crate::prepare::{Layout, scratch};
use crate::prepare_error::PrepareError;
use crate::python::{self, Progress, ProvisionError};
use crate::spark_java::{java_program, java_version};
use crate::{Inner, batch, ray, spark};

/// Checks which frameworks this machine can run, and what the others lack. Nothing is installed.
pub(super) async fn check() -> Vec<FrameworkCheck> {
    let python = python::find_python().await.err().map(|e| e.to_string());
    let java = java_program(std::env::var_os("JAVA_HOME"));
    let java = java_version(&java).await.err().map(|error| error.to_string());
    vec![
        FrameworkCheck { framework: Framework::Ray, missing: python.clone(), takes_manifests: false },
        FrameworkCheck { framework: Framework::Spark, missing: python.or(java), takes_manifests: false },
        FrameworkCheck { framework: Framework::Batch, missing: None, takes_manifests: false },
    ]
}

/// Installs the dependencies of an attempt's framework, and creates the plan of its processes.
pub(super) async fn plan(
    framework: Framework,
    inner: &Inner,
    layout: &Layout<'_>,
    progress: Progress,
) -> Result<Plan, PrepareError> {
    let cache = &inner.config.cache_dir;
    match framework {
        Framework::Batch => batch::plan(layout),
        Framework::Ray => {
            let python = ray::python_env().ready(cache, progress).await.map_err(PrepareError::dependency)?;
            ray::plan(layout, &python, &scratch(inner, layout.order).await?)
        }
        Framework::Spark => spark::plan(layout, &spark::install(cache, progress).await?),
    }
}

/// Returns the address of an attempt's page, once the attempt is prepared. Blocks.
pub(super) fn page(framework: Framework, record: &GuardRecord) -> std::io::Result<Option<PageAddress>> {
    match framework {
        Framework::Ray => ray::page(record),
        Framework::Spark => spark::page(record),
        Framework::Batch => Ok(None),
    }
}

/// Installs the dependencies of a framework in a cache; see [`crate::ProcessRuntime::provision`].
pub async fn provision(cache_dir: &Path, framework: Framework, progress: Progress) -> Result<(), ProvisionError> {
    match framework {
        Framework::Ray => ray::python_env().ready(cache_dir, progress).await.map(drop),
        Framework::Spark => spark::python_env().ready(cache_dir, progress).await.map(drop),
        Framework::Batch => Ok(()),
    }
}
