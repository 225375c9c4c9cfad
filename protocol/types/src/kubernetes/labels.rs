//! The labels of nodes that Tidewater reads, and those that it gives to pods.

/// The label with a workload's name.
pub const WORKLOAD: &str = "tidewater.dev/workload";
/// The label with an attempt, as [`AttemptId`](crate::ids::AttemptId) is displayed.
pub const ATTEMPT: &str = "tidewater.dev/attempt";
/// The label with the group of a pod.
pub const GROUP: &str = "tidewater.dev/group";
/// Kubernetes' common label for the tool that manages an object.
pub const MANAGED_BY: &str = "app.kubernetes.io/managed-by";
/// The value of [`MANAGED_BY`] for Tidewater's objects.
pub const MANAGER: &str = "tidewater";

/// The label with a node's zone.
pub const ZONE: &str = "topology.kubernetes.io/zone";
/// The label with a node's GPU product.
pub const PRODUCT: &str = "nvidia.com/gpu.product";
/// The label with a node's host name, which often differs from the node's name.
pub const HOSTNAME: &str = "kubernetes.io/hostname";
/// The label with a node's CPU architecture. GKE also taints Arm nodes with it.
pub const ARCH: &str = "kubernetes.io/arch";
/// The value of [`ARCH`] on Arm machines.
pub const ARM: &str = "arm64";
/// The label with a cloud's type of machine.
pub const INSTANCE_TYPE: &str = "node.kubernetes.io/instance-type";
/// GKE's label with a node's GPU model.
pub const GKE_ACCELERATOR: &str = "cloud.google.com/gke-accelerator";
/// GKE's label on nodes that share their GPUs: `time-sharing` or `mps`.
pub const GKE_SHARING: &str = "cloud.google.com/gke-gpu-sharing-strategy";
/// GKE's label with the number of pods that share a GPU or a slice.
pub const GKE_CLIENTS: &str = "cloud.google.com/gke-max-shared-clients-per-gpu";
/// GKE's label with the MIG profile of a node's GPUs.
pub const GKE_PARTITION: &str = "cloud.google.com/gke-gpu-partition-size";
/// The label of EKS Auto Mode with a node's GPU model.
pub const EKS_GPU_NAME: &str = "eks.amazonaws.com/instance-gpu-name";
/// The label of EKS Auto Mode with the memory of each GPU, in MiB.
pub const EKS_GPU_MEMORY: &str = "eks.amazonaws.com/instance-gpu-memory";
/// The label of Karpenter on AWS with a node's GPU model.
pub const KARPENTER_GPU_NAME: &str = "karpenter.k8s.aws/instance-gpu-name";
/// The label of Karpenter on AWS with the memory of each GPU, in MiB.
pub const KARPENTER_GPU_MEMORY: &str = "karpenter.k8s.aws/instance-gpu-memory";
/// The label of AKS's node auto-provisioning with a node's GPU model.
pub const AKS_GPU_NAME: &str = "karpenter.azure.com/sku-gpu-name";

/// The labels by which clouds name a node's GPU model.
pub const MODEL_LABELS: [&str; 5] = [GKE_ACCELERATOR, EKS_GPU_NAME, KARPENTER_GPU_NAME, AKS_GPU_NAME, INSTANCE_TYPE];

/// The labels of nodes that capacity frames have. Release 0.2.0 knows no others; later ones have all labels in the
/// [`NodeFacts`](super::NodeFacts).
pub const REPORTED_LABELS: [&str; 30] = [
    "agentpool",
    "cloud.google.com/compute-class",
    GKE_ACCELERATOR,
    GKE_PARTITION,
    GKE_SHARING,
    GKE_CLIENTS,
    "cloud.google.com/gke-nodepool",
    "cloud.google.com/gke-spot",
    "cloud.google.com/gke-tpu-accelerator",
    "cloud.google.com/gke-tpu-topology",
    "eks.amazonaws.com/capacityType",
    EKS_GPU_MEMORY,
    EKS_GPU_NAME,
    "eks.amazonaws.com/nodegroup",
    AKS_GPU_NAME,
    KARPENTER_GPU_MEMORY,
    KARPENTER_GPU_NAME,
    "karpenter.sh/capacity-type",
    "karpenter.sh/nodepool",
    "kubernetes.azure.com/agentpool",
    "kubernetes.azure.com/scalesetpriority",
    ARCH,
    "kubernetes.io/os",
    INSTANCE_TYPE,
    "nvidia.com/gpu.family",
    "nvidia.com/gpu.memory",
    "nvidia.com/gpu.replicas",
    PRODUCT,
    "topology.kubernetes.io/region",
    ZONE,
];
