//! Arrays that stop after some failures, and the position of workloads behind arrays.

use protocol::ids::UnixMs;

use super::*;

fn stopping_after(failures: u32, indexes: &str) -> World {
    let mut world = World::empty();
    world.apply(Command::RaiseLevel { to: Level(8) }).unwrap();
    let mut spec = array(indexes, None);
    spec.array.as_mut().unwrap().max_failed = Some(failures);
    world.submit(NAME, spec).unwrap();
    world
}

#[test]
fn no_task_starts_after_the_limit_and_running_ones_finish() {
    let mut world = stopping_after(2, "0-999");
    assert_eq!(world.launch_indexes(), Vec::from_iter(0..8));
    world.end(0, failure(FailureClass::User));
    assert_eq!(world.launch_indexes(), [8]);
    world.end(1, failure(FailureClass::User));
    assert_eq!((world.launch_indexes(), world.phase()), (vec![], Phase::Running));
    (2..9).for_each(|index| world.end(index, AttemptState::Succeeded));
    let Tasks { succeeded, failed, cancelled, .. } = world.tasks();
    assert_eq!((world.phase(), succeeded.len(), failed.len(), cancelled.len()), (Phase::Failed, 7, 2, 991));
    assert!(world.parent().timeline.iter().any(|entry| entry.what.to_string().contains("so 991 of its tasks")));
}

#[test]
fn rerun_includes_the_tasks_that_were_left_out() {
    let mut world = stopping_after(1, "0-19");
    let cancel = Command::CancelTasks {
        key: key(NAME),
        uid: uid(NAME),
        indexes: set("19"),
        user: String::new(),
        is_immediate: false,
    };
    world.apply(cancel).unwrap();
    assert_eq!(world.run(&[0, 1]), Vec::from_iter(0..8));
    // The failure that is left alone doesn't stop the array again.
    world.rerun(Some("0,8")).unwrap();
    assert_eq!(world.run(&[]), [0, 8]);
    world.rerun(None).unwrap();
    assert_eq!(world.run(&[]), Vec::from_iter([1].into_iter().chain(9..19)));
}

#[test]
fn max_failed_needs_level_8() {
    assert_eq!(record::level::of(&*stopping_after(1, "0").parent().spec), 8);
}

#[test]
fn position_counts_the_tasks_that_have_no_record_yet() {
    for (parallelism, place, tasks_ahead) in [(None, 9_993, Some(9_992)), (Some(8), 1, None)] {
        let mut world = World::with(array("0-9999", parallelism));
        world.launch();
        world.submit("late", batch(vec![group("w", 1, 1, 1, 1, &[])])).unwrap();
        let OneCluster { state, fleet, memory, now_ms } = &world.cluster;
        let why = engine::plan::explain(state, &fleet.capacity, memory, UnixMs(*now_ms), &key("late")).unwrap();
        let waiting = why.waiting.unwrap();
        assert_eq!((waiting.place, waiting.of, waiting.tasks_ahead), (place, place, tasks_ahead));
        assert_eq!(why.summary.contains("behind 9,992 tasks of arrays"), tasks_ahead.is_some(), "{}", why.summary);
    }
}
