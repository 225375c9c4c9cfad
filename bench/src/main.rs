//! Benchmarks: `cargo run --profile dist -p bench -- NAME [--save]`. Each prints a table and, as its
//! last line, a JSON object with the results. Each benchmark has its own file. They share the
//! measured processes (`built`, `federation`), the clients (`clients`, `load`), the distribution of
//! runs over cores (`workers`) and the output (`result`).

mod agent_scale;
mod array;
mod built;
mod clients;
mod code;
mod cores;
mod decide;
mod dispatch;
mod durable;
mod etcd;
mod failover;
mod federation;
mod filler;
mod footprint;
mod full;
mod grace;
mod ingest;
mod jobs;
mod kubernetes_api;
mod kueue;
mod landing;
mod load;
mod nodes;
mod objects;
mod past;
mod plan;
mod quality;
mod query;
mod records;
mod result;
mod scale_up;
mod sign_in;
mod start_latency;
mod topology;
mod usage;
mod waits;
mod workers;

use std::process::ExitCode;
use std::time::Instant;

use clap::{CommandFactory, Parser, ValueEnum};

/// The benchmarks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Name {
    /// Node updates per second and core in the coordinator
    Ingest,
    /// Durable submissions per second with 3 replicas, compared with etcd
    Durable,
    /// Time from killing the leader to the next placement
    Failover,
    /// Memory and CPU of the node role with 8 GPUs
    Footprint,
    /// Bindings per second of running coordinators, compared with kube-scheduler
    Plan,
    /// Latency and reclaim on 5,000 full nodes with 200 pools and a long queue
    Full,
    /// CPU time of single searches and plans, without a coordinator
    Decide,
    /// Allocated GPUs at saturation, by trace and policy
    Quality,
    /// Gangs on 200 simulated nodes through the real scheduler, compared with plain Jobs
    Landing,
    /// Latency, reclaim and cost on 200 full simulated nodes, compared with the real Kueue
    Kueue,
    /// The cost of scheduling gates alone, as in dispatch and start-latency
    Gates,
    /// An agent with 5,000 Kubernetes nodes and 100,000 pods
    AgentScale,
    /// Jobs per second in three API servers, compared with a plain client
    Dispatch,
    /// Time from submission to the container's first output, compared with a plain Job
    StartLatency,
    /// Time that local code adds to the start of a job, after one changed line
    Code,
    /// One replica with 1,000,000 workloads: memory, restart, pages, snapshots
    Records,
    /// Usage, past capacity and the console, with a year of 1,000,000 attempts
    History,
    /// Spans and waits of gangs on two networks, compared with the rule of Kueue
    Topology,
    /// Eight nodes from zero with Karpenter, compared with a plain Job; purchases after kills
    ScaleUp,
    /// Waits of the jobs in the Philly trace, by policy
    Waits,
    /// Work that preempted training loops and a Ray Train job lose
    Grace,
    /// Time that sign-in adds to a request, with 1,000 users and 10,000 bindings
    SignIn,
    /// Creates, lists and watches of Kubernetes clients, compared with kube-apiserver
    Api,
    /// Time of a capacity query on 10,000 nodes that all report
    Query,
    /// Arrays of 100,000 tasks: time to submit, bytes per task, tasks per second
    Array,
}

/// Runs a benchmark, prints a table and, as the last line, a JSON object.
#[derive(Debug, Parser)]
#[command(name = "bench")]
struct Args {
    /// The benchmark
    name: Name,
    /// Write the results to bench/results/NAME.json, with machine, commit, command and date
    #[arg(long)]
    save: bool,
    /// Run a short smoke test, without useful results
    #[arg(long, conflicts_with = "save")]
    quick: bool,
    #[command(flatten)]
    full: full::Options,
}

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let args = match Args::try_parse() {
        Ok(args) => args,
        Err(error) if !error.use_stderr() => error.exit(),
        Err(error) => {
            eprintln!("{}", one_line(&error));
            return ExitCode::from(2);
        }
    };
    let (began, stolen) = (Instant::now(), usage::steal());
    let measured = match args.name {
        Name::Full => full::run(args.quick, &args.full),
        _ if args.full != full::Options::default() => Err(anyhow::anyhow!("only full has --queued and --one-replica")),
        Name::Ingest => ingest::run(args.quick),
        Name::Durable => durable::run(args.quick),
        Name::Failover => failover::run(args.quick),
        Name::Footprint => footprint::run(args.quick),
        Name::Plan => plan::run(args.quick),
        Name::Decide => decide::run(args.quick),
        Name::Quality => quality::run(args.quick, args.save),
        Name::Gates => landing::gates::run(args.quick),
        Name::Landing => landing::run(args.quick),
        Name::Kueue => kueue::run(args.quick),
        Name::AgentScale => agent_scale::run(args.quick),
        Name::Dispatch => dispatch::run(args.quick),
        Name::StartLatency => start_latency::run(args.quick),
        Name::Code => code::run(args.quick),
        Name::Grace => grace::run(args.quick),
        Name::SignIn => sign_in::run(args.quick),
        Name::Api => kubernetes_api::run(args.quick),
        Name::Query => query::run(args.quick),
        Name::Array => array::run(args.quick),
        Name::Records => records::run(args.quick),
        Name::Topology => topology::run(args.quick),
        Name::ScaleUp => scale_up::run(args.quick),
        Name::History => past::run(args.quick),
        Name::Waits => waits::run(args.quick, args.save),
    };
    let steal_percent = 100.0 * usage::steal().saturating_sub(stolen).div_duration_f64(began.elapsed());
    let measured = measured.map(|mut figures| {
        figures.json.insert("steal_percent_of_a_core".into(), result::round(steal_percent).into());
        figures
    });
    let name = args.name.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default();
    match measured.and_then(|figures| result::report(&name, figures, args.save)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{name}: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Formats an error in the arguments as one line, with the valid names.
fn one_line(error: &clap::Error) -> String {
    let text = error.to_string();
    let what = text.lines().next().unwrap_or_default().trim_start_matches("error: ").trim_end_matches(':');
    let names: Vec<String> =
        Name::value_variants().iter().filter_map(|v| Some(v.to_possible_value()?.get_name().to_owned())).collect();
    let usage = Args::command().render_usage().to_string().replace("Usage: ", "");
    format!("{what}; usage: {usage}, NAME one of {}", names.join(", "))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn unknown_benchmark_error_lists_valid_names() {
        let message = one_line(&Args::try_parse_from(["bench", "speed"]).unwrap_err());
        assert!(
            !message.contains('\n') && message.contains("speed") && message.contains("durable, failover"),
            "{message}"
        );
        let message = one_line(&Args::try_parse_from(["bench"]).unwrap_err());
        assert!(!message.contains('\n') && message.contains("durable"), "{message}");
    }
}
