//! `tidewater pool`: applies and deletes pools and ownership rules. `tidewater pools` lists pools.

use std::sync::atomic::{AtomicBool, Ordering};

use protocol::ids::{Namespace, PoolName};
use protocol::pool::objects::{OwnershipObject, PoolObject};
use tidewater_client::Client;

use super::config::{Files, apply, apply_all, delete_all};
use super::each;
use crate::args::Global;
use crate::manifest::config::{PoolConfig, out_of_order, parents_first, read_pools};
use crate::render::{Out, pools, progress};
use crate::server::{PATIENCE_TO_CHANGE, PATIENCE_TO_READ, connect};

/// Arguments of `tidewater pool`.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(subcommand)]
    action: PoolAction,
}

#[derive(Debug, clap::Subcommand)]
enum PoolAction {
    /// Create or update pools and ownership rules from manifests
    Apply(Apply),
    /// Delete pools; they must have no unfinished workloads, no child pools and no ownership rules
    Delete {
        /// Pools to delete
        #[arg(required = true, value_name = "NAME")]
        names: Vec<PoolName>,
    },
    /// Forget the past use of pools, of the pools below them, and of their users
    ResetBalance {
        /// Pools whose balances to reset
        #[arg(required = true, value_name = "NAME")]
        names: Vec<PoolName>,
    },
    /// List ownership rules, which choose the pool of workloads that name none
    Rules,
    /// Delete ownership rules
    DeleteRule {
        /// Owners whose rules to delete
        #[arg(required = true, value_name = "OWNER")]
        owners: Vec<Namespace>,
    },
}

/// Arguments of `tidewater pool apply`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
A pool:
  apiVersion: tidewater.dev/v1
  kind: ResourcePool
  metadata: {name: research}
  spec:
    parent: ml              # leave out for a top-level pool
    resources:
      gpu/H100: {reservation: 16, limit: 32, share: 2, type: ELASTIC}

An ownership rule, whose owner is a namespace:
  apiVersion: tidewater.dev/v1
  kind: OwnershipRule
  metadata: {name: team-a}
  spec: {pool: research}

Separate several objects in one file with ---.")]
struct Apply {
    #[command(flatten)]
    files: Files,
}

/// Runs the command.
pub async fn run(args: Args, global: &Global, out: &Out) -> anyhow::Result<()> {
    match args.action {
        PoolAction::Apply(Apply { files }) => {
            let mut objects = read_pools(&files.file)?;
            let client = connect(global, PATIENCE_TO_CHANGE)?;
            sort_by_dependencies(&client, &mut objects).await?;
            apply_and_warn(&client, &objects, out).await
        }
        PoolAction::Delete { names } => delete_all::<PoolObject>(&names, "pool", global, out).await,
        PoolAction::DeleteRule { owners } => delete_all::<OwnershipObject>(&owners, "ownershiprule", global, out).await,
        PoolAction::ResetBalance { names } => {
            let client = connect(global, PATIENCE_TO_CHANGE)?;
            let reset = async |name: &PoolName| client.reset_balance(name).await.map(Some);
            each("pool", &names, out, reset, |_| "reset").await
        }
        PoolAction::Rules => {
            let client = connect(global, PATIENCE_TO_READ)?;
            let list = progress::with_spinner("waiting for the server", client.config::<OwnershipObject>()).await?;
            out.object(&list, || pools::rules(&list.items, out))
        }
    }
}

async fn apply_and_warn(client: &Client, objects: &[PoolConfig], out: &Out) -> anyhow::Result<()> {
    let was_warned = AtomicBool::new(false);
    let apply = async |object: &PoolConfig| match object {
        PoolConfig::Pool(pool) => {
            let result = client.apply(&**pool).await.map(|stored| {
                was_warned.fetch_or(stored.status.is_some_and(|status| !status.warnings.is_empty()), Ordering::Relaxed);
            });
            (format!("pool/{}", pool.metadata.name), result)
        }
        PoolConfig::Rule(rule) => apply(client, "ownershiprule", &**rule).await,
    };
    apply_all(objects, out, apply).await?;
    // Only the final state counts: a file may raise one reservation before it lowers another.
    if was_warned.into_inner() {
        match progress::with_spinner("waiting for the server", client.config::<PoolObject>()).await {
            Ok(list) => pools::warn(&list.items, out),
            Err(error) => out.warn(&format!("reservations may exceed the fleet, but the pools can't be read: {error}")),
        }
    }
    Ok(())
}

/// Sorts pools and rules so that they can be created one after the other, unless they are already
/// in such an order.
pub async fn sort_by_dependencies(client: &Client, objects: &mut Vec<PoolConfig>) -> anyhow::Result<()> {
    if out_of_order(objects) {
        let existing = progress::with_spinner("waiting for the server", client.config::<PoolObject>()).await?;
        parents_first(objects, &existing.items.iter().map(|pool| pool.metadata.name.to_string()).collect());
    }
    Ok(())
}
