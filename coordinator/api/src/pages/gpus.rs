//! The activity and memory of a workload's GPUs. The least active come first, so that a straggler is at the top.

use maud::{Markup, html};
use protocol::api::history::{GpuHistory, GpuSeries};

use super::{chart, forms};
use crate::format;

const MAX_ROWS: usize = 32;

/// Renders the series of an attempt that has GPUs.
pub fn section(history: &GpuHistory) -> Markup {
    let mut gpus: Vec<&GpuSeries> = history.gpus.iter().collect();
    gpus.sort_by_cached_key(|gpu| gpu.mean_percent());
    let most_mib = gpus.iter().filter_map(|gpu| gpu.peak_mib()).max().unwrap_or(0);
    let steps = gpus.first().map_or(0, |gpu| gpu.activity_percent.len() as u64);
    let rows = html! {
        @for gpu in gpus.iter().take(MAX_ROWS) {
            tr {
                td.nowrap { (gpu.node) }
                td.num { (gpu.device) }
                td.num { (gpu.mean_percent().unwrap_or(0)) "%" }
                td.wide { (chart::sparkline("Activity", &Vec::from_iter(gpu.activity_percent.iter().map(|one| one.map(f64::from))), 100.0)) }
                td.num.nowrap { (gpu.peak_mib().map_or("unknown".into(), |mib| format!("{:.1} GiB", f64::from(mib) / 1024.0))) }
                td.wide { (chart::sparkline("Memory", &Vec::from_iter(gpu.memory_used_mib.iter().map(|one| one.map(f64::from))), most_mib.into())) }
            }
        }
    };
    html! {
        section {
            h2 { "GPUs" span.count { "attempt " (history.attempt) @if steps > 0 { ", over " (format::span(steps * history.step_ms)) } } }
            @if gpus.is_empty() {
                p.empty { "They have not been measured." }
            } @else {
                (forms::table("GPUs", &["Node", "#GPU", "#Mean", "Activity", "#Peak", "Memory"], &rows))
            }
            @if gpus.len() > MAX_ROWS { p.note { "and " (gpus.len() - MAX_ROWS) " more active ones: see " code { "tidewater top NAME" } } }
        }
    }
}
