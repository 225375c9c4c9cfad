//! The names of NVIDIA's GPU models.

/// The words with which a driver begins the name of a model.
pub(super) const BRANDS: [&str; 6] = ["nvidia", "tesla", "quadro", "grid", "geforce", "titan"];

/// The models that only Arm machines have.
pub(super) const ARM_ONLY: [&str; 4] = ["GH200", "GB200", "GB300", "NVIDIA-T4G"];

/// The known models, with the names that NVML (`nvmlDeviceGetName`) and GPU feature discovery
/// (`nvidia.com/gpu.product`) use for them. Comparisons ignore case, spaces, `-` and `_`.
pub(super) const MODELS: &[(&str, &[&str])] = &[
    ("B300", &["NVIDIA B300 SXM6 AC", "NVIDIA B300 SXM6 PC", "NVIDIA B300"]),
    ("GB300", &["NVIDIA GB300"]),
    ("B200", &["NVIDIA B200"]),
    ("GB200", &["NVIDIA GB200"]),
    ("H200", &["NVIDIA H200", "H200-141GB", "NVIDIA H200 NVL"]),
    ("H100", &["NVIDIA H100 80GB HBM3", "NVIDIA H100 SXM5 80GB", "H100-80GB", "H100-SXM"]),
    ("H100-PCIE", &["NVIDIA H100 PCIe"]),
    ("H100-NVL", &["NVIDIA H100 NVL"]),
    ("GH200", &["NVIDIA GH200 480GB", "NVIDIA GH200 120GB", "NVIDIA GH200 144G HBM3e"]),
    ("H20", &["NVIDIA H20"]),
    ("H800", &["NVIDIA H800"]),
    ("A100-80GB", &["NVIDIA A100-SXM4-80GB", "NVIDIA A100 80GB PCIe", "A100-SXM4-80GB"]),
    ("A100-40GB", &["NVIDIA A100-SXM4-40GB", "NVIDIA A100-PCIE-40GB", "A100"]),
    ("A800", &["NVIDIA A800-SXM4-80GB"]),
    ("A30", &["NVIDIA A30"]),
    ("A10", &["NVIDIA A10", "NVIDIA A10-24Q"]),
    ("A10G", &["NVIDIA A10G"]),
    ("A16", &["NVIDIA A16"]),
    ("A2", &["NVIDIA A2"]),
    ("A40", &["NVIDIA A40"]),
    ("L4", &["NVIDIA L4"]),
    ("L40", &["NVIDIA L40"]),
    ("L40S", &["NVIDIA L40S"]),
    ("V100", &["Tesla V100-SXM2-16GB", "Tesla V100-PCIE-16GB", "V100M16", "V100-16GB"]),
    ("V100-32GB", &["Tesla V100-SXM2-32GB", "Tesla V100-PCIE-32GB", "V100M32"]),
    ("T4", &["Tesla T4", "NVIDIA T4"]),
    ("P100", &["Tesla P100-PCIE-16GB", "Tesla P100-SXM2-16GB"]),
    ("P4", &["Tesla P4"]),
    ("K80", &["Tesla K80"]),
    ("RTX-4090", &["NVIDIA GeForce RTX 4090"]),
    ("RTX-3090", &["NVIDIA GeForce RTX 3090"]),
    ("RTX-6000-ADA", &["NVIDIA RTX 6000 Ada Generation"]),
    (
        "RTX-PRO-6000",
        &[
            "NVIDIA RTX PRO 6000 Blackwell Server Edition",
            "NVIDIA RTX PRO 6000 Blackwell Workstation Edition",
            "NVIDIA RTX PRO 6000 Blackwell Max-Q Workstation Edition",
            "NVIDIA RTX PRO 6000 Blackwell",
            "RTX PRO 6000 Blackwell",
        ],
    ),
    ("RTX-PRO-4500", &["NVIDIA RTX PRO 4500 Blackwell Server Edition", "NVIDIA RTX PRO 4500 Blackwell"]),
];
