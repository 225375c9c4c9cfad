//! Reads one member's log while it is written and shortened. Each gap becomes a line that says so.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use protocol::log_excerpt::note_on_missing;
use protocol::log_lines::format_time_ns;
use protocol::log_position::LogHints;

use super::marks::{Mark, Marks};
use super::segments::Segment;
use crate::guard::log_file::open_log;

/// The most bytes of output that are read at once.
const CHUNK: u64 = 64 * 1024;
/// The middle of a log is skipped only if the log has this many times the size of its excerpt. Otherwise the
/// coordinator can count the lines that it omits.
const LONG_LOG: u64 = 4;
/// The bytes of a progress bar that a tail includes.
const MAX_BAR: u64 = 1 << 20;

/// A position in a member's log. It holds no file open. All its functions block briefly.
#[derive(Debug)]
pub struct MemberReader {
    folder: PathBuf,
    segments: Vec<Segment>,
    offset: u64,
    /// Where reading stops, even if more is written.
    end: u64,
    /// The bytes that are left out on request.
    skipped: Range<u64>,
    is_within_line: bool,
    /// True while the rest of a line whose beginning was not read is dropped.
    drops_line: bool,
}

impl MemberReader {
    /// Begins at the start of a log. No link below `folder` is followed.
    pub fn new(folder: &Path, segments: Vec<Segment>) -> Self {
        let folder = folder.to_owned();
        Self { folder, segments, offset: 0, end: u64::MAX, skipped: 0..0, is_within_line: false, drops_line: false }
    }

    /// Takes a newer list of the segments.
    pub fn refresh(&mut self, segments: Vec<Segment>) {
        self.segments = segments;
    }

    /// Leaves out what is written from now on, because a job may write faster than its log is read.
    pub fn stop_at_current_end(&mut self) {
        self.end = self.length();
    }

    /// Like [`Self::stop_at_current_end`], but leaves out a gap that is still growing, so that it gets only one note.
    pub fn stop_at_last_output(&mut self) {
        let ends = self.segments.iter().rev().map(|segment| (segment.offset, segment.length()));
        self.end = ends.into_iter().find(|(_, length)| *length > 0).map_or(0, |(offset, length)| offset + length);
    }

    /// Returns the number of bytes that the member has written.
    pub fn length(&self) -> u64 {
        self.segments.last().map_or(0, |last| last.offset + last.length())
    }

    /// Skips what the reader doesn't need, at a cost that doesn't depend on the size of the log. The lines with the
    /// latest time are never skipped. `member` is the name before its lines.
    pub fn seek(&mut self, hints: &LogHints, member: &str) -> io::Result<()> {
        let of_tail = hints.tail.map(|lines| self.time_of_last(lines)).transpose()?.flatten();
        if let Some((wanted, latest)) = hints.start_of(member).max(of_tail).zip(self.latest_time()?) {
            self.seek_time(wanted.min(latest))?;
        }
        if let Some(bytes) = hints.excerpt.filter(|bytes| self.length() / LONG_LOG > *bytes) {
            self.skipped = bytes..self.length() - bytes;
        }
        Ok(())
    }

    /// Returns the next bytes, or `None` if the known segments have no more. With `has_times`, each line begins with its
    /// time, if that is known.
    pub fn read(&mut self, has_times: bool) -> io::Result<Option<Vec<u8>>> {
        if self.offset >= self.end {
            return Ok(None);
        }
        let next = self.segments.partition_point(|segment| segment.offset <= self.offset);
        if let Some(segment) = next.checked_sub(1).map(|index| self.segments[index].clone())
            && !self.skipped.contains(&self.offset)
        {
            // The marks are opened first, because they are deleted last.
            let marks = if has_times { self.marks(&segment)? } else { None };
            let limit = if self.offset < self.skipped.start { self.skipped.start } else { self.end };
            let bytes = self.bytes(&segment, self.offset..limit.min(self.offset + CHUNK))?;
            if !bytes.is_empty() {
                return self.lines(&segment, &bytes, marks).map(Some);
            }
        }
        let later = self.segments.get(next).map(|segment| segment.offset);
        match if self.skipped.contains(&self.offset) { Some(self.skipped.end) } else { later } {
            Some(offset) => self.cross_gap(offset, has_times).map(Some),
            None => Ok(None),
        }
    }

    /// Like [`Self::read`], but returns `None` only at the end that [`Self::stop_at_current_end`] has found. `list` returns
    /// the current segments, in case the known ones were deleted meanwhile.
    pub fn read_to_end(
        &mut self,
        has_times: bool,
        list: impl FnOnce() -> io::Result<Vec<Segment>>,
    ) -> io::Result<Option<Vec<u8>>> {
        match self.read(has_times)? {
            None if self.offset < self.end => {
                self.refresh(list()?);
                self.read(has_times)?.map(Some).ok_or_else(|| io::Error::other("the log was deleted"))
            }
            read => Ok(read),
        }
    }

    fn cross_gap(&mut self, offset: u64, has_times: bool) -> io::Result<Vec<u8>> {
        let note = note_on_missing(offset - self.offset);
        // With a time just before that of the next line, the note is news exactly for those who lack that line.
        let time_ns = if has_times { self.time_at(offset)? } else { None };
        let time = time_ns.map(|time_ns| format_time_ns(time_ns.saturating_sub(1))).unwrap_or_default();
        let line_end = if self.is_within_line { "\n" } else { "" };
        self.offset = offset;
        self.is_within_line = false;
        self.drops_line = false;
        Ok(format!("{line_end}{time}{note}").into_bytes())
    }

    fn lines(&mut self, segment: &Segment, mut bytes: &[u8], marks: Option<Marks>) -> io::Result<Vec<u8>> {
        let mut marks = marks.map(|marks| marks.from(self.offset)).transpose()?;
        let mut lines = Vec::with_capacity(2 * bytes.len());
        let mut time = String::new();
        let mut time_end = 0;
        while !bytes.is_empty() {
            let line;
            (line, bytes) = bytes.split_at(memchr::memchr(b'\n', bytes).map_or(bytes.len(), |end| end + 1));
            if let Some(marks) = marks.as_mut().filter(|_| time_end <= self.offset) {
                let mark = marks.find(|mark| !mark.as_ref().is_ok_and(|mark| mark.end <= self.offset)).transpose()?;
                let mark = mark.unwrap_or_else(|| Mark { end: u64::MAX, time_ns: last_write(segment) });
                time = format_time_ns(mark.time_ns);
                time_end = mark.end;
            }
            let is_complete = line.ends_with(b"\n");
            if !self.drops_line {
                lines.extend_from_slice(if self.is_within_line { b"" } else { time.as_bytes() });
                lines.extend_from_slice(line);
                self.is_within_line = !is_complete;
            }
            self.drops_line &= !is_complete;
            self.offset += line.len() as u64;
        }
        Ok(lines)
    }

    /// Moves to the first line with this time or a later one.
    fn seek_time(&mut self, time_ns: u64) -> io::Result<()> {
        for segment in self.segments.iter().rev() {
            let Some(marks) = self.marks(segment)? else { continue };
            let Some(earlier) = marks.before(marks.search(|mark| mark.time_ns < time_ns)?)? else { continue };
            self.offset = earlier.end.max(segment.offset + 1);
            self.drops_line = self.bytes(segment, self.offset - 1..self.offset)? != b"\n";
            if self.drops_line
                && let Some(offset) = self.next_update(segment, marks)?
            {
                self.offset = offset;
                self.drops_line = false;
            }
            break;
        }
        Ok(())
    }

    /// Returns where a progress bar, which is one line for hours, is next redrawn. No real line may begin at the time of
    /// the current offset, because the positions of that time count from such a line.
    fn next_update(&self, segment: &Segment, marks: Marks) -> io::Result<Option<u64>> {
        let next: Vec<Mark> = marks.from(self.offset)?.take(2).collect::<io::Result<_>>()?;
        let Some(own) = next.first().filter(|own| next.get(1).is_none_or(|later| later.time_ns > own.time_ns)) else {
            return Ok(None);
        };
        let start = self.offset - 1;
        let bytes = self.bytes(segment, start..own.end.min(start + MAX_BAR))?;
        let is_within_line = start + bytes.len() as u64 == own.end && !bytes.contains(&b'\n');
        Ok(memchr::memchr(b'\r', &bytes).filter(|_| is_within_line).map(|at| start + at as u64 + 1))
    }

    /// Returns the time of the first of the last lines, or `None` if the log has no more than these.
    fn time_of_last(&self, lines: u64) -> io::Result<Option<u64>> {
        let mut wanted = lines.max(1);
        // The last byte belongs to the last line, even if it is a newline.
        let last = self.length().saturating_sub(1);
        let mut line_end = last;
        for segment in self.segments.iter().rev() {
            let mut end = last.min(segment.offset + segment.length());
            while end > segment.offset {
                let start = end.saturating_sub(CHUNK).max(segment.offset);
                let bytes = self.bytes(segment, start..end)?;
                // The start of a long progress bar is of no use, and its distance would decide the cost.
                if line_end.saturating_sub(end) > MAX_BAR
                    && !bytes.contains(&b'\n')
                    && let Some(position) = memchr::memrchr(b'\r', &bytes)
                {
                    return self.time_at(start + position as u64);
                }
                for position in memchr::memrchr_iter(b'\n', &bytes) {
                    line_end = start + position as u64;
                    wanted -= 1;
                    if wanted == 0 {
                        return self.time_at(start + position as u64);
                    }
                }
                end = start;
            }
        }
        Ok(None)
    }

    fn latest_time(&self) -> io::Result<Option<u64>> {
        for segment in self.segments.iter().rev() {
            if let Some(mark) = self.marks(segment)?.map(|marks| marks.before(marks.count)).transpose()?.flatten() {
                return Ok(Some(mark.time_ns));
            }
        }
        Ok(None)
    }

    /// Returns the time of the byte at an offset.
    pub(crate) fn time_at(&self, offset: u64) -> io::Result<Option<u64>> {
        let Some(segment) = self.segments.iter().rfind(|segment| segment.offset <= offset) else { return Ok(None) };
        let Some(marks) = self.marks(segment)? else { return Ok(None) };
        let mark = marks.from(offset)?.next().transpose()?;
        Ok(Some(mark.map_or_else(|| last_write(segment), |mark| mark.time_ns)))
    }

    fn marks(&self, segment: &Segment) -> io::Result<Option<Marks>> {
        self.open(&segment.marks)?.map(Marks::of).transpose()
    }

    /// Returns as many of these bytes of the log as the segment has.
    fn bytes(&self, segment: &Segment, range: Range<u64>) -> io::Result<Vec<u8>> {
        let Some(file) = self.open(&segment.log)? else { return Ok(vec![]) };
        let available = (segment.offset + file.metadata()?.len()).min(range.end).saturating_sub(range.start);
        let mut bytes = vec![0; available as usize];
        let length = file.read_at(&mut bytes, range.start - segment.offset)?;
        bytes.truncate(length);
        Ok(bytes)
    }

    fn open(&self, path: &Path) -> io::Result<Option<File>> {
        match open_log(&self.folder, path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            opened => opened.map(Some),
        }
    }
}

/// Returns the time for bytes without a mark. Guards before 0.4.0 write marks only once a second.
fn last_write(segment: &Segment) -> u64 {
    let time_ns = |metadata: std::fs::Metadata| metadata.mtime() * 1_000_000_000 + metadata.mtime_nsec();
    // Their marks have whole milliseconds, and a time must not move back when its mark is written.
    let time_ns = std::fs::symlink_metadata(&segment.log).map_or(0, time_ns).unsigned_abs();
    time_ns - time_ns % protocol::log_lines::NS_PER_MS
}
