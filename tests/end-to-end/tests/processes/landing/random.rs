//! Random gangs arrive in waves on a nearly full fleet, while earlier ones end. Foreign pods change only between
//! waves, so the planner loses no race, and every refusal by the scheduler is a bug.
//!
//! `TIDEWATER_SEED` sets the seed, and `TIDEWATER_TEST_GANGS` the number of gangs.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use serde_json::{Value, json};

use super::cluster::is_terminating;
use super::generator::{ANCHOR_TEAM, Generator};
use super::layout::Layout;
use super::objects::{Gang, items, name_of};
use super::scenario::{CLUSTER_PATH, Scenario, attempts};
use super::spread;
use crate::TestResult;
use crate::api::{phase, text};
use crate::environment::{TIMEOUT, TestEnvironment, wait_for};

const DEFAULT_GANGS: usize = 72;
const WAVES_PER_FLEET: usize = 4;
const MAX_WAVE: usize = 100;
/// Each poll reads all workloads, which takes CPU time from the cluster.
const POLL_PAUSE: Duration = Duration::from_millis(300);

/// Gangs land as planned, and no pod waits that Kubernetes would place.
pub fn gangs(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let seed = std::env::var("TIDEWATER_SEED").map_or(Ok(1), |seed| seed.parse())?;
    let count = std::env::var("TIDEWATER_TEST_GANGS").map_or(Ok(DEFAULT_GANGS), |count| count.parse())?;
    let wave = count.div_ceil(WAVES_PER_FLEET).clamp(1, MAX_WAVE);
    Scenario::run(test_env, |scene| {
        let mut run = Run { scene, generator: Generator::new(seed), landed: 0, twins: 0 };
        (0..count.div_ceil(wave * WAVES_PER_FLEET)).try_for_each(|_| run.fleet(wave))?;
        eprintln!("    {} of {count} gangs landed; the scheduler also refused {} queued pods", run.landed, run.twins);
        ensure!(run.landed >= count / 5, "too few gangs landed to prove anything");
        Ok(())
    })
    .with_context(|| format!("TIDEWATER_SEED={seed} TIDEWATER_TEST_GANGS={count}"))
}

struct Run<'a> {
    scene: &'a Scenario<'a>,
    generator: Generator,
    landed: usize,
    twins: usize,
}

/// The cluster while nothing starts or ends.
struct Snapshot {
    layout: Layout,
    workloads: BTreeMap<String, Value>,
    /// The reasons of the queued workloads.
    waiting: BTreeMap<String, Value>,
}

impl Run<'_> {
    fn fleet(&mut self, wave: usize) -> anyhow::Result<()> {
        let cluster = &self.scene.cluster;
        let nodes: Vec<Value> = (0..(wave / 2).max(6)).map(|_| self.generator.node()).collect();
        cluster.add_nodes(&nodes)?;
        self.generator.volumes(&nodes).iter().try_for_each(|volume| cluster.add_volume(volume))?;
        let mut running = vec![];
        let mut short_lived = BTreeSet::new();
        for _ in 0..WAVES_PER_FLEET {
            let foreign: Vec<Value> = (0..nodes.len() / 2).map(|_| self.generator.foreign_pod(&nodes)).collect();
            let gangs: Vec<Gang> = (0..wave).map(|_| self.generator.gang()).collect();
            // Ending the target of an affinity while its follower launches would be a race.
            let others = gangs.iter().filter(|gang| gang.template["metadata"]["labels"]["team"] != ANCHOR_TEAM);
            let names = others.map(|gang| gang.name.clone()).chain(foreign.iter().map(name_of));
            short_lived.extend(names.filter(|_| self.generator.chance(0.7)));
            let placed = cluster.schedule(&foreign)?;
            self.scene.sync()?;
            running = self.wave(&gangs, running, &short_lived)?;
            let mut ending = placed.iter().map(name_of).filter(|name| short_lived.contains(name));
            ending.try_for_each(|name| cluster.delete("Pod", &name))?;
        }
        self.scene.clear()
    }

    /// Submits gangs, ends the short-lived ones of the last wave, and checks the result. Returns the workloads that
    /// still run, and leaves none queued.
    fn wave(
        &mut self,
        gangs: &[Gang],
        mut names: Vec<String>,
        short_lived: &BTreeSet<String>,
    ) -> anyhow::Result<Vec<String>> {
        let scene = self.scene;
        gangs.iter().try_for_each(|gang| scene.submit(gang))?;
        let ending: Vec<String> = names.iter().filter(|name| short_lived.contains(*name)).cloned().collect();
        names.extend(gangs.iter().map(|gang| gang.name.clone()));
        self.settle(&names)?;
        ending.iter().try_for_each(|name| scene.api.cancel(name))?;
        let open = self.settle(&names)?;
        // Otherwise cancelling one queued gang could start the next.
        scene.api.post(&format!("{CLUSTER_PATH}/cordon"), &json!({}))?;
        let frozen = self.settle(&names)?;
        for (name, workload) in &frozen.workloads {
            let planned = if phase(workload) == "Running" { scene.plans.nodes(workload)? } else { vec![] };
            frozen.layout.check_plan(name, &planned).with_context(|| scene.diagnose(name))?;
        }
        for gang in gangs.iter().filter(|gang| !frozen.waiting.contains_key(&gang.name)) {
            spread::check(gang, &frozen.layout).with_context(|| scene.diagnose(&gang.name))?;
            self.landed += 1;
        }
        // A preemption may have become due just before the cordon, which outdates the reasons.
        if open.layout.pod_names() == frozen.layout.pod_names() {
            self.check_twins(gangs, &open.waiting)?;
        }
        scene.end(&Vec::from_iter(frozen.waiting.into_keys()))?;
        scene.api.post(&format!("{CLUSTER_PATH}/uncordon"), &json!({}))?;
        names.retain(|name| phase(&frozen.workloads[name]) == "Running");
        Ok(names)
    }

    /// Gives the scheduler a copy of each queued single pod, which it must refuse too.
    fn check_twins(&mut self, gangs: &[Gang], waiting: &BTreeMap<String, Value>) -> anyhow::Result<()> {
        let lacks_room = |gang: &&Gang| waiting.get(&gang.name).is_some_and(|reason| !is_own_rule(reason));
        let twins: Vec<Value> =
            gangs.iter().filter(|gang| gang.members == 1).filter(lacks_room).map(Gang::foreign_pod).collect();
        self.twins += twins.len();
        let placed = self.scene.cluster.schedule(&twins)?;
        let Some(twin) = placed.first() else { return Ok(()) };
        let name = name_of(twin);
        let node = &twin["spec"]["nodeName"];
        bail!("{} fits on {node}, but was queued before the cordon: {}", self.scene.diagnose(&name), waiting[&name])
    }

    /// Waits until nothing starts or ends, and the capacity equals that of the API server.
    fn settle(&self, names: &[String]) -> anyhow::Result<Snapshot> {
        let mut unsettled = None;
        let mut difference = None;
        let settled = wait_for("a settled cluster", TIMEOUT, || {
            std::thread::sleep(POLL_PAUSE);
            let workloads = self.workloads(names)?;
            let is_at_rest = |name: &String| matches!(&*phase(&workloads[name]), "Queued" | "Running" | "Cancelled");
            unsettled = names.iter().find(|name| !is_at_rest(name));
            if unsettled.is_some() {
                return Ok(None);
            }
            let layout = Layout::read(&self.scene.cluster)?;
            difference = self.scene.capacity_difference(&layout)?;
            if difference.is_some() || layout.pods.iter().any(is_terminating) {
                return Ok(None);
            }
            let mut waiting = BTreeMap::new();
            for name in names.iter().filter(|name| phase(&workloads[*name]) == "Queued") {
                waiting
                    .insert(name.clone(), self.scene.api.get(&format!("/explain/default/{name}"))?["waiting"].take());
            }
            let later = self.workloads(names)?;
            unsettled = names.iter().find(|name| {
                attempts(&later[*name]) != attempts(&workloads[*name]) || waiting.get(*name).is_some_and(is_transient)
            });
            Ok(unsettled.is_none().then_some(Snapshot { layout, workloads, waiting }))
        });
        settled.with_context(|| unsettled.map(|name| self.scene.diagnose(name)).or(difference).unwrap_or_default())
    }

    /// Reads workloads, and fails if an attempt has ended that was neither cancelled nor preempted.
    fn workloads(&self, names: &[String]) -> anyhow::Result<BTreeMap<String, Value>> {
        let is_withdrawn = |attempt: &Value| attempt["endedAt"].is_string() && attempt["stop"].is_null();
        let read = |name: &String| {
            let workload = self.scene.api.workload(name)?;
            ensure!(!attempts(&workload).iter().any(is_withdrawn), "{} was withdrawn", self.scene.diagnose(name));
            Ok((name.clone(), workload))
        };
        names.iter().map(read).collect()
    }
}

/// Returns true if the cause of a wait, or the cluster's obstacle, is of one of these kinds.
fn has_kind(waiting: &Value, kinds: &[&str]) -> bool {
    let obstacles = items(&waiting["candidates"]).iter().map(|candidate| &candidate["obstacle"]);
    obstacles.chain([&waiting["cause"]]).any(|reason| kinds.contains(&&*text(&reason["kind"])))
}

fn is_transient(waiting: &Value) -> bool {
    waiting.is_null() || has_kind(waiting, &["beingPlaced", "staleCapacity"])
}

/// Returns true for reservations, quotas and avoided nodes, which plain Kubernetes does not have.
fn is_own_rule(waiting: &Value) -> bool {
    has_kind(waiting, &["behindOthers", "quota", "beyondPart", "avoided"])
}
