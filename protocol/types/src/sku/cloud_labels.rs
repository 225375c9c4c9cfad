//! The labels by which clouds name the GPUs of a node. The first row that matches counts. In a pattern, `*` stands
//! for any text and `|` separates alternatives. Case is ignored.
//!
//! Sources: GoogleCloudPlatform/container-engine-accelerators and cluster-toolkit, the instance types of
//! aws/karpenter-provider-aws, Azure/karpenter-provider-azure, and Azure's documentation of its VM sizes.

use super::UNKNOWN;
use crate::kubernetes::{AKS_GPU_NAME, EKS_GPU_MEMORY, EKS_GPU_NAME, INSTANCE_TYPE};
use crate::kubernetes::{KARPENTER_GPU_MEMORY, KARPENTER_GPU_NAME};

/// Instance types, each with its model and its number of GPUs.
pub(super) const INSTANCE_TYPES: &[(&str, &str, u16)] = &[
    // These have a part of a GPU, although other labels name the whole one.
    ("g6f.*|gr6f.*|g4-standard-6|g4-standard-12|g4-standard-24", UNKNOWN, 1),
    ("Standard_NV6ads_A10_v5|Standard_NV12ads_A10_v5|Standard_NV18ads_A10_v5", UNKNOWN, 1),
    // AWS
    ("p3.2xlarge", "V100", 1),
    ("p3.8xlarge", "V100", 4),
    ("p3.16xlarge", "V100", 8),
    ("p3dn.24xlarge", "V100-32GB", 8),
    ("p4d.24xlarge", "A100-40GB", 8),
    ("p4de.24xlarge", "A100-80GB", 8),
    ("p5.4xlarge", "H100", 1),
    ("p5.48xlarge", "H100", 8),
    ("p5e.48xlarge|p5en.48xlarge", "H200", 8),
    ("p6-b200.48xlarge", "B200", 8),
    ("p6-b300.48xlarge", "B300", 8),
    ("p6e-gb200.36xlarge", "GB200", 4),
    ("g4dn.xlarge|g4dn.2xlarge|g4dn.4xlarge|g4dn.8xlarge|g4dn.16xlarge", "T4", 1),
    ("g4dn.12xlarge", "T4", 4),
    ("g4dn.metal", "T4", 8),
    ("g5.xlarge|g5.2xlarge|g5.4xlarge|g5.8xlarge|g5.16xlarge", "A10G", 1),
    ("g5.12xlarge|g5.24xlarge", "A10G", 4),
    ("g5.48xlarge", "A10G", 8),
    ("g5g.xlarge|g5g.2xlarge|g5g.4xlarge|g5g.8xlarge", "NVIDIA-T4G", 1),
    ("g5g.16xlarge|g5g.metal", "NVIDIA-T4G", 2),
    ("g6.xlarge|g6.2xlarge|g6.4xlarge|g6.8xlarge|g6.16xlarge|gr6.4xlarge|gr6.8xlarge", "L4", 1),
    ("g6.12xlarge|g6.24xlarge", "L4", 4),
    ("g6.48xlarge", "L4", 8),
    ("g6e.xlarge|g6e.2xlarge|g6e.4xlarge|g6e.8xlarge|g6e.16xlarge", "L40S", 1),
    ("g6e.12xlarge|g6e.24xlarge", "L40S", 4),
    ("g6e.48xlarge", "L40S", 8),
    ("g7.2xlarge|g7.4xlarge|g7.8xlarge", "RTX-PRO-4500", 1),
    ("g7.12xlarge", "RTX-PRO-4500", 2),
    ("g7.24xlarge", "RTX-PRO-4500", 4),
    ("g7.48xlarge", "RTX-PRO-4500", 8),
    ("g7e.2xlarge|g7e.4xlarge|g7e.8xlarge", "RTX-PRO-6000", 1),
    ("g7e.12xlarge", "RTX-PRO-6000", 2),
    ("g7e.24xlarge", "RTX-PRO-6000", 4),
    ("g7e.48xlarge", "RTX-PRO-6000", 8),
    // Azure
    ("Standard_NC6s_v3", "V100", 1),
    ("Standard_NC12s_v3", "V100", 2),
    ("Standard_NC24s_v3|Standard_NC24rs_v3", "V100", 4),
    ("Standard_ND40rs_v2", "V100-32GB", 8),
    ("Standard_NC4as_T4_v3|Standard_NC8as_T4_v3|Standard_NC16as_T4_v3", "T4", 1),
    ("Standard_NC64as_T4_v3", "T4", 4),
    ("Standard_NV36ads_A10_v5|Standard_NV36adms_A10_v5", "A10", 1),
    ("Standard_NV72ads_A10_v5", "A10", 2),
    ("Standard_NC24ads_A100_v4", "A100-80GB", 1),
    ("Standard_NC48ads_A100_v4", "A100-80GB", 2),
    ("Standard_NC96ads_A100_v4", "A100-80GB", 4),
    ("Standard_ND96asr_v4", "A100-40GB", 8),
    ("Standard_ND96amsr_A100_v4", "A100-80GB", 8),
    ("Standard_NC40ads_H100_v5|Standard_NCC40ads_H100_v5", "H100-NVL", 1),
    ("Standard_NC80adis_H100_v5", "H100-NVL", 2),
    ("Standard_ND96*_H100_v5", "H100", 8),
    ("Standard_ND96*_H200_v5", "H200", 8),
    ("Standard_ND128*_GB200_v6", "GB200", 4),
    ("Standard_ND128*_GB300_v6", "GB300", 4),
];

/// The values of GKE's label, each with its model.
pub(super) const GKE_ACCELERATORS: &[(&str, &str)] = &[
    ("nvidia-gb300", "GB300"),
    ("nvidia-gb200", "GB200"),
    ("nvidia-b200", "B200"),
    ("nvidia-h200-141gb", "H200"),
    ("nvidia-h100-80gb|nvidia-h100-mega-80gb", "H100"),
    ("nvidia-a100-80gb", "A100-80GB"),
    ("nvidia-tesla-a100", "A100-40GB"),
    ("nvidia-rtx-pro-6000|nvidia-rtx-pro-6000-vws", "RTX-PRO-6000"),
    ("nvidia-l4|nvidia-l4-vws", "L4"),
    ("nvidia-tesla-t4|nvidia-tesla-t4-vws", "T4"),
    ("nvidia-tesla-v100", "V100"),
    ("nvidia-tesla-p100|nvidia-tesla-p100-vws", "P100"),
    ("nvidia-tesla-p4|nvidia-tesla-p4-vws", "P4"),
    ("nvidia-tesla-k80", "K80"),
];

/// A family of labels that name a GPU in short.
pub(super) struct ShortNames {
    /// Each label with the name, and the label that tells the variants of one name apart.
    pub keys: &'static [(&'static str, &'static str)],
    /// A name, a value of the second label if the name has variants, and the model.
    pub rows: &'static [(&'static str, Option<&'static str>, &'static str)],
}

/// The labels of EKS Auto Mode and Karpenter on AWS, and those of AKS with node auto-provisioning.
pub(super) const SHORT_NAMES: [ShortNames; 2] = [
    ShortNames {
        keys: &[(EKS_GPU_NAME, EKS_GPU_MEMORY), (KARPENTER_GPU_NAME, KARPENTER_GPU_MEMORY)],
        rows: &[
            ("b300", None, "B300"),
            ("gb200", None, "GB200"),
            ("b200", None, "B200"),
            ("h200", None, "H200"),
            ("h100", None, "H100"),
            ("a100", Some("81920"), "A100-80GB"),
            ("a100", Some("40960"), "A100-40GB"),
            ("rtx-pro-server-6000", None, "RTX-PRO-6000"),
            ("rtx-pro-4500", None, "RTX-PRO-4500"),
            ("l40s", None, "L40S"),
            ("l4", None, "L4"),
            ("a10g", None, "A10G"),
            ("t4", None, "T4"),
            ("t4g", None, "NVIDIA-T4G"),
            ("v100", Some("32768"), "V100-32GB"),
            ("v100", Some("16384"), "V100"),
        ],
    },
    ShortNames {
        keys: &[(AKS_GPU_NAME, INSTANCE_TYPE)],
        rows: &[
            ("GB300", None, "GB300"),
            ("GB200", None, "GB200"),
            ("H200", None, "H200"),
            ("H100", Some("Standard_NC*"), "H100-NVL"),
            ("H100", None, "H100"),
            ("A100", Some("Standard_ND96asr*"), "A100-40GB"),
            ("A100", None, "A100-80GB"),
            ("A10", None, "A10"),
            ("T4", None, "T4"),
        ],
    },
];

/// The models that GKE can divide into MIG slices.
pub(super) const GKE_MIG_MODELS: [&str; 7] =
    ["A100-40GB", "A100-80GB", "H100", "H200", "B200", "GB200", "RTX-PRO-6000"];
