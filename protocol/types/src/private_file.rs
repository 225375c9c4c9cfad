//! Writes files with private keys.

use std::io;
use std::path::Path;

/// Writes a file that only its owner can read. It is complete and on disk, or does not exist.
///
/// # Errors
/// The file or its folder can't be written.
pub fn write(file: &Path, bytes: &[u8]) -> io::Result<()> {
    crate::atomic_file::replace(file, 0o600, bytes)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn file_is_replaced_atomically() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("backup");
        write(&path, b"first").unwrap();
        write(&path, b"second").unwrap();
        assert_eq!(std::fs::read(&path).unwrap(), b"second");
        assert!(write(dir.path(), b"third").is_err(), "a folder is no file");
        assert!(write(&path.join("below"), b"third").is_err());
        assert_eq!(std::fs::read_dir(&dir).unwrap().count(), 1, "nothing else is left");
    }
}
