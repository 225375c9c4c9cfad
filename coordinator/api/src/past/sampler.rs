//! Takes samples of capacity and activity, with the figures that `GET /capacity` has at that moment.

use std::time::Duration;

use coordinator::handle::{Consistency, Handle, View};
use history::{CapacitySample, GpuStates, Samples};
use protocol::pool::Resource;
use protocol::readings::INTERVAL_MS;
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::sync::CancellationToken;

use crate::supply;

/// The longest time for which a sample stands, in ms. The rest of a longer pause is unknown.
const MAX_SAMPLE_MS: u64 = 3 * INTERVAL_MS;

/// Samples until it is cancelled.
pub(crate) async fn run(handle: Handle, samples: Samples, stopping: CancellationToken) {
    let interval = Duration::from_millis(INTERVAL_MS);
    let mut last = Instant::now();
    let mut ticks = tokio::time::interval_at(last + interval, interval);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut has_failed = false;
    while stopping.run_until_cancelled(ticks.tick()).await.is_some() {
        let copy = |view: &View<'_>| (view.copy(), view.fleet.map(|fleet| fleet.readings()).unwrap_or_default());
        let Ok((copy, readings)) = handle.read(Consistency::Stale, copy).await else { break };
        let ms = (std::mem::replace(&mut last, Instant::now()).elapsed().as_millis() as u64).min(MAX_SAMPLE_MS);
        let samples = samples.clone();
        let record = move || samples.record((copy.view().now, ms), capacity(&copy.view()), &copy.state, &readings);
        if let Ok(Err(error)) = tokio::task::spawn_blocking(record).await
            && !std::mem::replace(&mut has_failed, true)
        {
            tracing::error!(%error, "samples are lost");
        }
    }
    if let Ok(Err(error)) = tokio::task::spawn_blocking(move || samples.flush()).await {
        tracing::error!(%error, "the last samples are lost");
    }
}

fn capacity(view: &View<'_>) -> CapacitySample {
    let mut sample = CapacitySample::default();
    for (name, cluster) in &view.state.clusters {
        if !view.capacity.clusters.get(name).is_some_and(|frame| frame.fresh) {
            sample.silent.insert(name.to_string());
            continue;
        }
        for (model, supply) in supply::by_sku(view, cluster) {
            let [total, free, held, sick] =
                [supply.gpus.total, supply.gpus.free, supply.gpus.held, supply.gpus.sick].map(|gpus| gpus * 1000);
            let key = model.map(|model| (name.to_string(), model.to_string()));
            sample.gpus.extend(key.map(|key| (key, GpuStates::reported(total, free, held, sick))));
        }
    }
    let mut demand = |model: &str, milli: u64| {
        if milli > 0 {
            sample.gpus.entry((String::new(), model.to_owned())).or_default().demand_milli += milli;
        }
    };
    for usage in view.state.pools.all().into_keys().filter_map(|pool| view.state.usage(pool)) {
        let mut of_any_model = usage.pending.of(&Resource::Gpu);
        for (resource, milli) in usage.pending.iter() {
            if let Resource::Model(model) = resource {
                demand(model.as_str(), milli);
                of_any_model = of_any_model.saturating_sub(milli);
            }
        }
        demand("", of_any_model);
    }
    sample
}
