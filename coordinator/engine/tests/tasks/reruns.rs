//! Pipelines whose stages fail, and reruns with changes.

use engine::access::Caller;
use engine::state::{KEPT_RUNS, MAX_VARIANTS};
use protocol::access::Principal;
use protocol::ids::Uid;
use protocol::workload::{AwaitedOutcome, Dependency, SpecChanges};

use super::*;

fn stage(after: &[&str], outcome: AwaitedOutcome) -> WorkloadSpec {
    let depends_on = after.iter().map(|name| Dependency { workload: key(name).name, outcome }).collect();
    WorkloadSpec { depends_on, ..batch(vec![group("w", 1, 1, 1, 1, &[])]) }
}

fn by(name: &str, is_admin: bool, command: Command) -> Command {
    let user = Principal { name: name.into(), groups: vec![], is_admin };
    let caller = Caller { user, creators: vec![], token: None, max_queued: 100 };
    Command::As { caller: caller.into(), command: command.into() }
}

fn replace_prep(new: u128, spec: WorkloadSpec) -> Command {
    let command = Command::Submit { key: key("prep"), uid: Uid(new), spec: spec.into() }.into();
    Command::InPlaceOf { earlier: uid("prep"), metadata: Default::default(), command }
}

fn rerun_with(name: &str, value: &str) -> Command {
    let changes = Some(SpecChanges { env: [(name.into(), value.into())].into(), ..Default::default() }.into());
    Command::Rerun { key: key(NAME), uid: uid(NAME), indexes: Some(set("0")), request: None, changes }
}

impl World {
    fn at_level_8() -> Self {
        let mut world = Self::empty();
        world.apply(Command::RaiseLevel { to: Level(8) }).unwrap();
        world
    }

    /// Returns a pipeline whose first stage has failed.
    fn broken_pipeline() -> Self {
        let mut world = Self::at_level_8();
        for (name, after) in [("prep", &[][..]), ("train", &["prep"]), ("report", &["train"])] {
            world.submit(name, stage(after, AwaitedOutcome::Success)).unwrap();
        }
        world.submit("cleanup", stage(&["prep"], AwaitedOutcome::Any)).unwrap();
        assert_eq!(world.launch_names(), ["prep"]);
        world.report(&key("prep"), failure(FailureClass::User), None);
        world
    }

    fn launch_names(&mut self) -> Vec<String> {
        self.launch().iter().map(|order| order.key.name.to_string()).collect()
    }

    fn blocked(&self) -> Vec<String> {
        let describe = |own: &Workload| Some(format!("{} by {}", own.key.name, own.blocked_by.as_ref()?.workload));
        self.state().workloads().filter_map(describe).collect()
    }
}

#[test]
fn failure_blocks_all_later_stages_that_need_success() {
    let mut world = World::broken_pipeline();
    assert_eq!(world.blocked(), ["report by prep", "train by prep"]);
    assert_eq!(world.state().waiting().next(), Some(&key("cleanup")));
    assert_eq!(world.launch_names(), ["cleanup"]);
    world.submit("late", stage(&["report", "typo"], AwaitedOutcome::Success)).unwrap();
    let warnings = world.state().dependency_warnings(&key("late")).join("\n");
    assert!(warnings.contains("prep failed") && warnings.contains("typo does not exist"), "{warnings}");
}

#[test]
fn replacement_keeps_the_record_and_releases_dependents() {
    for is_archived in [false, true] {
        let mut world = World::broken_pipeline();
        if is_archived {
            world.archive_all();
        }
        let replace = by("bob", true, replace_prep(7, stage(&[], AwaitedOutcome::Success)));
        world.apply(replace.clone()).unwrap();
        assert!(matches!(world.apply(replace), Ok(Outcome::Submitted { existed: true, .. })));
        let earlier = world.state().find(&key("prep-run1")).unwrap();
        assert_eq!((earlier.uid(), earlier.phase()), (uid("prep"), Phase::Failed));
        assert_eq!(world.state().workload(&key("prep")).unwrap().submitter.as_ref().unwrap().user, "bob");
        assert!(world.blocked().is_empty());
        assert_eq!(world.launch_names(), ["cleanup", "prep"]);
        world.report(&key("prep"), AttemptState::Succeeded, None);
        assert_eq!(world.launch_names(), ["train"]);
        let rival = world.apply(replace_prep(8, stage(&[], AwaitedOutcome::Success)));
        assert!(matches!(rival, Err(Refusal::OtherUid { .. })), "{rival:?}");
    }
}

#[test]
fn replacement_does_not_wait_for_a_met_dependency() {
    for is_archived in [false, true] {
        let mut world = World::at_level_8();
        let prep = stage(&["fetch"], AwaitedOutcome::Success);
        world.submit("fetch", stage(&[], AwaitedOutcome::Success)).unwrap();
        world.submit("prep", prep.clone()).unwrap();
        for (name, end) in [("fetch", AttemptState::Succeeded), ("prep", failure(FailureClass::User))] {
            assert_eq!(world.launch_names(), [name]);
            world.report(&key(name), end, None);
        }
        world.apply(Command::Delete { key: key("fetch") }).unwrap();
        if is_archived {
            world.archive_all();
        }
        world.apply(replace_prep(7, prep)).unwrap();
        assert_eq!(world.launch_names(), ["prep"]);
    }
}

#[test]
fn refused_replacement_changes_nothing() {
    let mut world = World::broken_pipeline();
    let before = world.state().workloads.clone();
    let of_stranger = by("eve", false, replace_prep(7, stage(&[], AwaitedOutcome::Success)));
    for command in [of_stranger, replace_prep(7, stage(&["report"], AwaitedOutcome::Success))] {
        world.apply(command).unwrap_err();
        assert!(world.state().workloads == before);
    }
}

#[test]
fn rerun_changes_only_its_tasks_and_adds_up() {
    let mut world = World::at_level_8();
    let mut spec = array("0-1", Some(1));
    spec.array.as_mut().unwrap().parameters =
        Vec::from(["9", "1"].map(|rate| [("LR".into(), rate.into())].into())).into();
    world.apply(by("alice", true, Command::Submit { key: key(NAME), uid: uid(NAME), spec: spec.into() })).unwrap();
    let variables = |world: &mut World| format!("{:?}", world.launch().remove(0).spec.env);
    assert_eq!(variables(&mut world), r#"{"LR": "9"}"#);
    world.end(0, failure(FailureClass::User));
    world.apply(by("bob", true, rerun_with("LR", "2"))).unwrap();
    assert_eq!(variables(&mut world), r#"{"LR": "1"}"#);
    world.end(1, AttemptState::Succeeded);
    assert_eq!(variables(&mut world), r#"{"LR": "2"}"#);
    assert_eq!([0, 1].map(|index| world.task(index).submitter.as_ref().unwrap().user.as_str()), ["bob", "alice"]);
    world.end(0, failure(FailureClass::User));
    let refusal = world.apply(by("alice", true, rerun_with("SEED", "5"))).unwrap_err();
    assert!(refusal.to_string().contains("bob has changed task 0"), "{refusal}");
    world.apply(by("bob", true, rerun_with("A=B", "invalid"))).unwrap_err();
    world.apply(by("bob", true, rerun_with("SEED", "5"))).unwrap();
    assert_eq!(variables(&mut world), r#"{"LR": "2", "SEED": "5"}"#);
}

#[test]
fn earlier_runs_and_variants_are_limited() {
    let mut world = World::at_level_8();
    world.submit(NAME, array("0", None)).unwrap();
    for run in 0..=MAX_VARIANTS {
        world.run(&[0]);
        if run % 2 == 0 {
            world.archive_all();
        }
        assert_eq!(world.apply(rerun_with("RUN", &run.to_string())).is_ok(), run < MAX_VARIANTS);
    }
    assert_eq!(world.state().count_tasks(None), 1 + KEPT_RUNS as usize);
    world.apply(Command::Delete { key: key(NAME) }).unwrap();
    assert_eq!((world.state().count(None), world.state().stored_bytes(None)), (0, 0));
}

#[test]
fn large_specifications_allow_fewer_variants() {
    let mut world = World::at_level_8();
    let env = (0..16).map(|number| (format!("V{number}"), "x".repeat(60_000))).collect();
    world.submit(NAME, WorkloadSpec { env, ..array("0", None) }).unwrap();
    let mut is_accepted = |run: u32| {
        world.run(&[0]);
        world.apply(rerun_with("RUN", &run.to_string())).is_ok()
    };
    assert_eq!((0..20).position(|run| !is_accepted(run)), Some(8));
}
