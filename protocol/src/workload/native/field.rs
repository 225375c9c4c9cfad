//! Access to the fields of a manifest. Each field knows its path, for error messages.

use serde_json::Value;

use crate::kubernetes::{BadQuantity, Quantity};
use crate::workload::SpecError;

/// The errors and warnings of a manifest.
#[derive(Debug, Default)]
pub(super) struct Findings {
    pub(super) errors: Vec<SpecError>,
    pub(super) warnings: Vec<SpecError>,
    /// True if replicas below feature level 3 would reject the manifest even once it is completed.
    pub(super) needs_level_3: bool,
}

/// A field of a manifest, which may be missing.
#[derive(Debug, Clone)]
pub(super) struct ManifestField<'a> {
    value: Option<&'a Value>,
    path: String,
}

impl<'a> ManifestField<'a> {
    /// Wraps a whole manifest. `path` is its path in the specification.
    pub(super) fn root(object: &'a Value, path: &str) -> Self {
        Self { value: Some(object), path: path.to_owned() }
    }

    /// Returns a field of this object.
    pub(super) fn get(&self, name: &str) -> Self {
        let value = self.value.and_then(|value| value.get(name));
        let path = match (self.path.as_str(), name.contains(['.', '/'])) {
            ("", _) => name.to_owned(),
            (path, false) => format!("{path}.{name}"),
            (path, true) => format!("{path}[{name:?}]"),
        };
        Self { value, path }
    }

    /// Returns the entries of a list. A missing list is empty. Reports an error if it isn't a list.
    pub(super) fn list(&self, findings: &mut Findings) -> Vec<Self> {
        match self.value() {
            None => vec![],
            Some(Value::Array(entries)) => {
                let entry = |(index, value)| Self { value: Some(value), path: format!("{}[{index}]", self.path) };
                entries.iter().enumerate().map(entry).collect()
            }
            Some(_) => {
                self.report("it is not a list", findings);
                vec![]
            }
        }
    }

    /// Returns the fields of an object with their names.
    pub(super) fn entries(&self) -> Vec<(&'a str, Self)> {
        let names = self.value().and_then(Value::as_object).into_iter().flat_map(|all| all.keys());
        names.map(|name| (name.as_str(), self.get(name))).collect()
    }

    /// Returns this field if it is set, else the other.
    pub(super) fn or(self, other: Self) -> Self {
        if self.is_set() || !other.is_set() { self } else { other }
    }

    /// Returns a string, or `None` for any other value.
    pub(super) fn as_str(&self) -> Option<&'a str> {
        self.value()?.as_str()
    }

    /// Returns the value, or `None` if it is missing or `null`.
    pub(super) fn value(&self) -> Option<&'a Value> {
        self.value.filter(|value| !value.is_null())
    }

    pub(super) fn is_set(&self) -> bool {
        self.value().is_some()
    }

    /// Returns a string, or `None` if it is missing. Reports an error if it isn't a string.
    pub(super) fn text(&self, findings: &mut Findings) -> Option<&'a str> {
        let value = self.value()?;
        let text = value.as_str();
        if text.is_none() {
            self.report("it is not a string", findings);
        }
        text
    }

    /// Returns true if the value is `true`, also as the text of a Spark property.
    pub(super) fn is_true(&self) -> bool {
        self.value() == Some(&Value::Bool(true))
            || self.as_str().is_some_and(|text| text.trim().eq_ignore_ascii_case("true"))
    }

    /// Returns a whole number, or `None` if it is missing. Reports an error for any other value.
    pub(super) fn count(&self, findings: &mut Findings) -> Option<u32> {
        let value = self.value()?;
        let count = value.as_u64().and_then(|count| u32::try_from(count).ok());
        if count.is_none() {
            self.report(format!("{value} is not a whole number from 0 to 2^32"), findings);
        }
        count
    }

    /// Returns a whole number like [`Self::count`], also from the text of a Spark property.
    pub(super) fn count_or_property(&self, findings: &mut Findings) -> Option<u32> {
        self.as_str().and_then(|text| text.trim().parse().ok()).or_else(|| self.count(findings))
    }

    /// Returns a quantity, converted by `read`, or `None` if it is missing. Reports an error if it
    /// isn't valid.
    pub(super) fn amount(
        &self,
        read: impl FnOnce(Quantity) -> Result<u64, BadQuantity>,
        findings: &mut Findings,
    ) -> Option<u64> {
        match Quantity::of_json(self.value()).and_then(|quantity| quantity.map(read).transpose()) {
            Ok(amount) => amount,
            Err(cause) => {
                self.report(cause, findings);
                None
            }
        }
    }

    /// Parses a required string.
    pub(super) fn parse_required<T, E: std::fmt::Display>(
        &self,
        parse: impl FnOnce(&'a str) -> Result<T, E>,
        cure: &str,
        findings: &mut Findings,
    ) -> Option<T> {
        if !self.is_set() {
            self.report(format!("it is missing: {cure}"), findings);
            return None;
        }
        match parse(self.text(findings)?) {
            Ok(value) => Some(value),
            Err(cause) => {
                self.report(cause, findings);
                None
            }
        }
    }

    /// Reports an error in this field.
    pub(super) fn report(&self, problem: impl ToString, findings: &mut Findings) {
        findings.errors.push(SpecError { field: self.path.clone(), problem: problem.to_string() });
    }

    /// Reports something that its author may not expect.
    pub(super) fn warn(&self, problem: impl ToString, findings: &mut Findings) {
        findings.warnings.push(SpecError { field: self.path.clone(), problem: problem.to_string() });
    }

    /// Reports an error if this field is set.
    pub(super) fn reject(&self, why: &str, findings: &mut Findings) {
        if self.is_set() {
            self.report(why, findings);
        }
    }
}
