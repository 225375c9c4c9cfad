//! The method `waits`, which measures how long jobs wait with each policy.

use replay::fleet::NodeRow;
use replay::generate::shifted;
use replay::method::waits::{RESERVED_PERCENT, Summary, Terms, Trace};
use replay::policy::Name;
use replay::report::{LabeledOutcome, label};
use replay::trace::Job;

use super::{Args, bar, input_error, write};
use crate::args::{Format, Global};
use crate::render::Out;
use crate::render::table::{Table, cell};

pub(super) fn run(
    args: &Args,
    global: &Global,
    out: &Out,
    policies: &[Name],
    nodes: Vec<NodeRow>,
    jobs: Vec<Job>,
) -> anyhow::Result<()> {
    let reserved = args.reserved.unwrap_or(RESERVED_PERCENT);
    let jobs = if args.shifted { shifted(jobs, args.seed) } else { jobs };
    let trace = Trace::new(nodes, jobs).map_err(input_error)?.reserving(reserved);
    let mut results: Vec<LabeledOutcome> = vec![];
    for policy in policies.iter().copied() {
        let terms = terms(args, policy);
        let name = label(policy, terms);
        let bar = bar(&name, trace.jobs.len() as u64, " jobs ended");
        let outcome = trace.run(policy, terms, args.seed, |ended| bar.set_position(ended));
        bar.finish_and_clear();
        results.push((name, outcome.map_err(input_error)?));
    }
    if let Some(directory) = &args.report {
        write(directory, replay::report::waits(&trace, &results), out)?;
    }
    if matches!(global.output, Format::Json) {
        return results.iter().zip(policies).try_for_each(|((_, outcome), policy)| {
            let mut figures = replay::report::figures(*policy, terms(args, *policy), &Summary::of(&trace, outcome));
            figures["reserved_percent"] = reserved.into();
            if args.shifted {
                figures["shifted_by_seed"] = args.seed.into();
            }
            out.print(&format!("{figures}\n"))
        });
    }
    out.print(&(table(&trace, &results).text(out) + &results.iter().filter_map(losses).collect::<String>()))
}

/// Returns a line with the work that a policy has lost for each reason, if it has lost any.
fn losses((name, outcome): &LabeledOutcome) -> Option<String> {
    let parts = Vec::from_iter(outcome.lost_by_reason.iter().map(|(reason, hours)| format!("{reason} {hours:.1}")));
    (!parts.is_empty()).then(|| format!("GPU-hours that {name} lost, by reason: {}\n", parts.join(", ")))
}

/// Returns the settings for a policy. Baselines have none.
fn terms(args: &Args, policy: Name) -> Terms {
    match policy {
        Name::Tidewater => Terms { declared: args.declared, order: args.pool_order.into() },
        _ => Terms::default(),
    }
}

fn table(trace: &Trace, results: &[LabeledOutcome]) -> Table {
    let mut table = Table::new(&[
        "POLICY",
        "#MEAN WAIT",
        "#MEDIAN",
        "#99%",
        "#SLOWDOWN",
        "#COMPLETION",
        "#USED",
        "#PREEMPTED",
        "#LOST GPU-H",
        "LEAST POOL",
    ]);
    for (name, outcome) in results {
        let s = Summary::of(trace, outcome);
        let hours = |seconds: f64| cell(format!("{:.2}h", seconds / 3600.0));
        table.row(vec![
            cell(name),
            hours(s.mean_wait_s),
            hours(s.median_wait_s),
            hours(s.p99_wait_s),
            cell(format!("{:.2}", s.mean_slowdown)),
            hours(s.mean_completion_s),
            cell(format!("{:.1}%", s.used_percent)),
            cell(s.preemptions),
            cell(format!("{:.0}", s.lost_gpu_hours)),
            cell(s.least_pool.map_or("-".into(), |(pool, part)| format!("{pool} {part:.3}"))),
        ]);
    }
    table
}
