//! Arrays, and Jobs across several attempts.

mod arrays;
mod indexes;
mod jobs;
mod limits;
mod max_failed;
mod records;
mod reruns;
mod restores;

use engine::commands::{Command, Outcome, Refusal};
use engine::state::{Tasks, Workload};
use engine::{Level, Phase, State};
use protocol::codec::{decode_record, encode_record};
use protocol::control::{AttemptReport, AttemptState, ClusterInfo, LaunchOrder, Order};
use protocol::errors::FailureClass;
use protocol::ids::{Incarnation, WorkloadKey};
use protocol::progress::JobProgress;
use protocol::workload::{ArraySpec, Features, Framework, IndexSet, WorkloadSpec};

use crate::support::one_cluster::OneCluster;
use crate::support::*;

/// The name of the array or Job.
const NAME: &str = "sweep";

fn set(text: &str) -> IndexSet {
    text.parse().unwrap()
}

fn array(indexes: &str, parallelism: Option<u32>) -> WorkloadSpec {
    let array = Some(Box::new(ArraySpec {
        indexes: set(indexes),
        parallelism,
        max_failed: None,
        parameters: Default::default(),
    }));
    WorkloadSpec { array, ..batch(vec![group("w", 1, 1, 1, 1, &[])]) }
}

fn failure(class: FailureClass) -> AttemptState {
    AttemptState::Failed { class, message: "it failed".into(), exit_code: None }
}

/// One cluster with 8 GPUs.
#[derive(Clone)]
struct World {
    cluster: OneCluster,
}

impl World {
    fn empty() -> Self {
        let mut world = Self { cluster: OneCluster::new(1, 8, &[], 0) };
        world.apply(Command::RaiseLevel { to: Level(7) }).unwrap();
        world.join(Features::OF_KUBERNETES, vec![]);
        world
    }

    fn with(spec: WorkloadSpec) -> Self {
        let mut world = Self::empty();
        world.submit(NAME, spec).unwrap();
        world
    }

    /// Applies a command, and checks that a replica that starts from a snapshot has the same state.
    fn apply(&mut self, command: Command) -> Result<Outcome, Refusal> {
        let outcome = self.cluster.apply(command);
        let decoded: State = decode_record(&encode_record(self.state()).unwrap()).unwrap();
        assert!(decoded == *self.state(), "the state differs from its snapshot");
        outcome
    }

    fn submit(&mut self, name: &str, spec: WorkloadSpec) -> Result<Outcome, Refusal> {
        self.apply(Command::Submit { key: key(name), uid: uid(name), spec: spec.into() })
    }

    fn join(&mut self, features: Features, attempts: Vec<AttemptReport>) {
        let info = ClusterInfo { features, manifests: vec![Framework::Batch], ..info("eu-1", "eu-west") };
        let last_command = self.state().last_command(&info.name);
        self.apply(Command::Join { info, incarnation: Incarnation(1), last_command, attempts }).unwrap();
    }

    fn rerun(&mut self, indexes: Option<&str>) -> Result<Outcome, Refusal> {
        self.apply(Command::Rerun {
            key: key(NAME),
            uid: uid(NAME),
            indexes: indexes.map(set),
            request: None,
            changes: None,
        })
    }

    fn state(&self) -> &State {
        &self.cluster.state
    }

    fn parent(&self) -> &Workload {
        self.state().workload(&key(NAME)).unwrap()
    }

    fn phase(&self) -> Phase {
        self.parent().phase
    }

    fn tasks(&self) -> &Tasks {
        self.parent().tasks.as_ref().unwrap()
    }

    fn task_key(&self, index: u32) -> WorkloadKey {
        self.parent().task_key(index).unwrap()
    }

    fn task(&self, index: u32) -> &Workload {
        self.state().workload(&self.task_key(index)).unwrap()
    }

    /// Lets all backoffs pass, and returns the launches of the next plan.
    fn launch(&mut self) -> Vec<LaunchOrder> {
        self.cluster.now_ms += 3_600_000;
        let before = self.state().last_command(&cluster("eu-1"));
        self.cluster.plan();
        let launch = |(number, order)| match order {
            Order::Launch(order) if number > before => Some(*order),
            _ => None,
        };
        self.state().outstanding(&cluster("eu-1")).into_iter().filter_map(launch).collect()
    }

    fn launch_indexes(&mut self) -> Vec<u32> {
        self.launch().into_iter().map(|order| order.task.unwrap().index).collect()
    }

    fn next_report(&self, key: &WorkloadKey, state: AttemptState) -> AttemptReport {
        let workload = self.state().workload(key).unwrap();
        let live = workload.live_attempt().unwrap();
        AttemptReport { attempt: workload.attempt_id(live.number), ..report("", 0, live.revision + 1, state) }
    }

    fn report(&mut self, key: &WorkloadKey, state: AttemptState, progress: Option<JobProgress>) {
        let report = AttemptReport { progress: progress.map(Box::new), ..self.next_report(key, state) };
        self.apply(Command::Report { cluster: cluster("eu-1"), report }).unwrap();
    }

    fn end(&mut self, index: u32, state: AttemptState) {
        self.report(&self.task_key(index), state, None);
    }

    /// Runs tasks until none starts any more, and returns the index of each launch.
    fn run(&mut self, failing: &[u32]) -> Vec<u32> {
        let mut all = vec![];
        loop {
            let launched = self.launch_indexes();
            if launched.is_empty() {
                return all;
            }
            for index in launched {
                self.end(
                    index,
                    if failing.contains(&index) { failure(FailureClass::User) } else { AttemptState::Succeeded },
                );
                all.push(index);
            }
        }
    }

    fn archive_all(&mut self) {
        let workloads = self.state().ended().map(|workload| (workload.key.clone(), workload.uid)).collect();
        self.apply(Command::Archive { workloads }).unwrap();
    }
}
