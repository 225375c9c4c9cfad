//! Why an attempt can't be prepared. The texts are shown to its submitter.

use std::io;
use std::path::PathBuf;

use protocol::ids::ClusterName;
use protocol::workload::{Feature, SpecError};

#[derive(Debug, thiserror::Error)]
pub(super) enum PrepareError {
    #[error(transparent)]
    Spec(#[from] SpecError),
    #[error(
        "it needs Secret {secret}, but {cluster} runs workloads as processes, without secrets; set \
         spec.placement.regions.require to regions with Kubernetes clusters"
    )]
    Secret { secret: String, cluster: ClusterName },
    #[error("{cluster} runs workloads as processes, so it can't apply {feature}; submit it to {}", feature.supported_by())]
    Unsupported { feature: Feature, cluster: ClusterName },
    #[error("the specification has no {0}")]
    NoSection(&'static str),
    #[error("the placement has no {0}")]
    NoGroup(&'static str),
    #[error("no guard program is configured")]
    NoGuard,
    /// A program that the framework needs is missing, or can't be installed.
    #[error(transparent)]
    Dependency(Box<dyn std::error::Error + Send + Sync>),
    #[error(
        "attempts have users of their own, which can't enter {}: allow it (chmod o+x), choose other folders with \
         --data-dir and XDG_CACHE_HOME, or start the agent with --job-users agent",
        .0.display()
    )]
    ClosedFolder(PathBuf),
    #[error("{what}: {cause}")]
    Io { what: String, cause: io::Error },
}

impl PrepareError {
    pub(super) fn io(what: impl Into<String>, cause: io::Error) -> Self {
        Self::Io { what: what.into(), cause }
    }

    pub(super) fn dependency(cause: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Self {
        Self::Dependency(cause.into())
    }
}
