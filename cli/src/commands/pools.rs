//! `tidewater pools`: shows the tree of pools with entitlement, usage and demand.

use protocol::pool::Resource;
use protocol::pool::objects::PoolObject;

use crate::args::Global;
use crate::render::{Out, pools, progress};
use crate::server::{PATIENCE_TO_READ, connect};

/// Arguments of `tidewater pools`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Each bar stands for the whole fleet: # is used, o is allocated but idle, - is entitlement that is not in use, ! is usage beyond the \
entitlement. BALANCE is the amount times hours by which a pool has fallen behind its entitlement; it is negative for a pool that is ahead.

Examples:
  tidewater pools                       GPUs of every pool
  tidewater pools --resource gpu/H100
  tidewater pools -o wide               every resource")]
pub struct Args {
    /// The resource: cpu, memory, disk, gpu or gpu/MODEL [default: gpu if there are any]
    #[arg(long, value_name = "RESOURCE")]
    resource: Option<Resource>,
}

/// Runs the command.
pub async fn run(args: Args, global: &Global, out: &Out) -> anyhow::Result<()> {
    let client = connect(global, PATIENCE_TO_READ)?;
    let list = progress::with_spinner("waiting for the server", client.config::<PoolObject>()).await?;
    out.object(&list, || pools::tree(&list.items, args.resource.as_ref(), out))?;
    pools::warn(&list.items, out);
    Ok(())
}
