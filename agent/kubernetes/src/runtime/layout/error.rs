//! Errors of specifications that can't be laid out.

use protocol::workload::SpecError;

/// Why the objects of an attempt can't be laid out.
#[derive(Debug, thiserror::Error)]
pub enum ManifestError {
    /// The specification does not have exactly one framework.
    #[error(transparent)]
    Spec(#[from] SpecError),
    /// A container has no image.
    #[error("{field} is not set: a Kubernetes cluster runs containers, so the workload must name its image there")]
    NoImage {
        /// The missing field.
        field: &'static str,
    },
    /// The manifest does not match the definition with which it was admitted.
    #[error("its manifest can't be read: {0}")]
    Definition(protocol::workload::SpecError),
    /// The placement lacks a group.
    #[error("the placement has no group {0}; this is an error of the coordinator")]
    NoPlacement(String),
    /// The workload fails over, and this cluster has no guards.
    #[error(
        "spec.onClusterLoss is failover, and this cluster's agent is not set up for that; set --guard-image, --guard-address and --listen-guards there"
    )]
    NoGuard,
    /// The command that a guard has to start is unknown.
    #[error(
        "spec.onClusterLoss is failover, and {field} is not set: Tidewater has to start the command, and does not know the image's own; name it"
    )]
    NoCommand {
        /// The missing field.
        field: &'static str,
    },
    /// The workload has neither a manifest nor a section that its kind can translate.
    #[error("the workload has no manifest; this is an error of the coordinator")]
    NoManifest,
    /// The kind's hook refuses the workload.
    #[error(transparent)]
    Hook(Box<dyn std::error::Error + Send + Sync>),
    /// The coordinators have withheld an object that grew while the workload was queued.
    #[error(
        "with {0}, the workload's ConfigMaps and Services exceed their limits: make them smaller, or create the large \
         ones in the clusters instead"
    )]
    Withheld(String),
    /// A group asks for a share of a GPU on nodes with whole ones.
    #[error(
        "group {group} asks for {asked} of a GPU, and its nodes give out whole GPUs only; this is an error of the coordinator"
    )]
    Share {
        /// The group.
        group: String,
        /// The requested amount.
        asked: String,
    },
    /// A member asks for more than one GPU, but not for whole ones.
    #[error("group {group} asks for {asked} GPUs; more than one GPU goes to a member in whole devices only")]
    Fraction {
        /// The group.
        group: String,
        /// The requested amount.
        asked: String,
    },
}
