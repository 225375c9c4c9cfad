//! Starts the drain of a cluster or node, and shows its progress until that is empty. The drain is carried out by the
//! coordinators and continues if the command is interrupted.

use std::fmt::Display;
use std::time::Duration;

use protocol::api::{DrainRequest, DrainStatus, Edit};
use serde::Serialize;
use tidewater_client::{Client, ClientError};

use crate::args::Global;
use crate::commands::whatif;
use crate::exit::Failure;
use crate::render::{Out, progress};
use crate::server::{PATIENCE_TO_CHANGE, PATIENCE_TO_READ, connect};

/// How often to request the progress.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The options of a drain.
#[derive(Debug, clap::Args)]
pub struct Options {
    /// Your name and the reason, recorded in the timeline of the affected workloads
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    /// End non-preemptible workloads too
    #[arg(long)]
    force: bool,
    /// The maximum number of attempts that end at the same time [default: no limit]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    max_at_once: Option<u32>,
    /// Do not wait until it is empty
    #[arg(long)]
    no_wait: bool,
    /// Only show which workloads would end, and where they would go
    #[arg(long, conflicts_with = "no_wait")]
    dry_run: bool,
}

/// The name of something that can be drained.
pub(super) trait Target: Display {
    /// Its kind, in messages.
    const KIND: &str;
    /// The command whose subcommands change it.
    const COMMAND: &str;
    /// Its object in the API.
    type Object: Serialize;

    async fn start(&self, client: &Client, request: &DrainRequest) -> Result<impl Serialize, ClientError>;

    async fn read(&self, client: &Client) -> Result<Self::Object, ClientError>;

    fn progress(object: &Self::Object) -> Progress<'_>;

    /// Returns its drain as an imaginary change.
    fn edit(&self, request: &DrainRequest) -> Edit;

    /// Returns the names of the non-preemptible workloads there.
    async fn non_preemptible(&self, client: &Client) -> Result<Vec<String>, ClientError>;
}

/// The state of a drain.
pub(super) struct Progress<'a> {
    /// The number of live attempts.
    pub left: u64,
    /// `None` if the drain was cancelled.
    pub drain: Option<&'a DrainStatus>,
    pub is_unreachable: bool,
}

/// Runs the command.
pub(super) async fn run<T: Target>(name: T, args: Options, global: &Global, out: &Out) -> anyhow::Result<()> {
    let kind = T::KIND;
    let command = T::COMMAND;
    let request = DrainRequest { reason: args.reason, force: args.force, max_at_once: args.max_at_once };
    if args.dry_run {
        let client = connect(global, PATIENCE_TO_READ)?;
        return dry_run(&client, &name, &request, out).await;
    }
    let client = connect(global, PATIENCE_TO_CHANGE)?;
    let response = progress::with_spinner("waiting for the server", name.start(&client, &request)).await?;
    if args.no_wait {
        return out.object(&response, || format!("{kind}/{name} is being drained\n"));
    }
    let drained = tokio::select! {
        done = until_empty(&client, &name, out) => done?,
        _ = tokio::signal::ctrl_c() => {
            let text = format!("stopped waiting; the drain of {name} continues (`tidewater {command} cordon {name}` ends it)");
            return Err(Failure::Interrupted(text).into());
        }
    };
    let said = || format!("{kind}/{name} drained\n");
    match drained {
        Some(object) => out.object(&object, said),
        None => out.object(&response, said),
    }
}

/// Prints the simulated effect of the drain, and the workloads that a drain without `--force` would
/// wait for.
async fn dry_run(client: &Client, name: &impl Target, request: &DrainRequest, out: &Out) -> anyhow::Result<()> {
    let edits = [name.edit(request)];
    let changes = progress::with_spinner("simulating the schedule", client.whatif(&edits)).await?;
    out.object(&changes, || whatif::text(&changes, out))?;
    if request.force {
        return Ok(());
    }
    for workload in progress::with_spinner("waiting for the server", name.non_preemptible(client)).await? {
        out.note(&format!("{workload} is not preemptible: the drain would wait for it; --force ends it"));
    }
    Ok(())
}

/// Waits until the target has no attempts, with a progress bar on terminals and a line for each
/// change otherwise. Returns its object, or `None` if it was removed meanwhile.
async fn until_empty<T: Target>(client: &Client, name: &T, out: &Out) -> anyhow::Result<Option<T::Object>> {
    let mut bar: Option<indicatif::ProgressBar> = None;
    let mut reported = String::new();
    let mut initial = 0;
    let empty = loop {
        let object = match name.read(client).await {
            Ok(object) => object,
            // Only empty clusters and nodes disappear.
            Err(ClientError::Refused { status, .. }) if status.code == 404 => break None,
            Err(e) => return Err(e.into()),
        };
        let state = T::progress(&object);
        let left = state.left;
        let Some(drain) = state.drain else {
            let text = format!("the drain of {name} was cancelled; {left} attempts are left");
            return Err(Failure::Workload(text).into());
        };
        if left == 0 {
            break Some(object);
        }
        initial = initial.max(left);
        let shown = bar.get_or_insert_with(|| progress::bar(initial));
        shown.set_length(initial);
        shown.set_position(initial - left);
        let line = line(&state, drain);
        shown.set_message(line.clone());
        if shown.is_hidden() && line != reported {
            out.note(&format!("{name}: {line}"));
        }
        reported = line;
        tokio::time::sleep(POLL_INTERVAL).await;
    };
    if let Some(bar) = bar {
        bar.finish_and_clear();
    }
    Ok(empty)
}

/// Describes the progress, and what the drain waits for.
fn line(state: &Progress<'_>, drain: &DrainStatus) -> String {
    let attempts = |n: u64| if n == 1 { "1 attempt".to_owned() } else { format!("{n} attempts") };
    let mut parts = vec![format!("{} left", attempts(state.left))];
    if drain.ending > 0 {
        parts.push(format!("{} ending", drain.ending));
    }
    if drain.to_end > 0 {
        parts.push(format!("{} to end", drain.to_end));
    }
    if drain.waits_for_count > 0 {
        let names = list_names(&drain.waits_for, drain.waits_for_count);
        parts.push(format!("waiting for {names}, which is not preemptible (--force ends it)"));
    }
    if drain.unseen_count > 0 {
        let names = list_names(&drain.unseen, drain.unseen_count);
        parts.push(format!("it is unknown whether {names} still runs (`tidewater why` explains)"));
    }
    if state.is_unreachable {
        parts.push("the cluster is unreachable: nothing can be ended until it reconnects".into());
    }
    parts.join("; ")
}

fn list_names(names: &[String], count: u64) -> String {
    let mut all = names.join(", ");
    let more = count.saturating_sub(names.len() as u64);
    if more > 0 {
        all.push_str(&format!(" and {more} more"));
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_list_counts_omitted_entries() {
        let names: Vec<String> = ["default/a", "default/b"].map(String::from).to_vec();
        assert_eq!(list_names(&names, 2), "default/a, default/b");
        assert_eq!(list_names(&names, 5), "default/a, default/b and 3 more");
    }
}
