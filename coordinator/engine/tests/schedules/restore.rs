//! Restores of a backup that was made before the first tick.

use protocol::workload::ArraySpec;

use super::*;

/// Restores the backup at a time. Returns the command with which the cluster joins again, with all its live attempts.
fn restore(world: &mut World, backup: State, second: u64) -> Command {
    let live = world.0.state.workloads().filter(|run| run.live_attempt().is_some());
    let attempts = live.map(|run| world.next_report(run.key.name.as_str(), AttemptState::Running)).collect();
    let join = join(&world.0.state, attempts);
    world.0.state = backup.restored().unwrap();
    world.at(second);
    join
}

#[test]
fn ticks_since_the_backup_are_skipped() {
    let mut world = World::new(Concurrency::Allow, |_| {});
    let backup = world.0.state.clone();
    world.at(60);
    world.report("cron-1", AttemptState::Succeeded);
    let join = restore(&mut world, backup, 130);
    world.apply(join).unwrap();
    world.at(179);
    assert_eq!((world.runs(), world.skipped()), (vec![], vec![(1, SkipReason::Restored)]));
    world.at(180);
    assert_eq!(world.runs(), ["cron-3"]);
}

#[test]
fn run_since_the_backup_is_found_and_blocks_the_next() {
    let mut world = World::new(Concurrency::Forbid, |_| {});
    let backup = world.0.state.clone();
    world.at(60);
    let join = restore(&mut world, backup, 70);
    world.at(130);
    assert_eq!(world.runs(), [""; 0]);
    assert!(world.why().contains("cluster eu-1 reports whether it has a run"), "{}", world.why());
    world.apply(join).unwrap();
    world.at(130);
    assert_eq!((world.runs(), world.phase("cron-1")), (vec!["cron-1"], Phase::Running));
    world.report("cron-1", AttemptState::Succeeded);
    world.at(130);
    assert_eq!(world.runs(), ["cron-1", "cron-2"]);
}

#[test]
fn found_array_repeats_no_task() {
    let array = ArraySpec {
        indexes: "0-3".parse().unwrap(),
        parallelism: Some(1),
        max_failed: None,
        parameters: Default::default(),
    };
    let mut world = World::new(Concurrency::Forbid, |spec| spec.array = Some(Box::new(array)));
    let backup = world.0.state.clone();
    world.at(60);
    let task = |world: &World, index| world.0.state.workloads[&key("cron-1")].task_key(index).unwrap().name;
    world.report(task(&world, 0).as_str(), AttemptState::Succeeded);
    world.at(61);
    let join = restore(&mut world, backup, 70);
    world.apply(join).unwrap();
    world.at(130);
    let placed = world.0.state.workloads().filter(|workload| workload.live_attempt().is_some());
    assert_eq!(Vec::from_iter(placed.map(|task| task.key.name.clone())), [task(&world, 1)]);
    assert!(!world.runs().contains(&"cron-2"));
}

#[test]
fn period_keeps_its_phase() {
    let mut world = World::new(Concurrency::Allow, |spec| settings(spec).cron = "@every 100s".into());
    let backup = world.0.state.clone();
    let join = restore(&mut world, backup, 250);
    world.apply(join).unwrap();
    world.at(310);
    assert_eq!(world.runs(), ["cron-310"]);
}

#[test]
fn run_from_over_a_year_ahead_is_not_adopted() {
    const DAY: u64 = 86_400;
    for (ahead, is_adopted) in [(365 * DAY, true), (367 * DAY, false)] {
        let mut world = World::new(Concurrency::Forbid, |_| {});
        let backup = world.0.state.clone();
        world.at(ahead);
        let run = world.runs().last().unwrap().to_string();
        let join = restore(&mut world, backup, 30);
        world.apply(join).unwrap();
        assert_eq!(world.runs().contains(&&*run), is_adopted, "{ahead}");
    }
}
