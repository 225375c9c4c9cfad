//! `tidewater delete`: ends workloads and deletes their records.

use std::cell::RefCell;
use std::time::Duration;

use protocol::ids::{WorkloadKey, WorkloadName};
use serde_json::Value;
use tidewater_client::{Client, ClientError};

use super::follow::unless_expired;
use super::selection::Selection;
use super::{each, key};
use crate::args::Global;
use crate::render::{Out, progress};
use crate::server::{PATIENCE_TO_CHANGE, connect};

/// The time between two looks at a workload that is being deleted.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Arguments of `tidewater delete`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
A running workload is terminated first; its record is removed once nothing of it is left.")]
pub struct Args {
    /// Workloads to delete
    #[arg(value_name = "NAME", required_unless_present = "Selection", conflicts_with = "Selection")]
    names: Vec<WorkloadName>,
    #[command(flatten)]
    selection: Selection,
    /// Wait until they are gone, so that their names and resources are free
    #[arg(long, short)]
    wait: bool,
}

/// Runs the command.
pub async fn run(args: Args, global: &Global, out: &Out) -> anyhow::Result<()> {
    let client = connect(global, PATIENCE_TO_CHANGE)?;
    let names = args.selection.names(&args.names, &client, global, out, |_| true).await?;
    let ending = RefCell::new(vec![]);
    let delete = async |name: &WorkloadName| {
        let key = key(name, global);
        let response = match client.delete(&key).await {
            // A task goes with its array.
            Err(ClientError::Refused { status, .. }) if status.code == 404 && args.selection.is_given() => {
                return Ok(None);
            }
            response => response?,
        };
        ending.borrow_mut().push((key, response.as_ref().map(|object| object.json()["metadata"]["uid"].clone())));
        Ok(response)
    };
    let deleted = each("workload", &names, out, delete, |_| "deleted").await;
    for (key, uid) in ending.take().into_iter().filter(|_| args.wait) {
        progress::with_spinner("waiting for the end", until_gone(&client, &key, uid.unwrap_or_default())).await?;
    }
    deleted
}

/// Waits until a workload is gone, even if another one has taken its name since.
async fn until_gone(client: &Client, key: &WorkloadKey, uid: Value) -> anyhow::Result<()> {
    while let Some(object) = unless_expired(client, key).await?
        && serde_json::to_value(object.metadata.uid)? == uid
    {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}
