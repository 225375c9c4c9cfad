//! Creates the data directory of a replica from a backup. All replicas of the new coordinator
//! cluster are created from the same file, independently of each other. They begin with equal
//! states at the same position of the log.

use std::fs;
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use protocol::codec::CodecError;
use protocol::ids::{ReplicaId, UnixMs};

use super::Backup;
use crate::code;
use crate::raft::Store;
use crate::raft::store::{LogPosition, MakeError, UNFINISHED};
use crate::raft::wire::ConfState;
use crate::replica::snapshot_of;

/// Entries of an empty directory: file systems create the first one in their root, and an
/// interrupted restore leaves the others.
const NO_DATA: [&str; 3] = ["lost+found", UNFINISHED, code::FOLDER];

/// The replica whose directory is created.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoreTarget {
    /// The ID of the replica.
    pub replica: ReplicaId,
    /// All replicas of the new coordinator cluster.
    pub voters: Vec<ReplicaId>,
}

/// The reason why nothing was restored.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The directory is not empty.
    #[error("{} already holds data ({first}): choose an empty directory, or move its content away", .dir.display())]
    NotEmpty {
        /// The directory.
        dir: PathBuf,
        /// The first entry in it.
        first: String,
    },
    /// The directory can't be read or created.
    #[error("{}: {cause}", .dir.display())]
    Directory {
        /// The directory.
        dir: PathBuf,
        /// The system's error.
        cause: io::Error,
    },
    /// The state in the backup is inconsistent.
    #[error("the backup's state can't be used: {0}")]
    State(String),
    /// The state exceeds the size limit.
    #[error(transparent)]
    Large(#[from] CodecError),
    /// The log store can't be created.
    #[error("{}: {cause}", .dir.display())]
    Store {
        /// The directory.
        dir: PathBuf,
        /// The error.
        cause: Box<MakeError>,
    },
}

/// Returns the term in which a restored replica begins. Agents reject terms below the highest that
/// they have seen, which exceeds the backup's by the number of elections since. There is less than
/// one election a second, so the current time in seconds exceeds all of them, also after earlier
/// restores.
fn first_term(backup: &Backup, now: UnixMs) -> u64 {
    let latest = backup.taken_at.max(backup.state.now).max(now).0 / 1000;
    latest.max(backup.term.0 + 1)
}

/// Creates the data directory of one replica.
///
/// # Errors
/// After an error, the directory contains no data.
pub fn restore(backup: &Backup, dir: &Path, target: &RestoreTarget, now: UnixMs) -> Result<(), RestoreError> {
    let failed = |cause| RestoreError::Directory { dir: dir.to_owned(), cause };
    fs::create_dir_all(dir).map_err(failed)?;
    for entry in fs::read_dir(dir).map_err(failed)? {
        let name = entry.map_err(failed)?.file_name();
        if !NO_DATA.iter().any(|no_data| name == *no_data) {
            let first = name.to_string_lossy().into_owned();
            return Err(RestoreError::NotEmpty { dir: dir.to_owned(), first });
        }
    }
    let state = backup.state.clone().restored().map_err(RestoreError::State)?;
    restore_code(backup, &dir.join(code::FOLDER)).map_err(failed)?;
    let mut voters = target.voters.clone();
    voters.sort_unstable();
    let at = LogPosition { index: state.applied.0, term: backup.term.0 };
    let conf_state = ConfState { voters, ..ConfState::default() };
    let held = (snapshot_of(&state)?, at, &backup.archived[..]);
    Store::make_from(dir, target.replica, held, conf_state, first_term(backup, now))
        .map_err(|cause| RestoreError::Store { dir: dir.to_owned(), cause: cause.into() })
}

fn restore_code(backup: &Backup, folder: &Path) -> io::Result<()> {
    for (location, content) in &backup.code {
        let path = folder.join(location.path());
        fs::DirBuilder::new().recursive(true).mode(0o700).create(path.with_file_name(""))?;
        fs::write(path, content)?;
    }
    if !backup.code.is_empty() {
        rustix::fs::syncfs(fs::File::open(folder)?)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use engine::state::SKIPPED_ENTRIES;
    use protocol::ids::{MonotonicMs, Term};

    use super::super::tests::backup;
    use super::*;
    use crate::raft::{Driver, DriverConfig, ElectionTimeout};
    use crate::replica::{Input, Now, Replica, Settings};

    const ME: ReplicaId = ReplicaId(2);
    const TODAY: UnixMs = UnixMs(1_800_000_000_000);

    fn alone() -> RestoreTarget {
        RestoreTarget { replica: ME, voters: vec![ME] }
    }

    #[test]
    fn restored_replica_advances_term_and_index() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("lost+found")).unwrap();
        std::fs::create_dir(dir.path().join(UNFINISHED)).unwrap();
        restore(&backup(), dir.path(), &alone(), TODAY).unwrap();

        let config = DriverConfig { election_timeout: ElectionTimeout::Fixed(12), ..DriverConfig::new(ME, vec![ME]) };
        let driver = Driver::open(config, Store::open_dir(dir.path(), ME).unwrap()).unwrap();
        let mut replica = Replica::open(Settings::new(ME, 1), driver).unwrap();
        for tick in 1..60 {
            let now = Now { mono: MonotonicMs(tick), unix: TODAY };
            replica.handle(now, Input::Tick).unwrap();
            replica.flush(now).unwrap();
        }
        assert!(replica.leading_term() > Some(Term(TODAY.0 / 1000)), "{:?}", replica.leading_term());
        let (state, before) = (replica.state(), backup().state);
        assert!(state.applied.0 > before.applied.0 + SKIPPED_ENTRIES);
        assert_eq!(state.pools, before.pools);
        let records = replica.driver().store().archive_reader().read(&[4, 5]).unwrap();
        assert_eq!(records, [Some(b"its record".to_vec()), None]);
    }

    #[test]
    fn restore_leaves_existing_data_untouched() {
        let dir = tempfile::tempdir().unwrap();
        restore(&backup(), dir.path(), &alone(), TODAY).unwrap();
        let before = std::fs::read(dir.path().join("raft.redb")).unwrap();
        let refused = restore(&backup(), dir.path(), &alone(), TODAY).unwrap_err().to_string();
        assert!(refused.contains("already holds data (raft.redb)"), "{refused}");
        assert_eq!(std::fs::read(dir.path().join("raft.redb")).unwrap(), before);
    }

    #[test]
    fn restored_term_increases_regardless_of_clock() {
        let later = Backup { term: Term(2_000_000_000), ..backup() };
        assert_eq!(first_term(&later, TODAY), 2_000_000_001);
        assert_eq!(first_term(&backup(), UnixMs(0)), 4, "the clock was never set");
    }
}
