//! Finds the GPU model in the CEL selectors of a device request. It understands comparisons of NVIDIA's attributes
//! with constants, joined by `&&`.

use std::collections::BTreeSet;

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
        let expression = expression.replace('\'', "\"");
        let conditions: Vec<&str> = expression.split("&&").collect();
        // Within other syntax, a comparison need not hold for the whole expression to be true.
        let is_conjunction = !["||", "?", "//", "\\", "\"\"\""].iter().any(|syntax| expression.contains(syntax))
            && conditions.iter().all(|condition| is_balanced(condition));
        self.is_partial |= !is_conjunction;
        for condition in conditions.into_iter().filter(|_| is_conjunction) {
            self.is_partial |= self.add_condition(condition.trim()).is_none();
        }
    }

    fn add_condition(&mut self, condition: &str) -> Option<()> {
        let condition = condition.strip_prefix('(').and_then(|rest| rest.strip_suffix(')')).unwrap_or(condition);
        let (subject, values): (&str, Vec<String>) = match condition.split_once("==") {
            Some((subject, value)) => (subject, vec![serde_json::from_str(value).ok()?]),
            None => {
                let (subject, list) = condition.split_once(" in ")?;
                (subject, serde_json::from_str(list).ok()?)
            }
        };
        // The device class implies the driver and the type.
        if subject.trim() == "device.driver" {
            return Some(());
        }
        match subject.trim().strip_prefix("device.attributes[\"gpu.nvidia.com\"].")? {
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

/// Returns true if no string or bracket continues beyond this part of an expression.
fn is_balanced(part: &str) -> bool {
    let outside_strings: String = part.split('"').step_by(2).collect();
    let count = |brackets: [char; 3]| outside_strings.matches(brackets).count();
    part.matches('"').count().is_multiple_of(2) && count(['(', '[', '{']) == count([')', ']', '}'])
}

/// Limits a set, in which `None` stands for everything, to these values.
pub(super) fn narrow<T: Ord>(accepted: &mut Option<BTreeSet<T>>, mut values: BTreeSet<T>) {
    values.retain(|value| accepted.as_ref().is_none_or(|accepted| accepted.contains(value)));
    *accepted = Some(values);
}
