//! GPU models. NVML, Kubernetes labels and people use many names for a model. Tidewater uses one.
//!
//! A MIG slice is a separate model, such as `H100-MIG-1g.10gb`. It is requested in whole numbers,
//! and never used in place of the whole GPU. The profile has NVIDIA's name, with attributes after a
//! dot: `1g.10gb.me`.

mod cloud_labels;
mod models;
mod rules;
mod slices;

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use record::Record;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use crate::kubernetes::is_other_accelerator;
use models::{ARM_ONLY, BRANDS, MODELS};
pub use rules::ModelRule;
pub(crate) use rules::{gke_mig_models, models_with_label};

/// The model of GPUs that nothing names.
const UNKNOWN: &str = "unknown";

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

/// Returns a name for comparisons, without the brands at its start.
fn unbranded(text: &str) -> String {
    let mut rest = plain(text);
    while let Some(brand) = BRANDS.iter().find(|brand| rest.starts_with(**brand)) {
        rest.drain(..brand.len());
    }
    rest
}

/// Returns true if a driver could have given this name to a model.
fn is_from_driver(text: &str) -> bool {
    let is_plain = text.len() <= 63 && text.chars().all(|c| c.is_ascii_alphanumeric() || " -_.()".contains(c));
    let first = text.split([' ', '-']).next().unwrap_or_default();
    is_plain && BRANDS.iter().any(|brand| first.eq_ignore_ascii_case(brand)) && !unbranded(text).is_empty()
}

fn known() -> Vec<&'static str> {
    MODELS.iter().map(|(name, _)| *name).collect()
}

impl Sku {
    /// Returns the known model with this name or alias, or a new model with a name such as
    /// `NVIDIA L20`. For names that people write.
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
        if let Some((name, _)) = MODELS.iter().find(|(name, _)| *name == text) {
            return Ok(Self((*name).into()));
        }
        let wanted = plain(text);
        for (name, aliases) in MODELS {
            if plain(name) == wanted || aliases.iter().any(|a| plain(a) == wanted) {
                return Ok(Self((*name).into()));
            }
        }
        if is_from_driver(text) {
            return Ok(Self::as_given(text));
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
        Self::parse(text).unwrap_or_else(|_| Self::as_given(text))
    }

    fn as_given(text: &str) -> Self {
        Self(text.trim().chars().take(63).map(|c| if c.is_whitespace() { '-' } else { c }).collect())
    }

    /// Returns the model of GPUs that neither readings nor labels name.
    pub fn unknown() -> Self {
        Self(UNKNOWN.into())
    }

    /// Returns true for [`Self::unknown`] and its MIG slices.
    pub fn is_unknown(&self) -> bool {
        self.gpu() == UNKNOWN
    }

    /// Returns true if only Arm machines have such a GPU.
    pub fn is_arm_only(&self) -> bool {
        ARM_ONLY.contains(&self.gpu())
    }

    /// Returns the name of the GPU, without a MIG profile.
    fn gpu(&self) -> &str {
        self.0.split_once(slices::SEPARATOR).map_or(self.as_str(), |(gpu, _)| gpu)
    }

    /// Returns true if this is a known model, which means the same in every fleet.
    pub fn is_listed(&self) -> bool {
        let gpu = self.gpu();
        MODELS.iter().any(|(name, _)| *name == gpu) || self.resource().is_some()
    }

    /// Returns the model of a fleet that this name means, such as `NVIDIA-L20` for `L20`. A model
    /// that the fleet lacks must be one that [`Self::parse`] accepts.
    ///
    /// # Errors
    /// The error suggests the most similar model.
    pub fn in_fleet(&self, fleet: &BTreeSet<Sku>) -> Result<Self, UnknownSku> {
        if self.is_listed() || fleet.contains(self) {
            return Ok(self.clone());
        }
        let wanted = unbranded(&self.0);
        let same = fleet.iter().find(|model| unbranded(&model.0) == wanted);
        same.cloned().map_or_else(|| Self::parse(&self.0), Ok)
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
        let gpu = self.gpu();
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

/// Returns the canonical MIG profile for one from a resource name (`nvidia.com/mig-1g.10gb`), or
/// `None` if it isn't valid.
pub fn mig_profile(text: &str) -> Option<String> {
    slices::profile(text)
}
