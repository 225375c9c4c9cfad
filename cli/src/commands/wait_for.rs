//! `tidewater wait`: waits for workloads that were submitted earlier.

use protocol::api::{REPLACED_ANNOTATION, WorkloadObject};
use protocol::ids::{WorkloadKey, WorkloadName};

use super::selection::Selection;
use super::{key, wait};
use crate::args::{Format, Global};
use crate::exit::Failure;
use crate::render::Out;
use crate::server::{PATIENCE_TO_CHANGE, connect};

/// Arguments of `tidewater wait`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "The exit code is 0 only if all workloads have succeeded, or with `--for running`, if none has failed. A workload whose dependency has failed stays queued, and counts as failed here."
)]
pub struct Args {
    /// Workloads to wait for
    #[arg(value_name = "NAME", required_unless_present = "Selection", conflicts_with = "Selection")]
    names: Vec<WorkloadName>,
    #[command(flatten)]
    selection: Selection,
    /// The state to wait for: ended or running
    #[arg(long = "for", value_enum, value_name = "STATE", default_value_t = Goal::Ended, hide_possible_values = true)]
    goal: Goal,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Goal {
    Ended,
    Running,
}

/// Runs the command.
pub async fn run(args: Args, global: &Global, out: &Out) -> anyhow::Result<()> {
    let client = connect(global, PATIENCE_TO_CHANGE)?;
    // A run that was replaced still has the labels of its pipeline, but no longer decides its result.
    let counts = |object: &WorkloadObject| {
        object.spec.schedule.is_none() && !object.metadata.annotations.contains_key(REPLACED_ANNOTATION)
    };
    let names = args.selection.names(&args.names, &client, global, out, counts).await?;
    if names.is_empty() {
        return Err(Failure::NotFound("there is nothing to wait for".into()).into());
    }
    let keys =
        Vec::from_iter(names.iter().map(|name| key(name, global)).collect::<std::collections::BTreeSet<WorkloadKey>>());
    for name in &args.names {
        // A watch would wait for a missing workload for ever.
        if client.get(&key(name, global)).await?.spec.schedule.is_some() {
            return Err(
                Failure::input(format!("{name} is a schedule, which never ends: wait for one of its runs")).into()
            );
        }
    }
    match args.goal {
        Goal::Ended => wait::until_ended(&client, &keys, None, None, out).await?,
        Goal::Running => {
            for key in &keys {
                wait::until_running(&client, key, out).await?;
            }
        }
    }
    for (position, key) in keys.iter().enumerate().filter(|_| !out.for_people()) {
        if out.format == Format::Yaml && position > 0 {
            out.print("---\n")?;
        }
        out.object(&client.get(key).await?, String::new)?;
    }
    Ok(())
}
