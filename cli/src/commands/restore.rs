//! `tidewater restore`: creates the data directory of a new coordinator from a backup. No server
//! may run yet.

use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::Context;
use coordinator::backup::restore::{RestoreError, RestoreTarget, restore};
use coordinator::backup::{Backup, BackupSummary, checksum};
use engine::state::State;
use protocol::ids::{ReplicaId, UnixMs, WorkloadKey};
use serde::Serialize;

use super::backup::summarize;
use crate::dev::federation::credentials;
use crate::exit::Failure;
use crate::render::{Out, age};
use crate::roles::coordinator::replica_of_certificate;

/// The maximum number of workloads that are listed.
const NAMED: usize = 20;

/// Arguments of `tidewater restore`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  tidewater restore tw.backup --data-dir data-1 --id 1    once for each replica, all from the same file
  tidewater restore tw.backup --data-dir data --id 1 --replicas 1    a coordinator with a single replica

Start the replicas only afterwards, and only restored ones: a replica that still has its old data would mix two histories. \
Workloads that had not ended are in doubt, and are not started until an agent reports on them or `tidewater resume` resumes them.")]
pub struct Args {
    /// The backup; `-` reads standard input
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// The data directory of the replica; it must be empty or not exist yet
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// The number of the replica
    #[arg(long, required_unless_present = "identity")]
    id: Option<u64>,
    /// The directory with the replica's certificate, which has its number; replaces --id
    #[arg(long, value_name = "DIR", conflicts_with = "id")]
    identity: Option<PathBuf>,
    /// All replicas of the new coordinator, separated by commas [default: those in the backup]
    #[arg(long, value_name = "ID,...", value_delimiter = ',')]
    replicas: Vec<u64>,
}

/// The result for programs.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Restored {
    replica: ReplicaId,
    replicas: Vec<ReplicaId>,
    /// The checksum of the backup file, which is the same for all replicas.
    checksum: String,
    backup: BackupSummary,
    /// Workloads that had not ended.
    in_doubt: Vec<WorkloadKey>,
    /// Schedules that go on by themselves.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    schedules: Vec<WorkloadKey>,
}

/// Runs the command.
pub fn run(args: Args, out: &Out) -> anyhow::Result<()> {
    let file = args.file.display();
    let bytes = read(&args.file).with_context(|| format!("can't read {file}"))?;
    let backup = Backup::read(&bytes).map_err(|cause| Failure::input(format!("{file}: {cause}")))?;
    let seat = seat(&args, &backup)?;
    let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64);
    restore(&backup, &args.data_dir, &seat, UnixMs(now)).map_err(|error| match error {
        RestoreError::NotEmpty { .. } => Failure::input(error.to_string()).into(),
        error => anyhow::Error::from(error),
    })?;
    let restored = Restored {
        replica: seat.replica,
        replicas: seat.voters,
        checksum: checksum(&bytes),
        backup: backup.summary(),
        in_doubt: not_ended(&backup.state, |workload| workload.runs.is_none()),
        schedules: not_ended(&backup.state, |workload| workload.next_tick().is_some()),
    };
    out.object(&restored, || summary(&restored, &backup, &args))
}

fn read(file: &Path) -> io::Result<Vec<u8>> {
    if file.as_os_str() != "-" {
        return std::fs::read(file);
    }
    let mut bytes = vec![];
    io::stdin().lock().read_to_end(&mut bytes).map(|_| bytes)
}

/// Returns the replica for which the directory is created, after checking it against the list of
/// replicas.
fn seat(args: &Args, backup: &Backup) -> anyhow::Result<RestoreTarget> {
    let replica = match &args.identity {
        Some(directory) => replica_of_certificate(&credentials(directory)?, directory)?,
        None => ReplicaId(args.id.unwrap_or_default()),
    };
    let mut voters: Vec<ReplicaId> = args.replicas.iter().copied().map(ReplicaId).collect();
    if voters.is_empty() {
        voters.clone_from(&backup.voters);
    }
    voters.sort_unstable();
    voters.dedup();
    if !matches!(voters.len(), 1 | 3) || voters.contains(&ReplicaId(0)) {
        return Err(Failure::input("--replicas: a coordinator has one or three replicas, numbered from 1").into());
    }
    if !voters.contains(&replica) {
        let all = list(&voters);
        return Err(
            Failure::input(format!("replica {replica} is not one of the replicas {all}: set --replicas")).into()
        );
    }
    Ok(RestoreTarget { replica, voters })
}

fn not_ended(state: &State, is_wanted: impl Fn(&engine::state::Workload) -> bool) -> Vec<WorkloadKey> {
    let open = state.workloads().filter(|workload| !workload.phase.is_terminal() && is_wanted(workload));
    open.map(|workload| workload.key.clone()).collect()
}

fn list<T: ToString>(all: &[T]) -> String {
    all.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

fn first_of(all: &[WorkloadKey]) -> String {
    match all.split_at_checked(NAMED) {
        Some((named, more @ [_, ..])) => format!("{} and {} more", list(named), more.len()),
        _ => list(all),
    }
}

fn summary(restored: &Restored, backup: &Backup, args: &Args) -> String {
    let Restored { replica, replicas, checksum, backup: contents, in_doubt, schedules } = restored;
    let mut text = format!(
        "replica {replica} of {} restored to {}\nbackup: {}, checksum {checksum}\n",
        list(replicas),
        args.data_dir.display(),
        summarize(contents)
    );
    text.push_str(&format!(
        "may be missing: everything submitted, cancelled, deleted or changed in the {} since then\n",
        age::ago(backup.taken_at)
    ));
    text.push_str(&match in_doubt.len() {
        0 if schedules.is_empty() => "in doubt: no workloads, because all had ended\n".to_owned(),
        0 => "in doubt: no workloads, because all but the schedules had ended\n".to_owned(),
        _ => format!("in doubt, and not started: {}\n", first_of(in_doubt)),
    });
    if !schedules.is_empty() {
        text.push_str(&format!("schedules that go on, even if held or deleted since: {}\n", first_of(schedules)));
    }
    if replicas.len() > 1 {
        text.push_str("restore the other replicas from the same file, then start all of them\n");
    }
    text + "once agents are back, `tidewater resume` lists what is still in doubt\n"
}
