//! Restores a backup while agents and their attempts continue. The simulated agents behave like
//! real ones: they carry out each command once, report ended attempts until that is committed, and
//! report everything again when they join. The test records itself which attempts ran, without
//! asking the engine.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::support::*;
use engine::commands::Command;
use engine::plan::plan;
use engine::reasons::WaitCause;
use engine::{Effect, Phase, State};
use proptest::prelude::*;
use protocol::control::{AttemptReport, AttemptState, Order};
use protocol::ids::*;

const CLUSTERS: [&str; 2] = ["eu-1", "us-1"];
const NAMES: [&str; 5] = ["a", "b", "c", "d", "e"];

/// An operation. Its numbers select among the existing objects.
#[derive(Debug, Clone)]
enum Op {
    Submit(usize),
    Plan,
    Progress { cluster: usize, which: usize, to: &'static str },
    Cancel(usize),
    Lose(usize),
    Join(usize),
}

fn op() -> impl Strategy<Value = Op> {
    let states = prop::sample::select(vec!["running", "running", "succeeded", "succeeded", "user", "infrastructure"]);
    prop_oneof![
        4 => (0..NAMES.len()).prop_map(Op::Submit),
        5 => Just(Op::Plan),
        6 => (0..2usize, 0..4usize, states).prop_map(|(cluster, which, to)| Op::Progress { cluster, which, to }),
        1 => (0..NAMES.len()).prop_map(Op::Cancel),
        1 => (0..2usize).prop_map(Op::Lose),
        2 => (0..2usize).prop_map(Op::Join),
    ]
}

#[derive(Default)]
struct Agent {
    joined: bool,
    last: CommandNumber,
    held: BTreeMap<AttemptId, AttemptReport>,
}

/// The simulated world. It knows what really happened, whatever the state says.
struct World {
    state: State,
    fleet: Fleet,
    now: u64,
    agents: [Agent; 2],
    reports: VecDeque<(usize, AttemptReport)>,
    /// The latest attempt of each workload that ever began.
    newest: BTreeMap<Uid, u32>,
    succeeded: BTreeSet<Uid>,
    cancelled: BTreeSet<Uid>,
    resumed: BTreeSet<Uid>,
}

impl World {
    fn new() -> Result<Self, String> {
        let mut fleet = Fleet::default();
        CLUSTERS.iter().for_each(|name| fleet.set(name, vec![node("n0", None, resources(1000, 1000, 0))]));
        let mut world = Self {
            state: State::default(),
            fleet,
            now: 0,
            agents: Default::default(),
            reports: VecDeque::new(),
            newest: BTreeMap::new(),
            succeeded: BTreeSet::new(),
            cancelled: BTreeSet::new(),
            resumed: BTreeSet::new(),
        };
        (0..2).try_for_each(|cluster| world.step(&Op::Join(cluster)))?;
        Ok(world)
    }

    fn step(&mut self, op: &Op) -> Result<(), String> {
        match op {
            Op::Submit(name) => {
                let mut spec = batch(vec![group("w", 1, 1, 1, 0, &[])]);
                spec.retries.limit = 1;
                // After a restore, this is either another workload of the same name, or the one
                // that an agent still holds.
                let (first, second) = (uid(NAMES[*name]), uid(&format!("{}~2", NAMES[*name])));
                let is_first = self
                    .state
                    .restored
                    .as_ref()
                    .is_none_or(|restored| restored.strays.keys().any(|id| id.workload == first));
                let uid = if is_first { first } else { second };
                self.apply(Command::Submit { key: key(NAMES[*name]), uid, spec: spec.into() })
            }
            Op::Plan => {
                // This is longer than any retry delay.
                self.now += 4_000_000;
                let bindings = plan(&self.state, &self.fleet.capacity, UnixMs(self.now), 100).bindings;
                bindings.into_iter().try_for_each(|binding| self.apply(Command::Bind(Box::new(binding))))
            }
            Op::Progress { cluster, which, to } => {
                let mut live = self.agents[*cluster].held.values_mut().filter(|report| !report.state.is_final());
                let Some(report) = live.nth(*which) else { return Ok(()) };
                (report.revision, report.state) = (report.revision + 1, script::state_of(to));
                if report.state == AttemptState::Succeeded {
                    self.succeeded.insert(report.attempt.workload);
                }
                self.reports.push_back((*cluster, report.clone()));
                self.deliver_reports()
            }
            Op::Cancel(name) => {
                self.cancelled.extend(self.state.workload(&key(NAMES[*name])).map(|workload| workload.uid));
                self.apply(Command::Cancel { key: key(NAMES[*name]) })
            }
            Op::Lose(name) => {
                self.agents[*name].joined = false;
                self.apply(Command::LoseCluster { cluster: cluster(CLUSTERS[*name]) })
            }
            Op::Join(name) => {
                let agent = &mut self.agents[*name];
                agent.joined = true;
                let attempts = agent.held.values().cloned().collect();
                let (info, last_command) = (info(CLUSTERS[*name], "eu-west"), agent.last);
                self.apply(Command::Join { info, incarnation: Incarnation(1), last_command, attempts })
            }
        }
    }

    /// Commits a command, lets the agents carry out the resulting ones, and commits their reports.
    fn apply(&mut self, command: Command) -> Result<(), String> {
        let index = LogIndex(self.state.applied.0 + 1);
        let applied = self.state.apply(index, &command, UnixMs(self.now));
        for effect in applied.effects {
            match effect {
                Effect::Command { cluster, number, order } => self.carry_out(cluster_index(&cluster), number, order)?,
                Effect::ReportCommitted { cluster, attempt, revision } => {
                    let held = &mut self.agents[cluster_index(&cluster)].held;
                    if held.get(&attempt).is_some_and(|held| held.state.is_final() && held.revision <= revision) {
                        held.remove(&attempt);
                    }
                }
            }
        }
        self.deliver_reports()
    }

    fn deliver_reports(&mut self) -> Result<(), String> {
        while let Some((cluster_index, report)) = self.reports.pop_front() {
            if self.agents[cluster_index].joined {
                self.apply(Command::Report { cluster: cluster(CLUSTERS[cluster_index]), report })?;
            }
        }
        Ok(())
    }

    fn carry_out(&mut self, cluster_index: usize, number: CommandNumber, order: Order) -> Result<(), String> {
        let agent = &mut self.agents[cluster_index];
        if !agent.joined || number <= agent.last {
            return Ok(());
        }
        agent.last = number;
        let (attempt, state) = match order {
            Order::Launch(launch) => {
                self.check_launch(launch.attempt)?;
                (launch.attempt, AttemptState::Accepted)
            }
            Order::Stop(stop) => {
                let runs =
                    self.agents[cluster_index].held.get(&stop.attempt).is_some_and(|held| !held.state.is_final());
                if runs && !self.cancelled.contains(&stop.attempt.workload) {
                    return Err(format!("{} was ended without a request", stop.attempt));
                }
                (stop.attempt, AttemptState::Stopped)
            }
            Order::Resize(_) => return Err("no workload of this test is elastic".into()),
        };
        let held = self.agents[cluster_index].held.entry(attempt);
        let report = held.or_insert_with(|| AttemptReport { revision: 0, ..new_report(attempt, state.clone()) });
        if !report.state.is_final() || report.revision == 0 {
            (report.revision, report.state) = (report.revision + 1, state);
        }
        self.reports.push_back((cluster_index, report.clone()));
        Ok(())
    }

    /// Checks the central promise: a new attempt begins only after the latest one has ended.
    fn check_launch(&mut self, attempt: AttemptId) -> Result<(), String> {
        let uid = attempt.workload;
        let live = |report: &AttemptReport| report.attempt.workload == uid && !report.state.is_final();
        if let Some(other) = self.agents.iter().flat_map(|agent| agent.held.values()).find(|report| live(report)) {
            return Err(format!("{attempt} begins while {} is live", other.attempt));
        }
        let before = self.newest.insert(uid, attempt.number.0).unwrap_or_default();
        if self.resumed.contains(&uid) {
            return if attempt.number.0 > before { Ok(()) } else { Err(format!("{attempt} ran before")) };
        }
        if self.succeeded.contains(&uid) || attempt.number.0 != before + 1 {
            return Err(format!("{attempt} begins after attempt {before}, and no user resumed the workload"));
        }
        Ok(())
    }

    /// Lets all agents return, and all live attempts succeed.
    fn settle(&mut self) -> Result<(), String> {
        (0..2).try_for_each(|cluster| self.step(&Op::Join(cluster)))?;
        for _ in 0..10 {
            self.step(&Op::Plan)?;
            for cluster in 0..2 {
                while self.agents[cluster].held.values().any(|report| !report.state.is_final()) {
                    self.step(&Op::Progress { cluster, which: 0, to: "succeeded" })?;
                }
            }
        }
        Ok(())
    }

    fn unfinished(&self) -> Vec<(WorkloadKey, Uid)> {
        let unfinished = self.state.workloads().filter(|workload| !workload.phase.is_terminal());
        unfinished.map(|workload| (workload.key.clone(), workload.uid)).collect()
    }
}

fn cluster_index(name: &ClusterName) -> usize {
    CLUSTERS.iter().position(|cluster| *cluster == name.as_str()).unwrap()
}

fn new_report(attempt: AttemptId, state: AttemptState) -> AttemptReport {
    AttemptReport {
        attempt,
        revision: 1,
        state,
        resized: None,
        landed: vec![],
        at: UnixMs(0),
        progress: None,
        object: None,
        additions: Default::default(),
    }
}

/// Takes a backup after the operations in `before`, and restores it after those in `since`.
fn run(before: &[Op], since: &[Op], after: &[Op]) -> Result<usize, String> {
    let mut world = World::new()?;
    before.iter().try_for_each(|op| world.step(op))?;
    let backup = world.state.clone();
    since.iter().try_for_each(|op| world.step(op))?;
    world.state = backup.clone().restored()?;
    if world.state != backup.restored()? {
        return Err("restoring a backup twice gives different states".into());
    }
    world.agents.iter_mut().for_each(|agent| agent.joined = false);
    after.iter().try_for_each(|op| world.step(op))?;
    world.settle()?;
    let doubtful = world.unfinished();
    for (key, uid) in &doubtful {
        if !world.state.workloads[key].in_doubt {
            return Err(format!("{key} waits, but is not in doubt"));
        }
        world.resumed.insert(*uid);
        world.apply(Command::Resume { key: key.clone(), uid: *uid })?;
    }
    world.settle()?;
    match world.unfinished().first() {
        Some((key, _)) => Err(format!("{key} was resumed and is {}", world.state.workloads[key].phase)),
        None => Ok(doubtful.len()),
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 500, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn restore_never_duplicates_or_stops_attempts(
        before in prop::collection::vec(op(), 0..25),
        since in prop::collection::vec(op(), 0..25),
        after in prop::collection::vec(op(), 0..25),
    ) {
        run(&before, &since, &after).map_err(TestCaseError::fail)?;
    }
}

#[test]
fn in_doubt_workload_is_explained_and_resumable() {
    let mut world = World::new().unwrap();
    world.step(&Op::Submit(0)).unwrap();
    world.state = world.state.clone().restored().unwrap();
    world.agents.iter_mut().for_each(|agent| agent.joined = false);
    world.step(&Op::Join(0)).unwrap();
    world.step(&Op::Plan).unwrap();
    let (state, memory) = (&world.state, Default::default());
    let explanation =
        engine::plan::explain(state, &world.fleet.capacity, &memory, UnixMs(world.now), &key("a")).unwrap();
    let unheard = vec![cluster("us-1")];
    assert_eq!(explanation.waiting.unwrap().cause, WaitCause::InDoubt { as_of: UnixMs(0), unheard });
    assert!(explanation.cures.iter().any(|cure| cure.ends_with("`tidewater resume a`")), "{:?}", explanation.cures);

    world.resumed.insert(uid("a"));
    world.apply(Command::Resume { key: key("a"), uid: uid("a") }).unwrap();
    world.step(&Op::Plan).unwrap();
    assert_eq!(world.state.workloads[&key("a")].phase, Phase::Launching);
}
