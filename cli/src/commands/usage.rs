//! `tidewater usage`: shows what was used and what it cost.

use protocol::api::history::Dimension;
use protocol::ids::ClusterName;
use protocol::pool::PoolPath;
use protocol::sku::Sku;
use tidewater_client::{ByteStream, ClientError, HistoryQuery};

use crate::args::{Format, Global};
use crate::render::{Out, progress, usage};
use crate::server::{PATIENCE_TO_READ, connect};

/// Arguments of `tidewater usage`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
A TIME is how long ago, such as 30d or 12h, or a date in UTC, such as 2026-12-01. A dash is an unknown value. All namespaces \
count unless --namespace names one.

Examples:
  tidewater usage --by pool,user,model --since 30d
  tidewater usage --since 2026-11-01 --until 2026-12-01 -o csv")]
pub struct Args {
    /// Group by these: pool, user, namespace, cluster, model, day, month
    #[arg(long, value_name = "LIST", value_delimiter = ',', default_value = "pool")]
    by: Vec<Dimension>,
    /// The start [default: 30 days before the end]
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// The end, which is not included [default: now]
    #[arg(long, value_name = "TIME")]
    until: Option<String>,
    /// Count only this pool and those below it
    #[arg(long, value_name = "NAME")]
    pool: Option<PoolPath>,
    /// Count only this user
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// Count only this cluster
    #[arg(long, value_name = "NAME")]
    cluster: Option<ClusterName>,
    /// Count only this GPU model
    #[arg(long, visible_alias = "sku", value_name = "MODEL", value_parser = crate::models::parse)]
    model: Option<Sku>,
}

/// Runs the command.
pub async fn run(args: Args, global: &Global, out: &Out) -> anyhow::Result<()> {
    let client = connect(global, PATIENCE_TO_READ)?;
    let filters = [
        (Dimension::Pool, args.pool.map(|pool| pool.to_string())),
        (Dimension::Namespace, global.namespace.as_ref().map(ToString::to_string)),
        (Dimension::User, args.user),
        (Dimension::Cluster, args.cluster.map(|cluster| cluster.to_string())),
        (Dimension::Model, args.model.map(|model| model.to_string())),
    ];
    let only = filters.into_iter().filter_map(|(dimension, name)| Some((dimension, name?))).collect();
    let query = HistoryQuery { since: args.since, until: args.until, by: args.by, only, ..HistoryQuery::default() };
    if out.format == Format::Csv {
        return copy(ask(client.usage_csv(&query)).await?, out).await;
    }
    let report = ask(client.usage(&query)).await?;
    out.object(&report, || usage::text(&report, out))?;
    if report.rows.is_empty() && !query.only.is_empty() {
        out.warn("nothing matches: `tidewater usage --by pool,user,cluster,model` lists the names that have usage");
    }
    usage::caveats(&report).iter().for_each(|caveat| out.warn(caveat));
    Ok(())
}

/// Waits for an answer about the past. Its errors name options instead of the API's parameters.
pub(super) async fn ask<T>(request: impl Future<Output = Result<T, ClientError>>) -> Result<T, ClientError> {
    progress::with_spinner("waiting for the server", request).await.map_err(|mut error| {
        if let ClientError::Refused { status, .. } = &mut error
            && let Some(rest) = status.message.strip_prefix("parameter ")
        {
            status.message = format!("--{rest}");
        }
        error
    })
}

/// Prints a response as it arrives.
pub(super) async fn copy(mut bytes: ByteStream, out: &Out) -> anyhow::Result<()> {
    while let Some(chunk) = bytes.next().await? {
        out.bytes(&chunk)?;
    }
    Ok(())
}
