//! Which ticks get a run.

use engine::commands::Tick;
use protocol::errors::FailureClass;
use protocol::ids::Term;
use protocol::resources::Span;
use protocol::workload::{Dependency, MAX_LIVE_RUNS};

use super::*;
use crate::support::{batch, group, uid};

#[test]
fn schedule_holds_no_quota_between_runs() {
    let mut world = World::new(Concurrency::Allow, |_| {});
    world.at(59);
    assert_eq!(world.0.state.queue_length(), 0);
    assert!(world.0.state.usage(&world.schedule().pool).unwrap().pending.is_empty());
    assert!(world.why().starts_with("scheduled: the next run is due at 1970-01-01T00:01:00Z"), "{}", world.why());
    world.at(60);
    assert_eq!((world.runs(), world.phase("cron-1")), (vec!["cron-1"], Phase::Bound));
}

#[test]
fn repeated_command_starts_no_second_run() {
    let mut world = World::new(Concurrency::Allow, |spec| settings(spec).keep_succeeded = 0);
    world.0.now_ms = 60_000;
    let tick = Command::Tick(Box::new(world.0.preview_plan().ticks.remove(0)));
    world.at(60);
    world.report("cron-1", AttemptState::Succeeded);
    world.at(61);
    world.apply(tick).unwrap();
    assert_eq!(world.runs(), [""; 0]);
}

#[test]
fn new_leader_starts_every_recent_tick() {
    let mut world = World::new(Concurrency::Allow, |_| {});
    world.at(10);
    world.apply(Command::BeginTerm { term: Term(2) }).unwrap();
    world.at(200);
    assert_eq!((world.runs(), world.skipped()), (vec!["cron-1", "cron-2", "cron-3"], vec![]));
}

#[test]
fn long_outage_starts_only_the_latest_tick() {
    let mut world = World::new(Concurrency::Allow, |spec| settings(spec).cron = "@hourly".into());
    world.at(365 * 86_400 + 1_800);
    assert_eq!((world.runs(), world.skipped()), (vec!["cron-525600"], vec![(60, SkipReason::Overtaken)]));
}

#[test]
fn release_starts_only_the_latest_tick() {
    let mut world = World::new(Concurrency::Allow, |_| {});
    world.at(60);
    world.hold(true);
    world.at(250);
    assert_eq!((world.runs(), world.phase("cron-1")), (vec!["cron-1"], Phase::Bound));
    world.hold(false);
    world.at(250);
    assert_eq!(world.runs(), ["cron-1", "cron-4"]);
}

#[test]
fn tick_after_its_deadline_is_skipped() {
    let mut world = World::new(Concurrency::Allow, |spec| settings(spec).starting_deadline = Some(Span(20_000)));
    world.at(81);
    assert!(world.why().contains("its starting deadline had passed"), "{}", world.why());
    world.at(140);
    assert_eq!((world.runs(), world.skipped()), (vec!["cron-2"], vec![(1, SkipReason::TooLate)]));
}

#[test]
fn deadline_of_zero_allows_for_planning() {
    let mut world = World::new(Concurrency::Allow, |spec| settings(spec).starting_deadline = Some(Span(0)));
    world.at(62);
    assert_eq!(world.runs(), ["cron-1"]);
}

#[test]
fn runs_stop_piling_up_at_the_limit() {
    let mut world = World::new(Concurrency::Allow, |_| {});
    (1..=MAX_LIVE_RUNS as u64 + 1).for_each(|minute| world.at(minute * 60));
    assert_eq!((world.runs().len(), world.skipped()), (MAX_LIVE_RUNS, vec![(101, SkipReason::TooManyRuns)]));
}

#[test]
fn more_schedules_than_a_plan_takes_all_start() {
    let mut world = World::new(Concurrency::Allow, |_| {});
    for number in 1..300 {
        world.0.submit(&format!("s{number}"), (1, 1), |spec| spec.schedule = Some(ScheduleSpec::new("@hourly").into()));
    }
    world.hold(true);
    world.0.now_ms = 3_600_000;
    for _ in 0..2 {
        world.0.plan().ticks.into_iter().for_each(|tick| _ = world.0.apply(Command::Tick(Box::new(tick))).unwrap());
    }
    assert_eq!(world.runs().iter().filter(|name| name.ends_with("-60")).count(), 299);
}

#[test]
fn full_storage_skips_the_tick() {
    let mut world = World::new(Concurrency::Allow, |_| {});
    world.0.now_ms = 60_000;
    let tick = Tick { is_storage_full: true, ..world.0.preview_plan().ticks.remove(0) };
    world.apply(Command::Tick(Box::new(tick))).unwrap();
    world.at(60);
    assert_eq!((world.runs(), world.skipped()), (vec![], vec![(1, SkipReason::StorageFull)]));
}

#[test]
fn runs_count_against_their_users_queued_workloads() {
    let mut world = World::new(Concurrency::Allow, |_| {});
    world.apply(Command::RaiseLevel { to: Level(8) }).unwrap();
    let spec = world.schedule().spec.clone();
    world.apply(Command::Delete { key: world.schedule().key.clone() }).unwrap();
    let user = protocol::access::Principal { name: "alice".into(), groups: vec![], is_admin: true };
    let caller = engine::access::Caller { user, creators: vec![], token: None, max_queued: 3 };
    for name in ["first", "second"] {
        let command = Box::new(Command::Submit { key: key(name), uid: uid(name), spec: spec.clone() });
        world.apply(Command::As { caller: caller.clone().into(), command }).unwrap();
    }
    world.0.now_ms = 60_000;
    for tick in world.0.preview_plan().ticks {
        world.apply(Command::Tick(Box::new(Tick { max_queued: Some(3), ..tick }))).unwrap();
    }
    let state = &world.0.state;
    assert_eq!(state.queue_length(), 1, "both schedules and one run make three");
    let is_skip =
        |event: &TimelineEvent| matches!(event, TimelineEvent::TickSkipped { reason: SkipReason::TooManyQueued, .. });
    assert_eq!(state.workloads().flat_map(|one| &one.timeline).filter(|entry| is_skip(&entry.what)).count(), 1);
}

#[test]
fn history_keeps_the_latest_of_each_outcome() {
    let mut world = World::new(Concurrency::Allow, |spec| settings(spec).keep_succeeded = 2);
    let failed = AttemptState::Failed { class: FailureClass::User, message: String::new(), exit_code: Some(1) };
    for minute in 1..=6 {
        world.at(minute * 60);
        world.report(&format!("cron-{minute}"), if minute < 3 { failed.clone() } else { AttemptState::Succeeded });
    }
    world.at(370);
    assert_eq!(world.runs(), ["cron-2", "cron-5", "cron-6"]);
    assert_eq!(world.schedule().runs.as_ref().unwrap().last_success, Some(UnixMs(360_000)));
}

#[test]
fn nothing_may_wait_for_a_schedule() {
    let mut world = World::new(Concurrency::Allow, |_| {});
    let depends_on = vec![Dependency::on_success(key(NAME).name)];
    let spec = WorkloadSpec { depends_on, ..batch(vec![group("w", 1, 1, 1, 0, &[])]) };
    let refusal = world.apply(Command::Submit { key: key("after"), uid: uid("after"), spec: spec.into() });
    assert!(refusal.unwrap_err().to_string().contains("cron is a schedule"));
}
