//! Looks up each field of a submitted object.

use std::collections::BTreeSet;

use protocol::ids::WorkloadName;
use protocol::workload::{POOL_LABEL, PRIORITY_ANNOTATION, SpecError, WorkloadSpec, field_path, pod_templates};
use serde_json::Value;

use super::metadata::METADATA;
use super::pod::{POD_SPEC, TEMPLATE};
use super::{KINDS, Row, Treatment, Written, is_set, references};
use crate::locate::child;
use crate::{check, explain};

const NEEDS_UPGRADE: &str = "it is ignored below feature level 7: submit the job after `tidewater upgrade finish`";
const UNKNOWN: &str = "unknown field, which the cluster will reject or ignore unless it has a newer version";
const CHECK_SPELLING: &str = "check its spelling and indentation";
/// The most fields that are reported. Each unknown one costs a search for a similar name.
const MAX_FIELDS: usize = 100;

/// Returns a warning for each field of a manifest whose meaning changes. It needs the manifest as it was written,
/// before it is completed. `has_policy` is false below feature level 7.
pub fn warnings(spec: &WorkloadSpec, name: &WorkloadName, has_policy: bool) -> Vec<SpecError> {
    let Some(object) = spec.manifest.as_ref().map(|manifest| manifest.object()) else { return vec![] };
    if spec.defined_kind().is_some() {
        return of_defined_kind(spec, &object);
    }
    let Some(table) = KINDS.iter().find(|table| object["kind"] == table.title) else { return vec![] };
    let mut walk = Walk {
        kind: Some(table.title),
        has_policy,
        reports_unknown: check::is_checked(&object),
        reported: BTreeSet::new(),
        found: if has_policy { spec.policy_warnings(name, &object) } else { vec![] },
    };
    walk.visit(&object, "", table.rows);
    let mut found = walk.found;
    for field in check::silently_dropped_fields(&object).into_iter().take(MAX_FIELDS) {
        if found.iter().all(|warning| warning.field != field) {
            found.push(SpecError { field, problem: format!("{UNKNOWN}: {CHECK_SPELLING}") });
        }
    }
    found.extend(references::warnings(spec, name, &object));
    found.extend(unread_in_workload(spec, &object));
    found
}

/// Looks up the fields that all kinds share. The definition has rules for the others.
fn of_defined_kind(spec: &WorkloadSpec, object: &Value) -> Vec<SpecError> {
    const OF_OBJECT: &[Row] = &[METADATA];
    const OF_POD: &[Row] = &[METADATA, POD_SPEC];
    let mut walk =
        Walk { kind: None, has_policy: true, reports_unknown: false, reported: BTreeSet::new(), found: vec![] };
    let templates = pod_templates(object);
    walk.visit(object, "", if templates == [""] { OF_POD } else { OF_OBJECT });
    for pointer in templates.iter().filter(|pointer| !pointer.is_empty()) {
        walk.visit(object.pointer(pointer).unwrap_or(&Value::Null), &field_path("", pointer), TEMPLATE.rows);
    }
    let mut found = walk.found;
    found.extend(references::config_map_in_text(spec, object));
    found.extend(unread_in_workload(spec, object));
    found
}

/// Warns of a pool or a priority that only an object outside a Workload can choose.
fn unread_in_workload(spec: &WorkloadSpec, object: &Value) -> Vec<SpecError> {
    let choices = [
        ("labels", POOL_LABEL, "pool", spec.pool.is_none()),
        ("annotations", PRIORITY_ANNOTATION, "priority", spec.priority == 0),
    ];
    let mut found = vec![];
    for (place, key, field, is_default) in choices {
        if is_default && object["metadata"][place][key].as_str().is_some_and(|value| value != "0") {
            let problem = format!("it is ignored within a Workload: set spec.{field}");
            found.push(SpecError { field: format!("metadata.{place}[{key:?}]"), problem });
        }
    }
    found
}

struct Walk<'a> {
    kind: Option<&'static str>,
    has_policy: bool,
    reports_unknown: bool,
    /// The names of fields with their warnings. Groups and containers often repeat each other.
    reported: BTreeSet<(&'a str, &'static str)>,
    found: Vec<SpecError>,
}

impl<'a> Walk<'a> {
    fn visit(&mut self, parent: &'a Value, path: &str, rows: &'static [Row]) {
        for (index, entry) in parent.as_array().into_iter().flatten().enumerate() {
            self.visit(entry, &format!("{path}[{index}]"), rows);
        }
        for (name, value) in parent.as_object().into_iter().flatten().filter(|(_, value)| !value.is_null()) {
            if self.found.len() >= MAX_FIELDS {
                return;
            }
            let path = child(path, name);
            let Some(row) = Row::find(rows, name) else {
                self.found.extend(self.reports_unknown.then(|| unknown(path, name, rows)));
                continue;
            };
            match self.warning(row, &Written { kind: self.kind, path: &path, value, parent }) {
                Some(warning) if self.reported.insert((name, warning)) => {
                    self.found.push(SpecError { field: path, problem: warning.into() });
                }
                Some(_) => {}
                None => row.inner().into_iter().for_each(|inner| self.visit(value, &path, inner)),
            }
        }
    }

    fn warning(&self, row: &Row, field: &Written<'_>) -> Option<&'static str> {
        // Without a policy nothing is retried, which is just what these values ask for.
        let forbids_retries = || field.value == "Never" || (field.path.ends_with(".backoffLimit") && !is_set(field));
        match row.treatment {
            Treatment::Changed(applies, warning) if applies(field) => Some(warning),
            _ => (row.needs_policy && !self.has_policy && !forbids_retries()).then_some(NEEDS_UPGRADE),
        }
    }
}

fn unknown(field: String, name: &str, rows: &[Row]) -> SpecError {
    let problem = match explain::nearest(name, rows.iter().flat_map(Row::names)) {
        Some(known) => format!("{UNKNOWN}: did you mean {known}?"),
        None => format!("{UNKNOWN}: {CHECK_SPELLING}"),
    };
    SpecError { field, problem }
}
