//! Clients use the same workloads and pools on all replicas while coordinators are killed. What the
//! clients saw must be linearizable, and watches must have reported every change once and in order.

mod clients;
mod pools;
mod watches;
mod workloads;

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use engine::lifecycle::Phase;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use rustix::process::Signal;
use serde_json::json;

use self::clients::{Client, History, RandomUser};
use self::pools::{Pool, PoolRequest, PoolResponse, SeenPool};
use self::watches::WatchObservation;
use self::workloads::{SeenWorkload, WorkloadRequest, WorkloadResponse, Workloads};
use super::environment::{TIMEOUT, TestEnvironment, wait_for};
use super::federation::Federation;
use super::linearizability::{Timed, check};
use crate::TestResult;

const POOLS: &str = "/apis/tidewater.dev/v1/resourcepools";
const WORKLOADS: &str = "/apis/tidewater.dev/v1/namespaces/default/workloads";

/// The number of clients that change objects, and of those that only read.
const CLIENTS: u64 = 4;
/// The object that is created last. Watches end with it.
const LAST: &str = "last";

/// The leader, a follower, and then all coordinators are killed under load.
pub fn linearizable(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let seed = std::env::var("TIDEWATER_SEED").map_or(Ok(1), |seed| seed.parse())?;
    let mut federation = Federation::start(test_env)?;
    let (history, watched) = record(&mut federation, seed, None, |federation| {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        for victims in 0..4 {
            sleep(Duration::from_millis(random.random_range(800..2000)));
            let leader = federation.api.leader()? as usize;
            let victims = match victims {
                0 | 2 => vec![leader],
                1 => vec![leader % 3 + 1],
                _ => vec![1, 2, 3],
            };
            victims.iter().for_each(|id| federation.kill_coordinator(*id));
            sleep(Duration::from_millis(random.random_range(0..500)));
            victims.iter().try_for_each(|id| federation.begin_coordinator(*id))?;
        }
        federation.api.leader()?;
        sleep(Duration::from_secs(1));
        Ok(())
    })?;
    let checked = check_history(&history).and_then(|()| check_watches(&federation, &history, &watched));
    checked.with_context(|| format!("with TIDEWATER_SEED={seed}"))?;
    federation.stop()?;
    Ok(TestResult::Passed)
}

/// The check finds a planted bug: replicas serve reads without asking a quorum. A replica that was
/// paused then shows an old state.
pub fn stale_reads(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    if !cfg!(feature = "planted") {
        return Ok(TestResult::Unsupported("only a build by `tests/run` has planted bugs".into()));
    }
    let mut federation = Federation::prepare(test_env, 3)?;
    federation.planted_bug = "stale-read";
    (1..=3).try_for_each(|id| federation.start_coordinator(id))?;
    let follower = federation.api.leader()? as usize % 3 + 1;
    let (history, _) = record(&mut federation, 1, Some(follower), |federation| {
        // After each pause, the reads race with the entries that the replica has missed, and may all lose.
        for _ in 0..32 {
            federation.coordinator(follower)?.signal(Signal::STOP);
            sleep(Duration::from_millis(400));
            federation.coordinator(follower)?.signal(Signal::CONT);
            sleep(Duration::from_millis(100));
        }
        Ok(())
    })?;
    match check_history(&history) {
        Ok(()) => bail!("the check has not found the stale reads"),
        Err(error) => ensure!(format!("{error:#}").contains("not linearizable"), "{error:#}"),
    }
    federation.stop()?;
    Ok(TestResult::Passed)
}

/// The reports of the watches on workloads and on pools.
type Watched = (Vec<Vec<WatchObservation>>, Vec<WatchObservation>);

/// Records what clients and watches see while faults are injected. If `paused` is a replica that is
/// paused, some clients only read from it, and the others don't use it.
fn record(
    federation: &mut Federation<'_>,
    seed: u64,
    paused: Option<usize>,
    inject: impl FnOnce(&mut Federation<'_>) -> anyhow::Result<()>,
) -> anyhow::Result<(History, Watched)> {
    let urls = federation.api.places().to_vec();
    let (read, written): (Vec<_>, Vec<_>) = (1..).zip(urls.clone()).partition(|(replica, _)| Some(*replica) == paused);
    let [read, written] = [read, written].map(|urls| urls.into_iter().map(|(_, url)| url).collect::<Vec<_>>());
    let client = |urls, number| Client::new(urls, seed * 1000 + number);
    let (stop, numbers) = (AtomicBool::new(false), AtomicU64::new(0));
    std::thread::scope(|scope| {
        let writers = (0..CLIENTS).map(|number| Ok(RandomUser::new(client(&written, number)?, &numbers)));
        let readers = (CLIENTS..2 * CLIENTS).filter(|_| !read.is_empty());
        let readers = readers.map(|number| Ok(RandomUser::reader(client(&read, number)?, &numbers)));
        let users = writers.chain(readers).map(|user: anyhow::Result<_>| user.map(|u| scope.spawn(|| u.work(&stop))));
        let users = users.collect::<anyhow::Result<Vec<_>>>();
        let mut watching = [WORKLOADS, WORKLOADS, POOLS].into_iter().zip(2 * CLIENTS..).map(|(path, number)| {
            let mut client = client(&urls, number)?;
            Ok(scope.spawn(move || watches::follow(&mut client, path, LAST)))
        });
        let watching = watching.by_ref().collect::<anyhow::Result<Vec<_>>>();
        let injected = inject(federation);
        stop.store(true, Ordering::Relaxed);
        let mut history = History::default();
        for user in users? {
            history.merge(user.join().map_err(|_| anyhow::anyhow!("a client panicked"))?);
        }
        injected?;
        finish(federation)?;
        let mut watched = Vec::new();
        for watch in watching? {
            watched.push(watch.join().map_err(|_| anyhow::anyhow!("a watch panicked"))??);
        }
        let pools = watched.pop().context("the watch on pools")?;
        Ok((history, (watched, pools)))
    })
}

/// Waits until nothing changes any more, and creates the last objects.
fn finish(federation: &Federation<'_>) -> anyhow::Result<()> {
    let mut before = None;
    wait_for("the end of all changes", TIMEOUT, || {
        let now = federation.api.get(WORKLOADS)?["items"].clone();
        let is_same = before.as_ref() == Some(&now);
        before = Some(now);
        sleep(Duration::from_millis(300));
        Ok(is_same.then_some(()))
    })?;
    let spec = json!({"resources": {"gpu": {"limit": 1}}});
    let pool =
        json!({"apiVersion": "tidewater.dev/v1", "kind": "ResourcePool", "metadata": {"name": LAST}, "spec": spec});
    federation.api.post(POOLS, &pool)?;
    federation.api.submit(&clients::workload(LAST, 1 << 40 | 1))
}

fn check_history(history: &History) -> anyhow::Result<()> {
    for (name, operations) in &history.workloads {
        check::<Workloads>(operations).with_context(|| format!("workload {name}"))?;
    }
    for (name, operations) in &history.pools {
        check::<Pool>(operations).with_context(|| format!("pool {name}"))?;
    }
    Ok(())
}

fn check_watches(federation: &Federation<'_>, history: &History, (workloads, pools): &Watched) -> anyhow::Result<()> {
    let created = history.created.iter().cloned().collect();
    let list = watches::objects(&federation.api.get(WORKLOADS)?)?.0;
    let (mut events, mut lists) = (0, 0);
    for seen in workloads {
        let followed = watches::check(seen, &created, true).context("a watch on workloads")?;
        ensure!(followed.objects == list, "a watch on workloads ended with {:?}, not {list:?}", followed.objects);
        (events, lists) = (events + followed.events, lists + followed.lists);
    }
    // Several changes of pools may be reported as one, in the order of the names.
    let list = watches::objects(&federation.api.get(POOLS)?)?.0;
    let followed = watches::check(pools, &BTreeSet::new(), false).context("the watch on pools")?;
    ensure!(followed.objects == list, "the watch on pools ended with {:?}, not {list:?}", followed.objects);
    let unknown = |known: usize, all: usize| format!("{all} operations, {} without a result", all - known);
    let operations = history.workloads.values().flatten().map(|o| o.returned.is_some());
    let operations: Vec<bool> =
        operations.chain(history.pools.values().flatten().map(|o| o.returned.is_some())).collect();
    eprintln!(
        "    {}; {events} events of workloads with {lists} new lists, {} of pools with {}",
        unknown(operations.iter().filter(|known| **known).count(), operations.len()),
        followed.events,
        followed.lists
    );
    Ok(())
}

/// Tests the checks themselves with histories that have faults.
pub fn finds_faults(_: &TestEnvironment) -> anyhow::Result<TestResult> {
    let began = Instant::now();
    // An operation between two times in ms; the second is 0 if there was no response.
    fn timed<O>(began: Instant, (from, to): (u64, u64), operation: O) -> Timed<O> {
        let at = |ms| began + Duration::from_millis(ms);
        Timed { operation, called: at(from), returned: Some(at(to)).filter(|_| to > 0) }
    }
    let expect = |what: &str, result: anyhow::Result<()>, fault: &str| {
        let found = result.err().map(|error| format!("{error:#}")).unwrap_or_default();
        ensure!(found.contains(fault) && found.is_empty() == fault.is_empty(), "{what}: {found:?}");
        Ok(())
    };

    let found = |value, version| PoolResponse::Found(SeenPool { value, version });
    let get = |value, version| (PoolRequest::Get, found(value, version));
    let put = |value, expected, response| (PoolRequest::Replace { value, expected }, response);
    let write = |value, version| put(value, None, found(value, version));
    let bad = "not linearizable";
    let pools = [
        (
            "reads beside a write see either",
            vec![((1, 2), write(1, 5)), ((3, 9), write(2, 6)), ((4, 5), get(2, 6)), ((4, 6), get(1, 5))],
            "",
        ),
        ("a stale read", vec![((1, 2), write(1, 5)), ((3, 4), write(2, 6)), ((5, 6), get(1, 5))], bad),
        (
            "reads that go back",
            vec![((1, 2), write(1, 5)), ((3, 9), write(2, 6)), ((4, 5), get(2, 6)), ((6, 7), get(1, 5))],
            bad,
        ),
        (
            "a lost update",
            vec![((1, 2), write(1, 5)), ((3, 5), put(2, Some(5), found(2, 6))), ((4, 6), put(3, Some(5), found(3, 7)))],
            bad,
        ),
        (
            "a conflict without a reason",
            vec![((1, 2), write(1, 5)), ((3, 4), put(2, Some(5), PoolResponse::Conflict))],
            bad,
        ),
        (
            "an unknown write that happened late",
            vec![
                ((1, 2), write(1, 5)),
                ((3, 0), put(2, None, PoolResponse::Unknown)),
                ((4, 5), get(1, 5)),
                ((6, 7), get(2, 9)),
            ],
            "",
        ),
        (
            "an unknown write that never happened",
            vec![((1, 2), write(1, 5)), ((3, 0), put(2, None, PoolResponse::Unknown)), ((6, 7), get(1, 5))],
            "",
        ),
        (
            "a write that happened twice",
            vec![
                ((1, 2), write(1, 5)),
                ((3, 9), write(2, 6)),
                ((4, 5), get(2, 6)),
                ((6, 7), write(3, 7)),
                ((10, 11), get(2, 8)),
            ],
            bad,
        ),
    ];
    for (what, operations, fault) in pools {
        let history: Vec<_> = operations.into_iter().map(|(time, operation)| timed(began, time, operation)).collect();
        expect(what, check::<Pool>(&history), fault)?;
    }

    let submit = |uid, response| (WorkloadRequest::Submit { uid }, response);
    let cancel = (WorkloadRequest::Cancel, WorkloadResponse::Done);
    let delete = (WorkloadRequest::Delete { uid: None, version: None }, WorkloadResponse::Done);
    let seen =
        |uid, version, phase| (WorkloadRequest::Get, WorkloadResponse::Found(SeenWorkload { uid, version, phase }));
    let created = ((1, 2), submit(1, WorkloadResponse::Created));
    let workloads = [
        (
            "a repeated submission",
            vec![created, ((3, 4), submit(1, WorkloadResponse::Done)), ((5, 6), submit(2, WorkloadResponse::Conflict))],
            "",
        ),
        (
            "one submission, two workloads",
            vec![created, ((3, 4), delete), ((5, 6), submit(1, WorkloadResponse::Created))],
            bad,
        ),
        ("one name, two workloads", vec![created, ((3, 4), submit(2, WorkloadResponse::Created))], bad),
        ("a lost submission", vec![created, ((3, 4), (WorkloadRequest::Get, WorkloadResponse::NotFound))], bad),
        ("a cancelled workload that runs", vec![created, ((3, 4), cancel), ((5, 6), seen(1, 9, Phase::Running))], bad),
        (
            "an older version",
            vec![created, ((3, 4), seen(1, 9, Phase::Running)), ((5, 6), seen(1, 8, Phase::Starting))],
            bad,
        ),
        (
            "a workload that ended twice",
            vec![created, ((3, 4), seen(1, 8, Phase::Failed)), ((5, 6), seen(1, 9, Phase::Succeeded))],
            bad,
        ),
    ];
    for (what, operations, fault) in workloads {
        let history: Vec<_> = operations.into_iter().map(|(time, operation)| timed(began, time, operation)).collect();
        expect(what, check::<Workloads>(&history), fault)?;
    }

    let event = |kind: &str, name: &str, uid: &str, version| {
        WatchObservation::Event(kind.into(), name.into(), uid.into(), version)
    };
    let begin = WatchObservation::List([("a".to_owned(), ("1".to_owned(), 3))].into(), 5);
    let (changed, gone, new) =
        (event("MODIFIED", "a", "1", 6), event("DELETED", "a", "1", 7), event("ADDED", "a", "2", 8));
    let watches = [
        ("all events", vec![&changed, &gone, &new], ""),
        ("a doubled event", vec![&changed, &changed, &gone, &new], "reported twice"),
        ("a doubled addition", vec![&changed, &gone, &new, &new], "added twice"),
        ("a missing deletion", vec![&changed, &new], "the deletion before it is missing"),
        ("a missing addition", vec![&changed, &gone], "never reported"),
        ("events in the wrong order", vec![&gone, &changed, &new], "not in order"),
    ];
    for (what, events, fault) in watches {
        let seen: Vec<WatchObservation> =
            [&begin, &WatchObservation::Continued(5)].into_iter().chain(events).cloned().collect();
        expect(what, watches::check(&seen, &["2".to_owned()].into(), true).map(drop), fault)?;
    }
    Ok(TestResult::Passed)
}
