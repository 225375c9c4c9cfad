//! Validation of definitions.

use super::{FieldRule, GroupRule, KindName, KindSpec, Pointer, Predicate, StatusRules, built_in, group_of};
use crate::ids::MAX_NAME;
use crate::kubernetes::is_dns_name;
use crate::workload::{SCHEDULED_KINDS, SpecError};

/// The largest definition, in bytes of JSON. Each workload of the kind stores a copy.
pub const MAX_DEFINITION: usize = 16 * 1024;
/// The shortest limit on names. It leaves room for the suffix of a generated name.
const MIN_NAME_LENGTH: u32 = 24;

/// Where a pointer may lead.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reach {
    /// To any number of fields, from the object's root.
    Many,
    /// To one field, from the object's root.
    One,
    /// To one field, from the root or from a group's entry.
    OneInGroup,
    /// To any number of fields, from the root or from a group's entry.
    ManyInGroup,
    /// To one field of the status.
    Status,
}

#[derive(Default)]
struct Checker(Vec<SpecError>);

/// Returns true if administrators may define kinds in an API group.
pub fn is_custom_group(group: &str) -> bool {
    group.contains('.') && is_dns_name(group) && group != "tidewater.dev" && !group.ends_with(".k8s.io")
}

impl KindSpec {
    /// Returns all errors of a definition that an administrator has written, each with its field. `name` is that of its
    /// object.
    pub fn problems(&self, name: &str) -> Vec<SpecError> {
        let mut checker = Checker(self.structural_problems());
        let group = group_of(&self.api_version);
        let is_same = |api_version: &str, kind: &str| group_of(api_version) == group && kind == self.kind;
        let is_built_in =
            built_in().iter().any(|own| is_same(&own.api_version, &own.kind) || own.name() == self.name())
                || SCHEDULED_KINDS.iter().any(|own| is_same(own.api_version, own.kind))
                || self.name().starts_with("scheduledsparkapplications.")
                || (group == group_of(super::RUNTIME_API) && self.plural.ends_with("trainingruntimes"));
        if is_built_in {
            checker.add("kind", "it is built in, and can't be defined again");
        } else if !is_custom_group(group) {
            checker.add("apiVersion", "write the group and version of a custom resource, such as example.com/v1");
        } else if name != self.name() && checker.0.is_empty() {
            let problem = format!("write {}, the name of the kind's CRD", self.name());
            checker.0.push(SpecError { field: "metadata.name".into(), problem });
        }
        if self.hook.is_some() {
            checker.add("hook", "only built-in kinds have hooks: leave it out");
        }
        checker.0
    }

    /// Returns the errors that a built-in definition must not have either.
    pub(super) fn structural_problems(&self) -> Vec<SpecError> {
        let mut checker = Checker::default();
        let size = serde_json::to_string(self).map_or(usize::MAX, |text| text.len());
        if size > MAX_DEFINITION {
            checker.add("", &format!("it has {size} bytes; at most {MAX_DEFINITION} are allowed"));
            return checker.0;
        }
        checker.names("", &self.names());
        for (index, child) in self.children.iter().enumerate() {
            checker.names(&format!("children[{index}]."), child);
        }
        for (index, name) in self.short_names.iter().enumerate() {
            checker.lower_case(&format!("shortNames[{index}]"), name);
        }
        if self.operator.trim().is_empty() || self.operator.contains(char::is_control) {
            checker.add("operator", "write what a cluster must install, in one line");
        }
        if !(MIN_NAME_LENGTH..=MAX_NAME as u32).contains(&self.max_name_length) {
            checker.add("maxNameLength", &format!("write a number from {MIN_NAME_LENGTH} to {MAX_NAME}"));
        }
        if self.groups.is_empty() && self.hook.is_none() {
            checker.add("groups", "it is missing: say where the kind keeps its pod templates");
        }
        for (index, group) in self.groups.iter().enumerate() {
            checker.group(&format!("groups[{index}]"), group);
        }
        for (index, rule) in self.fields.iter().enumerate() {
            checker.field_rule(&format!("fields[{index}]"), rule);
        }
        checker.status(self);
        checker.other_pointers(self);
        checker.0
    }
}

impl Checker {
    fn add(&mut self, field: &str, problem: &str) {
        self.0.push(SpecError { field: format!("spec.{field}").trim_end_matches('.').into(), problem: problem.into() });
    }

    fn lower_case(&mut self, field: &str, text: &str) {
        if !is_dns_name(text) || text.contains('.') {
            self.add(field, "write a name of a-z, 0-9 and '-'");
        }
    }

    fn names(&mut self, path: &str, names: &KindName) {
        let (group, version) = names.api_version.split_once('/').unwrap_or(("core", &names.api_version));
        if !is_dns_name(group) || !is_dns_name(version) || version.contains('.') {
            self.add(&format!("{path}apiVersion"), "write a group and a version, such as example.com/v1");
        }
        let is_word = names.kind.bytes().all(|letter| letter.is_ascii_alphanumeric());
        if !is_word || !names.kind.starts_with(char::is_uppercase) {
            self.add(&format!("{path}kind"), "write letters and digits, beginning with a capital");
        }
        self.lower_case(&format!("{path}plural"), &names.plural);
    }

    fn pointer(&mut self, field: &str, pointer: &Pointer, reach: Reach) {
        let text = pointer.as_str();
        let is_in_group = matches!(reach, Reach::OneInGroup | Reach::ManyInGroup);
        let is_dotted = !text.contains('/') && text.contains(['.', '[']);
        let is_in_object =
            ["/spec/", "/metadata/labels/", "/metadata/annotations/"].iter().any(|at| text.starts_with(at));
        let problem = if is_dotted || text.ends_with('/') || text.contains("//") {
            "write a JSON pointer, such as /spec/tasks/*/replicas"
        } else if reach == Reach::Status && !text.starts_with("/status/") {
            "it must begin with /status/"
        } else if reach != Reach::Status && !is_in_object && (!is_in_group || text.starts_with('/')) {
            "it must begin with /spec/, /metadata/labels/ or /metadata/annotations/. Within a group, leave out the first \
             slash to begin at the group's entry"
        } else if pointer.has_wildcard() && !matches!(reach, Reach::Many | Reach::ManyInGroup) {
            "it must name a single field: `*` is not allowed here"
        } else {
            return;
        };
        self.add(field, problem);
    }

    fn predicates(&mut self, field: &str, predicates: &[Predicate], reach: Reach) {
        for (index, predicate) in predicates.iter().enumerate() {
            let path = format!("{field}[{index}]");
            match (&predicate.condition, &predicate.field) {
                (Some(_), None) if reach != Reach::Status => {
                    self.add(&path, "only a status has conditions: name a field")
                }
                _ if reach == Reach::Status && predicate.not => {
                    self.add(&path, "a status can't be negated: remove `not`")
                }
                (Some(_), None) if predicate.one_of.is_empty() => {}
                (None, Some(_)) if reach == Reach::Status && predicate.one_of.is_empty() => {
                    self.add(&path, "list the field's values in oneOf");
                }
                (None, Some(pointer)) => self.pointer(&format!("{path}.field"), pointer, reach),
                _ => self.add(&path, "write either {condition: TYPE} or {field: POINTER, oneOf: [VALUE]}"),
            }
        }
    }

    fn group(&mut self, path: &str, group: &GroupRule) {
        if let Some(each) = &group.each {
            self.pointer(&format!("{path}.each"), each, Reach::Many);
        }
        self.pointer(&format!("{path}.template"), &group.template, Reach::OneInGroup);
        let is_repeated = group.each.as_ref().is_some_and(Pointer::has_wildcard);
        if is_repeated && group.template.as_str().starts_with('/') {
            self.add(&format!("{path}.template"), "each entry has its own template: leave out the first slash");
        }
        if let Some(field) = &group.name_field {
            self.pointer(&format!("{path}.nameField"), field, Reach::OneInGroup);
        }
        group.selector.iter().for_each(|field| self.pointer(&format!("{path}.selector"), field, Reach::OneInGroup));
        if group.name.is_some() && (is_repeated || group.name_field.is_some()) {
            self.add(&format!("{path}.name"), "each entry needs a name of its own: leave it out, and set nameField");
        }
        for field in group.count.iter().flat_map(|count| count.fields()) {
            self.pointer(&format!("{path}.count"), field, Reach::OneInGroup);
        }
        self.predicates(&format!("{path}.when"), &group.when, Reach::ManyInGroup);
        self.predicates(&format!("{path}.startsLater"), &group.starts_later, Reach::ManyInGroup);
    }

    fn field_rule(&mut self, path: &str, rule: &FieldRule) {
        self.pointer(&format!("{path}.field"), &rule.field, Reach::Many);
        self.predicates(&format!("{path}.when"), &rule.when, Reach::Many);
        let actions = [rule.set.is_some(), rule.default.is_some(), rule.remove, rule.reject.is_some()];
        match actions.into_iter().filter(|is_set| *is_set).count() {
            0 if rule.warn.is_none() => self.add(path, "it does nothing: add set, default, remove, reject or warn"),
            0 | 1 => {}
            _ => self.add(path, "keep only one of set, default, remove and reject"),
        }
        if rule.default.is_some() && !rule.one_of.is_empty() {
            self.add(&format!("{path}.oneOf"), "a default is for a missing field, which has no value: use set");
        }
        if rule.warn.iter().chain(&rule.reject).any(|text| text.trim_end().contains(char::is_control)) {
            self.add(path, "write its message in one line");
        }
    }

    fn status(&mut self, kind: &KindSpec) {
        let StatusRules { succeeded, failed, ready, waiting, message } = &kind.status;
        for (name, all) in [("succeeded", succeeded), ("failed", failed), ("ready", ready), ("waiting", waiting)] {
            self.predicates(&format!("status.{name}"), all, Reach::Status);
        }
        if let Some(field) = message {
            self.pointer("status.message", field, Reach::Status);
        }
        let has_own_reader = kind.hook.is_some_and(|hook| hook.framework().is_some());
        if kind.serving.is_none() && !has_own_reader && (succeeded.is_empty() || failed.is_empty()) {
            let problem =
                "its jobs would never end: set succeeded and failed, or add `serving: {}` if that is intended";
            self.add("status", problem);
        }
    }

    fn other_pointers(&mut self, kind: &KindSpec) {
        let serving = kind.serving.clone().unwrap_or_default();
        for (name, field) in [("suspend", &kind.suspend), ("ttl", &kind.ttl), ("serving.replicas", &serving.replicas)] {
            field.iter().for_each(|field| self.pointer(name, field, Reach::One));
        }
        for (name, fields, reach) in [
            ("serving.immutable", &serving.immutable, Reach::One),
            ("serviceTypes", &kind.service_types, Reach::Many),
            ("priorityClasses", &kind.priority_classes, Reach::Many),
            ("schedulers", &kind.schedulers, Reach::Many),
        ] {
            fields
                .iter()
                .enumerate()
                .for_each(|(index, field)| self.pointer(&format!("{name}[{index}]"), field, reach));
        }
        self.predicates("createsVolumes", &kind.creates_volumes, Reach::Many);
        self.predicates("constrainsPods", &kind.constrains_pods, Reach::Many);
        for (index, field) in
            kind.columns.iter().enumerate().filter_map(|(at, column)| Some((at, column.field.as_ref()?)))
        {
            let reach = if field.as_str().starts_with("/status") { Reach::Status } else { Reach::One };
            self.pointer(&format!("columns[{index}].field"), field, reach);
        }
    }
}
