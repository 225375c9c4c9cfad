//! Samples of capacity and activity, their resolutions, and what a restart keeps.

use coordinator::handle::Readings;
use history::{CapacityQuery, CapacitySample, FILE, GpuStates, Samples};
use protocol::api::history::CapacityHistory;
use protocol::ids::{AttemptId, AttemptNumber, UnixMs};

use crate::world::{DAY, HOUR, MINUTE, START, World, uid};

/// Returns a fleet with 8 H100, of which these are free.
fn fleet(free: u64) -> CapacitySample {
    let states = GpuStates::reported(8_000, free * 1000, (8 - free) * 1000, 0);
    CapacitySample { gpus: [(("east".into(), "H100".into()), states)].into(), ..CapacitySample::default() }
}

/// Takes the same sample this many times, `ms` apart.
fn sample(world: &mut World, (count, ms): (u64, u64), capacity: &CapacitySample, readings: &Readings) {
    for _ in 0..count {
        world.samples.record((UnixMs(world.now), ms), capacity.clone(), &world.state, readings).unwrap();
        world.now += ms;
    }
}

fn capacity(world: &World, since: u64, until: u64) -> CapacityHistory {
    let query =
        CapacityQuery { since: UnixMs(since), until: UnixMs(until), by_model: true, ..CapacityQuery::default() };
    world.samples.capacity(&query, UnixMs(world.now)).unwrap()
}

fn free(history: &CapacityHistory) -> (u64, Vec<Option<f64>>) {
    (history.step_ms, history.rows.iter().map(|row| row.free).collect())
}

#[test]
fn old_capacity_is_coarser_and_kept_for_13_months() {
    let mut world = World::new();
    sample(&mut world, (15, MINUTE), &fleet(8), &Readings::new());
    sample(&mut world, (45, MINUTE), &fleet(0), &Readings::new());
    assert_eq!(free(&capacity(&world, START + 14 * MINUTE, START + 16 * MINUTE)), (MINUTE, vec![Some(8.0), Some(0.0)]));
    for (age, expected) in
        [(15 * DAY, (HOUR, vec![Some(2.0)])), (397 * DAY, (HOUR, vec![Some(2.0)])), (402 * DAY, (DAY, vec![]))]
    {
        world.now = START + age;
        sample(&mut world, (2, MINUTE), &fleet(1), &Readings::new());
        assert_eq!(free(&capacity(&world, START, START)), expected);
    }
    let year = capacity(&world, 0, world.now);
    assert_eq!((year.step_ms, year.rows.len(), year.gaps.len()), (DAY, 3, 3));
}

#[test]
fn silent_cluster_is_unknown_also_after_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let mut world = World::new();
    world.samples = Samples::open(folder.path());
    sample(&mut world, (1, MINUTE), &fleet(3), &Readings::new());
    world.samples.flush().unwrap();
    world.samples = Samples::in_memory();
    world.samples = Samples::open(folder.path());
    world.now += MINUTE;
    let silent = CapacitySample { silent: ["east".into()].into(), ..CapacitySample::default() };
    sample(&mut world, (1, MINUTE), &silent, &Readings::new());
    let history = capacity(&world, START, world.now);
    let rows: Vec<_> = history.rows.iter().map(|row| (row.total, row.free, row.idle, row.unknown)).collect();
    assert_eq!(rows, [(8.0, Some(3.0), None, 0.0), (8.0, None, None, 8.0)]);
    assert_eq!((history.gaps[0].since.0, history.gaps[0].until.0), (START + MINUTE, START + 2 * MINUTE));
}

#[test]
fn damaged_file_is_set_aside() {
    for intact_bytes in [0, 4_096] {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join(FILE);
        drop(Samples::open(folder.path()));
        let mut bytes = std::fs::read(&file).unwrap();
        bytes[intact_bytes..].fill(0);
        std::fs::write(&file, bytes).unwrap();
        Samples::open(folder.path()).flush().unwrap();
        assert!(file.exists() && file.with_extension("damaged").exists());
    }
}

#[test]
fn unavailable_file_stays_and_is_reported() {
    let folder = tempfile::tempdir().unwrap();
    let _holder = Samples::open(folder.path());
    let recorded =
        Samples::open(folder.path()).record((UnixMs(START), 1), fleet(8), &World::new().state, &Readings::new());
    assert!(recorded.is_err() && !folder.path().join(FILE).with_extension("damaged").exists());
}

#[test]
fn held_time_is_active_idle_or_unmeasured() {
    let mut world = World::new();
    world.submit(0, 4);
    world.start(0, 0);
    let readings = world.readings(0, &[90, 90, 90, 2]);
    sample(&mut world, (120, MINUTE), &fleet(4), &readings);
    sample(&mut world, (60, MINUTE), &fleet(4), &Readings::new());
    for later in [0, 40 * DAY] {
        world.now += later;
        sample(&mut world, (u64::from(later > 0) * 2, MINUTE), &fleet(4), &Readings::new());
        let total = world.usage(START, START + DAY, &[]).total.unwrap();
        assert_eq!((total.active_gpu_hours, total.idle_gpu_hours), (Some(6.0), Some(2.0)));
        assert_eq!(total.unmeasured_gpu_hours, total.gpu_hours - 8.0);
    }
    assert_eq!(capacity(&world, START, START).rows[0].idle, Some(1.0));
}

#[test]
fn readings_of_another_cluster_do_not_count() {
    let mut world = World::new();
    world.submit(0, 1);
    world.start(0, 0);
    let claimed = [("west".parse().unwrap(), world.readings(0, &[0]).pop_first().unwrap().1)].into();
    sample(&mut world, (3, MINUTE), &fleet(7), &claimed);
    assert_eq!(world.usage(START, world.now, &[]).total.unwrap().idle_gpu_hours, None);
}

#[test]
fn series_shows_a_straggler_with_bounded_steps_until_it_expires() {
    let mut world = World::new();
    world.submit(0, 2);
    world.start(0, 0);
    for activities in [[80, 80], [80, 1]] {
        let readings = world.readings(0, &activities);
        sample(&mut world, (2 * HOUR / 5_000, 5_000), &fleet(6), &readings);
    }
    let holders = world.samples.holders(&world.state, &world.readings(0, &[80, 1]), UnixMs(world.now), |_| true);
    assert_eq!((holders[0].gpus, holders[0].idle_gpus, holders[0].idle_ms), (2.0, Some(1.0), None));

    sample(&mut world, (3, MINUTE), &fleet(8), &Readings::new());
    let attempt = AttemptId { workload: uid(0), number: AttemptNumber(1) };
    let history = world.samples.gpus(attempt).unwrap();
    let straggler = &history.gpus[1];
    assert_eq!((history.step_ms, straggler.activity_percent.len()), (160_000, 90));
    assert_eq!(straggler.activity_percent, [[Some(80); 45], [Some(1); 45]].concat());
    assert_eq!((straggler.memory_used_mib[0], straggler.memory_used_mib[89]), (Some(80 * 1024), Some(1024)));
    world.now += 16 * DAY;
    sample(&mut world, (1, MINUTE), &fleet(8), &Readings::new());
    assert_eq!(world.samples.gpus(attempt).unwrap().gpus, []);
}
