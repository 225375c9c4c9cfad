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
    /// Errors that reject only new submissions. Manifests that earlier releases accepted must stay readable.
    pub(super) submission_errors: Vec<SpecError>,
    /// True if a hard rule is left to the cluster's scheduler.
    pub(super) has_unplanned_rules: bool,
    /// True if a member has resource claims.
    pub(super) has_claims: bool,
    /// True if pods select each other by the name of their object.
    pub(super) selects_own_name: bool,
}

impl Findings {
    /// Adds the findings of another reader, and moves each to the field that `relocate` chooses.
    pub(super) fn absorb(&mut self, other: Self, relocate: impl Fn(SpecError) -> SpecError) {
        self.errors.extend(other.errors.into_iter().map(&relocate));
        self.warnings.extend(other.warnings.into_iter().map(&relocate));
        self.submission_errors.extend(other.submission_errors.into_iter().map(&relocate));
        self.has_unplanned_rules |= other.has_unplanned_rules;
        self.has_claims |= other.has_claims;
    }

    /// Runs a reader whose errors reject only new submissions.
    pub(super) fn on_submission<T>(&mut self, read: impl FnOnce(&mut Self) -> T) -> T {
        let before = self.errors.len();
        let result = read(self);
        self.submission_errors.extend(self.errors.drain(before..));
        result
    }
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

    /// Returns the field at a JSON pointer.
    pub(super) fn at(&self, pointer: &str) -> Self {
        Self {
            value: self.value.and_then(|value| value.pointer(pointer)),
            path: super::field_path(&self.path, pointer),
        }
    }

    /// Moves an error whose path begins at this field to the root.
    pub(super) fn error_below(&self, error: SpecError) -> SpecError {
        SpecError { field: [&self.path, ".", &error.field].concat().trim_matches('.').to_owned(), ..error }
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

    /// Returns the entries of a list like [`Self::list`], and applies a [`Self::limit`].
    pub(super) fn list_of_at_most(&self, max: usize, findings: &mut Findings) -> Vec<Self> {
        let entries = self.list(findings);
        self.limit(entries.len(), max, findings);
        entries
    }

    /// Rejects a new submission if this field has too many entries.
    pub(super) fn limit(&self, count: usize, max: usize, findings: &mut Findings) {
        if count > max {
            let problem = format!("it has {count} entries; at most {max} are allowed");
            findings.on_submission(|findings| self.report(problem, findings));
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

    /// Returns a string like [`Self::text`]. As in Kubernetes, an empty one counts as missing.
    pub(super) fn non_empty_text(&self, findings: &mut Findings) -> Option<&'a str> {
        self.text(findings).filter(|text| !text.is_empty())
    }

    /// Returns a string, and reports an error if it is missing or empty.
    pub(super) fn required_text(&self, cure: &str, findings: &mut Findings) -> Option<&'a str> {
        self.require(cure, findings);
        self.non_empty_text(findings)
    }

    /// Returns one of these words, or `None` if it is missing. Reports an error for any other value.
    pub(super) fn one_of(&self, words: &[&str], findings: &mut Findings) -> Option<&'a str> {
        let text = self.non_empty_text(findings)?;
        if !words.contains(&text) {
            self.report(format!("write one of {}", words.join(", ")), findings);
            return None;
        }
        Some(text)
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

    /// Returns a whole number like [`Self::count`], and reports an error for 0.
    pub(super) fn positive_count(&self, findings: &mut Findings) -> Option<u32> {
        let count = self.count(findings);
        if count == Some(0) {
            self.report("it is 0: write 1 or more", findings);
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
        let warning = SpecError { field: self.path.clone(), problem: problem.to_string() };
        // A pod template is read once for workers, and once for a head or driver.
        if findings.warnings.last() != Some(&warning) {
            findings.warnings.push(warning);
        }
    }

    /// Reports an error if this field is missing or empty.
    pub(super) fn require(&self, cure: &str, findings: &mut Findings) {
        if !self.is_set() || self.as_str() == Some("") {
            self.report(format!("it is missing: {cure}"), findings);
        }
    }

    /// Reports an error if this field is set.
    pub(super) fn reject(&self, why: &str, findings: &mut Findings) {
        if self.is_set() {
            self.report(why, findings);
        }
    }
}
