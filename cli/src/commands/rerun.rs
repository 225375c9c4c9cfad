//! `tidewater rerun`: runs an ended workload again, as a copy or in its place, or the failed tasks of an array.

use protocol::api::reasons::Grouped;
use protocol::api::{TaskState, WorkloadObject};
use protocol::code::DIGEST_PREFIX;
use protocol::ids::{WorkloadKey, WorkloadName};
use protocol::workload::IndexSet;
use protocol::workload::SpecChanges;
use tidewater_client::RerunTasks;
use tidewater_client::{Client, Entry, TaskQuery};

use super::changes::{Inputs, Members};
use super::submit::code;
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
A workload is submitted again under a new name, with the same specification, labels and code, except for what the flags change. With \
--replace, the rerun takes the name of the failed workload, so the workloads that depend on it can start. The old record and its log \
stay, as NAME-run1.

In an array, each failed task runs again in place, with all its retries. The flags change only these tasks. Tasks that have succeeded \
never run again, unless --name asks for a copy of the whole array.

Examples:
  tidewater rerun prep --replace --code . --follow
  tidewater rerun sweep --index 7 --env LR=0.001 --memory 64Gi")]
pub struct Args {
    /// The workload
    #[arg(value_name = "NAME")]
    workload: WorkloadName,
    /// The name of the copy [default: the old one with five letters added]
    #[arg(long, value_name = "NAME", conflicts_with = "index")]
    name: Option<NameArg>,
    /// Take the name of the failed or cancelled workload, and with it the workloads that depend on it
    #[arg(long, conflicts_with = "name")]
    replace: bool,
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
    #[command(flatten, next_help_heading = "Changes")]
    inputs: Inputs,
    #[command(flatten)]
    members: Members,
    /// Another program with its arguments
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<String>,
}

impl Args {
    /// Returns the changes that the flags ask for, and uploads their code.
    async fn changes(&self, client: &Client, key: &WorkloadKey, out: &Out) -> anyhow::Result<SpecChanges> {
        let mut changes = self.inputs.changes()?.after(self.members.changes());
        changes.command = Some(self.command.clone()).filter(|words| !words.is_empty());
        if let Some(path) = changes.code.take_if(|code| !code.starts_with(DIGEST_PREFIX)) {
            let packed = code::pack(path, out).await?;
            code::send(Some(client), &key.namespace, &packed, out).await?;
            changes.code = Some(packed.digest());
            changes.commit = packed.commit().map(str::to_owned);
        }
        Ok(changes)
    }
}

/// Runs the command.
pub async fn run(mut args: Args, global: &Global, out: &Out) -> anyhow::Result<()> {
    let client = connect(global, PATIENCE_TO_CHANGE)?;
    let mut key = key(&args.workload, global);
    let old = progress::with_spinner("waiting for the server", client.get(&key)).await?;
    let changes = args.changes(&client, &key, out).await?;
    args.replace |= args.name.take_if(|name| *name == NameArg::Exact(key.name.clone())).is_some();
    let has_tasks = old.spec.array.is_some() || (tasks_of(&old).is_some() && !args.replace);
    let mut since = None;
    let mut logs = args.follow.then(wait::Logs::default);
    if args.index.is_some() || (has_tasks && args.name.is_none()) {
        if let Some(logs) = &mut logs {
            logs.indexes = Some(unsuccessful_tasks(&client, &key, args.index.as_ref()).await?);
        }
        rerun_tasks(&client, &key, args.index, changes, out).await?;
    } else {
        let may_block_others = phase_of(&old) != "Succeeded" && !args.replace && args.name.is_none();
        let copy = copy(old, args.name, &changes)?;
        since = wait::version_before(&client, std::slice::from_ref(&copy)).await?;
        let submission =
            async { if args.replace { client.replace(&key, changes).await } else { client.submit(&copy).await } };
        let submitted = progress::with_spinner("waiting for the server", Box::pin(submission)).await?;
        key = submitted.key();
        submitted.warnings.iter().for_each(|warning| out.warn(&format!("{}: {warning}", key.name)));
        let outcome = if args.replace { "runs again" } else { "created" };
        out.object(&submitted.workload, || format!("workload/{} {outcome}\n", key.name))?;
        if submitted.workload.spec.array.is_some() {
            out.note("The copy is of the array as it was submitted, without changes from reruns of its tasks.");
        }
        if may_block_others {
            out.note(&format!("This copy starts nothing that depends on {}: --replace does.", args.workload));
        }
    }
    if args.wait || args.follow {
        wait::until_ended(&client, &[key], since.as_deref(), logs, out).await?;
    }
    Ok(())
}

/// Returns the tasks among these that have yet to succeed. The old logs of the others would look like new runs.
async fn unsuccessful_tasks(client: &Client, key: &WorkloadKey, among: Option<&IndexSet>) -> anyhow::Result<IndexSet> {
    let mut pages = client.tasks(key, &TaskQuery { state: None, indexes: among.cloned() });
    let mut ranges = vec![];
    while let Some(page) = pages.next().await? {
        let tasks = page.items.iter().filter(|task| task.state != TaskState::Succeeded);
        ranges.extend(tasks.map(|task| task.index..=task.index));
    }
    Ok(IndexSet::from_ranges(ranges))
}

async fn rerun_tasks(
    client: &Client,
    key: &WorkloadKey,
    indexes: Option<IndexSet>,
    changes: SpecChanges,
    out: &Out,
) -> anyhow::Result<()> {
    let rerun = client.rerun_with(key, indexes, changes);
    let RerunTasks { result, warnings } = progress::with_spinner("waiting for the server", rerun).await?;
    warnings.iter().for_each(|warning| out.warn(&format!("{}: {warning}", key.name)));
    if out.format == Format::Name {
        return out.print(&format!("{}\n", key.name));
    }
    let noun = if result.tasks == 1 { "task" } else { "tasks" };
    out.object(&result, || format!("workload/{} reruns {} {noun}\n", key.name, Grouped(result.tasks.into())))
}

fn copy(old: WorkloadObject, name: Option<NameArg>, changes: &SpecChanges) -> Result<Entry, Failure> {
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
    changes.apply_to_copy(&mut entry.workload.spec).map_err(|error| Failure::input(error.to_string()))?;
    entry.workload.metadata.note_commit(changes);
    entry.assign_uid();
    Ok(entry)
}
