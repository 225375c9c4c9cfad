//! `tidewater rerun`: submits a copy of an ended workload, or runs the failed tasks of an array again.

use protocol::api::WorkloadObject;
use protocol::api::reasons::Grouped;
use protocol::ids::{WorkloadKey, WorkloadName};
use protocol::workload::IndexSet;
use tidewater_client::{Client, Entry};

use super::submit::name::NameArg;
use super::tasks::parse_indexes;
use super::{key, wait};
use crate::args::{Format, Global};
use crate::exit::Failure;
use crate::render::workload::{is_terminal, phase_of, tasks_of};
use crate::render::{Out, progress};
use crate::server::{PATIENCE_TO_CHANGE, connect};

/// Arguments of `tidewater rerun`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
A workload is submitted again under a new name, with the same specification, labels and code. The old record and its log stay.

In an array, each failed task starts with all its retries, and replaces the record and log of its previous run. Tasks that have \
succeeded never run again, unless --name asks for a copy of the whole array.")]
pub struct Args {
    /// The workload
    #[arg(value_name = "NAME")]
    workload: WorkloadName,
    /// The name of the copy [default: the old one with five letters added]
    #[arg(long, value_name = "NAME", conflicts_with = "index")]
    name: Option<NameArg>,
    /// Rerun the failed and cancelled tasks among these, such as 7 or 1,3,10-19 [default: all failed tasks, and those that
    /// --max-failed kept from starting]
    #[arg(long, value_name = "INDEXES", value_parser = parse_indexes)]
    index: Option<IndexSet>,
    /// Wait until it has ended; the exit code is 0 only if it succeeded
    #[arg(long, short)]
    wait: bool,
    /// Print its log until it has ended; the exit code is as with --wait
    #[arg(long)]
    follow: bool,
}

/// Runs the command.
pub async fn run(args: Args, global: &Global, out: &Out) -> anyhow::Result<()> {
    let client = connect(global, PATIENCE_TO_CHANGE)?;
    let mut key = key(&args.workload, global);
    let old = progress::with_spinner("waiting for the server", client.get(&key)).await?;
    let has_tasks = old.spec.array.is_some() || tasks_of(&old).is_some();
    let mut since = None;
    if args.index.is_some() || (has_tasks && args.name.is_none()) {
        rerun_tasks(&client, &key, args.index, out).await?;
    } else {
        let mut copy = copy(old, args.name)?;
        copy.assign_uid();
        since = wait::version_before(&client, std::slice::from_ref(&copy)).await?;
        let submitted = progress::with_spinner("waiting for the server", client.submit(&copy)).await?;
        key = submitted.key();
        submitted.warnings.iter().for_each(|warning| out.warn(&format!("{}: {warning}", key.name)));
        out.object(&submitted.workload, || format!("workload/{} created\n", key.name))?;
    }
    if args.wait || args.follow {
        wait::until_ended(&client, &[key], since.as_deref(), args.follow, out).await?;
    }
    Ok(())
}

async fn rerun_tasks(client: &Client, key: &WorkloadKey, indexes: Option<IndexSet>, out: &Out) -> anyhow::Result<()> {
    let result = progress::with_spinner("waiting for the server", client.rerun(key, indexes)).await?;
    if out.format == Format::Name {
        return out.print(&format!("{}\n", key.name));
    }
    let noun = if result.tasks == 1 { "task" } else { "tasks" };
    out.object(&result, || format!("workload/{} reruns {} {noun}\n", key.name, Grouped(result.tasks.into())))
}

fn copy(old: WorkloadObject, name: Option<NameArg>) -> Result<Entry, Failure> {
    if !is_terminal(&old) {
        let (name, phase) = (&old.metadata.name, phase_of(&old));
        return Err(Failure::Workload(format!(
            "{name} has not ended ({phase}): cancel it, or wait for it, and try again"
        )));
    }
    let mut entry = Entry::rerun_of(old);
    if let Some(name) = name {
        name.apply(&mut entry);
    }
    Ok(entry)
}
