//! Usage equals what was held, and says what it does not know.

use std::collections::BTreeMap;

use engine::Level;
use engine::commands::Command;
use protocol::api::history::Dimension::{Day, Model, Month, User};
use protocol::codec::{decode_record, encode_record};
use protocol::control::AttemptState;
use protocol::errors::FailureClass;
use protocol::ids::{CommandNumber, Incarnation, Term, UnixMs};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use crate::world::{CLUSTERS, DAY, HOUR, START, World, key, uid};

#[derive(Debug, Clone, Copy, PartialEq)]
enum Event {
    Submit { gpus: u64 },
    Start { cluster: usize },
    Grow { cluster: usize },
    Succeed,
    Fail,
    Preempt,
    Delete,
    NewPrices,
    NewLeader,
}

/// A time during which a job had the same GPUs.
struct Stretch {
    job: usize,
    cluster: usize,
    gpus: u64,
    since: u64,
    until: u64,
    waited_ms: Option<u64>,
    /// The end of its attempt.
    end: Event,
}

/// Events by time, each with its job, and the stretches that they make.
#[derive(Default)]
struct Trace {
    events: Vec<(u64, usize, Event)>,
    stretches: Vec<Stretch>,
}

const PRICE_CHANGES_EVERY: u64 = 41 * HOUR;

/// Returns a price in thousandths. The second cluster has none at first.
fn price(cluster: usize, at: u64) -> Option<u64> {
    let period = (at - START) / PRICE_CHANGES_EVERY;
    (cluster == 0 || period > 9).then_some(1_000 + 137 * (period % 7) + 500 * cluster as u64)
}

impl Trace {
    fn random(jobs: usize) -> Self {
        let mut random = ChaCha8Rng::seed_from_u64(66);
        let mut trace = Self::default();
        for job in 0..jobs {
            let gpus = [1, 2, 8][random.random_range(0..3)];
            let mut at = START + random.random_range(0..50 * DAY);
            trace.events.push((at, job, Event::Submit { gpus }));
            let failures =
                (0..random.random_range(0..3)).map(|number| [Event::Fail, Event::Preempt][(job + number) % 2]);
            for end in failures.chain([Event::Succeed]) {
                let cluster = random.random_range(0..CLUSTERS.len());
                let waited_ms = random.random_range(HOUR..9 * HOUR);
                at += waited_ms;
                for members in 1..=random.random_range(1..4) {
                    let is_first = members == 1;
                    trace.events.push((
                        at,
                        job,
                        if is_first { Event::Start { cluster } } else { Event::Grow { cluster } },
                    ));
                    let until = at + random.random_range(1..2 * DAY);
                    let waited_ms = is_first.then_some(waited_ms);
                    trace.stretches.push(Stretch {
                        job,
                        cluster,
                        gpus: gpus * members,
                        since: at,
                        until,
                        waited_ms,
                        end,
                    });
                    at = until;
                }
                trace.events.push((at, job, end));
            }
            trace.events.extend((job % 2 == 0).then_some((at + 1, job, Event::Delete)));
        }
        trace.events.extend((0..50).map(|period| (START + period * PRICE_CHANGES_EVERY, 0, Event::NewPrices)));
        trace.events.extend((1..10).map(|week| (START + week * 7 * DAY, 0, Event::NewLeader)));
        trace.events.sort_by_key(|(at, ..)| *at);
        trace
    }

    /// Returns the GPU-seconds held, preempted, failed and without a price, the cost, and the waits, by user and model.
    fn sums(&self, since: u64, until: u64) -> BTreeMap<[String; 2], ([f64; 5], Vec<u64>)> {
        let mut all: BTreeMap<_, ([f64; 5], Vec<u64>)> = BTreeMap::new();
        for stretch in self.stretches.iter().filter(|stretch| stretch.since < until && stretch.until > since) {
            let group = [key(stretch.job).namespace.to_string(), CLUSTERS[stretch.cluster].1.to_owned()];
            let ([held, preempted, failed, unpriced, cost], waits) = all.entry(group).or_default();
            waits.extend(stretch.waited_ms.filter(|_| stretch.since >= since));
            let mut at = stretch.since.max(since);
            while at < stretch.until.min(until) {
                let next =
                    (START + (at - START + 1).next_multiple_of(PRICE_CHANGES_EVERY)).min(stretch.until).min(until);
                let seconds = (stretch.gpus * (next - at)) as f64 / 1000.0;
                *held += seconds;
                *preempted += if stretch.end == Event::Preempt { seconds } else { 0.0 };
                *failed += if stretch.end == Event::Fail { seconds } else { 0.0 };
                match price(stretch.cluster, at) {
                    Some(milli) => *cost += seconds * milli as f64 / 1000.0,
                    None => *unpriced += seconds,
                }
                at = next;
            }
        }
        all
    }
}

fn replay(world: &mut World, job: usize, event: Event) {
    let hold = |hold| Command::SetHold { key: key(job), uid: uid(job), hold };
    match event {
        Event::Submit { gpus } => world.submit(job, gpus),
        Event::Start { cluster } => world.start(job, cluster),
        Event::Grow { cluster } => world.grow(job, cluster),
        Event::Succeed => world.report(job, AttemptState::Succeeded),
        Event::Fail => {
            let class = FailureClass::Infrastructure;
            world.report(job, AttemptState::Failed { class, message: "its node is gone".into(), exit_code: None });
        }
        Event::Preempt => {
            world.apply(hold(true));
            world.report(job, AttemptState::Stopped);
            world.apply(hold(false));
        }
        Event::Delete => world.apply(Command::Delete { key: key(job) }),
        Event::NewPrices => (0..CLUSTERS.len()).for_each(|cluster| world.join(cluster, price(cluster, world.now))),
        Event::NewLeader => {
            world.state = decode_record(&encode_record(&world.state).unwrap()).unwrap();
            world.apply(Command::BeginTerm { term: Term(world.state.term.0 + 1) });
        }
    }
}

#[test]
fn usage_equals_an_independent_sum_over_a_trace() {
    let trace = Trace::random(600);
    let mut world = World::new();
    for (at, job, event) in &trace.events {
        world.now = *at;
        replay(&mut world, *job, *event);
    }
    assert!(world.state.accounts.pages.len() > 5 && world.state.count(None) == 300);
    for (since, until) in
        [(0, world.now), (START + 9 * DAY + 1_234, START + 33 * DAY + 77), (START + 20 * DAY, START + 20 * DAY + 1)]
    {
        let report = world.usage(since, until, &[User, Model]);
        let expected = trace.sums(since, until);
        assert_eq!((report.rows.len(), report.gaps.len()), (expected.len(), 0));
        for (row, (group, (sums, mut waits))) in report.rows.iter().zip(expected) {
            assert_eq!([&row.group[&User], &row.group[&Model]], group.each_ref());
            let usage = &row.usage;
            let cost = usage.cost.unwrap_or(0.0);
            let hours =
                [usage.gpu_hours, usage.preempted_gpu_hours, usage.failed_gpu_hours, usage.unpriced_gpu_hours, cost];
            assert!(
                hours.iter().zip(sums).all(|(hours, seconds)| (hours * 3600.0 - seconds).abs() < 0.01),
                "{usage:?}, {sums:?}"
            );
            waits.sort_unstable();
            let wait = |share: f64| {
                Some(*waits.get(((waits.len() as f64 * share).ceil() as usize).checked_sub(1)?)? as f64 / 1000.0)
            };
            assert_eq!(
                (usage.starts, usage.wait_p50_seconds, usage.wait_p95_seconds),
                (waits.len() as u64, wait(0.5), wait(0.95))
            );
        }
        for by in [Day, Month] {
            assert_eq!(world.usage(since, until, &[by]).total, report.total);
        }
    }
}

#[test]
fn live_attempt_is_split_at_midnight() {
    let mut world = World::new();
    world.now += 30 * DAY + 22 * HOUR;
    world.submit(0, 2);
    world.start(0, 0);
    world.now += 5 * HOUR;
    let report = world.usage(0, u64::MAX, &[Month, Day]);
    let rows: Vec<_> =
        report.rows.iter().map(|row| (&row.group[&Month][..], &row.group[&Day][..], row.usage.gpu_hours)).collect();
    assert_eq!(rows, [("2026-01", "2026-01-31", 4.0), ("2026-02", "2026-02-01", 6.0)]);
    let total = report.total.unwrap();
    assert_eq!((total.cost, total.active_gpu_hours, total.idle_gpu_hours), (None, None, None));
    assert_eq!((total.unpriced_gpu_hours, total.unmeasured_gpu_hours), (10.0, 10.0));
}

#[test]
fn time_before_the_upgrade_is_unknown() {
    let mut world = World::at_level(Level(6));
    world.submit(0, 1);
    world.start(0, 0);
    world.now += HOUR;
    assert_eq!(world.usage(START, world.now, &[]).total, None);
    world.apply(Command::RaiseLevel { to: Level::LATEST });
    world.now += 2 * HOUR;
    let report = world.usage(START, world.now, &[]);
    assert_eq!((report.gaps[0].since.0, report.gaps[0].until.0), (START, START + HOUR));
    assert_eq!(report.total.map(|total| (total.gpu_hours, total.starts)), Some((2.0, 0)));
}

#[test]
fn time_that_a_restore_lost_is_unknown() {
    let mut world = World::new();
    world.submit(0, 1);
    world.start(0, 0);
    world.now += HOUR;
    world.report(0, AttemptState::Running);
    world.state = world.state.clone().restored().unwrap();
    world.now += 10 * HOUR;
    world.apply(Command::BeginTerm { term: Term(2) });
    (0..CLUSTERS.len()).for_each(|cluster| world.join(cluster, None));
    world.now += 2 * HOUR;
    let mut info = world.state.clusters.values().next().unwrap().info.clone();
    info.name = "later".parse().unwrap();
    world.apply(Command::Join { info, incarnation: Incarnation(1), last_command: CommandNumber(0), attempts: vec![] });
    let report = world.usage(START, world.now, &[]);
    assert_eq!(
        Vec::from_iter(report.gaps.iter().map(|gap| (gap.since.0, gap.until.0))),
        [(START + HOUR, START + 11 * HOUR)]
    );
    assert_eq!(report.total.unwrap().gpu_hours, 3.0);
    assert_eq!(world.usage(START + 2 * HOUR, START + 3 * HOUR, &[]).total, None);
}

#[test]
fn pages_expire_after_13_months() {
    let mut world = World::new();
    let run = |world: &mut World, jobs: std::ops::Range<usize>| {
        for job in jobs {
            world.submit(job, 1);
            world.start(job, 0);
            world.now += HOUR;
            world.report(job, AttemptState::Succeeded);
        }
    };
    run(&mut world, 0..16);
    let first_end = world.now;
    world.now += 397 * DAY;
    run(&mut world, 16..48);
    assert_eq!(world.usage(0, u64::MAX, &[]).total.unwrap().gpu_hours, 48.0);
    run(&mut world, 48..112);
    let report = world.usage(0, u64::MAX, &[]);
    assert_eq!((report.total.unwrap().gpu_hours, report.gaps[0].until), (96.0, UnixMs(first_end)));
}

#[test]
fn report_with_too_many_rows_is_refused() {
    let mut world = World::new();
    let jobs = history::MAX_ROWS / 390 + 1;
    for job in 0..jobs {
        let key = protocol::ids::WorkloadKey { namespace: format!("user-{job}").parse().unwrap(), ..key(job) };
        world.submit_as(key.clone(), job, 1);
        world.bind(key, job, 0);
    }
    world.now += 390 * DAY;
    assert_eq!(world.usage(START, world.now, &[User]).rows.len(), jobs);
    let refused = world.try_usage(START, world.now, &[User, Day]);
    assert!(matches!(refused, Err(history::HistoryError::TooManyRows)));
}
