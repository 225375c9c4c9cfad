//! The deliberate differences between Kubernetes and Tidewater. Each says exactly what Tidewater's result is instead.

use std::collections::BTreeSet;

use anyhow::{Context, ensure};
use serde_json::{Value, json};

use super::case::{Case, IGNORED, Step, disruption_rule};
use super::run::count;
use crate::TestResult;
use crate::api::text;
use crate::environment::TestEnvironment;
use crate::landing::objects::{items, merged};

const MANUAL: &str = include_str!("../../../../../docs/reference/job-differences.md");

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Difference {
    OmittedBackoffLimit,
    OmittedCompletionMode,
    FreeDisruptions,
    RanksRestartTogether,
    ReplacementWaits,
    StoppedPods,
    RestartsAsPods,
}

impl Difference {
    const ALL: [Self; 7] = [
        Self::OmittedBackoffLimit,
        Self::OmittedCompletionMode,
        Self::FreeDisruptions,
        Self::RanksRestartTogether,
        Self::ReplacementWaits,
        Self::StoppedPods,
        Self::RestartsAsPods,
    ];

    /// Returns its name in the manual.
    pub fn name(self) -> &'static str {
        match self {
            Self::OmittedBackoffLimit => "omitted-backoff-limit",
            Self::OmittedCompletionMode => "omitted-completion-mode",
            Self::FreeDisruptions => "free-disruptions",
            Self::RanksRestartTogether => "ranks-restart-together",
            Self::ReplacementWaits => "replacement-waits",
            Self::StoppedPods => "stopped-pods",
            Self::RestartsAsPods => "restarts-as-pods",
        }
    }

    /// Returns the fields of Kubernetes' result that it changes in a case.
    fn changes(self, case: &Case, result: &Value) -> Option<Value> {
        if let Some((_, fields)) = case.demonstrates.as_ref().filter(|(shown, _)| *shown == self) {
            return Some(fields.clone());
        }
        let failures = Failures::of(case);
        match self {
            Self::OmittedBackoffLimit | Self::RanksRestartTogether | Self::RestartsAsPods => None,
            Self::FreeDisruptions => Some(json!({"failed": result["failed"].as_u64()?.checked_sub(failures.free)?})),
            Self::OmittedCompletionMode => with_indexes(case, result),
            Self::ReplacementWaits => Some(json!({"hasOverlap": false})),
            Self::StoppedPods => {
                let stopped = count(result, "failed").checked_sub(failures.counted)?;
                let conditions = result.get("conditions")?.to_string();
                let ran_to_the_end =
                    conditions.contains(" CompletionsReached") || conditions.contains(" FailedIndexes");
                let least = u64::from(conditions.contains("Failed=True"));
                (!ran_to_the_end && stopped <= count(&case.job["spec"], "parallelism").max(1))
                    .then(|| json!({"failed": failures.counted.max(least)}))
            }
        }
    }
}

/// Gives the finished pods of a Job without `completionMode` the indexes by which the script names them.
fn with_indexes(case: &Case, result: &Value) -> Option<Value> {
    let spec = &case.job["spec"];
    let indexes = case.script.iter().filter_map(|step| match step {
        Step::Exit(index, 0) | Step::ExitUnseen(index, 0) => Some(index),
        _ => None,
    });
    let pods = items(&result["finished"]).iter().zip(indexes);
    let finished = pods.map(|(pod, index)| format!("{}, index {index}, host {}-{index}", text(pod), case.name));
    let applies = spec["completionMode"].is_null() && count(spec, "completions") > 1;
    applies.then(|| json!({"finished": BTreeSet::from_iter(finished)}))
}

/// The failed pods of a script that no rule ignores.
#[derive(Default)]
struct Failures {
    counted: u64,
    /// Evictions that no rule matches.
    free: u64,
}

impl Failures {
    fn of(case: &Case) -> Self {
        let spec = &case.job["spec"];
        let has_rule = |action| items(&spec["podFailurePolicy"]["rules"]).contains(&disruption_rule(action));
        let ends_pod = spec["template"]["spec"]["restartPolicy"] == "Never";
        let mut failures = Self::default();
        for step in &case.script {
            match step {
                Step::Exit(_, code) | Step::ExitUnseen(_, code) => {
                    failures.counted += u64::from(ends_pod && ![0, IGNORED].contains(code));
                }
                Step::Evict(_) | Step::EvictSlowly(_) if has_rule("Count") || has_rule("FailJob") => {
                    failures.counted += 1
                }
                Step::Evict(_) | Step::EvictSlowly(_) if !has_rule("Ignore") => failures.free += 1,
                _ => {}
            }
        }
        failures
    }
}

/// Returns the differences that turn Kubernetes' result into Tidewater's. Fails if another one remains.
pub fn explain(case: &Case, kubernetes: Value, tidewater: &Value) -> anyhow::Result<Vec<Difference>> {
    let mut expected = kubernetes;
    if case.script.iter().any(|step| matches!(step, Step::Hold)) {
        // A hold is a suspension, and only Tidewater's Job had it.
        let conditions = items(&expected["conditions"]).iter().map(text);
        expected["conditions"] = json!(BTreeSet::from_iter(conditions.chain(["Suspended=False JobResumed".into()])));
    }
    let mut found = vec![];
    for difference in Difference::ALL {
        let changed = difference.changes(case, &expected).map(|fields| merged(expected.clone(), fields));
        if let Some(changed) = changed.filter(|changed| *changed != expected) {
            expected = changed;
            found.push(difference);
        }
    }
    let fields = expected.as_object().context("a result is an object")?;
    let unequal = fields.iter().filter(|(field, value)| tidewater[field] != **value);
    let unequal: Vec<_> =
        unequal.map(|(field, value)| format!("{field} is {}, not {value}", tidewater[field])).collect();
    ensure!(unequal.is_empty(), "on Tidewater {} (allowing for {found:?})", unequal.join("; "));
    if let Some((difference, _)) = &case.demonstrates {
        ensure!(found.contains(difference), "{} no longer exists", difference.name());
    }
    Ok(found)
}

/// The manual's table has exactly the tolerated differences, each with both behaviours and a reason.
pub fn are_documented(_: &TestEnvironment) -> anyhow::Result<TestResult> {
    let section = MANUAL.split("\n## ").find(|section| section.starts_with("Results")).context("no section Results")?;
    let mut names = vec![];
    for row in section.lines().filter(|line| line.starts_with("| `")) {
        let cells: Vec<_> = row.split('|').map(str::trim).filter(|cell| !cell.is_empty()).collect();
        ensure!(cells.len() == 4, "expected a name, both behaviours and a reason: {row}");
        names.push(cells[0].trim_matches('`'));
    }
    ensure!(names == Difference::ALL.map(Difference::name), "the manual lists {names:?}");
    Ok(TestResult::Passed)
}

/// A documented difference excuses nothing else.
pub fn are_not_overlooked(_: &TestEnvironment) -> anyhow::Result<TestResult> {
    let case = Case::new("a").indexed(2, 2).then([Step::Evict(0), Step::Exit(0, 1)]).succeed(0..2);
    let kubernetes = json!({
        "conditions": ["Complete=True CompletionsReached"], "failed": 2, "finished": ["0", "1"], "hasOverlap": true,
    });
    let tidewater = merged(kubernetes.clone(), json!({"failed": 1, "hasOverlap": false}));
    let found = explain(&case, kubernetes.clone(), &tidewater)?;
    ensure!(found == [Difference::FreeDisruptions, Difference::ReplacementWaits], "{found:?}");
    for fault in [
        json!({"failed": 0}),
        json!({"failed": 2}),
        json!({"hasOverlap": true}),
        json!({"finished": ["0", "0", "1"]}),
        json!({"conditions": ["Complete=True SuccessPolicy"]}),
    ] {
        let faulty = merged(tidewater.clone(), fault);
        ensure!(explain(&case, kubernetes.clone(), &faulty).is_err(), "{faulty} was accepted");
    }
    Ok(TestResult::Passed)
}
