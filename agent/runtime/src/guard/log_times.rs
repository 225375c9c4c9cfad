//! The times of the lines in logs. Processes write to their logs directly, so that no output depends on the guard. Once
//! a second, it notes the size of each log that has grown and the time of its last write, in a file beside it.

use std::fs::{File, Metadata};
use std::io::{self, BufRead, BufReader, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use protocol::ids::UnixMs;
use protocol::log_lines::format_time;

use super::log_file::open_log;

/// The time between two looks at the logs, and so the precision of their times.
pub(super) const INTERVAL: Duration = Duration::from_secs(1);
/// The length of a mark: the size and the time in ms, each with 20 digits, a space between them and a newline.
const MARK: usize = 42;

fn marks_of(log: &Path) -> PathBuf {
    log.with_extension("times")
}

fn last_write(metadata: &Metadata) -> UnixMs {
    UnixMs((metadata.mtime() * 1_000 + metadata.mtime_nsec() / 1_000_000).unsigned_abs())
}

/// Writes the marks of an attempt's logs.
#[derive(Default)]
pub(super) struct MarkWriter {
    /// Each log with its marks, and the size in its last mark.
    logs: Vec<(PathBuf, File, u64)>,
    last_look: Option<Instant>,
}

impl MarkWriter {
    /// Begins to watch a log. If that fails, its lines have no times.
    pub(super) fn watch(&mut self, log: &Path) {
        // The job can write to this folder, and must not lead the guard to another file with a link.
        if let Ok(marks) = File::create_new(marks_of(log)) {
            self.logs.push((log.to_owned(), marks, 0));
        }
    }

    pub(super) fn update(&mut self) {
        if self.last_look.is_some_and(|at| at.elapsed() < INTERVAL) {
            return;
        }
        self.last_look = Some(Instant::now());
        for (log, marks, size) in &mut self.logs {
            if let Some(metadata) = std::fs::symlink_metadata(log).ok().filter(|metadata| metadata.len() > *size) {
                *size = metadata.len();
                let _ = marks.write_all(format!("{size:020} {:020}\n", last_write(&metadata).0).as_bytes());
            }
        }
    }
}

/// Puts the time before each line of a log that is read from its start.
pub struct LineTimes {
    log: File,
    marks: BufReader<File>,
    /// The latest mark that was read.
    mark: (u64, UnixMs),
    offset: u64,
    is_at_line_start: bool,
}

impl LineTimes {
    /// Returns `None` for a log without marks.
    pub fn open(folder: &Path, log: &Path) -> Option<Self> {
        let marks = BufReader::with_capacity(128 * MARK, open_log(folder, &marks_of(log)).ok()?);
        Some(Self { log: open_log(folder, log).ok()?, marks, mark: (0, UnixMs(0)), offset: 0, is_at_line_start: true })
    }

    /// Returns the next part of the log with times. It may block briefly.
    pub fn add(&mut self, part: &[u8]) -> io::Result<Vec<u8>> {
        // The last lines have no mark yet.
        let latest = last_write(&self.log.metadata()?);
        let mut has_marks = true;
        let mut timed = Vec::with_capacity(2 * part.len());
        for line in part.split_inclusive(|byte| *byte == b'\n') {
            while has_marks && self.mark.0 <= self.offset {
                has_marks = self.read_mark()?;
            }
            if self.is_at_line_start {
                timed.extend_from_slice(format_time(if has_marks { self.mark.1 } else { latest }).as_bytes());
            }
            timed.extend_from_slice(line);
            self.offset += line.len() as u64;
            self.is_at_line_start = line.ends_with(b"\n");
        }
        Ok(timed)
    }

    fn read_mark(&mut self) -> io::Result<bool> {
        let parse = |mark: &[u8]| {
            let (size, time) = str::from_utf8(mark).ok()?.trim_end().split_once(' ')?;
            Some((size.parse().ok()?, UnixMs(time.parse().ok()?)))
        };
        let Some(mark) = self.marks.fill_buf()?.get(..MARK).and_then(parse) else { return Ok(false) };
        self.marks.consume(MARK);
        self.mark = mark;
        Ok(true)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::time::UNIX_EPOCH;

    use super::*;

    #[test]
    fn lines_get_the_time_of_their_write() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("w-0.log");
        let mut log = File::create(&path).unwrap();
        let mut writer = MarkWriter::default();
        writer.watch(&path);
        for (second, text) in [(1, "a\nb"), (2, "c\nd\n"), (3, "e\n")] {
            writer.last_look = None;
            writer.update();
            log.write_all(text.as_bytes()).unwrap();
            log.set_modified(UNIX_EPOCH + Duration::from_secs(second)).unwrap();
        }
        let timed = LineTimes::open(folder.path(), &path).unwrap().add(b"a\nbc\nd\ne\n").unwrap();
        let [one, two, three] = [1_000, 2_000, 3_000].map(|ms| format_time(UnixMs(ms)));
        assert_eq!(String::from_utf8(timed).unwrap(), format!("{one}a\n{one}bc\n{two}d\n{three}e\n"));
    }
}
