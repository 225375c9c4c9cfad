//! GPU models. NVML, Kubernetes labels and people use many names for a model. Tidewater uses one.
//!
//! A MIG slice is a separate model, such as `H100-MIG-1g.10gb`. It is requested in whole numbers,
//! and never used in place of the whole GPU. The profile has NVIDIA's name, with attributes after a
//! dot: `1g.10gb.me`.

mod slices;

use std::fmt;
use std::str::FromStr;

use record::Record;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use crate::kubernetes::is_other_accelerator;

/// The canonical name of a GPU model, such as `H100`, `A100-80GB` or, for a MIG slice,
/// `H100-MIG-1g.10gb`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(transparent)]
pub struct Sku(SmolStr);

impl Record for Sku {
    fn write(&self, to: &mut record::Writer) {
        to.text(&self.0);
    }
    fn read(from: &mut record::Reader<'_>) -> Result<Self, record::Fault> {
        Ok(Self(from.text()?.into()))
    }
    fn describe(schema: &mut record::Schema) -> String {
        schema.define::<Self>("Sku", &[], |_| record::schema::Shape::Same("text".into()))
    }
}

/// The known models, with the names that NVML (`nvmlDeviceGetName`) and GPU feature discovery
/// (`nvidia.com/gpu.product`) use for them. Comparisons ignore case, spaces, `-` and `_`.
const MODELS: &[(&str, &[&str])] = &[
    ("B200", &["NVIDIA B200"]),
    ("GB200", &["NVIDIA GB200"]),
    ("H200", &["NVIDIA H200", "H200-141GB", "NVIDIA H200 NVL"]),
    ("H100", &["NVIDIA H100 80GB HBM3", "NVIDIA H100 SXM5 80GB", "H100-80GB", "H100-SXM"]),
    ("H100-PCIE", &["NVIDIA H100 PCIe"]),
    ("H100-NVL", &["NVIDIA H100 NVL"]),
    ("GH200", &["NVIDIA GH200 480GB", "NVIDIA GH200 120GB"]),
    ("H20", &["NVIDIA H20"]),
    ("H800", &["NVIDIA H800"]),
    ("A100-80GB", &["NVIDIA A100-SXM4-80GB", "NVIDIA A100 80GB PCIe", "A100-SXM4-80GB"]),
    ("A100-40GB", &["NVIDIA A100-SXM4-40GB", "NVIDIA A100-PCIE-40GB", "A100"]),
    ("A800", &["NVIDIA A800-SXM4-80GB"]),
    ("A30", &["NVIDIA A30"]),
    ("A10", &["NVIDIA A10"]),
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
];

/// An unknown GPU model.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("unknown GPU model {text:?}{}", .nearest.as_ref().map(|n| format!(": did you mean {n}?")).unwrap_or_else(|| format!(" (known: {})", known().join(", "))))]
pub struct UnknownSku {
    /// The text that was given.
    pub text: String,
    /// The most similar known model, if there is one.
    pub nearest: Option<&'static str>,
}

fn plain(text: &str) -> String {
    text.chars().filter(|c| !matches!(c, ' ' | '-' | '_')).flat_map(char::to_lowercase).collect()
}

fn known() -> Vec<&'static str> {
    MODELS.iter().map(|(name, _)| *name).collect()
}

impl Sku {
    /// Returns the known model with this name or alias. For names that people write.
    ///
    /// # Errors
    /// The error suggests the most similar model.
    pub fn parse(text: &str) -> Result<Self, UnknownSku> {
        if let Some((gpu, profile)) = slices::split(text) {
            return Ok(Self::parse(gpu)?.slice(&profile));
        }
        if let Some(accelerator) = Self::of_resource(text) {
            return Ok(accelerator);
        }
        let wanted = plain(text);
        for (name, aliases) in MODELS {
            if plain(name) == wanted || aliases.iter().any(|a| plain(a) == wanted) {
                return Ok(Self((*name).into()));
            }
        }
        let nearest = MODELS
            .iter()
            .flat_map(|(name, aliases)| std::iter::once(name).chain(aliases.iter()).map(move |a| (*name, plain(a))))
            .map(|(name, alias)| (strsim::damerau_levenshtein(&wanted, &alias), name))
            .min()
            .filter(|(distance, _)| *distance <= 1 + wanted.len() / 4)
            .map(|(_, name)| name);
        Err(UnknownSku { text: text.chars().take(80).collect(), nearest })
    }

    /// Returns the model for a name from a driver or label. An unknown model keeps that name, so
    /// that new hardware is counted and shown.
    pub fn from_driver(text: &str) -> Self {
        if let Some((gpu, profile)) = slices::split(text) {
            return Self::from_driver(gpu).slice(&profile);
        }
        Self::parse(text).unwrap_or_else(|_| {
            let name_as_given: String =
                text.trim().chars().take(63).map(|c| if c.is_whitespace() { '-' } else { c }).collect();
            Self(name_as_given.into())
        })
    }

    /// Returns the model's name.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the model of a MIG slice of this GPU. `profile` is a result of [`mig_profile`].
    pub fn slice(&self, profile: &str) -> Self {
        Self(format!("{}{}{profile}", self.0, slices::SEPARATOR).into())
    }

    /// Returns the model of another vendor's accelerators, which is the name of their resource.
    pub fn of_resource(resource: &str) -> Option<Self> {
        is_other_accelerator(resource).then(|| Self(resource.into()))
    }

    /// Returns the resource of another vendor's accelerator, or `None` for NVIDIA's GPUs.
    pub fn resource(&self) -> Option<&str> {
        Some(self.as_str()).filter(|name| is_other_accelerator(name))
    }

    /// Returns true for a whole GPU of NVIDIA. Only those go to workloads that name no model.
    pub fn is_whole_gpu(&self) -> bool {
        !self.is_slice() && self.resource().is_none()
    }

    /// Returns true if it is a MIG slice.
    pub fn is_slice(&self) -> bool {
        self.0.contains(slices::SEPARATOR)
    }

    /// Returns the GPU model and profile of a MIG slice, or `None` for a whole GPU.
    pub fn slice_profile(&self) -> Option<(Sku, &str)> {
        let (gpu, profile) = self.0.split_once(slices::SEPARATOR)?;
        Some((Self(gpu.into()), profile))
    }

    /// Returns the labels that GPU feature discovery may give to a node with such devices: all
    /// known names, with dashes for spaces. The label is `nvidia.com/gpu.product`, or
    /// `nvidia.com/mig-1g.10gb.product` for slices next to other devices.
    pub fn product_labels(&self) -> Vec<String> {
        if let Some((gpu, profile)) = self.slice_profile() {
            return gpu
                .product_labels()
                .into_iter()
                .map(|gpu| format!("{gpu}{}{profile}", slices::SEPARATOR))
                .collect();
        }
        self.product_names().iter().map(|name| name.replace(' ', "-")).collect()
    }

    /// Returns the names that a driver may use for such a device. For a MIG slice they are those of
    /// its GPU.
    pub fn product_names(&self) -> Vec<String> {
        let gpu = self.0.split_once(slices::SEPARATOR).map_or(self.as_str(), |(gpu, _)| gpu);
        let known = MODELS.iter().find(|(name, _)| *name == gpu).map_or(&[] as &[&str], |(_, aliases)| aliases);
        known.iter().copied().chain([gpu]).map(str::to_owned).collect()
    }
}

impl fmt::Display for Sku {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

impl FromStr for Sku {
    type Err = UnknownSku;
    fn from_str(text: &str) -> Result<Self, UnknownSku> {
        Self::parse(text)
    }
}

impl<'de> Deserialize<'de> for Sku {
    fn deserialize<D: serde::Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        Ok(Self::from_driver(&String::deserialize(d)?))
    }
}

/// Deserializes models that people wrote. The error for an unknown one suggests the most similar
/// model.
pub fn strict<'de, D: serde::Deserializer<'de>>(d: D) -> Result<Vec<Sku>, D::Error> {
    let texts = Vec::<String>::deserialize(d)?;
    texts.iter().map(|t| Sku::parse(t).map_err(serde::de::Error::custom)).collect()
}

/// Returns the canonical MIG profile for one from a resource name (`nvidia.com/mig-1g.10gb`), or
/// `None` if it isn't valid.
pub fn mig_profile(text: &str) -> Option<String> {
    slices::profile(text)
}
