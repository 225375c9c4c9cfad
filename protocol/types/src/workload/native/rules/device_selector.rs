//! Finds the GPU model in the CEL selectors of a device request. It understands comparisons of NVIDIA's attributes
//! with constants, joined by `&&`.

use std::collections::BTreeSet;

use crate::kubernetes::cel::{Comparison, Conjunction, Operand};
use crate::sku::{Sku, mig_profile};

/// The GPU requirements in a request's selectors.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct DeviceSelector {
    /// The accepted products, or `None` for all.
    pub(super) models: Option<BTreeSet<Sku>>,
    /// The accepted MIG profiles, or `None` for all.
    pub(super) profiles: Option<BTreeSet<String>>,
    /// True if there are further conditions.
    pub(super) is_partial: bool,
}

impl DeviceSelector {
    /// Adds the conditions of an expression.
    pub(super) fn add(&mut self, expression: &str) {
        let conjunction = Conjunction::parse(expression);
        self.is_partial |= conjunction.is_partial;
        for comparison in &conjunction.comparisons {
            self.is_partial |= self.add_comparison(comparison).is_none();
        }
    }

    /// Returns `None` if the planner can't follow the comparison.
    fn add_comparison(&mut self, comparison: &Comparison) -> Option<()> {
        let values = comparison.accepted_texts()?;
        // The device class implies the driver and the type.
        let Operand::Attribute { domain, name } = &comparison.operand else { return Some(()) };
        if domain != "gpu.nvidia.com" {
            return None;
        }
        match name.as_str() {
            "productName" => narrow(&mut self.models, values.iter().map(|name| Sku::from_driver(name)).collect()),
            "profile" => {
                narrow(&mut self.profiles, values.iter().map(|name| mig_profile(name)).collect::<Option<_>>()?)
            }
            "type" => {}
            _ => return None,
        }
        Some(())
    }
}

/// Limits a set, in which `None` stands for everything, to these values.
pub(super) fn narrow<T: Ord>(accepted: &mut Option<BTreeSet<T>>, mut values: BTreeSet<T>) {
    values.retain(|value| accepted.as_ref().is_none_or(|accepted| accepted.contains(value)));
    *accepted = Some(values);
}
