//! `tidewater capacity`: shows free capacity, now or in the past, and whether a gang would start now.

use protocol::api::history::Dimension;
use protocol::ids::{ClusterName, Region};
use protocol::sku::Sku;
use tidewater_client::{CapacityQuery, HistoryQuery};

use super::usage::{ask, copy};
use crate::args::{Format, Global};
use crate::exit::Failure;
use crate::render::{Out, capacity, progress, usage};
use crate::server::{PATIENCE_TO_READ, connect};

/// Arguments of `tidewater capacity`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  tidewater capacity --sku H100\n  tidewater capacity --gang 4 --gpus-per-node 8 --region eu-west\n  tidewater capacity --at 2026-12-22T14:00\n  tidewater capacity --since 7d --sku H100 -o csv"
)]
pub struct Args {
    /// Show only this GPU model; all common names are accepted
    #[arg(long, value_name = "MODEL", value_parser = crate::models::parse)]
    sku: Option<Sku>,
    /// Show only clusters in this region
    #[arg(long)]
    region: Option<Region>,
    /// Show how many gangs of N nodes would start now
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    gang: Option<u32>,
    /// GPUs on each node of the gang [default: as many as the largest node has]
    #[arg(long, value_name = "G", requires = "gang")]
    gpus_per_node: Option<u32>,
    /// Count only gangs that lie within one domain of this level, such as nvlink or leaf
    #[arg(long, value_name = "LEVEL", requires = "gang")]
    within: Option<String>,
    /// Show a past moment: how long ago, such as 2h, or a time in UTC, such as 2026-12-22T14:00
    #[arg(long, value_name = "TIME", group = "past", conflicts_with = "gang")]
    at: Option<String>,
    /// Show the time from then on, step by step
    #[arg(long, value_name = "TIME", group = "past", conflicts_with = "gang")]
    since: Option<String>,
    /// The end of that time [default: now]
    #[arg(long, value_name = "TIME", requires = "since")]
    until: Option<String>,
    /// Group the past by cluster, model or both [default: both with --at, model with --since]
    #[arg(long, value_name = "LIST", value_delimiter = ',', requires = "past")]
    by: Vec<Dimension>,
    /// Show only the past of this cluster
    #[arg(long, value_name = "NAME", requires = "past")]
    cluster: Option<ClusterName>,
}

impl Args {
    /// Returns true if they ask about the past.
    pub fn is_past(&self) -> bool {
        self.at.is_some() || self.since.is_some()
    }
}

async fn show_past(args: Args, global: &Global, out: &Out) -> anyhow::Result<()> {
    let client = connect(global, PATIENCE_TO_READ)?;
    let mut only = Vec::from_iter(args.sku.map(|model| (Dimension::Model, model.to_string())));
    only.extend(args.cluster.map(|cluster| (Dimension::Cluster, cluster.to_string())));
    let region = args.region.map(|region| region.to_string());
    let query = HistoryQuery { since: args.since, until: args.until, at: args.at, by: args.by, only, region };
    if out.format == Format::Csv {
        return copy(ask(client.capacity_history_csv(&query)).await?, out).await;
    }
    let history = ask(client.capacity_history(&query)).await?;
    out.object(&history, || usage::capacity(&history, out))?;
    history.gaps.iter().for_each(|gap| out.warn(&format!("capacity is {gap}")));
    Ok(())
}

/// Runs the command.
pub async fn run(args: Args, global: &Global, out: &Out) -> anyhow::Result<()> {
    if args.is_past() {
        return show_past(args, global, out).await;
    }
    if let Some(model) = args.sku.as_ref().filter(|model| !model.is_listed()) {
        model.in_fleet(&crate::models::of_fleet(global).await).map_err(|e| Failure::input(format!("--sku: {e}")))?;
    }
    let client = connect(global, PATIENCE_TO_READ)?;
    let query =
        CapacityQuery { sku: args.sku, region: args.region, gang: args.gang, gpus_per_node: args.gpus_per_node };
    let asking = client.capacity_within(&query, args.within.as_deref());
    let response = progress::with_spinner("waiting for the server", asking).await?;
    if response.gang.as_ref().is_some_and(|gang| gang.within != args.within) {
        return Err(Failure::input("--within: this server knows no topology: upgrade it to 0.3.0").into());
    }
    out.object(&response, || capacity::text(&response, out))
}
