//! Ticks while an earlier run has not ended.

use protocol::workload::ArraySpec;

use super::*;

#[test]
fn forbid_starts_the_latest_tick_after_the_end() {
    let mut world = World::new(Concurrency::Forbid, |_| {});
    world.at(60);
    world.at(190);
    assert_eq!(world.runs(), ["cron-1"]);
    assert!(world.why().contains("cron-1 ends: see `tidewater why cron-1`"), "{}", world.why());
    world.report("cron-1", AttemptState::Succeeded);
    world.at(190);
    assert_eq!((world.runs(), world.skipped()), (vec!["cron-1", "cron-3"], vec![(2, SkipReason::Overtaken)]));
}

#[test]
fn unknown_run_counts_as_live() {
    for concurrency in [Concurrency::Forbid, Concurrency::Replace] {
        let mut world = World::new(concurrency, |_| {});
        world.at(60);
        world.report("cron-1", AttemptState::Running);
        world.apply(Command::LoseCluster { cluster: cluster("eu-1") }).unwrap();
        assert_eq!(world.phase("cron-1"), Phase::Unknown);
        world.at(600);
        assert_eq!(world.runs(), ["cron-1"]);
    }
}

#[test]
fn replace_awaits_the_confirmed_end() {
    let deadline = protocol::resources::Span(10_000);
    let mut world = World::new(Concurrency::Replace, |spec| settings(spec).starting_deadline = Some(deadline));
    world.at(60);
    world.at(120);
    assert_eq!((world.runs(), world.phase("cron-1")), (vec!["cron-1"], Phase::Draining));
    assert!(world.why().contains("starts once cron-1 is confirmed gone"), "{}", world.why());
    // The deadline is over, but the earlier run was stopped for this tick.
    world.at(170);
    world.report("cron-1", AttemptState::Stopped);
    world.at(170);
    assert_eq!((world.runs(), world.phase("cron-2")), (vec!["cron-2"], Phase::Bound));
}

#[test]
fn replace_spares_the_run_if_the_next_cannot_start() {
    let mut world = World::new(Concurrency::Replace, |_| {});
    world.at(60);
    world.0.submit("cron-2", (1, 1), |spec| spec.hold = true);
    world.at(120);
    assert_eq!((world.phase("cron-1"), world.skipped()), (Phase::Bound, vec![(2, SkipReason::NameTaken)]));
    world.apply(Command::Delete { key: key(NAME) }).unwrap();
    world.report("cron-1", AttemptState::Stopped);
    assert_eq!(world.runs(), ["cron-2"], "a stranger's workload is no run");
}

#[test]
fn array_is_live_until_its_last_task_ends() {
    let array = ArraySpec {
        indexes: "0-1".parse().unwrap(),
        parallelism: None,
        max_failed: None,
        parameters: Default::default(),
    };
    let mut world = World::new(Concurrency::Forbid, |spec| spec.array = Some(Box::new(array)));
    world.at(60);
    let tasks = world.0.state.workloads[&key("cron-1")].unfinished_tasks();
    world.report(tasks[0].name.as_str(), AttemptState::Succeeded);
    world.at(120);
    assert!(!world.runs().contains(&"cron-2"));
    world.report(tasks[1].name.as_str(), AttemptState::Succeeded);
    world.at(120);
    assert_eq!(world.phase("cron-2"), Phase::Running);
    world.apply(Command::Delete { key: key(NAME) }).unwrap();
    for task in world.0.state.workloads[&key("cron-2")].unfinished_tasks() {
        world.report(task.name.as_str(), AttemptState::Stopped);
    }
    assert!(world.0.state.workloads.is_empty(), "{:?}", world.runs());
}

#[test]
fn deadline_limits_the_wait_for_a_replaced_run() {
    let mut world = World::new(Concurrency::Replace, |spec| {
        settings(spec).cron = "*/10 * * * *".into();
        settings(spec).starting_deadline = Some(protocol::resources::Span(10_000));
    });
    world.at(600);
    world.at(1_200);
    world.at(1_500);
    world.report("cron-10", AttemptState::Stopped);
    world.at(1_500);
    assert_eq!((world.runs(), world.skipped()), (vec![], vec![(20, SkipReason::TooLate)]));
}

#[test]
fn rerun_does_not_overlap_a_later_run() {
    let array = ArraySpec {
        indexes: "0".parse().unwrap(),
        parallelism: None,
        max_failed: None,
        parameters: Default::default(),
    };
    let mut world = World::new(Concurrency::Forbid, |spec| spec.array = Some(Box::new(array)));
    world.at(60);
    let first = world.0.state.workloads[&key("cron-1")].clone();
    world.apply(Command::Cancel { key: first.key.clone() }).unwrap();
    world.report(first.unfinished_tasks()[0].name.as_str(), AttemptState::Stopped);
    world.at(120);
    let rerun = Command::Rerun {
        key: first.key.clone(),
        uid: first.uid,
        indexes: "0".parse().ok(),
        request: None,
        changes: None,
    };
    assert!(world.apply(rerun).unwrap_err().to_string().contains("wait until cron-2 has ended"));
}
