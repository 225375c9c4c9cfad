//! The fields that a definition changes at launch, and what their authors are told.

use record::Record;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::rules::{is_among, is_empty};
use super::{Json, KindSpec, Pointer, Predicate, remove_at, set_at};
use crate::workload::{SpecError, field_path};

/// The rule for one field. It has at most one of `set`, `default`, `remove` and `reject`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, Record, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct FieldRule {
    /// The field.
    pub field: Pointer,
    /// The rule applies only if the field has one of these values.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub one_of: Vec<Json>,
    /// The rule applies only if all of these hold.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub when: Vec<Predicate>,
    /// The value that it gets in any case.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub set: Option<Json>,
    /// The value that it gets if it is missing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub default: Option<Json>,
    /// True to remove it.
    #[serde(default, skip_serializing_if = "super::is_false")]
    pub remove: bool,
    /// The error for an object that has it, with a remedy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reject: Option<String>,
    /// The warning for an object that the rule changes, with a remedy. A rule that changes nothing warns if the field is
    /// set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warn: Option<String>,
}

/// A warning or an error about a field, for the author of the object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Finding {
    /// The object is refused.
    Error(SpecError),
    /// The object runs, perhaps otherwise than expected.
    Warning(SpecError),
}

impl FieldRule {
    /// Returns the pointers of the fields to which it applies.
    fn targets(&self, object: &Value) -> Vec<String> {
        if !self.when.iter().all(|predicate| predicate.holds(object, "")) {
            return vec![];
        }
        let mut found = self.field.expand(object, "");
        found.retain(|pointer| {
            let written = object.pointer(pointer).filter(|value| !value.is_null());
            match written {
                _ if self.default.is_some() => written.is_none(),
                _ if !self.one_of.is_empty() => written.is_some_and(|value| is_among(value, &self.one_of)),
                _ if self.remove && self.warn.is_none() => written.is_some(),
                _ if self.set.is_some() => written.map(Json::new) != self.set,
                _ => written.is_some_and(|value| !is_empty(value)),
            }
        });
        found
    }
}

impl KindSpec {
    /// Returns the first finding of each rule.
    pub fn findings(&self, object: &Value) -> Vec<Finding> {
        let finding = |rule: &FieldRule| {
            let text = rule.reject.as_ref().or(rule.warn.as_ref())?;
            let field = field_path("", rule.targets(object).first()?);
            let error = SpecError { field, problem: text.clone() };
            Some(if rule.reject.is_some() { Finding::Error(error) } else { Finding::Warning(error) })
        };
        self.fields.iter().filter_map(finding).collect()
    }

    /// Edits an object for its launch. The fields that the coordinator carries out itself are removed.
    pub fn edit(&self, object: &mut Value) {
        for rule in &self.fields {
            for pointer in rule.targets(object) {
                if let Some(value) = rule.set.as_ref().or(rule.default.as_ref()) {
                    set_at(object, &pointer, value.value());
                } else if rule.remove {
                    remove_at(object, &pointer);
                }
            }
        }
        for field in self.suspend_fields().chain(self.ttl.as_ref().map(Pointer::as_str)) {
            remove_at(object, field);
        }
    }

    /// Returns the fields of which any suspends an object.
    pub fn suspend_fields(&self) -> impl Iterator<Item = &str> {
        let named = self.suspend.as_ref().map(Pointer::as_str);
        let second = self.hook.zip(named).and_then(|(hook, named)| hook.second_suspend_field(named));
        named.into_iter().chain(second)
    }

    /// Fills in the defaults, as an API server does before it shows an object.
    pub fn add_defaults(&self, object: &mut Value) {
        for (rule, value) in self.fields.iter().filter_map(|rule| Some((rule, rule.default.as_ref()?))) {
            rule.targets(object).iter().for_each(|pointer| set_at(object, pointer, value.value()));
        }
    }

    /// Returns the definition without the texts that only the author of a new object needs.
    pub(crate) fn without_messages(&self) -> Self {
        let edits = self.fields.iter().filter(|rule| rule.set.is_some() || rule.default.is_some() || rule.remove);
        let fields = edits.map(|rule| FieldRule { warn: None, ..rule.clone() }).collect();
        Self { fields, columns: vec![], short_names: vec![], ..self.clone() }
    }
}
