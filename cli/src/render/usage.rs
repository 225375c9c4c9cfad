//! Tables of usage and of past capacity.

use protocol::api::history::{CapacityHistory, Dimension, Usage, UsageReport};

use super::table::{Table, Tone, cell, known};
use super::{Out, age};

/// Returns a cell with an amount of up to two decimals, or with a dash if it is unknown.
pub fn amount(value: impl Into<Option<f64>>) -> (String, Tone) {
    known(value.into().map(|value| match value {
        _ if value >= 100.0 || value.fract() == 0.0 => format!("{value:.0}"),
        0.0..0.005 => "<0.01".into(),
        _ => format!("{value:.2}"),
    }))
}

fn header(dimension: Dimension) -> &'static str {
    match dimension {
        Dimension::Month => "MONTH",
        Dimension::Day => "DAY",
        Dimension::Pool => "POOL",
        Dimension::Namespace => "NAMESPACE",
        Dimension::User => "USER",
        Dimension::Cluster => "CLUSTER",
        Dimension::Model => "MODEL",
    }
}

fn figures(usage: &Usage) -> impl Iterator<Item = (String, Tone)> {
    let wait = |seconds: Option<f64>| known(seconds.map(|seconds| age::span_ms((seconds * 1000.0) as u64)));
    [
        amount(usage.gpu_hours),
        amount(usage.active_gpu_hours),
        amount(usage.idle_gpu_hours),
        amount(usage.unmeasured_gpu_hours),
        amount(usage.preempted_gpu_hours),
        amount(usage.failed_gpu_hours),
        amount(usage.cost),
        cell(usage.starts),
        wait(usage.wait_p50_seconds),
        wait(usage.wait_p95_seconds),
    ]
    .into_iter()
}

/// Formats a report.
pub fn text(report: &UsageReport, out: &Out) -> String {
    let time = format!("from {} to {}", report.since.date(), report.until.date());
    let Some(total) = &report.total else { return format!("nothing is known {time}\n") };
    if report.rows.is_empty() {
        return format!("no usage is recorded {time}\n");
    }
    let columns = [
        "#GPU-HOURS",
        "#ACTIVE",
        "#IDLE",
        "#UNMEASURED",
        "#PREEMPTED",
        "#FAILED",
        "#COST",
        "#STARTS",
        "#WAIT-P50",
        "#WAIT-P95",
    ];
    let mut table = Table::new(&report.by.iter().map(|by| header(*by)).chain(columns).collect::<Vec<_>>());
    for row in &report.rows {
        let names = report.by.iter().map(|by| known(row.group.get(by).filter(|name| !name.is_empty())));
        table.row(names.chain(figures(&row.usage)).collect());
    }
    if report.rows.len() > 1 {
        let names = (0..report.by.len()).map(|column| cell(if column == 0 { "TOTAL" } else { "" }));
        table.row(names.chain(figures(total)).collect());
    }
    format!("{}\n{time}\n", table.text(out))
}

/// Returns what the figures of a report leave out.
pub fn caveats(report: &UsageReport) -> Vec<String> {
    let mut caveats: Vec<String> = report.gaps.iter().map(|gap| format!("usage is {gap}")).collect();
    let Some(total) = &report.total else { return caveats };
    if total.cost.is_some() && total.unpriced_gpu_hours > 0.0 {
        caveats.push(format!(
            "{} GPU-hours had no price, and are missing from the cost",
            amount(total.unpriced_gpu_hours).0
        ));
    }
    if total.unsized_attempt_hours > 0.0 {
        caveats.push(format!(
            "attempts of unknown size ran for {} hours after a restore",
            amount(total.unsized_attempt_hours).0
        ));
    }
    caveats
}

/// Formats past capacity.
pub fn capacity(history: &CapacityHistory, out: &Out) -> String {
    if history.rows.is_empty() {
        return format!("no GPUs are recorded from {} to {}\n", history.since.date(), history.until.date());
    }
    let has_clusters = history.rows.iter().any(|row| row.cluster.is_some());
    let mut headers =
        vec!["TIME", "MODEL", "#GPUS", "#FREE", "#HELD", "#IDLE", "#UNHEALTHY", "#UNKNOWN", "#UNMET-DEMAND"];
    if has_clusters {
        headers.insert(1, "CLUSTER");
    }
    let mut table = Table::new(&headers);
    for row in &history.rows {
        let mut cells = vec![cell(row.at.date())];
        cells.extend(has_clusters.then(|| cell(row.cluster.as_deref().unwrap_or("any"))));
        cells.push(cell(row.model.as_deref().unwrap_or("any")));
        cells.extend(
            [Some(row.total), row.free, row.held, row.idle, row.unhealthy, Some(row.unknown), Some(row.unmet_demand)]
                .map(amount),
        );
        table.row(cells);
    }
    format!("{}\nmeans over {}\n", table.text(out), age::span_ms(history.step_ms))
}
