//! The made-up past of the story: a week of finished work, and the readings of a training with a straggler.

use coordinator::handle::{Consistency, Readings};
use engine::State;
use engine::commands::{Command, Expect};
use history::{CapacitySample, GpuStates, Samples};
use protocol::control::AttemptState;
use protocol::ids::UnixMs;
use protocol::readings::{GpuReading, NodeReadings};
use serde_json::json;

use crate::api_core::{Core, key, now};
use crate::story::{ray, submit};

const MINUTE: u64 = 60_000;
const HOUR: u64 = 60 * MINUTE;
const SHIFTS: u64 = 21;
const TRAINING_MS: u64 = HOUR;
pub const LENGTH_MS: u64 = SHIFTS * 8 * HOUR + TRAINING_MS;

/// Returns the readings of the H100 that attempts hold, by the numbers of node and device.
fn readings(state: &State, activity: impl Fn(usize, u16) -> u8) -> Readings {
    let mut nodes = vec![];
    for workload in state.live() {
        let live = workload.live_attempt().unwrap();
        let groups = live.placement.iter().filter(|group| group.sku.as_ref().is_some_and(|sku| sku.as_str() == "H100"));
        for (group, share) in groups.flat_map(|group| group.nodes.iter().map(move |share| (group, share))) {
            let number = share.node.as_str()[5..].parse().unwrap();
            let gpu = |device| GpuReading {
                attempt: workload.attempt_id(live.number),
                device,
                milli: 1000,
                activity_percent: activity(number, device),
                memory_used_mib: Some(71 * 1024),
            };
            let gpus = (0..(group.each.gpu_milli / 1000) as u16).map(gpu).collect();
            nodes.push(NodeReadings { node: share.node.clone(), model: group.sku.clone(), gpus });
        }
    }
    [("eu-west-1".parse().unwrap(), nodes.into())].into()
}

fn record(samples: &Samples, state: &State, (ago_ms, ms): (u64, u64), activity: impl Fn(usize, u16) -> u8) {
    let readings = readings(state, activity);
    let held = readings.values().flat_map(|nodes| nodes.iter()).map(|node| node.gpus.len() as u64).sum::<u64>();
    let mut capacity = CapacitySample::default();
    for (cluster, model, total, held) in [("eu-west-1", "H100", 64, held), ("us-east-1", "L4", 40, ago_ms / HOUR % 24)]
    {
        let mut states = GpuStates::reported(total * 1000, (total - held) * 1000, held * 1000, 0);
        states.demand_milli = if held > 50 { 24_000 } else { 0 };
        capacity.gpus.insert((cluster.into(), model.into()), states);
    }
    samples.record((UnixMs(now().0 - ago_ms), ms), capacity, state, &readings).unwrap();
}

async fn state(core: &Core) -> State {
    core.handle.read(Consistency::Stale, |view| view.state.clone()).await.unwrap()
}

/// Adds a tree of pools, and budgets.
pub async fn add_pools(core: &Core) {
    let budgets = json!([{"period": "year", "gpuHours": 8_000}, {"period": "week", "cost": 20_000, "user": "*"}]);
    let pools = [("default", json!({"budgets": budgets})), ("ml", json!({})), ("vision", json!({"parent": "ml"}))];
    for (name, spec) in pools {
        let spec = serde_json::from_value(spec).unwrap();
        core.handle.propose(Command::SetPool { name: name.parse().unwrap(), spec, expect: Expect::Any }).await.unwrap();
    }
}

/// Runs and deletes a job in each shift of eight hours.
pub async fn live_through(core: &Core, samples: &Samples) {
    for shift in 0..SHIFTS {
        let team = ["vision", "search", "vision", "ads"][shift as usize % 4];
        let name = format!("{team}/shift-{shift}");
        let spec = ray([3, 7, 5, 2, 8][shift as usize % 5], 8, &["H100"], &[]);
        submit(core, &name, 100 + u128::from(shift), spec).await;
        core.place().await;
        let state = state(core).await;
        let ago_ms = LENGTH_MS - shift * 8 * HOUR;
        for hour in 0..8 {
            record(
                samples,
                &state,
                (ago_ms - hour * HOUR, HOUR),
                |node, _| if node == 1 && shift % 3 == 0 { 0 } else { 90 },
            );
        }
        core.set(|switches| switches.behind_ms = ago_ms - 8 * HOUR);
        core.report(&name, AttemptState::Succeeded).await;
        core.handle.propose(Command::Delete { key: key(&name) }).await.unwrap();
    }
}

/// Lets the last hour pass, during which one GPU falls behind.
pub async fn measure_training(core: &Core, samples: &Samples) {
    let state = state(core).await;
    for step in 0..TRAINING_MS / 30_000 {
        let activity = |node, device| match (node, device) {
            _ if step % 40 == 39 => 10,
            (3, 5) if step > 45 => 30 + (step % 7) as u8,
            _ => 86 + ((step * 7 + u64::from(device) * 5) % 11) as u8,
        };
        record(samples, &state, (TRAINING_MS - step * 30_000, 30_000), activity);
    }
    core.set(|switches| switches.behind_ms = 0);
}
