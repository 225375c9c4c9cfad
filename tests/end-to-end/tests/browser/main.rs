//! The web pages in a real browser: headless Chromium opens them from a running router, and the
//! tests check what a user would see. Behind the router is the fake core of the API tests. One of
//! its fleets is `declared`, and the other claims to be `measured`, but its figures are made up for
//! this test.
//!
//! `TIDEWATER_PICTURES=folder` saves screenshots of all views, of which the manual has two.

#![allow(clippy::unwrap_used)]

#[path = "../../../../coordinator/api/tests/api_core/mod.rs"]
mod api_core;
mod daily;
mod devices;
mod past;
mod story;

use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::ensure;
use api::Settings;
use api_core::http::serve;
use api_core::{Core, info, key, node};
use end_to_end::chromium::{CHROMIUM, Tab, in_own_network};
use engine::commands::Command;
use libtest_mimic::{Arguments, Failed, Trial};
use serde_json::json;
use story::{Story, batch_spec, submit};

fn main() {
    let arguments = Arguments::from_args();
    let missing = !Path::new(CHROMIUM).exists();
    let trial = |of: &'static str, test: fn() -> Result<(), Failed>| {
        let name =
            if missing { format!("{of} (ignored: no {CHROMIUM}; install the package chromium)") } else { of.into() };
        let timed = move || {
            let began = Instant::now();
            let outcome = test();
            eprintln!("    {of}: {:.1} s", began.elapsed().as_secs_f64());
            outcome
        };
        Trial::test(name, timed).with_ignored_flag(missing)
    };
    let trials = vec![
        trial("dashboard_shows_gpus_queue_and_runs_live", || with_story(dashboard)),
        trial("workload_page_shows_reasons_straggler_and_log", || with_story(workload)),
        trial("selected_workloads_are_cancelled_together", || with_story(daily::cancel_selection)),
        trial("logs_are_searched_and_tasks_listed", || with_story(daily::log_and_tasks)),
        trial("views_fit_a_phone_and_follow_dark_mode", || with_story(views)),
        trial("large_fleet_page_stays_small", big_fleet),
    ];
    libtest_mimic::run(&arguments, trials).exit();
}

/// Runs a test with the federation of the story, which is served in the background, and with a tab.
fn with_story(test: impl FnOnce(&Story, &mut Tab) -> anyhow::Result<()> + Send) -> Result<(), Failed> {
    let outcome = in_own_network(|| {
        let profile = tempfile::tempdir()?;
        let story = Story::start();
        let mut tab = Tab::start(profile.path())?;
        test(&story, &mut tab)?;
        ensure!(tab.faults.is_empty(), "{:?}", tab.faults);
        Ok(())
    });
    outcome.map_err(|error| format!("{error:#}").into())
}

fn has(tab: &mut Tab, parts: &[&str]) -> anyhow::Result<()> {
    parts.iter().try_for_each(|part| tab.until(&format!("document.body.innerHTML.includes({})", json!(part))))
}

fn save_picture(tab: &mut Tab, name: &str) -> anyhow::Result<()> {
    let folder = std::env::var_os("TIDEWATER_PICTURES").map(PathBuf::from);
    folder.map_or(Ok(()), |folder| tab.picture(&folder.join(name).with_extension("png")))
}

fn dashboard(story: &Story, tab: &mut Tab) -> anyhow::Result<()> {
    // The README's picture ends after the first job of the queue.
    tab.screen((1280, 630), false)?;
    tab.open(&story.url("/"))?;
    has(tab, &["GPU 0: held, 93%, 71 GiB", "GPU 3: held, activity unknown", "GPU 6: ghost", "GPU 7: sick"])?;
    has(
        tab,
        &["eu-west", "declared", "/workloads/vision/llama-70b", "Succeeded", "AnalysisException: column user_id"],
    )?;
    has(tab, &["no cluster has enough free capacity for the whole gang", "group train needs 6 x 8 free H100"])?;
    has(tab, &["no cluster could hold it, even empty", "class=\"live on\""])?;
    // With these, the totals add up to the number of GPUs.
    has(tab, &["<dt>out of service</dt><dd>4</dd>"])?;
    save_picture(tab, "page")?;
    // The page has subscribed to events, so only one of them can add this.
    story.runtime.block_on(submit(&story.core, "vision/came-later", 900, batch_spec(1, 0)));
    has(tab, &["/workloads/vision/came-later"])
}

fn workload(story: &Story, tab: &mut Tab) -> anyhow::Result<()> {
    tab.open(&story.url("/workloads/vision/llama-ft"))?;
    has(tab, &["class=\"live on\"", "✓ chosen", "the only feasible cluster", "Timeline", "submitted", "bound to"])?;
    has(tab, &["/logs/vision/llama-ft?attempt=1", "4 x 8 H100", "eu-west-1 was chosen: the only feasible cluster"])?;
    tab.until("document.querySelector('#gpus tbody tr').innerText.startsWith('h100-3')")?;
    tab.until("document.getElementById('log').textContent.endsWith('\\nstep 400 loss 1.92\\n')")?;
    tab.open(&story.url("/workloads/vision/llama-70b"))?;
    has(tab, &["✕ not feasible", "in the queue", "None yet."])?;
    story.runtime.block_on(story.core.handle.propose(Command::Delete { key: key("vision/llama-70b") }))?;
    tab.shows("This workload no longer exists")
}

/// Each view with its name and a text that it shows.
const VIEWS: [(&str, &str, &str); 11] = [
    ("overview", "/", "llama-70b"),
    ("workloads", "/ui/workloads", "8 workloads"),
    ("workload", "/workloads/vision/llama-ft", "step 400"),
    ("log", "/ui/logs/vision/llama-ft", "step 400"),
    ("pools", "/ui/pools", "GPU-hours a year"),
    ("clusters", "/ui/clusters", "us-east-1"),
    ("nodes", "/ui/clusters/eu-west-2", "a100-6"),
    ("capacity", "/ui/capacity", "unmet demand"),
    ("usage", "/ui/usage?by=user&since=8d", "vision"),
    ("fit", "/ui/fit?members=2&model=H100&namespace=ads", "eu-west-1"),
    ("submit", "/ui/submit", "Manifest"),
];

fn views(story: &Story, tab: &mut Tab) -> anyhow::Result<()> {
    story.runtime.block_on(past::add_pools(&story.core));
    for (name, path, text) in VIEWS {
        tab.open(&story.url(path))?;
        tab.shows(text)?;
        for (suffix, size, is_dark) in [("", (1280, 1000), false), ("-phone", (375, 1000), true)] {
            tab.screen(size, is_dark)?;
            let width = tab.evaluate("document.documentElement.scrollWidth")?;
            ensure!(width == size.0, "{path} is {width} pixels wide on a screen of {}", size.0);
            let red = tab.evaluate("Number(getComputedStyle(document.body).backgroundColor.match(/\\d+/)[0])")?;
            ensure!((red.as_u64() < Some(64)) == is_dark, "{path} has a background with {red} of red");
            save_picture(tab, &format!("{name}{suffix}"))?;
        }
    }
    tab.open(&story.url("/ui/usage"))?;
    tab.until("[...document.querySelectorAll('rect.active')].some((bar) => bar.getBoundingClientRect().height > 50)")?;
    let foreign = tab.requests.iter().find(|url| !url.starts_with(&story.url("/")) && !url.starts_with("data:"));
    ensure!(foreign.is_none(), "{foreign:?}");
    Ok(())
}

fn big_fleet() -> Result<(), Failed> {
    story::runtime().block_on(async {
        let core = Core::start();
        for c in 0..12 {
            let nodes = (0..1000).map(|i| node(&format!("node-{i:04}"), Some("H100"), 8)).collect();
            core.join(info(&format!("cluster-{c}"), "eu-west", &["H100"]), nodes).await;
        }
        for i in 0..500u128 {
            submit(&core, &format!("load/w-{i}"), 5000 + i, batch_spec(2000, 8)).await;
        }
        let served = serve(&core, Settings::default()).await;
        let page = served.get("/").await;
        assert_eq!(page.code, 200);
        assert!(page.body.contains("more nodes, included above") && page.body.contains(">96000<"), "{}", page.body);
        match page.body.len() {
            size if size < 200_000 => Ok(()),
            size => Err(format!("the page has {size} bytes").into()),
        }
    })
}
