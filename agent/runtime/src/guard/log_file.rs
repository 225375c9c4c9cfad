//! Opens files that a job has written: its logs, and what it says of itself. The job can write to their
//! folder, and could otherwise have the agent read other files through a link, or wait for ever at a
//! named pipe.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use rustix::fs::{Mode, OFlags, ResolveFlags, openat, openat2};
use rustix::io::Errno;

/// Opens a log below a folder without following symbolic links there.
pub fn open_log(folder: &Path, log: &Path) -> io::Result<File> {
    let log = log.strip_prefix(folder).map_err(|_| io::Error::other("the log is elsewhere"))?;
    let folder = File::open(folder)?;
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let file = match openat2(&folder, log, flags, Mode::empty(), ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS) {
        // Some sandboxes lack this call.
        Err(Errno::NOSYS | Errno::PERM) => openat(&folder, log, flags, Mode::empty()),
        opened => opened,
    }?;
    let file = File::from(file);
    if !file.metadata()?.is_file() {
        return Err(io::Error::other("the log is not a file"));
    }
    Ok(file)
}

/// The longest file that [`read_small`] reads, in bytes.
const SMALL: u64 = 64 * 1024;

/// Reads a short text that the job has written.
pub fn read_small(path: &Path) -> io::Result<String> {
    let folder = path.parent().ok_or_else(|| io::Error::other("a file without a folder"))?;
    io::read_to_string(open_log(folder, path)?.take(SMALL))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::io::Read;
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn open_log_rejects_other_files() {
        let place = tempfile::tempdir().unwrap();
        let (logs, secret) = (place.path().join("logs"), place.path().join("key.pem"));
        std::fs::create_dir(&logs).unwrap();
        std::fs::write(&secret, "secret").unwrap();
        std::fs::write(logs.join("a.log"), "fine").unwrap();
        symlink(&secret, logs.join("b.log")).unwrap();
        rustix::fs::mkfifoat(rustix::fs::CWD, logs.join("c.log"), Mode::from_raw_mode(0o600)).unwrap();
        let mut text = String::new();
        open_log(&logs, &logs.join("a.log")).unwrap().read_to_string(&mut text).unwrap();
        assert_eq!(text, "fine");
        for other in ["b.log", "c.log", "none.log"] {
            assert!(open_log(&logs, &logs.join(other)).is_err(), "{other}");
        }
        assert!(open_log(&logs, &secret).is_err());
    }
}
