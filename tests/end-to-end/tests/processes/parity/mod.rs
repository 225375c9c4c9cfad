//! A Job means the same on Tidewater as on Kubernetes. Each case runs directly on a real control plane and through
//! Tidewater, with the same script, and the results are compared. Only the kubelets are simulated.
//!
//! `TIDEWATER_SEED` sets the seed, and `TIDEWATER_TEST_JOBS` the number of random Jobs. `TIDEWATER_TEST_CASES` selects
//! cases by name, with commas between them.

mod case;
mod cases;
mod differences;
mod generator;
mod kubelet;
mod model;
mod pods;
mod run;
mod stage;

use std::collections::BTreeMap;
use std::sync::mpsc;

use anyhow::{Context, ensure};
use serde_json::json;
use testbed::{ControlPlane, Settings};

use crate::TestResult;
use crate::environment::TestEnvironment;
use crate::federation::{CLUSTERS, Federation};
use crate::landing::objects::object;
use crate::planes::{nothing_left, programs, runtime};
use case::{Case, POOL, Side};
use differences::Difference;
pub use differences::{are_documented, are_not_overlooked};
use run::{Run, UnseenExit};
use stage::Stage;

const DEFAULT_JOBS: u64 = 12;
/// The number of cases that run at the same time.
const WAVE: usize = 64;

/// The written cases and random ones show no undocumented difference.
pub fn jobs(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let seed = std::env::var("TIDEWATER_SEED").map_or(Ok(1), |seed| seed.parse())?;
    let count = std::env::var("TIDEWATER_TEST_JOBS").map_or(Ok(DEFAULT_JOBS), |count| count.parse())?;
    let mut cases = cases::all();
    cases.extend((0..count).map(|number| generator::case(seed, number)));
    if let Ok(names) = std::env::var("TIDEWATER_TEST_CASES") {
        cases.retain(|case| names.split(',').any(|name| name == case.name));
        ensure!(!cases.is_empty(), "no case is called {names}");
    }
    compare(test_env, &cases).with_context(|| format!("TIDEWATER_SEED={seed} TIDEWATER_TEST_JOBS={count}"))?;
    Ok(TestResult::Passed)
}

fn compare(test_env: &TestEnvironment, cases: &[Case]) -> anyhow::Result<()> {
    let runtime = runtime()?;
    let binaries = programs(&Settings::whole("").tools())?;
    let start = |name| {
        let settings = Settings { has_silent_nodes: true, ..Settings::whole(test_env.path(name)) };
        runtime.block_on(ControlPlane::start(&binaries, settings))
    };
    let planes = [start("plane-north")?, start("plane-south")?];
    let mut federation = Federation::prepare(test_env, 1)?;
    federation.kubeconfigs = planes.iter().map(ControlPlane::kubeconfig).collect();
    // All cases start at once. On a busy machine that can delay a renewal, and nothing here restarts an agent that exits.
    federation.agent_arguments = ["--lease-duration=45s", "--lease-renew-deadline=40s"].map(str::to_owned).into();
    let mut federation = federation.start_all()?;
    let pool = object("tidewater.dev/v1", "ResourcePool", POOL, json!({"spec": {"preemptionWithin": "byPriority"}}));
    federation.api.post("/apis/tidewater.dev/v1/resourcepools", &pool)?;
    let stage = Stage::new(test_env, runtime.handle(), &planes, &federation.api.places()[0])?;

    let mut faults = vec![];
    let mut seen = BTreeMap::<&str, u32>::new();
    for wave in cases.chunks(WAVE) {
        for (case, verdict) in wave.iter().zip(run_wave(&stage, &mut federation, wave)?) {
            match verdict {
                Ok(found) => found.iter().for_each(|difference| *seen.entry(difference.name()).or_default() += 1),
                Err(error) => faults.push(format!("--- {}: {error:#}\n{case}\n{}", case.name, stage.diagnose(case))),
            }
        }
        stage.remove_nodes()?;
    }
    eprintln!("    {} cases; documented differences: {seen:?}", cases.len());
    if !faults.is_empty() {
        for (place, cluster) in CLUSTERS.iter().enumerate() {
            eprintln!("--- the log of agent {cluster}:\n{}", federation.agent(place)?.err());
        }
    }
    ensure!(faults.is_empty(), "{} of {} cases differ:\n{}", faults.len(), cases.len(), faults.join("\n"));
    planes.iter().try_for_each(|plane| nothing_left(&runtime, plane))?;
    federation.stop()?;
    planes.into_iter().for_each(ControlPlane::stop);
    Ok(())
}

/// Runs cases concurrently on both sides. Returns the documented differences of each, or what else is wrong.
fn run_wave(
    stage: &Stage<'_>,
    federation: &mut Federation<'_>,
    cases: &[Case],
) -> anyhow::Result<Vec<anyhow::Result<Vec<Difference>>>> {
    stage.add_nodes(cases)?;
    federation.until_free(cases.iter().map(|case| 2 * 8 * u64::from(case.nodes)).sum())?;
    std::thread::scope(|scope| {
        let (outage, requests) = mpsc::channel();
        let start = |case, side| {
            let run = Run::new(stage, case, side, (side == Side::Tidewater).then(|| outage.clone()));
            scope.spawn(move || run.finish().with_context(|| format!("on {side:?}")))
        };
        let runs: Vec<_> = cases.iter().map(|case| Side::BOTH.map(|side| start(case, side))).collect();
        drop(outage);
        // This waits until each run has either ended or asked for the outage, so that it hits none at a random point.
        restart_agents(stage, federation, requests.iter().collect())?;
        let verdicts = cases.iter().zip(runs).map(|(case, runs)| {
            let [kubernetes, tidewater] = runs.map(|run| run.join().expect("a run returns its errors"));
            differences::explain(case, kubernetes?, &tidewater?)
        });
        Ok(verdicts.collect())
    })
}

fn restart_agents(stage: &Stage<'_>, federation: &mut Federation<'_>, exits: Vec<UnseenExit>) -> anyhow::Result<()> {
    if exits.is_empty() {
        return Ok(());
    }
    (0..CLUSTERS.len()).for_each(|place| federation.kill_agent(place));
    exits.iter().try_for_each(|exit| stage.exit(&exit.pod, exit.code))?;
    (0..CLUSTERS.len()).try_for_each(|place| federation.start_agent(place))?;
    exits.iter().try_for_each(|exit| Ok(exit.done.send(())?))
}
