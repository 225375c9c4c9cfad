//! Keeps blocks allocated for the journal's next commits. Otherwise a job that fills the disk would end the agent, which
//! could then neither stop that job nor report the others.

use std::fs::File;
use std::io;
use std::path::Path;

use rustix::fs::{FallocateFlags, fallocate};

/// The bytes that are allocated beyond the file's end.
const AHEAD: u64 = 256 * 1024;

pub(super) struct ReservedSpace {
    file: File,
    /// The file's length when its blocks were last allocated.
    length: Option<u64>,
}

impl ReservedSpace {
    pub(super) fn of(path: &Path) -> io::Result<Self> {
        let mut space = Self { file: File::options().write(true).open(path)?, length: None };
        space.renew();
        Ok(space)
    }

    /// Allocates the blocks again if the file has grown, which leaves holes, or has shrunk, which frees them.
    pub(super) fn renew(&mut self) {
        let Ok(length) = self.file.metadata().map(|metadata| metadata.len()) else { return };
        // A failure is left to the commit that needs the blocks.
        if self.length != Some(length) && fallocate(&self.file, FallocateFlags::KEEP_SIZE, 0, length + AHEAD).is_ok() {
            self.length = Some(length);
        }
    }
}
