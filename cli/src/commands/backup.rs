//! `tidewater backup`: saves all data of the coordinators to a file.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use coordinator::backup::{Backup, BackupSummary};
use tidewater_client::{Client, ClientError};

use crate::args::Global;
use crate::render::{Out, progress};
use crate::server::{PATIENCE_TO_READ, connect};

/// Arguments of `tidewater backup`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
The federation keeps running meanwhile. The file has workloads, pools, data locations and clusters as of one moment. It does not \
contain certificates: keep a copy of the directory of `tidewater identity --ca` as well. Without a quorum, it \
saves the latest state that any of the servers has, and warns.")]
pub struct Args {
    /// The file to write; an existing one is replaced once the new one is complete. `-` writes to
    /// standard output
    #[arg(value_name = "FILE")]
    file: PathBuf,
}

/// Runs the command.
pub async fn run(args: Args, global: &Global, out: &Out) -> anyhow::Result<()> {
    let client = connect(global, PATIENCE_TO_READ)?;
    let (contents, bytes) = match progress::with_spinner("waiting for the server", client.backup()).await {
        Ok(bytes) => (summary(&bytes)?, bytes),
        Err(error) if may_lack_quorum(&error) => {
            let (contents, bytes) = latest_of_any_replica(&client).await.ok_or(error)?;
            check_replaces_no_later(&args.file, &contents)?;
            out.warn(
                "no quorum of coordinators has confirmed this backup. It has what one replica knew at its last contact \
                 with the others, and lacks whatever they have decided since",
            );
            (contents, bytes)
        }
        Err(error) => return Err(error.into()),
    };
    if args.file.as_os_str() == "-" {
        out.note(&summarize(&contents));
        return out.bytes(&bytes);
    }
    let file = args.file.display();
    // Specifications may contain secrets.
    protocol::private_file::write(&args.file, &bytes).with_context(|| format!("can't write {file}"))?;
    out.object(&contents, || format!("{file}: {}\n", summarize(&contents)))
}

fn summary(bytes: &[u8]) -> anyhow::Result<BackupSummary> {
    Ok(Backup::read(bytes).context("the server sent an invalid backup; nothing was written")?.summary())
}

/// Returns true if some replica may be up, but alone. The error is that of the last server that was tried.
fn may_lack_quorum(error: &ClientError) -> bool {
    matches!(error, ClientError::Unreachable { .. })
        || matches!(error, ClientError::Refused { status, .. } if status.code == 503)
}

async fn latest_of_any_replica(client: &Client) -> Option<(BackupSummary, Vec<u8>)> {
    let mut latest: Option<(BackupSummary, Vec<u8>)> = None;
    for server in client.of_each_server() {
        let Ok(bytes) = server.with_retry_for(Duration::ZERO).stale_backup().await else { continue };
        let found = summary(&bytes).ok().map(|contents| (contents, bytes));
        latest = latest.into_iter().chain(found).max_by_key(|(contents, _)| contents.index);
    }
    latest
}

/// Keeps a cron job that reaches only a cut-off replica from overwriting a better backup.
fn check_replaces_no_later(file: &Path, new: &BackupSummary) -> anyhow::Result<()> {
    let Some(old) = std::fs::read(file).ok().and_then(|bytes| summary(&bytes).ok()) else { return Ok(()) };
    anyhow::ensure!(
        old.index <= new.index,
        "{} has log entry {}, and without a quorum only {} is available: keep it, or write to another file",
        file.display(),
        old.index,
        new.index
    );
    Ok(())
}

/// Describes the content of a backup in one line.
pub fn summarize(contents: &BackupSummary) -> String {
    let BackupSummary { taken_at, index, clusters, pools, data_locations, queued, live, ended, .. } = contents;
    format!(
        "log entry {index}, {taken_at}: workloads {queued} queued, {live} live, {ended} ended; clusters {clusters}; pools {pools}; data \
         locations {data_locations}"
    )
}
