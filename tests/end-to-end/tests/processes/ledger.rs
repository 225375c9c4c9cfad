//! A file to which every member of every attempt writes when it starts, runs and ends. Lines are
//! appended atomically, so they are in the order of the events. The file proves what ran, how
//! often, and at the same time as what, independent of the product's own data.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use anyhow::{Context, bail, ensure};
use serde_json::{Value, json};

use super::api::{batch, phase};
use super::environment::{MARK, TestEnvironment};
use crate::TestResult;

/// The script of a member. It reports its start, runs for `BEATS` tenths of a second, and reports
/// its end.
const MEMBER: &str = r#"say() { echo "$1 $TIDEWATER_WORKLOAD $TIDEWATER_ATTEMPT $RANK" >> "$LEDGER"; }
say start; n=0; while [ $n -lt $BEATS ]; do sleep 0.1; say beat; n=$((n + 1)); done; say end"#;

/// The file.
pub struct Ledger {
    path: PathBuf,
    mark: String,
}

/// The lines of an attempt's members.
#[derive(Debug, Default)]
struct Attempt {
    first: usize,
    last: usize,
    starts: BTreeMap<String, u32>,
    ends: BTreeMap<String, u32>,
}

impl Ledger {
    /// Makes an empty file.
    pub fn new(test_env: &TestEnvironment) -> Self {
        Self { path: test_env.path("ledger"), mark: test_env.mark().to_owned() }
    }

    /// Makes a workload whose members write to the file.
    pub fn workload(&self, name: &str, members: u32, beats: u32) -> Value {
        let env =
            [("LEDGER", self.path.display().to_string()), ("BEATS", beats.to_string()), (MARK, self.mark.clone())];
        batch(name, &["sh", "-c", MEMBER], members, &env)
    }

    /// Returns the number of lines.
    pub fn len(&self) -> usize {
        std::fs::read_to_string(&self.path).unwrap_or_default().lines().count()
    }

    /// Returns how often a workload wrote this word.
    pub fn count(&self, word: &str, workload: &str) -> usize {
        let beginning = format!("{word} default/{workload} ");
        std::fs::read_to_string(&self.path).unwrap_or_default().lines().filter(|l| l.starts_with(&beginning)).count()
    }

    fn attempts(&self) -> anyhow::Result<BTreeMap<String, BTreeMap<u32, Attempt>>> {
        let mut all: BTreeMap<String, BTreeMap<u32, Attempt>> = BTreeMap::new();
        let written = std::fs::read_to_string(&self.path).unwrap_or_default();
        for (at, line) in written.lines().enumerate() {
            let words: Vec<&str> = line.split(' ').collect();
            let [word, workload, attempt, rank] = words[..] else { bail!("line {at} of the ledger: {line:?}") };
            let name = workload.strip_prefix("default/").with_context(|| line.to_owned())?;
            let number = attempt.rsplit('-').next().and_then(|n| n.parse().ok()).with_context(|| line.to_owned())?;
            let attempts = all.entry(name.to_owned()).or_default();
            let attempt = attempts.entry(number).or_insert_with(|| Attempt { first: at, ..Attempt::default() });
            attempt.last = at;
            match word {
                "start" => *attempt.starts.entry(rank.to_owned()).or_default() += 1,
                "end" => *attempt.ends.entry(rank.to_owned()).or_default() += 1,
                _ => {}
            }
        }
        Ok(all)
    }

    /// Checks that the attempts of each workload ran one after the other, and at most once. In a
    /// succeeded workload, all members of the succeeded attempt ran to their end. Unknown workloads
    /// never ran.
    pub fn check(&self, workloads: &BTreeMap<String, Value>) -> anyhow::Result<()> {
        let all = self.attempts()?;
        for (name, attempts) in &all {
            let workload = workloads.get(name).with_context(|| format!("{name} ran and is not known"))?;
            let mut before: Option<(u32, usize)> = None;
            for (number, attempt) in attempts {
                for (rank, starts) in &attempt.starts {
                    ensure!(*starts == 1, "{name}: attempt {number}, rank {rank} was started {starts} times");
                }
                if let Some((earlier, last)) = before {
                    ensure!(
                        last < attempt.first,
                        "{name}: attempt {earlier} still ran (line {last}) when attempt {number} began (line {})",
                        attempt.first
                    );
                }
                before = Some((*number, attempt.last));
            }
            let attempts_reported = workload["status"]["attempts"].as_array().map_or(0, Vec::len);
            let ran = attempts.keys().copied().max().unwrap_or_default() as usize;
            ensure!(ran <= attempts_reported, "{name}: attempt {ran} ran, and only {attempts_reported} are known");
        }
        for (name, workload) in workloads.iter().filter(|(_, w)| phase(w) == "Succeeded") {
            let members = workload["spec"]["batch"]["groups"][0]["count"].as_u64().unwrap_or_default();
            let last = workload["status"]["attempts"].as_array().and_then(|a| a.last()).cloned().unwrap_or_default();
            let number = last["id"]["number"].as_u64().with_context(|| last.to_string())? as u32;
            let ran = all.get(name).and_then(|attempts| attempts.get(&number));
            let ran = ran.with_context(|| format!("{name} succeeded, and its attempt {number} never ran"))?;
            let ranks: BTreeSet<&String> = ran.ends.keys().collect();
            ensure!(
                ranks.len() as u64 == members && ran.ends.values().all(|ends| *ends == 1),
                "{name} succeeded: of its {members} members these ended: {:?}",
                ran.ends
            );
        }
        Ok(())
    }
}

/// Tests the check itself with faulty files.
pub fn finds_faults(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let uid = "00000000-0000-4000-8000-000000000001";
    let attempts_reported = |phase: &str, attempts: u32| {
        let mut workload = Ledger::new(test_env).workload("w", 2, 1);
        let attempts: Vec<Value> = (1..=attempts).map(|n| json!({"id": {"workload": uid, "number": n}})).collect();
        workload["status"] = json!({"phase": phase, "attempts": attempts});
        BTreeMap::from([("w".to_owned(), workload)])
    };
    let whole = "start 1-0,start 1-1,beat 1-0,end 1-0,end 1-1";
    let cases = [
        (whole, attempts_reported("Succeeded", 1), ""),
        ("start 1-0,start 1-1,start 2-0,start 2-1,end 2-1,end 2-0", attempts_reported("Succeeded", 2), ""),
        ("start 1-0,start 1-0", attempts_reported("Running", 1), "started 2 times"),
        ("start 1-0,start 2-0,beat 1-0", attempts_reported("Running", 2), "still ran"),
        ("start 1-0,start 1-1,end 1-0", attempts_reported("Succeeded", 1), "of its 2 members"),
        (whole, attempts_reported("Succeeded", 2), "attempt 2 never ran"),
        ("start 1-0,start 2-0", attempts_reported("Running", 1), "only 1 are known"),
        (whole, BTreeMap::new(), "is not known"),
    ];
    for (lines, attempts_reported, expected) in cases {
        let line = |line: &str| {
            let (word, rest) = line.split_once(' ').unwrap_or_default();
            let (attempt, rank) = rest.split_once('-').unwrap_or_default();
            format!("{word} default/w {uid}-{attempt} {rank}\n")
        };
        std::fs::write(test_env.path("ledger"), lines.split(',').map(line).collect::<String>())?;
        let found = Ledger::new(test_env).check(&attempts_reported).err().map(|e| e.to_string()).unwrap_or_default();
        ensure!(found.contains(expected) && found.is_empty() == expected.is_empty(), "{lines}: {found:?}");
    }
    Ok(TestResult::Passed)
}
