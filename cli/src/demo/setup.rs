//! Installs the dependencies of Ray and Spark, which is only needed once.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context;
use futures_util::future::try_join_all;
use indicatif::{MultiProgress, ProgressBar, ProgressStyle};
use protocol::workload::Framework;

use crate::dev::Federation;

/// Installs all frameworks that can run on this machine, and returns them.
pub async fn provision(federation: &Federation) -> anyhow::Result<Vec<Framework>> {
    let agent = federation.agents().first().context("the fleet has no cluster")?;
    for (framework, why) in &agent.missing {
        print_line!("without {framework}: {why}");
    }
    let bars = &MultiProgress::new();
    let install = |framework: Framework| async move {
        let began = Instant::now();
        let bar = bars.add(ProgressBar::new_spinner());
        bar.set_style(ProgressStyle::with_template("{spinner} {msg} ({elapsed})").context("the bar's template")?);
        bar.enable_steady_tick(Duration::from_millis(200));
        bar.set_message(format!("setting up {framework}"));
        let shown = bar.clone();
        let progress = Arc::new(move |text: &str| shown.set_message(text.to_owned()));
        let outcome = agent.runtime.provision(framework, progress).await;
        bar.finish_and_clear();
        outcome.with_context(|| format!("{framework} could not be set up"))?;
        anyhow::Ok((framework, began.elapsed()))
    };
    let wanted =
        Framework::ALL.into_iter().filter(|each| *each != Framework::Batch && agent.cluster.frameworks.contains(each));
    // pip uses only one core.
    for (framework, took) in try_join_all(wanted.map(install)).await? {
        if took > Duration::from_secs(2) {
            print_line!("{framework} set up in {:.0} s; this is only needed once", took.as_secs_f64());
        }
    }
    Ok(agent.cluster.frameworks.clone())
}
