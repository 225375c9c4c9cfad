//! Tables of who holds GPUs, and of how the GPUs of one attempt have worked.

use protocol::api::history::{GpuHistory, GpuHolder};

use super::table::{Table, cell, known};
use super::usage::amount;
use super::{Out, age};

/// The most characters of a chart.
const WIDTH: usize = 30;
const LEVELS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];

fn gib(mib: u32) -> String {
    format!("{:.1}Gi", f64::from(mib) / 1024.0)
}

fn percent(value: u32) -> String {
    format!("{value}%")
}

fn mean(values: &[Option<u32>]) -> Option<u32> {
    let known = values.iter().flatten();
    known.clone().map(|value| u64::from(*value)).sum::<u64>().checked_div(known.count() as u64).map(|mean| mean as u32)
}

/// Draws values from 0 to `max`, with a dot where they are unknown.
fn chart(values: &[Option<u32>], max: u32) -> String {
    let level = |value: u32| LEVELS[(value as usize * LEVELS.len() / (max as usize + 1)).min(LEVELS.len() - 1)];
    values.chunks(values.len().div_ceil(WIDTH).max(1)).map(|values| mean(values).map_or('·', level)).collect()
}

/// Formats the workloads that hold GPUs.
pub fn holders(holders: &[GpuHolder], out: &Out) -> String {
    let headers =
        ["NAMESPACE", "NAME", "USER", "POOL", "CLUSTER", "#GPUS", "#IDLE", "#ACTIVITY", "#MEMORY", "#IDLE-FOR"];
    let mut table = Table::new(&headers);
    for holder in holders {
        table.row(vec![
            cell(&holder.workload.namespace),
            cell(&holder.workload.name),
            cell(&holder.user),
            cell(&holder.pool),
            cell(&holder.cluster),
            amount(holder.gpus),
            amount(holder.idle_gpus),
            known(holder.activity_percent.map(|value| percent(value.into()))),
            known(holder.memory_used_mib.map(gib)),
            known(holder.idle_ms.map(age::span_ms)),
        ]);
    }
    table.text(out)
}

/// Formats the GPUs of an attempt.
pub fn history(history: &GpuHistory, out: &Out) -> String {
    let Some(first) = history.gpus.first() else {
        return format!("this coordinator has no readings of GPUs for attempt {}\n", history.attempt);
    };
    let most_mib = history.gpus.iter().filter_map(|gpu| gpu.peak_mib()).max().unwrap_or(0);
    let mut table = Table::new(&["NODE", "#GPU", "#MEAN", "ACTIVITY", "#PEAK", "MEMORY"]).wrapping(0);
    for gpu in &history.gpus {
        let activity: Vec<Option<u32>> = gpu.activity_percent.iter().map(|value| value.map(u32::from)).collect();
        table.row(vec![
            cell(&gpu.node),
            cell(gpu.device),
            known(gpu.mean_percent().map(percent)),
            cell(chart(&activity, 100)),
            known(gpu.peak_mib().map(gib)),
            cell(chart(&gpu.memory_used_mib, most_mib)),
        ]);
    }
    let length = age::span_ms(first.activity_percent.len() as u64 * history.step_ms);
    format!("{}\nattempt {}, for {length} from {}\n", table.text(out), history.attempt, history.since.date())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chart_marks_unknown_steps() {
        assert_eq!(chart(&[Some(0), None, Some(50), Some(100)], 100), "▁·▄█");
        assert_eq!(chart(&[Some(100); 120], 100).chars().count(), WIDTH);
    }
}
