//! Forecasts come true when nothing new arrives.

use proptest::prelude::*;
use proptest::sample::select;

use super::cases::DELAY_MS;
use super::turns::HOUR;
use super::world::{LAGS, World};
use crate::support::uid;

/// Moves are searched only every ten seconds.
const TOLERANCE_MS: u64 = 10_100;

fn job() -> impl Strategy<Value = String> {
    // Ends are far from the times at which turns are decided, so that a few milliseconds change no decision.
    let durations = select(vec![47_000, 1_013_000, 3 * HOUR + 129_000, 10 * HOUR + 211_000, 31 * HOUR + 97_000]);
    let options = select(&["", "", "saves=600000", "priority=1"][..]);
    (select(&["a", "b", "c"][..]), select(&["1x1", "1x4", "1x8", "1x8", "2x8"][..]), durations, options)
        .prop_map(|(pool, members, ms, options)| format!("pool={pool} w={members} runs={ms} lasts={ms} {options}"))
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 96, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn jobs_start_when_the_forecast_says(
        clusters in select(vec![vec!["2xH100"], vec!["2xH100", "1xH100"], vec!["3xH100"]]),
        pools in prop::array::uniform3(select(&["", "", "gpu=4", "within", "minrun=900000", "order=fairShare"][..])),
        jobs in prop::collection::vec(job(), 3..9),
    ) {
        let mut world = World::new(&clusters, DELAY_MS, LAGS[0]);
        ["a", "b", "c"].iter().zip(pools).for_each(|(name, text)| world.pool(name, text));
        let names = Vec::from_iter((0..jobs.len()).map(|number| format!("j{number}")));
        for (name, job) in names.iter().zip(&jobs) {
            world.submit(name, job);
            world.run_without_delays(1_300);
        }
        let waiting = names.iter().filter(|name| world.workload(name).attempts.is_empty());
        let forecasts = Vec::from_iter(waiting.map(|name| (name, world.forecast(name))));
        let last_ms = forecasts.iter().filter_map(|(_, forecast)| forecast.at).max().map_or(0, |at| at.0);
        world.run_without_delays(last_ms + TOLERANCE_MS);
        prop_assert!(world.violation.is_none(), "{}", world.story());
        for (name, forecast) in forecasts {
            let error = forecast.at.zip(world.started_ms.get(&uid(name))).map(|(at, ms)| at.0.abs_diff(*ms));
            prop_assert!(error.is_some_and(|ms| ms <= TOLERANCE_MS), "{name}: {} {:?}\n{}", forecast.text, forecast.at, world.story());
        }
    }
}

#[test]
fn overrun_is_not_blamed_on_a_missing_duration() {
    let mut world = World::new(&["1xH100"], DELAY_MS, LAGS[0]);
    world.submit("late", "w=1x8 lasts=2000");
    world.submit("next", "w=1x8");
    world.run(10_000);
    let text = world.forecast("next").text;
    assert!(text.ends_with("(spec.expectedDuration has passed)"), "{text}");
}

#[test]
fn long_wait_takes_few_plans() {
    let mut world = World::new(&["3xH100"], DELAY_MS, LAGS[0]);
    [("a", "minrun=900000"), ("b", ""), ("c", "")].iter().for_each(|(name, text)| world.pool(name, text));
    let jobs = [
        "pool=b w=2x8 runs=36211100 lasts=36211000 saves=600000",
        "pool=a w=1x8 runs=111697100 lasts=111697000",
        "pool=c w=1x8 runs=111697100 lasts=111697000 priority=1",
        "pool=c w=1x4 runs=10929100 lasts=10929000 priority=1",
        "pool=c w=1x4 runs=111697100 lasts=111697000",
        "pool=c w=1x4 runs=1013100 lasts=1013000",
        "pool=a w=1x8 runs=111697100 lasts=111697000",
    ];
    for (number, job) in jobs.iter().enumerate() {
        world.submit(&format!("j{number}"), job);
        world.run(1_300);
    }
    let forecast = world.forecast("j6");
    assert!(forecast.at.is_some(), "{}", forecast.text);
}

#[test]
fn forecast_counts_saved_work() {
    let mut world = super::turns::two_rivals("", &format!("saves=600000 lasts={}", 10 * HOUR));
    world.submit("last", "pool=b w=1x8 priority=-1");
    let forecast = world.forecast("last");
    assert!(forecast.at.is_some_and(|at| at.0 < 21 * HOUR), "{}", forecast.text);
}

#[test]
fn impossible_job_is_named_beside_turns() {
    let mut world = super::turns::two_rivals("", "saves=600000");
    world.submit("lost", "pool=a w=1x1 require=nowhere");
    world.submit("unreserved", "pool=a w=1x1 firm");
    for name in ["lost", "unreserved"] {
        let text = world.forecast(name).text;
        assert!(text.starts_with("it does not start unless something changes"), "{text}");
    }
}

#[test]
fn earmark_stays_on_its_node() {
    let mut world = World::new(&["2xH100"], DELAY_MS, LAGS[0]);
    [("a", ""), ("b", "minrun=900000")].iter().for_each(|(name, text)| world.pool(name, text));
    world.submit("borrower", "pool=b w=2x8");
    world.run(1_000);
    world.submit("owner", "pool=a w=1x1");
    world.run(2 * DELAY_MS);
    let earmarks = world.memory.local.earmarks.clone();
    assert_eq!(earmarks.len(), 1);
    world.run(1_000);
    assert_eq!(world.memory.local.earmarks, earmarks);
}
