//! Replaces files so that a reader finds either the old or the new content.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// Whether new content has to survive a crash of the machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Durability {
    /// The file and its folder are synced.
    Synced,
    /// Nothing is synced.
    Unsynced,
}

/// Replaces a file by one with these bytes and this mode, less the umask, and syncs it.
///
/// # Errors
/// The file or its folder can't be written.
pub fn replace(path: &Path, mode: u32, bytes: &[u8]) -> io::Result<()> {
    replace_with(path, mode, Durability::Synced, |file| file.write_all(bytes))
}

/// Replaces a file by one that `fill` writes. If that fails, the old file stays, and nothing else is left.
///
/// # Errors
/// The file or its folder can't be written.
pub fn replace_with(
    path: &Path,
    mode: u32,
    durability: Durability,
    fill: impl FnOnce(&mut File) -> io::Result<()>,
) -> io::Result<()> {
    let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
    // With `tempfile_in`, errors would name the temporary file, which means nothing to a user.
    let create = |temporary: &Path| File::options().write(true).create_new(true).mode(mode).open(temporary);
    // A killed process leaves this file behind, so its name says what it is.
    let prefix = format!("{}.", path.file_name().ok_or(io::ErrorKind::IsADirectory)?.display());
    let mut new = tempfile::Builder::new().prefix(&prefix).suffix(".half").make_in(folder, create)?;
    fill(new.as_file_mut())?;
    if durability == Durability::Synced {
        new.as_file().sync_all()?;
    }
    new.persist(path)?;
    if durability == Durability::Synced {
        File::open(folder)?.sync_all()?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[test]
    fn failed_replacement_leaves_only_the_old_file() -> io::Result<()> {
        let folder = tempfile::tempdir()?;
        let path = folder.path().join("key");
        replace(&path, 0o600, b"old")?;
        let fail = |file: &mut File| file.write_all(b"ne").and(Err(io::ErrorKind::StorageFull.into()));
        assert!(replace_with(&path, 0o644, Durability::Synced, fail).is_err());
        assert_eq!(std::fs::read(&path)?, b"old");
        assert_eq!(path.metadata()?.mode() & 0o777, 0o600);
        assert_eq!(folder.path().read_dir()?.count(), 1);
        Ok(())
    }
}
