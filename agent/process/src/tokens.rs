//! The token files of an attempt. They are at `tokens/N/token` in its folder, readable only by
//! their owner; N is the token's position in the specification, from 1. The path in the
//! specification only applies to containers, so here a variable contains the path.

use std::fs;
use std::io::{self, Write};
use std::path::PathBuf;

use agent_runtime::guard::record::GuardRecord;
use agent_runtime::tokens::TokenStore;
use protocol::atomic_file::{self, Durability};
use protocol::control::LaunchOrder;
use protocol::token::TokenText;
use protocol::workload::{TOKEN_FILE, token_variable};

use crate::private_dir;
use crate::users::share_with_group;

const FOLDER: &str = "tokens";

/// The token files of one attempt.
pub(super) struct TokenFiles(PathBuf);

impl TokenFiles {
    /// Returns the token files of the attempt with this record.
    pub(super) fn of(record: &GuardRecord) -> Self {
        Self(record.path(FOLDER))
    }

    /// Creates the folders for this many tokens.
    pub(super) fn make(&self, count: usize) -> io::Result<()> {
        (0..count).try_for_each(|index| private_dir(&self.folder(index)))
    }

    /// Removes all tokens. Missing ones are no error.
    pub(super) fn remove(&self) -> io::Result<()> {
        match fs::remove_dir_all(&self.0) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }

    fn folder(&self, index: usize) -> PathBuf {
        self.0.join((index + 1).to_string())
    }

    /// Returns the variables with the paths of an order's tokens. They are absolute, because
    /// processes may have another working directory than the agent.
    pub(super) fn variables(&self, order: &LaunchOrder) -> impl Iterator<Item = (String, String)> {
        (0..order.spec.tokens.len()).map(|index| {
            let file = self.folder(index).join(TOKEN_FILE);
            let file = std::path::absolute(&file).unwrap_or(file);
            (token_variable(index), file.display().to_string())
        })
    }
}

#[derive(Debug, thiserror::Error)]
#[error("its file {} can't be written: {error}", file.display())]
pub(crate) struct TokenFileError {
    file: PathBuf,
    error: io::Error,
}

impl TokenStore for TokenFiles {
    /// Writes the file synchronously: an interrupted write could otherwise finish after the
    /// removal. It is not synced, because its readers don't survive a crash of the machine either.
    type Error = TokenFileError;

    async fn put(&self, index: usize, text: &TokenText) -> Result<(), TokenFileError> {
        let folder = self.folder(index);
        let file = folder.join(TOKEN_FILE);
        let fill = |new: &mut fs::File| {
            new.write_all(text.reveal().as_bytes())?;
            share_with_group(new, &folder)
        };
        atomic_file::replace_with(&file, 0o600, Durability::Unsynced, fill)
            .map_err(|error| TokenFileError { file, error })
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[tokio::test]
    async fn token_file_is_private_and_replaced_atomically() {
        let dir = tempfile::tempdir().unwrap();
        let files = TokenFiles::of(&GuardRecord::at(dir.path()));
        files.make(2).unwrap();
        files.put(1, &TokenText::new("one that is long")).await.unwrap();
        let file = dir.path().join("tokens/2/token");
        let mut held = fs::File::open(&file).unwrap();
        files.put(1, &TokenText::new("two")).await.unwrap();
        let mode = |path: &std::path::Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
        assert_eq!((fs::read_to_string(&file).unwrap(), mode(&file)), ("two".to_owned(), 0o600));
        assert_eq!(mode(file.parent().unwrap()), 0o700);
        // A process that has the old file open can read it to its end.
        let mut old = String::new();
        io::Read::read_to_string(&mut held, &mut old).unwrap();
        assert_eq!(old, "one that is long");
        assert_eq!(fs::read_dir(file.parent().unwrap()).unwrap().count(), 1, "nothing is left aside");
        files.remove().unwrap();
        files.remove().unwrap();
        assert!(!dir.path().join(FOLDER).exists());
        // A late write must not restore anything.
        let late = files.put(1, &TokenText::new("late")).await.unwrap_err().to_string();
        assert!(late.contains("tokens/2/token can't be written") && !late.contains("late"), "{late}");
        assert!(!dir.path().join(FOLDER).exists());
    }
}
