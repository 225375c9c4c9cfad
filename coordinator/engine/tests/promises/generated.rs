//! Random fleets, pool trees, jobs and evictions, with constant churn. `PROPTEST_CASES` sets the number of histories.

use proptest::prelude::*;
use proptest::sample::{Index, select};
use proptest::strategy::ValueTree;
use proptest::test_runner::{Config, TestRunner};

use super::agent::Lags;
use super::oracle::{Coverage, Trial};
use super::world::World;

const LEAVES: [&str; 4] = ["a", "b", "c", "d"];
const SWEEP: usize = 40;
/// Longer than any deadline in these histories.
const QUIET_MS: u64 = 30_000;

#[derive(Debug, Clone)]
struct Pool {
    /// Its reservation, in eighths of what the earlier pools have left.
    eighths: usize,
    /// By how much its limit exceeds its reservation.
    headroom: Option<usize>,
    share: u32,
    lending: &'static str,
    settings: String,
}

#[derive(Debug, Clone)]
enum Event {
    Submit {
        copies: usize,
        job: String,
    },
    /// Many distinct jobs without GPUs, of which few fit at a time.
    Sweep(&'static str),
    Cancel(Index),
    Evict(Index),
}

#[derive(Debug, Clone)]
pub struct History {
    /// The nodes of each cluster with H100, with L4, and without GPUs.
    clusters: Vec<[usize; 3]>,
    /// The resource that the pools' quotas name.
    resource: &'static str,
    pools: [Pool; 4],
    /// If set, `a` and `b` have a parent, whose limit exceeds theirs by this much.
    parent: Option<usize>,
    reclaim_after_ms: u64,
    lags: Lags,
    /// Whether a job without GPUs ends every 0.6 s.
    has_churn: bool,
    /// Each event, and the tenths of a second until the next.
    events: Vec<(Event, u64)>,
    /// Whether it begins with a gang that waits for a consolidation.
    is_fragmented: bool,
}

/// Returns one of the words with this probability, else none.
fn sometimes(probability: f64, words: &'static [&'static str]) -> impl Strategy<Value = &'static str> {
    prop::option::weighted(probability, select(words)).prop_map(Option::unwrap_or_default)
}

fn pool() -> impl Strategy<Value = Pool> {
    let settings = [sometimes(0.4, &["within"]), sometimes(0.25, &["minrun=2000", "minrun=9000"])];
    (0..5usize, prop::option::weighted(0.15, 4..20usize), 1..4u32, sometimes(0.12, &["/static"]), settings).prop_map(
        |(eighths, headroom, share, lending, words)| Pool {
            eighths,
            headroom,
            share,
            lending,
            settings: words.join(" "),
        },
    )
}

fn job() -> impl Strategy<Value = String> {
    let members =
        select(&["1x1", "1x2", "1x4", "1x8", "1x1", "1x3", "1x8", "2x4", "2x8", "3x2", "1..4x2", "1..3x4"][..]);
    let with_gpus = (members, sometimes(0.5, &["xH100", "xH100", "xL4", "xL4|H100"]));
    let shape = prop_oneof![
        8 => with_gpus.prop_map(|(members, models)| format!("{members}{models}")),
        1 => select(&["1x8cpu", "1x40cpu", "1x60cpu", "2x30cpu"][..]).prop_map(String::from),
    ];
    let options = [
        sometimes(0.3, &["priority=1", "priority=2"]),
        sometimes(0.08, &["firm"]),
        sometimes(0.15, &["require=r0", "require=r1", "require=nowhere"]),
        sometimes(0.5, &["runs=1500", "runs=4000", "runs=7300", "runs=12000 lasts=12000", "runs=25000", "lasts=5000"]),
        sometimes(0.6, &["exits=0", "exits=300", "grace=3000", "grace=7000", "grace=7000 exits=2000"]),
        sometimes(0.5, &["saves=1000"]),
    ];
    (select(&LEAVES[..]), shape, options).prop_map(|(pool, shape, options)| {
        let options: Vec<&str> = options.into_iter().filter(|option| !option.is_empty()).collect();
        format!("pool={pool} w={shape} {}", options.join(" "))
    })
}

fn history() -> impl Strategy<Value = History> {
    let event = prop_oneof![
        80 => (select(&[1, 1, 1, 2, 3, 8][..]), job()).prop_map(|(copies, job)| Event::Submit { copies, job }),
        1 => select(&LEAVES[..]).prop_map(Event::Sweep),
        12 => any::<Index>().prop_map(Event::Cancel),
        10 => any::<Index>().prop_map(Event::Evict),
    ];
    let lags = (select(&[0, 200, 700][..]), select(&[0, 100, 500][..]), select(&[0, 100, 200][..]));
    (
        prop::collection::vec([1..4usize, 0..2usize, 0..2usize], 1..4),
        select(&["gpu", "gpu", "gpu/H100"][..]),
        [pool(), pool(), pool(), pool()],
        prop::option::of(select(&[100, 8][..])),
        select(&[1_000, 3_000, 6_000][..]),
        lags.prop_map(|(frame_ms, report_ms, plan_ms)| Lags { frame_ms, report_ms, plan_ms, review_ms: None }),
        any::<bool>(),
        prop::collection::vec((event, select(&[0, 1, 5, 12, 30, 70][..])), 1..36),
        prop::bool::weighted(0.2),
    )
        .prop_map(
            |(clusters, resource, pools, parent, reclaim_after_ms, lags, has_churn, events, is_fragmented)| History {
                clusters,
                resource,
                pools,
                parent,
                reclaim_after_ms,
                lags,
                has_churn,
                events,
                is_fragmented,
            },
        )
}

impl History {
    fn create_pools(&self, world: &mut World) {
        let resource = self.resource;
        let mut left: usize =
            self.clusters.iter().map(|[h100, l4, _]| 8 * if resource == "gpu" { h100 + l4 } else { *h100 }).sum();
        let reservations = self.pools.each_ref().map(|pool| {
            let reservation = left * pool.eighths / 8;
            left -= reservation;
            reservation
        });
        if let Some(headroom) = self.parent {
            let [a, b, ..] = &self.pools;
            let reservation = reservations[0] + reservations[1];
            let limit = reservation + a.headroom.max(b.headroom).unwrap_or(0) + headroom;
            world.pool("team", &format!("{resource}={reservation}/{limit}/1{}", a.lending.max(b.lending)));
        }
        for (index, Pool { headroom, share, lending, settings, .. }) in self.pools.iter().enumerate() {
            let reservation = reservations[index];
            let limit = headroom.map_or("-".into(), |headroom| (reservation + headroom).to_string());
            let parent = if index < 2 && self.parent.is_some() { "parent=team" } else { "" };
            world
                .pool(LEAVES[index], &format!("{resource}={reservation}/{limit}/{share}{lending} {settings} {parent}"));
        }
    }

    /// Puts a small job on each H100 node of the first cluster, and queues a gang that needs one of them.
    fn fragment(&self, world: &mut World) {
        // These jobs bypass the planner, and could take a STATIC reservation.
        if self.pools.iter().any(|pool| !pool.lending.is_empty()) {
            return;
        }
        for node in 0..self.clusters[0][0] {
            world.start_on(
                node,
                &format!("small{node}"),
                &format!("w=1x1xH100 saves=1000 grace={}", 3_000 + node * 1_000),
            );
        }
        world.submit("whole", "w=1x8xH100 require=r0");
        self.pass(world, self.reclaim_after_ms / 100);
    }

    fn pass(&self, world: &mut World, tenths: u64) {
        for _ in 0..tenths {
            if world.violation.is_some() {
                return;
            }
            if self.has_churn && world.now_ms.is_multiple_of(600) {
                world.submit(&format!("churn{}", world.now_ms), "w=1x1cpu runs=500");
            }
            world.run(100);
        }
    }

    pub fn run(&self) -> World {
        let clusters: Vec<String> =
            self.clusters.iter().map(|[h100, l4, cpu]| format!("{h100}xH100 {l4}xL4 {cpu}xcpu")).collect();
        let mut world = World::new(&clusters, self.reclaim_after_ms, self.lags);
        self.create_pools(&mut world);
        if self.is_fragmented {
            self.fragment(&mut world);
        }
        let mut jobs = 0;
        for (event, tenths) in &self.events {
            match event {
                Event::Submit { copies, job } => {
                    (jobs..jobs + copies).for_each(|number| world.submit(&format!("j{number}"), job));
                    jobs += copies;
                }
                Event::Sweep(pool) => {
                    for number in jobs..jobs + SWEEP {
                        world.submit(&format!("j{number}"), &format!("pool={pool} w=1x40cpu mib={}", 100 + number));
                    }
                    jobs += SWEEP;
                }
                Event::Cancel(job) if jobs > 0 => world.cancel(&format!("j{}", job.index(jobs))),
                Event::Evict(job) if jobs > 0 => world.evict(&format!("j{}", job.index(jobs))),
                Event::Cancel(_) | Event::Evict(_) => {}
            }
            self.pass(&mut world, *tenths);
        }
        // Random jobs rarely meet a lower priority of their pool on a full fleet.
        for (name, _) in LEAVES.iter().zip(&self.pools).filter(|(_, pool)| pool.settings.contains("within")) {
            world.submit(&format!("urgent-{name}"), &format!("pool={name} w=1x4 priority=3"));
        }
        self.pass(&mut world, 150);
        world.settle(QUIET_MS);
        world
    }
}

/// Returns the same histories in every run.
pub fn fixed_histories() -> impl Iterator<Item = History> {
    let mut runner = TestRunner::deterministic();
    std::iter::repeat_with(move || history().new_tree(&mut runner).unwrap().current())
}

proptest! {
    #![proptest_config(Config { cases: 64, max_shrink_time: 120_000, failure_persistence: None, ..Config::default() })]

    #[test]
    fn busy_fleets_keep_the_promises(history in history()) {
        let world = history.run();
        prop_assert!(world.violation.is_none(), "\n{}\n", world.story());
    }

    #[test]
    fn two_lanes_keep_the_promises(history in history(), review_ms in select(&[0, 100, 500][..])) {
        let world = History { lags: Lags { review_ms: Some(review_ms), ..history.lags }, ..history }.run();
        prop_assert_eq!(world.missed, 0, "only a full pass found a job that fits\n{}\n", world.story());
        prop_assert!(world.violation.is_none(), "\n{}\n", world.story());
    }
}

#[test]
fn histories_put_every_promise_to_the_test() {
    let mut coverage = Coverage::new();
    for history in fixed_histories().take(64) {
        let world = history.run();
        assert!(world.violation.is_none(), "{}", world.story());
        for (trial, count) in world.oracle.coverage {
            *coverage.entry(trial).or_default() += count;
        }
    }
    println!("{coverage:?}");
    let minimums = [
        (Trial::Owed, 40),
        (Trial::Urgent, 3),
        (Trial::Borrowed, 30),
        (Trial::Handover, 80),
        (Trial::Moved, 3),
        (Trial::MinRunTime, 15),
        (Trial::StaticReservation, 40),
        (Trial::Recovered, 10),
    ];
    for (trial, minimum) in minimums {
        assert!(coverage.get(&trial) >= Some(&minimum), "too few of {trial:?}");
    }
}
