//! Random cron expressions have the same ticks as in `robfig/cron`, which Kubernetes and the Spark operator use.

use std::process::Command;

use anyhow::ensure;
use protocol::ids::UnixMs;
use protocol::workload::{ScheduleSpec, Timetable};
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use crate::TestResult;
use crate::conformance::output_of;
use crate::environment::TestEnvironment;

const CASES: usize = 20_000;
const ZONES: [&str; 6] = ["UTC", "Europe/Berlin", "America/New_York", "Asia/Kolkata", "Australia/Sydney", "Etc/GMT+5"];
const WHOLE: [&str; 8] =
    ["@daily", "@weekly", "@monthly", "@yearly", "@hourly", "@every 1h30m", "@every 95.5s", "@never"];
/// Midnight before the days of 2024 on which those zones changed their clocks, so that all versions of tzdata agree.
const CHANGES: [u64; 6] = [1_710_028_800, 1_711_843_200, 1_712_361_600, 1_728_086_400, 1_729_987_200, 1_730_592_000];
/// How far ahead the library looks at least, in seconds.
const HORIZON_S: u64 = 5 * 365 * 86_400;

/// Returns a field whose values are mostly between `first` and `last`.
fn field(random: &mut ChaCha8Rng, (first, last, word): (u32, u32, &str)) -> String {
    let part = |random: &mut ChaCha8Rng| {
        let low = random.random_range(first..=last);
        let high = random.random_range(low..=last);
        let step = random.random_range(1..8);
        match random.random_range(0..60) {
            0 => format!("{}", last + 1),
            1 => format!("{high}-{low}"),
            2 => format!("{low}/{}", step - 1),
            3..6 => word.to_owned(),
            6..9 => "?".to_owned(),
            9..16 => format!("*/{step}"),
            16..22 => format!("{low}-{high}/{step}"),
            22..28 => format!("{low}-{high}"),
            28..40 => format!("{low}"),
            _ => "*".to_owned(),
        }
    };
    let parts = if random.random_ratio(1, 5) { 2 } else { 1 };
    (0..parts).map(|_| part(random)).collect::<Vec<_>>().join(",")
}

fn case(random: &mut ChaCha8Rng) -> Option<(u64, String)> {
    let fields = [(0, 59, "05"), (0, 23, "2"), (1, 31, "31"), (1, 12, "Feb-oct"), (0, 6, "SUN")];
    let expression = match random.random_ratio(1, 20) {
        true => (*WHOLE.choose(random)?).to_owned(),
        false => fields.map(|range| field(random, range)).join(" "),
    };
    let after = CHANGES.choose(random)? + random.random_range(0..2 * 86_400) - 43_200;
    Some((after, format!("CRON_TZ={} {expression}", ZONES.choose(random)?)))
}

fn own_answer(after: u64, expression: &str) -> String {
    let Ok(timetable) = Timetable::of(&ScheduleSpec::new(expression)) else { return "invalid".into() };
    timetable.next_after(UnixMs(after * 1_000)).map_or("never".into(), |tick| (tick.0 / 1_000).to_string())
}

pub fn match_the_library(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    if Command::new("go").arg("version").output().is_err() {
        return Ok(TestResult::Unsupported("this needs Go".into()));
    }
    let seed = std::env::var("TIDEWATER_SEED").map_or(Ok(1), |seed| seed.parse())?;
    let mut random = ChaCha8Rng::seed_from_u64(seed);
    let cases: Vec<_> = (0..CASES).filter_map(|_| case(&mut random)).collect();
    let lines: Vec<String> = cases.iter().map(|(after, expression)| format!("{after} {expression}")).collect();
    let file = test_env.write("cases", &lines.join("\n"))?;
    let go = |arguments: &[&str]| {
        let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../clients/cron");
        output_of(Command::new("go").args(arguments).current_dir(folder).env("CGO_ENABLED", "0"))
    };
    go(&["vet"])?;
    let answers = go(&["run", ".", &file])?;
    ensure!(answers.lines().count() == CASES);
    let differences: Vec<String> = cases
        .iter()
        .zip(answers.lines())
        .filter_map(|((after, expression), theirs)| {
            let ours = own_answer(*after, expression);
            let is_beyond_theirs = theirs == "never" && ours.parse().is_ok_and(|tick: u64| tick > after + HORIZON_S);
            (ours != theirs && !is_beyond_theirs).then(|| format!("{expression} after {after}: {ours}, not {theirs}"))
        })
        .collect();
    let first = &differences[..differences.len().min(10)];
    ensure!(differences.is_empty(), "TIDEWATER_SEED={seed}: {} differences, such as {first:#?}", differences.len());
    let invalid = answers.lines().filter(|answer| *answer == "invalid").count();
    ensure!((CASES / 20..CASES / 2).contains(&invalid), "{invalid} cases are invalid");
    Ok(TestResult::Passed)
}
