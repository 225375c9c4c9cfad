//! The result of `tidewater doctor`. Equal findings are merged, so a fault of 500 nodes is one entry.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use serde::{Serialize, Serializer};

use crate::exit::Failure;
use crate::render::Out;

/// The most subjects of an entry, and entries of a check, that are printed without `-o wide`.
const SHOWN_SUBJECTS: usize = 4;
const SHOWN_ENTRIES: usize = 10;

/// A kind of fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Check {
    Clocks,
    Storage,
    Rights,
    Pods,
    LoadBalancers,
    Quorum,
    Certificates,
    Udp,
    Agents,
    Versions,
    Operators,
    Gpus,
    NodeRole,
    Upkeep,
}

impl Check {
    fn name(self) -> &'static str {
        match self {
            Self::Clocks => "clocks",
            Self::Storage => "storage",
            Self::Rights => "rights",
            Self::Pods => "pods",
            Self::LoadBalancers => "load-balancers",
            Self::Quorum => "quorum",
            Self::Certificates => "certificates",
            Self::Udp => "udp",
            Self::Agents => "agents",
            Self::Versions => "versions",
            Self::Operators => "operators",
            Self::Gpus => "gpus",
            Self::NodeRole => "node-role",
            Self::Upkeep => "upkeep",
        }
    }

    /// Returns a finding: something doesn't work.
    pub fn error(self, problem: impl Into<String>, remedy: impl Into<String>) -> Finding {
        Finding { severity: Severity::Error, check: self, problem: problem.into(), remedy: remedy.into() }
    }

    /// Returns a finding: something works only in part, or not for long.
    pub fn warning(self, problem: impl Into<String>, remedy: impl Into<String>) -> Finding {
        Finding { severity: Severity::Warning, ..self.error(problem, remedy) }
    }

    /// Returns a finding that may be intended, and so doesn't affect the exit code.
    pub fn note(self, problem: impl Into<String>, remedy: impl Into<String>) -> Finding {
        Finding { severity: Severity::Note, ..self.error(problem, remedy) }
    }
}

impl Serialize for Check {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
enum Severity {
    Error,
    Warning,
    Note,
}

/// A fault and its remedy. The derived order puts causes before their likely effects.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Finding {
    severity: Severity,
    check: Check,
    problem: String,
    remedy: String,
}

/// Something that was not checked.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
struct Gap {
    what: &'static str,
    reason: String,
    /// True if it was tried.
    failed: bool,
}

/// Entries, each with the clusters, replicas or nodes to which it applies.
type Grouped<T> = BTreeMap<T, BTreeSet<String>>;

/// All that was found.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    /// The sources that answered.
    pub examined: BTreeSet<String>,
    #[serde(serialize_with = "with_subjects")]
    findings: Grouped<Finding>,
    #[serde(serialize_with = "with_subjects")]
    not_checked: Grouped<Gap>,
}

fn with_subjects<T: Serialize, S: Serializer>(all: &Grouped<T>, serializer: S) -> Result<S::Ok, S::Error> {
    #[derive(Serialize)]
    struct Entry<'a, T> {
        #[serde(flatten)]
        entry: &'a T,
        subjects: &'a BTreeSet<String>,
    }
    serializer.collect_seq(all.iter().map(|(entry, subjects)| Entry { entry, subjects }))
}

impl Report {
    /// Adds a finding.
    pub fn add(&mut self, subject: &str, finding: Finding) {
        self.findings.entry(finding).or_default().insert(subject.to_owned());
    }

    /// Records that a check is not possible with the given sources.
    pub fn skip(&mut self, subject: &str, what: &'static str, reason: impl Display) {
        self.add_gap(subject, Gap { what, reason: reason.to_string(), failed: false });
    }

    /// Returns the input of a check, or records why there is none.
    pub fn input<T>(&mut self, subject: &str, what: &'static str, read: Result<T, impl Display>) -> Option<T> {
        read.map_err(|error| self.add_gap(subject, Gap { what, reason: format!("{error:#}"), failed: true })).ok()
    }

    fn add_gap(&mut self, subject: &str, gap: Gap) {
        self.not_checked.entry(gap).or_default().insert(subject.to_owned());
    }

    /// Adds all of another report.
    pub fn merge(&mut self, other: Self) {
        self.examined.extend(other.examined);
        for (finding, subjects) in other.findings {
            self.findings.entry(finding).or_default().extend(subjects);
        }
        for (gap, subjects) in other.not_checked {
            self.not_checked.entry(gap).or_default().extend(subjects);
        }
    }

    /// Returns the outcome of the command.
    pub fn verdict(&self) -> Result<(), Failure> {
        match self.findings.keys().filter(|finding| finding.severity != Severity::Note).count() {
            0 if self.not_checked.keys().any(|gap| gap.failed) => Err(Failure::Incomplete),
            0 => Ok(()),
            problems => Err(Failure::Problems(problems)),
        }
    }

    /// Formats the report for people.
    pub fn text(&self, out: &Out) -> String {
        let limit = |usual| if out.wide() { usize::MAX } else { usual };
        let names = |all: &BTreeSet<String>| one_line(&listed(all.iter(), limit(SHOWN_SUBJECTS)));
        let mut text = String::new();
        let findings: Vec<_> = self.findings.iter().collect();
        for alike in findings.chunk_by(|(a, _), (b, _)| (a.severity, a.check) == (b.severity, b.check)) {
            for (Finding { severity, check, problem, remedy }, subjects) in alike.iter().take(limit(SHOWN_ENTRIES)) {
                let label = out.heading(&format!("{severity:?} [{}]", check.name()));
                text += &format!("{label} {}\n", one_line(problem));
                text += &format!("  Where:  {}\n  Remedy: {}\n\n", names(subjects), one_line(remedy));
            }
            text += &omitted(alike.len(), limit(SHOWN_ENTRIES));
        }
        for (Gap { what, reason, .. }, subjects) in self.not_checked.iter().take(limit(SHOWN_ENTRIES)) {
            text += &format!("{} {what}\n", out.heading("Not checked:"));
            text += &format!("  Where:  {}\n  Reason: {}\n\n", names(subjects), one_line(reason));
        }
        text += &omitted(self.not_checked.len(), limit(SHOWN_ENTRIES));
        if !self.examined.is_empty() {
            text += &format!("Examined {}.\n", names(&self.examined));
        }
        if self.verdict().is_ok() {
            text += "No problems found.\n";
        }
        text
    }
}

fn omitted(entries: usize, limit: usize) -> String {
    match entries.saturating_sub(limit) {
        0 => String::new(),
        more => format!("... and {more} more of this kind: see -o wide\n\n"),
    }
}

/// Joins the first items, and counts the others.
pub fn listed(all: impl ExactSizeIterator<Item = impl Display>, limit: usize) -> String {
    let more = all.len().saturating_sub(limit);
    let first = all.take(limit).map(|item| item.to_string()).collect::<Vec<_>>().join(", ");
    if more == 0 { first } else { format!("{first} and {more} more") }
}

/// Texts come from events and logs, so they must not reach a terminal as commands.
fn one_line(text: &str) -> String {
    text.trim().replace(char::is_control, " ")
}

#[cfg(all(test, feature = "server"))]
mod tests {
    use super::*;

    #[test]
    fn large_fleet_gives_short_report() {
        let mut report = Report::default();
        for number in 0..500 {
            report.add(&format!("node {number}"), Check::Gpus.warning("no model\x1b[2J", "Label it"));
            report.add("cluster a", Check::Pods.error(format!("fault {number}"), "Fix it"));
        }
        let text = report.text(&Out::plain());
        assert!(text.contains("and 496 more\n") && text.contains("and 490 more of this kind"), "{text}");
        assert!(text.lines().count() < 50 && !text.contains('\x1b'), "{text}");
        let json = serde_json::to_value(&report).unwrap();
        assert_eq!(json["findings"][500]["subjects"].as_array().unwrap().len(), 500);
    }
}
