//! The views for many workloads, long logs and sweeps.

use end_to_end::chromium::Tab;

use crate::story::{Story, batch_spec, submit};

pub fn cancel_selection(story: &Story, tab: &mut Tab) -> anyhow::Result<()> {
    tab.open(&story.url("/ui/workloads?namespace=vision&phase=Queued"))?;
    tab.evaluate("document.getElementById('select-all').click()")?;
    tab.press("Cancel")?;
    tab.shows("Cancel 2 workloads?")?;
    tab.fill("Reason (optional)", "<b>wrong</b> & old")?;
    tab.loading(|tab| tab.press("Confirm"))?;
    tab.open(&story.url("/ui/workloads?phase=Cancelled"))?;
    tab.shows("2 workloads")?;
    tab.shows("cancelled: <b>wrong</b> & old")?;
    tab.open(&story.url("/workloads/ads/features-backfill"))?;
    tab.press("Rerun in place")?;
    tab.loading(|tab| tab.press("Confirm"))?;
    tab.shows("kept as features-backfill-run1")
}

pub fn log_and_tasks(story: &Story, tab: &mut Tab) -> anyhow::Result<()> {
    tab.open(&story.url("/ui/logs/vision/llama-ft?worker=2"))?;
    tab.shows("step 400")?;
    anyhow::ensure!(tab.requests.iter().any(|url| url.contains("/logs/vision/llama-ft?attempt=1&worker=2")));
    tab.fill("Search", "STEP 2")?;
    tab.until("document.getElementById('log-matches').innerText === 'step 200 loss 2.31'")?;

    let mut sweep = batch_spec(1, 1);
    let parameters = Vec::from_iter((0..150).map(|seed| serde_json::json!({"SEED": seed.to_string()})));
    sweep.array = serde_json::from_value(serde_json::json!({"indexes": "0-149", "parameters": parameters}))?;
    story.runtime.block_on(submit(&story.core, "vision/seeds", 99, sweep));
    tab.open(&story.url("/workloads/vision/seeds"))?;
    tab.shows("python step.py")?;
    tab.shows("SEED=19")?;
    tab.loading(|tab| tab.press("Queued 150"))?;
    tab.loading(|tab| tab.press("Next page"))?;
    tab.shows("SEED=149")
}
