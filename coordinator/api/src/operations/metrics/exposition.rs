//! The text of metrics. `prometheus-client` neither escapes labels nor takes ready-made histograms, and writes only
//! OpenMetrics.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use axum::http::{HeaderMap, header};

/// The labels of a series, as they stand between its braces.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Labels(String);

impl Labels {
    pub(super) fn of(name: &str, value: &str) -> Self {
        Self::default().and(name, value)
    }

    pub(super) fn and(&self, name: &str, value: &str) -> Self {
        let comma = if self.0.is_empty() { "" } else { "," };
        let value = value.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n");
        Self(format!("{}{comma}{name}=\"{value}\"", self.0))
    }

    pub(super) fn join(&self, others: &Self) -> Self {
        Self(format!("{self},{others}"))
    }
}

impl fmt::Display for Labels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Writes the metadata of a family.
pub(super) fn describe(f: &mut fmt::Formatter<'_>, name: &str, kind: &str, help: &str) -> fmt::Result {
    writeln!(f, "# HELP tidewater_{name} {help}.\n# TYPE tidewater_{name} {kind}")?;
    if name.ends_with("_seconds") {
        writeln!(f, "# UNIT tidewater_{name} seconds")?;
    }
    Ok(())
}

/// The series of one gauge. Values with equal labels are combined, which is how names above a limit are folded.
#[derive(Debug)]
pub(super) struct Gauge {
    name: String,
    help: String,
    series: BTreeMap<Labels, f64>,
}

impl Gauge {
    pub(super) fn new(name: impl Into<String>, help: impl Into<String>) -> Self {
        Self { name: name.into(), help: help.into(), series: BTreeMap::new() }
    }

    pub(super) fn with(mut self, series: impl IntoIterator<Item = (Labels, f64)>) -> Self {
        series.into_iter().for_each(|(labels, value)| self.add(labels, value));
        self
    }

    pub(super) fn add(&mut self, labels: Labels, value: f64) {
        *self.series.entry(labels).or_default() += value;
    }

    pub(super) fn raise_to(&mut self, labels: Labels, value: f64) {
        let highest = self.series.entry(labels).or_insert(value);
        *highest = highest.max(value);
    }
}

/// Gauges, in the order in which they are written.
pub(super) struct Gauges(pub(super) Vec<Gauge>);

impl fmt::Display for Gauges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for Gauge { name, help, series } in self.0.iter().filter(|gauge| !gauge.series.is_empty()) {
            describe(f, name, "gauge", help)?;
            for (labels, value) in series {
                match labels.0.is_empty() {
                    true => writeln!(f, "tidewater_{name} {value}")?,
                    false => writeln!(f, "tidewater_{name}{{{labels}}} {value}")?,
                }
            }
        }
        Ok(())
    }
}

/// Converts thousandths to their unit.
pub(super) fn from_milli(amount: u64) -> f64 {
    amount as f64 / 1000.0
}

/// The format of a response.
#[derive(Debug, Clone, Copy)]
pub enum Format {
    /// OpenMetrics 1.0.
    OpenMetrics,
    /// Prometheus' older text format, the only one that `promtool` reads.
    Text,
}

impl Format {
    pub(super) fn accepted(headers: &HeaderMap) -> Self {
        Self::for_accept(headers.get(header::ACCEPT).and_then(|value| value.to_str().ok()).unwrap_or_default())
    }

    /// Returns the format for an `Accept` header. Clients without a preference get OpenMetrics, as in earlier releases.
    pub fn for_accept(accept: &str) -> Self {
        if accept.contains("text/plain") && !accept.contains("openmetrics") { Self::Text } else { Self::OpenMetrics }
    }

    /// Returns its media type.
    pub fn content_type(self) -> &'static str {
        match self {
            Self::OpenMetrics => "application/openmetrics-text; version=1.0.0; charset=utf-8",
            Self::Text => "text/plain; version=0.0.4; charset=utf-8",
        }
    }

    /// Makes a response of families in the OpenMetrics format.
    pub fn finish(self, families: String) -> String {
        match self {
            Self::OpenMetrics => families + "# EOF\n",
            Self::Text => with_full_counter_names(&families),
        }
    }
}

/// In the older format, the metadata of a counter has the suffix of its samples.
fn with_full_counter_names(families: &str) -> String {
    let counters: BTreeSet<&str> =
        families.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.strip_suffix(" counter")).collect();
    let mut text = String::with_capacity(families.len());
    for line in families.split_inclusive('\n') {
        match line.strip_prefix("# ").and_then(|metadata| metadata.split(' ').nth(1)) {
            Some(name) if counters.contains(name) => text += &line.replacen(name, &format!("{name}_total"), 1),
            _ => text += line,
        }
    }
    text
}
