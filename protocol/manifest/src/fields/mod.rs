//! What happens to each field of a Job, RayJob and SparkApplication: it keeps its meaning, or its author is told.
//!
//! These tables produce the warnings of a submission and `docs/reference/kubernetes-fields.md`. The agent's tests
//! compare them with the real schemas, and with the objects that it creates.

mod job;
mod metadata;
mod pod;
mod ray;
mod references;
mod spark;
mod warnings;

use serde_json::Value;

pub use warnings::warnings;

/// The table of each kind, which has the kind as its title.
pub const KINDS: [&Table; 3] = [&job::JOB, &ray::RAY_JOB, &spark::APPLICATION];

/// The fields of each kind that name a single object or host.
const FIXED_NAMES: [&[&str]; 3] = [job::FIXED_NAMES, spark::FIXED_NAMES, ray::FIXED_NAMES];

/// The fields of a kind, or of a part that occurs in several places.
#[derive(Debug)]
pub struct Table {
    /// Its heading in the manual.
    pub title: &'static str,
    /// The first row that names a field applies.
    pub rows: &'static [Row],
}

/// Fields that are treated alike.
#[derive(Debug)]
pub struct Row {
    /// Their names, separated by spaces. A `*` stands for any text.
    names: &'static str,
    /// What happens to them.
    pub treatment: Treatment,
    /// True if they are dropped below feature level 7.
    needs_policy: bool,
}

/// What happens to a field and everything in it.
#[derive(Debug)]
pub enum Treatment {
    /// It reaches the cluster as written.
    Kept,
    /// It reaches the cluster, with these additions.
    Extended(&'static str),
    /// It keeps its meaning, in this way.
    Honoured(&'static str),
    /// Its meaning changes if the condition holds. The warning says how, and what to write instead.
    Changed(Condition, &'static str),
    /// The reader of the gang warns of these values or rejects them, with details that only it knows.
    Checked(&'static str),
    /// Its fields, or those of its entries, have rows of their own.
    Nested(&'static [Row]),
    /// Its fields, or those of its entries, are in another table.
    Shared(&'static Table),
}

/// Returns true if a field needs a warning.
pub type Condition = fn(&Written<'_>) -> bool;

/// A field of a submitted object that is not `null`.
#[derive(Debug)]
pub struct Written<'a> {
    /// The title of its kind's table, or `None` for a kind that is described by a definition.
    kind: Option<&'a str>,
    path: &'a str,
    value: &'a Value,
    parent: &'a Value,
}

impl Row {
    /// Returns the row that applies to a field.
    pub fn find(rows: &'static [Row], field: &str) -> Option<&'static Row> {
        let matches = |name: &str| match name.split_once('*') {
            Some((start, end)) => field.starts_with(start) && field.ends_with(end),
            None => name == field,
        };
        rows.iter().find(|row| row.names().any(matches))
    }

    /// Returns the names of its fields.
    pub fn names(&self) -> impl Iterator<Item = &'static str> {
        self.names.split(' ')
    }

    /// Returns the rows of the fields within its own, if they are classified separately.
    pub fn inner(&self) -> Option<&'static [Row]> {
        match self.treatment {
            Treatment::Nested(rows) => Some(rows),
            Treatment::Shared(table) => Some(table.rows),
            _ => None,
        }
    }

    const fn new(names: &'static str, treatment: Treatment) -> Self {
        Self { names, treatment, needs_policy: false }
    }

    const fn since_level_7(self) -> Self {
        Self { needs_policy: true, ..self }
    }
}

const fn kept(names: &'static str) -> Row {
    Row::new(names, Treatment::Kept)
}

const fn extended(names: &'static str, additions: &'static str) -> Row {
    Row::new(names, Treatment::Extended(additions))
}

const fn honoured(names: &'static str, how: &'static str) -> Row {
    Row::new(names, Treatment::Honoured(how))
}

const fn changed(names: &'static str, condition: Condition, warning: &'static str) -> Row {
    Row::new(names, Treatment::Changed(condition, warning))
}

const fn checked(names: &'static str, summary: &'static str) -> Row {
    Row::new(names, Treatment::Checked(summary))
}

const fn nested(names: &'static str, rows: &'static [Row]) -> Row {
    Row::new(names, Treatment::Nested(rows))
}

const fn shared(names: &'static str, table: &'static Table) -> Row {
    Row::new(names, Treatment::Shared(table))
}

/// Returns false for the empty values that typed clients and API servers fill in.
fn is_set(field: &Written<'_>) -> bool {
    match field.value {
        Value::Array(entries) => !entries.is_empty(),
        Value::Object(fields) => !fields.is_empty(),
        other => *other != false && *other != 0 && other != "",
    }
}
