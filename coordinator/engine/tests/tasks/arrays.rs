//! How the tasks of an array are queued, retried, cancelled and rerun.

use std::collections::BTreeSet;

use engine::commands::{Edit, EditableFields};
use engine::state::FIRST_WINDOW;
use proptest::prelude::*;
use protocol::ids::{Uid, UnixMs};
use protocol::pool::Resource;
use protocol::resources::Span;

use super::*;

fn plain() -> WorkloadSpec {
    WorkloadSpec { array: None, ..array("0", None) }
}

fn after(other: &str, spec: WorkloadSpec) -> WorkloadSpec {
    WorkloadSpec { depends_on: serde_json::from_value(serde_json::json!([{"workload": other}])).unwrap(), ..spec }
}

fn cancel_tasks(indexes: &str) -> Command {
    Command::CancelTasks {
        key: key(NAME),
        uid: uid(NAME),
        indexes: set(indexes),
        user: String::new(),
        is_immediate: false,
    }
}

#[test]
fn array_runs_each_index_once_within_its_parallelism() {
    let mut world = World::with(array("1,5-7,4294967295", Some(2)));
    assert_eq!(world.phase(), Phase::Queued);
    assert_eq!(world.launch_indexes(), [1, 5]);
    assert_eq!(world.phase(), Phase::Running);
    assert!(world.launch().is_empty());
    world.end(5, AttemptState::Succeeded);
    assert_eq!(world.run(&[]), [6, 7, u32::MAX]);
    world.end(1, AttemptState::Succeeded);
    assert_eq!(world.phase(), Phase::Succeeded);
}

#[test]
fn invalid_array_is_rejected_with_its_field() {
    let scattered = IndexSet::from_iter((0..=20_000).step_by(2)).to_string();
    for (indexes, parallelism, field) in [
        ("", None, "indexes"),
        ("0-100000", None, "indexes"),
        (&scattered, None, "indexes"),
        ("0", Some(0), "parallelism"),
    ] {
        let refusal = World::empty().submit(NAME, array(indexes, parallelism)).unwrap_err();
        assert!(refusal.to_string().contains(&format!("spec.array.{field}")), "{refusal}");
    }
}

#[test]
fn tasks_avoid_agents_without_arrays() {
    let mut world = World::with(array("0-3", None));
    world.join(Features::default(), vec![]);
    assert!(world.launch().is_empty());
    world.join(Features::OF_PROCESSES, vec![]);
    assert_eq!(world.launch()[0].spec.array, None);
}

#[test]
fn indexes_beyond_the_window_count_as_demand() {
    for (parallelism, gpus) in [(None, 100_000), (Some(500), 500)] {
        let world = World::with(array("0-99999", parallelism));
        assert_eq!(world.state().queue_length(), FIRST_WINDOW as usize);
        assert_eq!(world.state().usage(&world.parent().pool).unwrap().pending.0[&Resource::Gpu], gpus * 1000);
    }
}

#[test]
fn window_grows_with_running_tasks() {
    let mut world = World::with(array("0-99999", None));
    world.cluster.fleet = OneCluster::new(20, 8, &[], 0).fleet;
    assert_eq!(world.launch().len(), 100);
    assert_eq!(world.tasks().queued.len(), 400);
}

#[test]
fn later_tasks_keep_the_position_of_their_array() {
    let mut world = World::with(array("0-9", Some(8)));
    world.submit("later", plain()).unwrap();
    world.launch();
    world.end(0, AttemptState::Succeeded);
    assert_eq!(world.launch_indexes(), [8]);
}

#[test]
fn failed_tasks_use_own_retries_and_are_rerun_alone() {
    let mut spec = array("0-3", None);
    spec.retries.limit = 1;
    let mut world = World::with(spec);
    assert_eq!(world.run(&[1, 2]), [0, 1, 2, 3, 1, 2]);
    assert_eq!(world.phase(), Phase::Failed);
    let first_run = world.task(1).uid;
    world.archive_all();
    assert!(matches!(world.rerun(Some("0-1")), Ok(Outcome::Rerun { tasks: 1, .. })));
    assert_ne!(world.task(1).uid, first_run);
    assert_eq!(world.run(&[1]), [1, 1]);
    world.rerun(None).unwrap();
    assert_eq!(world.run(&[]), [1, 2]);
    assert_eq!(world.phase(), Phase::Succeeded);
    assert!(world.rerun(Some("0-3")).is_err());
}

#[test]
fn repeated_rerun_request_changes_nothing() {
    let mut world = World::with(array("0", None));
    world.run(&[0]);
    for launches in [1, 0] {
        let rerun =
            Command::Rerun { key: key(NAME), uid: uid(NAME), indexes: None, request: Some(Uid(1)), changes: None };
        assert!(matches!(world.apply(rerun), Ok(Outcome::Rerun { tasks: 1, .. })));
        assert_eq!(world.run(&[0]).len(), launches);
    }
}

#[test]
fn cancelled_array_drains_and_keeps_late_successes() {
    let mut world = World::with(array("0-3", Some(2)));
    world.launch();
    assert!(matches!(
        world.apply(Command::Cancel { key: key(NAME) }),
        Ok(Outcome::Ended { phase: Phase::Draining, .. })
    ));
    assert!(world.rerun(Some("3")).is_err());
    world.end(0, AttemptState::Succeeded);
    world.end(1, AttemptState::Stopped);
    assert_eq!(world.phase(), Phase::Cancelled);
    world.rerun(Some("0-3")).unwrap();
    assert_eq!(world.run(&[]), [1, 2, 3]);
}

#[test]
fn tasks_are_cancelled_whether_created_or_not() {
    let mut world = World::with(array("0-4", Some(2)));
    world.apply(cancel_tasks("1,3")).unwrap();
    assert!(world.apply(cancel_tasks("9")).is_err());
    assert_eq!(world.run(&[]), [0, 2, 4]);
    assert_eq!(world.phase(), Phase::Cancelled);
}

#[test]
fn dependencies_treat_an_array_as_a_whole() {
    let mut world = World::with(after("first", array("0-2", None)));
    world.submit("last", after(NAME, plain())).unwrap();
    let OneCluster { state, fleet, memory, .. } = &world.cluster;
    let why = engine::plan::explain(state, &fleet.capacity, memory, UnixMs(0), &key(NAME)).unwrap().summary;
    assert!(why.starts_with("0 of 3 tasks succeeded, 3 waiting; task 0 is queued") && why.contains("first"), "{why}");
    world.submit("first", plain()).unwrap();
    assert_eq!(world.launch().len(), 1);
    world.report(&key("first"), AttemptState::Succeeded, None);
    assert!(world.cluster.forecast(NAME).text.starts_with("its next task: it starts"));
    assert_eq!(world.run(&[2]), [0, 1, 2]);
    world.rerun(None).unwrap();
    assert_eq!(world.launch_indexes(), [2]);
    world.end(2, AttemptState::Succeeded);
    assert_eq!(world.launch()[0].key, key("last"));
}

#[test]
fn edit_reaches_present_and_future_tasks() {
    let mut world = World::with(array("0-3", Some(2)));
    world.launch();
    world.end(0, AttemptState::Succeeded);
    let version = world.parent().version;
    let fields = Some(EditableFields { priority: 7, ..EditableFields::of(&world.parent().spec) });
    let edit = Edit { key: key(NAME), uid: uid(NAME), version, fields, metadata: Default::default() };
    world.apply(Command::Edit(Box::new(edit))).unwrap();
    let edited = world.parent().version;
    world.end(1, AttemptState::Succeeded);
    assert!((1..=3).all(|index| world.task(index).spec.priority == 7));
    assert!(world.parent().is_unedited_since(edited) && !world.parent().is_unedited_since(version));
}

#[test]
fn later_workload_does_not_overtake_tasks_beyond_the_window() {
    for (parallelism, later) in [(None, Phase::Queued), (Some(FIRST_WINDOW), Phase::Bound)] {
        let mut world = World::with(array("0-999", parallelism));
        world.submit("later", plain()).unwrap();
        let cluster = &mut world.cluster;
        cluster.fleet = OneCluster::new(33, 8, &[], 0).fleet;
        for _ in 0..2 {
            cluster.fleet.catch_up(&cluster.state, "eu-1");
            for binding in engine::plan::plan(&cluster.state, &cluster.fleet.capacity, UnixMs(0), 1_000).bindings {
                cluster.apply(Command::Bind(binding.into())).unwrap();
            }
        }
        assert_eq!(world.tasks().running.len(), parallelism.unwrap_or(33 * 8));
        assert_eq!(world.state().workload(&key("later")).unwrap().phase, later);
    }
}

#[test]
fn same_cluster_as_an_array_is_rejected_or_explained() {
    let mut follower = plain();
    follower.placement.same_cluster_as = Some(key(NAME).name);
    let mut world = World::empty();
    world.submit("early", follower.clone()).unwrap();
    world.submit(NAME, WorkloadSpec { ttl_after_finished: Some(Span(0)), ..array("0", None) }).unwrap();
    assert!(world.submit("late", follower).unwrap_err().to_string().contains("sweep is an array"));
    world.run(&[]);
    let OneCluster { state, fleet, memory, .. } = &world.cluster;
    let cures = engine::plan::explain(state, &fleet.capacity, memory, UnixMs(0), &key("early")).unwrap().cures;
    assert!(cures[0].contains("names an array"), "{cures:?}");
    world.cluster.now_ms += 3_000;
    assert_eq!(world.cluster.preview_plan().expirations, [(key(NAME), uid(NAME))]);
}

#[test]
fn ended_array_can_be_edited_while_tasks_can_be_rerun() {
    let extend = |world: &mut World| {
        let parent = world.parent();
        let fields = Some(EditableFields { time_limit: Some(Span(60_000)), ..EditableFields::of(&parent.spec) });
        let edit =
            Edit { key: key(NAME), uid: uid(NAME), version: parent.version, fields, metadata: Default::default() };
        world.apply(Command::Edit(edit.into()))
    };
    let mut world = World::with(array("0-1", None));
    world.run(&[1]);
    extend(&mut world).unwrap();
    assert_eq!(world.phase(), Phase::Failed);
    world.rerun(None).unwrap();
    assert_eq!(world.task(1).spec.time_limit, Some(Span(60_000)));
    assert_eq!(world.run(&[]), [1]);
    assert!(extend(&mut world).is_err());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn succeeded_task_never_runs_again(steps in prop::collection::vec((0..14u8, 0..12u32), 80)) {
        let mut world = World::with(array("0-11", Some(5)));
        let mut succeeded = BTreeSet::new();
        for (step, index) in steps {
            let running = world.tasks().running.iter().find(|running| *running >= index / 2);
            match (step, running) {
                (0..=2, Some(index)) => {
                    world.end(index, AttemptState::Succeeded);
                    succeeded.insert(index);
                }
                (3 | 4, Some(index)) => world.end(index, failure(FailureClass::User)),
                (5, Some(index)) => world.end(index, AttemptState::Stopped),
                (6, _) => drop(world.apply(cancel_tasks(&index.to_string()))),
                (7, _) if index < 3 => drop(world.apply(Command::Cancel { key: key(NAME) })),
                (8, _) => drop(world.rerun(Some(&format!("{index}-11")))),
                (9, _) => world.archive_all(),
                _ => prop_assert!(world.launch_indexes().iter().all(|index| !succeeded.contains(index))),
            }
            let tasks = world.tasks();
            let sets = [&tasks.waiting, &tasks.queued, &tasks.running, &tasks.succeeded, &tasks.failed, &tasks.cancelled];
            prop_assert!((0..12).all(|index| sets.iter().filter(|set| set.contains(index)).count() == 1));
            prop_assert!(tasks.succeeded.iter().eq(succeeded.iter().copied()));
            prop_assert_eq!(tasks.running.len() as usize, world.state().live().count());
            prop_assert!(tasks.unfinished() == 5 || (tasks.unfinished() < 5 && tasks.waiting.is_empty()));
            prop_assert_eq!(world.phase().is_terminal(), tasks.unfinished() == 0);
        }
    }
}
