//! Counters and histograms of the events that this replica has counted as the leader.
//!
//! `increase` needs a sample before an event to see it. So followers have all series too, and Prometheus gets each new
//! series as zero first.

use std::collections::BTreeMap;
use std::fmt;

use axum::http::HeaderMap;
use coordinator::event_counts::{
    Counts, EventCounts, FAILURE_CLASSES, Outcome, PREEMPTION_REASONS, PendingCounts, WAIT_BUCKETS,
};
use engine::state::State;

use super::exposition::{Labels, describe, from_milli};
use super::names::{Names, Slots};

/// The kind of client that reads the metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reader {
    Prometheus,
    /// Somebody who may look only once, and must not use up the zeros.
    Other,
}

impl Reader {
    pub(super) fn of(headers: &HeaderMap) -> Self {
        if headers.contains_key("x-prometheus-scrape-timeout-seconds") { Self::Prometheus } else { Self::Other }
    }
}

/// Takes the events of the pools and clusters that a state has.
pub(super) fn take_known(counts: &EventCounts, state: &State) -> PendingCounts {
    let mut pending = counts.lock();
    PendingCounts {
        pools: take_if(&mut pending.pools, |pool| state.pools.spec(pool).is_some()),
        models: take_if(&mut pending.models, |(cluster, _)| state.clusters.contains_key(cluster)),
    }
}

fn take_if<K: Ord>(all: &mut BTreeMap<K, Counts>, is_taken: impl Fn(&K) -> bool) -> BTreeMap<K, Counts> {
    let (taken, left) = std::mem::take(all).into_iter().partition(|(key, _)| is_taken(key));
    *all = left;
    taken
}

/// The events since this process started.
#[derive(Debug, Default)]
pub(super) struct EventTotals {
    pub(super) of_pools: Totals,
    pub(super) of_models: Totals,
}

impl EventTotals {
    pub(super) fn add(&mut self, events: &PendingCounts, names: &Names) {
        self.of_pools.add(&events.pools, &names.pools);
        self.of_models.add(&events.models, &names.models);
    }
}

/// Events by the labels of their series.
#[derive(Debug, Default)]
pub(super) struct Totals(BTreeMap<Labels, Total>);

#[derive(Debug, Default)]
struct Total {
    counts: Counts,
    was_scraped: bool,
}

impl Totals {
    fn add<K: Ord>(&mut self, events: &BTreeMap<K, Counts>, slots: &Slots<K>) {
        self.0 = slots.all().map(|labels| (labels.clone(), self.0.remove(labels).unwrap_or_default())).collect();
        for (key, counts) in events {
            if let Some(total) = self.0.get_mut(slots.labels(key)) {
                total.counts.add(counts);
            }
        }
    }

    /// Returns the families whose names begin with `scope`.
    pub(super) fn show(&mut self, scope: &str, reader: Reader) -> String {
        let zero = Counts::default();
        let mut series = vec![];
        for (labels, total) in &mut self.0 {
            let is_first = reader == Reader::Prometheus && !std::mem::replace(&mut total.was_scraped, true);
            series.push((labels, if is_first { &zero } else { &total.counts }));
        }
        Families { scope, series }.to_string()
    }
}

struct Families<'a> {
    scope: &'a str,
    series: Vec<(&'a Labels, &'a Counts)>,
}

impl Families<'_> {
    fn waits(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = format!("{}_wait_seconds", self.scope);
        describe(f, &name, "histogram", "Time from entering the queue to being placed")?;
        for (labels, counts) in &self.series {
            let mut so_far = 0;
            for (bound, waits) in WAIT_BUCKETS.iter().zip(counts.waits) {
                so_far += waits;
                writeln!(f, "tidewater_{name}_bucket{{{labels},le=\"{bound}.0\"}} {so_far}")?;
            }
            let all: u64 = counts.waits.iter().sum();
            writeln!(f, "tidewater_{name}_bucket{{{labels},le=\"+Inf\"}} {all}")?;
            writeln!(f, "tidewater_{name}_sum{{{labels}}} {}", from_milli(counts.waited_ms))?;
            writeln!(f, "tidewater_{name}_count{{{labels}}} {all}")?;
        }
        Ok(())
    }

    fn counter(&self, f: &mut fmt::Formatter<'_>, name: &str, help: &str, outcomes: &[Outcome]) -> fmt::Result {
        let name = format!("{}_{name}", self.scope);
        describe(f, &name, "counter", help)?;
        for (labels, counts) in &self.series {
            for outcome in outcomes {
                write!(f, "tidewater_{name}_total{{{labels}")?;
                match outcome {
                    Outcome::Succeeded => {}
                    Outcome::Preempted(reason) => write!(f, ",reason=\"{reason}\"")?,
                    Outcome::Failed(class) => write!(f, ",class=\"{class}\"")?,
                }
                writeln!(f, "}} {}", counts.outcomes.get(outcome).unwrap_or(&0))?;
            }
        }
        Ok(())
    }
}

impl fmt::Display for Families<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.waits(f)?;
        self.counter(f, "successes", "Attempts that succeeded", &[Outcome::Succeeded])?;
        self.counter(f, "failures", "Attempts that failed, by class", &FAILURE_CLASSES.map(Outcome::Failed))?;
        self.counter(
            f,
            "preemptions",
            "Preemptions of attempts, by reason",
            &PREEMPTION_REASONS.map(Outcome::Preempted),
        )
    }
}
