//! `tidewater logs`: prints or follows the log of a workload.

use std::cell::{Cell, RefCell};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use protocol::ids::{WorkloadKey, WorkloadName};
use protocol::resources::Span;
use protocol::workload::IndexSet;
use tidewater_client::{Client, ClientError, LogWindow};

use super::follow::{FirstAttempt, LogOptions, Sequel, TaskLogs};
use super::key;
use super::tasks::parse_indexes;
use crate::args::Global;
use crate::exit::Failure;
use crate::render::log_text::LogFilter;
use crate::render::schedule::status_of;
use crate::render::workload::tasks_of;
use crate::render::{Out, progress};
use crate::server::{PATIENCE_TO_CHANGE, PATIENCE_TO_READ, connect};

/// Arguments of `tidewater logs`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
With --follow and without --attempt, later attempts are followed too. The lines of several tasks begin with their index. \
A schedule shows the log of its latest run.")]
pub struct Args {
    /// The workload
    name: WorkloadName,
    /// Print new output until the workload has ended
    #[arg(long, short)]
    follow: bool,
    /// Show only this worker, from 0: the rank in a batch gang, a Ray worker or a Spark executor
    /// [default: the main process]
    #[arg(long, value_name = "N")]
    worker: Option<u32>,
    /// Show this attempt, from 1 [default: the last one]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    attempt: Option<u32>,
    /// Show only these tasks of an array, or indexes of a Job, such as 7 or 1,3,10-19
    #[arg(long, value_name = "INDEXES", value_parser = parse_indexes)]
    index: Option<IndexSet>,
    /// Show only the last N lines of each member
    #[arg(long, value_name = "N")]
    tail: Option<u64>,
    /// Show only the lines of this last period, such as 10m
    #[arg(long, value_name = "TIME")]
    since: Option<Span>,
    /// Begin each line with its time
    #[arg(long)]
    timestamps: bool,
    /// Show the Kubernetes events of its pods instead
    #[arg(long, conflicts_with_all = ["follow", "worker", "index", "tail", "since"])]
    events: bool,
}

/// Runs the command.
pub async fn run(args: Args, global: &Global, out: &Out) -> anyhow::Result<()> {
    let client = connect(global, if args.follow { PATIENCE_TO_CHANGE } else { PATIENCE_TO_READ })?;
    print(&client, &key(&args.name, global), args, out).await.map_err(in_options)
}

async fn print(client: &Client, key: &WorkloadKey, args: Args, out: &Out) -> anyhow::Result<()> {
    if args.events {
        let mut events = progress::with_spinner("waiting for the server", client.pod_events(key, args.attempt)).await?;
        let mut filter = LogFilter::for_stdout();
        while let Some(chunk) = events.next().await? {
            out.bytes(&filter.pass(&chunk))?;
        }
        return Ok(());
    }
    let from = args.attempt.map_or(FirstAttempt::Last, FirstAttempt::Only);
    let ago = |span: Span| {
        SystemTime::now().checked_sub(Duration::from_millis(span.0)).map_or(UNIX_EPOCH, |at| at.max(UNIX_EPOCH))
    };
    let window = LogWindow { tail: args.tail, since: args.since.map(ago), timestamps: args.timestamps };
    let options = LogOptions { from, worker: args.worker, follow: args.follow, window };
    let mut filter = LogFilter::for_stdout();
    let write = RefCell::new(|bytes: &[u8]| out.bytes(&filter.pass(bytes)));
    let mut tasks = TaskLogs { client, parent: key, options, out, write, ended: &Cell::new(0) };
    if let Some(indexes) = args.index {
        return tasks.of(indexes).await;
    }
    // A followed log tells by itself when tasks take over.
    let mut has_tasks = false;
    if !args.follow {
        let workload = progress::with_spinner("waiting for the server", client.get(key)).await?;
        if workload.spec.schedule.is_some() {
            return print_latest_run(client, key, args, out).await;
        }
        if workload.spec.array.is_some() {
            return tasks.all().await;
        }
        has_tasks = tasks_of(&workload).is_some();
    }
    match options.read(client, key, tasks.write.get_mut()).await? {
        Sequel::Runs => return print_latest_run(client, key, args, out).await,
        sequel => has_tasks |= sequel == Sequel::Tasks,
    }
    // These options select within the attempts of a Job, not within its tasks.
    let is_whole = args.worker.is_none() && args.attempt.is_none();
    if has_tasks && (is_whole || client.get(key).await?.spec.array.is_some()) {
        tasks.all().await?;
    }
    Ok(())
}

async fn print_latest_run(client: &Client, schedule: &WorkloadKey, args: Args, out: &Out) -> anyhow::Result<()> {
    let workload = client.get(schedule).await?;
    let Some(run) = status_of(&workload).and_then(|status| status.runs.last()) else {
        let name = &schedule.name;
        return Err(
            Failure::Workload(format!("{name} is a schedule without any run: see `tidewater why {name}`")).into()
        );
    };
    Box::pin(print(client, &schedule.sibling(&run.name), args, out)).await
}

/// Replaces parameters of the API in a message by the options of this command.
fn in_options(mut error: anyhow::Error) -> anyhow::Error {
    if let Some(ClientError::Refused { status, .. }) = error.downcast_mut() {
        status.message = status.message.replace("follow=true", "--follow");
    }
    error
}
