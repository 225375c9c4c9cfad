//! Finds the pod templates of an object, and the number of pods of each.

use record::Record;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::pointer::{escape, unescape};
use super::{Count, KindSpec, Pointer, Predicate};
use crate::ids::GroupName;
use crate::workload::{MAX_GROUPS, SpecError, field_path};

/// The name of a group whose rule gives it none.
const DEFAULT_GROUP: &str = "workers";

/// Pod templates of a kind. Each is a group of the gang.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Record, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct GroupRule {
    /// The entries that have a group each, such as `/spec/tasks/*`. Pointers without a leading slash begin there. By
    /// default it is the object itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub each: Option<Pointer>,
    /// The pod template.
    pub template: Pointer,
    /// The group's name. By default it is the entry's key, or `workers`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<GroupName>,
    /// The field with the group's name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name_field: Option<Pointer>,
    /// The most pods that run at once. By default 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub count: Option<Count>,
    /// The rule applies only if all of these hold.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub when: Vec<Predicate>,
    /// If one of these holds, its pods are created only after others. Their capacity is reserved from the start.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub starts_later: Vec<Predicate>,
    /// The command that the operator gives a first container that has neither a command nor arguments.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub default_command: Vec<String>,
    /// The field with a label selector that is required, and must match the template.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub selector: Option<Pointer>,
}

/// A group of one object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoundGroup<'k> {
    /// Its rule.
    pub rule: &'k GroupRule,
    /// Its name.
    pub name: GroupName,
    /// The JSON pointer of its template.
    pub template: String,
    /// The number of its pods, which may be 0.
    pub count: u32,
    /// True if its pods are created only after others.
    pub starts_later: bool,
}

impl KindSpec {
    /// Returns each rule with the pointer of each entry to which it applies.
    fn entries<'k>(&'k self, object: &Value) -> impl Iterator<Item = (&'k GroupRule, String)> {
        self.groups.iter().flat_map(move |rule| {
            let scopes = rule.each.as_ref().map_or_else(|| vec![String::new()], |each| each.expand(object, ""));
            let applies = move |scope: &String| {
                object.pointer(scope).is_some_and(|entry| !entry.is_null())
                    && rule.when.iter().all(|predicate| predicate.holds(object, scope))
            };
            scopes.into_iter().filter(applies).map(move |scope| (rule, scope))
        })
    }

    /// Returns the JSON pointers of the pod templates that an object has.
    pub fn templates(&self, object: &Value) -> Vec<String> {
        let all = self.entries(object).map(|(rule, scope)| rule.template.within(&scope));
        all.filter(|pointer| object.pointer(pointer).is_some_and(Value::is_object)).collect()
    }

    /// Returns the groups of an object, or errors that name its fields.
    pub fn groups_of<'k>(&'k self, object: &Value) -> Result<Vec<FoundGroup<'k>>, Vec<SpecError>> {
        let mut groups: Vec<FoundGroup<'k>> = vec![];
        let mut errors = vec![];
        for (position, (rule, scope)) in self.entries(object).enumerate() {
            if position == MAX_GROUPS {
                errors.push(error(&scope, format!("at most {MAX_GROUPS} pod templates are allowed")));
                break;
            }
            match rule.read(object, &scope) {
                Ok(group) if groups.iter().any(|other| other.name == group.name) => {
                    let problem = format!("the name {} is already used: each group needs its own", group.name);
                    errors.push(error(&scope, problem));
                }
                Ok(group) => groups.push(group),
                Err(found) => errors.push(found),
            }
        }
        if errors.is_empty() {
            errors = self.missed_templates(object, &groups);
        }
        if errors.is_empty() { Ok(groups) } else { Err(errors) }
    }

    /// Returns an error for each pod template outside the groups: its pods would escape quota, gate and policy.
    fn missed_templates(&self, object: &Value, groups: &[FoundGroup<'_>]) -> Vec<SpecError> {
        let mut missed = container_lists(object);
        missed.retain(|list| groups.iter().all(|group| *list != format!("{}/spec/containers", group.template)));
        let problem = format!(
            "the definition of {} has no pod template here, so these pods would escape quota and policy: check the \
             indentation, or have the template added to spec.groups of WorkloadKind {}",
            self.kind,
            self.name()
        );
        let mut errors: Vec<_> = missed.iter().take(MAX_GROUPS).map(|list| error(list, problem.clone())).collect();
        if let Some(first) = self.groups.first().filter(|_| groups.is_empty() && errors.is_empty()) {
            let wanted = first.each.as_ref().unwrap_or(&first.template).as_str();
            let parent = wanted.split("/*").next().unwrap_or_default();
            errors.push(error(parent, "it is missing or empty: describe the pods to run".into()));
        }
        errors
    }
}

impl GroupRule {
    fn read(&self, object: &Value, scope: &str) -> Result<FoundGroup<'_>, SpecError> {
        let template = self.template.within(scope);
        if !object.pointer(&template).is_some_and(Value::is_object) {
            return Err(error(&template, "it is missing: describe the pods to run".into()));
        }
        self.check_selector(object, scope, &template)?;
        let count = self.count.as_ref().unwrap_or(&Count::Fixed(1));
        let first_field = || count.fields().first().map_or_else(|| scope.to_owned(), |field| field.within(scope));
        let count = count
            .evaluate(object, scope)
            .map_err(|field| error(&field.pointer, "write a whole number from 0 to 2^32, without quotes".into()))?
            .ok_or_else(|| error(&first_field(), "it is missing: write the number of pods".into()))?;
        let starts_later = self.starts_later.iter().any(|predicate| predicate.holds(object, scope));
        Ok(FoundGroup { rule: self, name: self.name_in(object, scope)?, template, count, starts_later })
    }

    /// A cluster would notice a mismatch only at the launch, which may be the restart of a service that has run for months.
    fn check_selector(&self, object: &Value, scope: &str, template: &str) -> Result<(), SpecError> {
        let Some(field) = &self.selector else { return Ok(()) };
        let Some(selector) = field.get(object, scope) else {
            return Err(error(
                &field.within(scope),
                "it is missing: write the template's labels in matchLabels".into(),
            ));
        };
        let at = format!("{template}/metadata/labels");
        let labels = object.pointer(&at).unwrap_or(&Value::Null);
        match selector["matchLabels"].as_object().into_iter().flatten().find(|(key, value)| labels[key] != **value) {
            Some((key, value)) => Err(error(&at, format!("the selector does not match them: set {key:?} to {value}"))),
            None => Ok(()),
        }
    }

    fn name_in(&self, object: &Value, scope: &str) -> Result<GroupName, SpecError> {
        if let Some(name) = &self.name {
            return Ok(name.clone());
        }
        let written = self.name_field.as_ref().and_then(|field| field.get(object, scope)?.as_str());
        let key = || scope.rsplit_once('/').map(|(_, key)| unescape(key));
        let name = written.map(str::to_owned).or_else(key).unwrap_or_else(|| DEFAULT_GROUP.to_owned());
        // Operators also accept names such as `Master` and `gpu_workers`.
        GroupName::new(name.to_ascii_lowercase().replace(['_', '.'], "-")).map_err(|bad| {
            error(
                &self.name_field.as_ref().map_or_else(|| scope.to_owned(), |field| field.within(scope)),
                bad.to_string(),
            )
        })
    }
}

fn error(pointer: &str, problem: String) -> SpecError {
    SpecError { field: field_path("", pointer), problem }
}

/// Returns the JSON pointers of all lists of containers in an object's `spec`.
pub fn container_lists(object: &Value) -> Vec<String> {
    fn search(value: &Value, pointer: &mut String, found: &mut Vec<String>) {
        let length = pointer.len();
        let mut visit = |step: &str, inner: &Value| {
            pointer.extend(["/", step]);
            match inner {
                Value::Array(entries) if step == "containers" && entries.iter().all(Value::is_object) => {
                    found.push(pointer.clone());
                }
                _ => search(inner, pointer, found),
            }
            pointer.truncate(length);
        };
        match value {
            Value::Array(entries) => entries.iter().enumerate().for_each(|(at, entry)| visit(&at.to_string(), entry)),
            Value::Object(fields) => fields.iter().for_each(|(name, field)| visit(&escape(name), field)),
            _ => {}
        }
    }
    let mut found = vec![];
    search(&object["spec"], &mut "/spec".to_owned(), &mut found);
    found
}
