//! A small file that one process locks for its whole lifetime. It can store a text there for other
//! processes.

use std::fs::File;
use std::io::{Read, Result, Seek, Write};
use std::path::Path;

use rustix::fs::{FlockOperation, flock};

/// A locked file. The lock ends when this is dropped or when the process ends, however it ends.
#[derive(Debug)]
pub struct LockedFile {
    file: File,
    /// The content at the time of locking; empty if it was no text.
    pub before: String,
}

impl LockedFile {
    /// Locks the file, and creates it if necessary. If another process holds the lock, returns the
    /// text that it stored.
    ///
    /// # Errors
    /// Fails if the file can't be opened.
    pub fn take(path: &Path) -> Result<std::result::Result<Self, String>> {
        let mut file = File::options().create(true).truncate(false).read(true).write(true).open(path)?;
        let free = flock(&file, FlockOperation::NonBlockingLockExclusive).is_ok();
        let mut before = String::new();
        // The text only informs people, so a file that can't be read counts as empty.
        let _ = file.read_to_string(&mut before);
        Ok(if free { Ok(Self { file, before }) } else { Err(before) })
    }

    /// Replaces the content of the file.
    ///
    /// # Errors
    /// Fails if the file can't be written.
    pub fn write(&mut self, text: &str) -> Result<()> {
        self.file.set_len(0)?;
        self.file.rewind()?;
        self.file.write_all(text.as_bytes())
    }
}
