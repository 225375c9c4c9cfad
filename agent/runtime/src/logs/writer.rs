//! Writes the logs of one attempt within their limit. Writing never fails: what doesn't fit becomes a gap.

use std::collections::{BTreeMap, BinaryHeap};
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use super::marks::{self, Mark, Marks};
use super::segments::{Segment, end_file, list};
use super::space::{Disk, LogLimits, read_limit};

/// The limit and the disk are checked again after this time, or after this many bytes.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const CHECK_BYTES: u64 = 256 * 1024;
/// The smallest size at which a segment ends.
const MIN_SEGMENT: u64 = 16 * 1024;
/// The most by which the blocks of a segment's two files exceed their lengths.
const BLOCKS: u64 = 8 * 1024;

/// The logs of one attempt. All its functions block.
#[derive(Debug)]
pub struct LogWriter {
    folder: PathBuf,
    limit_file: PathBuf,
    members: BTreeMap<String, Member>,
    /// The space that all members take.
    size: u64,
    limit: u64,
    checked_at: Option<Instant>,
    unchecked_bytes: u64,
}

#[derive(Debug, Default)]
struct Member {
    /// The offset of each segment with the space that it takes. The last one is written.
    segments: Vec<(u64, u64)>,
    /// The bytes of output so far, kept or not.
    end: u64,
    time_ns: u64,
}

impl Member {
    fn size(&self) -> u64 {
        self.segments.iter().map(|(_, size)| size).sum()
    }
}

/// The last bytes of a segment, with their marks.
struct End {
    offset: u64,
    log: Vec<u8>,
    marks: Vec<u8>,
}

impl End {
    /// Reads about `size` bytes, and at most as many of marks. Returns `None` if that would be all of the segment.
    fn of(segment: &Segment, size: u64) -> io::Result<Option<Self>> {
        let open = |path| OpenOptions::new().read(true).custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK).open(path);
        let read_from = |path, start| {
            let mut file = open(path)?;
            let mut bytes = vec![];
            file.seek(SeekFrom::Start(start))?;
            file.read_to_end(&mut bytes).map(|_| bytes)
        };
        let end = segment.offset + segment.length();
        let marks = Marks::of(open(&segment.marks)?)?;
        let count = marks.search(|mark| mark.end <= end)?;
        let skipped = marks.search(|mark| mark.end + size <= end)?.max(count.saturating_sub(size / marks::LENGTH));
        let is_inside = |mark: &Mark| segment.offset < mark.end && mark.end < end;
        let Some(Mark { end: offset, .. }) = marks.before(skipped)?.filter(is_inside) else { return Ok(None) };
        let log = read_from(&segment.log, offset - segment.offset)?;
        Ok(Some(Self { offset, log, marks: read_from(&segment.marks, skipped * marks::LENGTH)? }))
    }
}

impl LogWriter {
    /// Continues the logs in a folder. The agent writes the current limit into `limit_file`.
    pub fn open(folder: &Path, limit_file: &Path) -> Self {
        let mut writer = Self {
            folder: folder.to_owned(),
            limit_file: limit_file.to_owned(),
            members: BTreeMap::new(),
            size: 0,
            limit: LogLimits::default().of_attempt,
            checked_at: None,
            unchecked_bytes: 0,
        };
        for (name, segments) in list(folder).unwrap_or_default() {
            let end = segments.last().map_or(0, |last| last.offset + last.length());
            let existing = segments.iter().filter(|segment| segment.log.exists());
            let segments = existing.map(|segment| (segment.offset, size_of(segment))).collect();
            let mut member = Member { segments, end, time_ns: 0 };
            // The last mark may lack its bytes.
            if end > 0 {
                writer.begin_segment(&name, &mut member);
            }
            writer.size += member.size();
            writer.members.insert(name, member);
        }
        writer
    }

    /// Returns the segments of a member.
    pub fn segments(&self, name: &str) -> Vec<Segment> {
        let Some(member) = self.members.get(name) else { return vec![] };
        let mut all =
            Vec::from_iter(member.segments.iter().map(|(offset, _)| Segment::of(&self.folder, name, *offset)));
        if all.last().map_or(0, |last| last.offset + last.length()) < member.end {
            all.push(Segment::of(&self.folder, name, member.end));
        }
        all
    }

    /// Creates a member's log, so that readers find it even if it stays empty.
    pub fn add_member(&mut self, name: &str) {
        self.append(name, &[]);
    }

    /// Adds bytes to a member's log, each with their time in ns. An earlier time than the last counts as the last.
    pub fn append(&mut self, name: &str, parts: &[(u64, &[u8])]) {
        self.keep_limit();
        let mut member = self.members.remove(name).unwrap_or_default();
        self.size -= member.size();
        let full_size = self.first_segment_size().max(member.size() / 8);
        if member.segments.last().is_none_or(|(_, size)| *size >= full_size) {
            self.begin_segment(name, &mut member);
        }
        let start = member.end;
        let mut marks = String::new();
        let mut bytes = vec![];
        for (time_ns, part) in parts.iter().filter(|(_, part)| !part.is_empty()) {
            member.end += part.len() as u64;
            member.time_ns = member.time_ns.max(*time_ns);
            marks += &Mark { end: member.end, time_ns: member.time_ns }.text();
            bytes.extend_from_slice(part);
        }
        if let Some((offset, size)) = member.segments.last_mut().filter(|_| !bytes.is_empty()) {
            let segment = Segment::of(&self.folder, name, *offset);
            // Readers must find a mark for every byte.
            let write = || append_to(&segment.marks, marks.as_bytes()).and_then(|()| append_to(&segment.log, &bytes));
            // After a failure to begin a segment, the last one ends before the gap.
            if *offset + segment.length() == start && write().is_ok() {
                *size = (*size).max(BLOCKS) + (marks.len() + bytes.len()) as u64;
            } else {
                *size = size_of(&segment);
                self.begin_segment(name, &mut member);
            }
        }
        self.unchecked_bytes += bytes.len() as u64;
        self.size += member.size();
        self.members.insert(name.to_owned(), member);
    }

    /// Shortens the longest logs if all together exceed the limit, which may have been lowered.
    pub fn keep_limit(&mut self) {
        if self.unchecked_bytes >= CHECK_BYTES || self.checked_at.is_none_or(|at| at.elapsed() >= CHECK_INTERVAL) {
            self.checked_at = Some(Instant::now());
            self.unchecked_bytes = 0;
            self.limit = read_limit(&self.limit_file).unwrap_or(LogLimits::default().of_attempt);
            if let Some(disk) = Disk::of(&self.folder).filter(|disk| !disk.state().has_room()) {
                self.limit = self.limit.min(self.size.max(disk.short_log()));
            }
        }
        self.shorten_to(self.limit);
    }

    /// Shortens the longest logs if all together exceed this size.
    pub(super) fn shorten_to(&mut self, limit: u64) {
        self.limit = limit;
        if self.size <= self.limit {
            return;
        }
        let mut by_size: BinaryHeap<_> =
            self.members.iter().map(|(name, member)| (member.size(), name.clone())).collect();
        while self.size > self.limit / 10 * 9
            && let Some((size, name)) = by_size.pop()
            && let Some(mut member) = self.members.remove(&name)
        {
            self.shorten(&name, &mut member);
            self.size = self.size - size + member.size();
            by_size.extend(Some((member.size(), name.clone())).filter(|(left, _)| *left < size));
            self.members.insert(name, member);
        }
    }

    fn first_segment_size(&self) -> u64 {
        (self.limit / 8 / (self.members.len() as u64 + 1)).max(MIN_SEGMENT)
    }

    /// Frees some space of a log. Its beginning has a job's configuration, and its end the cause of a failure, so the middle
    /// goes first.
    fn shorten(&self, name: &str, member: &mut Member) {
        let first_size = self.first_segment_size();
        if member.segments.len() <= 2 {
            self.begin_segment(name, member);
        }
        let [(offset, size), _, ..] = member.segments[..] else { return };
        let may_cut = offset == 0 && size > 4 * first_size;
        let middle = usize::from(offset == 0 && member.segments.len() > 2);
        let victim = if may_cut { 0 } else { middle };
        // A segment that was written under a higher limit may hold all of the end.
        let (victim_offset, victim_size) = member.segments[victim];
        let holds_end =
            victim_size > 4 * first_size && member.segments[victim + 1..].iter().all(|(_, size)| *size == 0);
        let end = holds_end.then(|| End::of(&Segment::of(&self.folder, name, victim_offset), first_size / 2));
        if !(may_cut && self.cut_first(name, member, first_size).is_ok()) {
            self.delete(name, member.segments.remove(middle).0);
        }
        if let Some(Ok(Some(end))) = end {
            self.restore(name, member, &end);
        }
    }

    /// Makes a segment of the end of one that was cut or deleted.
    fn restore(&self, name: &str, member: &mut Member, end: &End) {
        let index = member.segments.partition_point(|(offset, _)| *offset < end.offset);
        let before = member.segments[..index].last().map(|(offset, _)| Segment::of(&self.folder, name, *offset));
        if before.is_some_and(|before| before.offset + before.length() > end.offset) {
            return;
        }
        let segment = Segment::of(&self.folder, name, end.offset);
        let write = |path: &Path, bytes: &[u8]| open(path, true)?.write_all(bytes);
        match write(&segment.marks, &end.marks).and_then(|()| write(&segment.log, &end.log)) {
            Ok(()) => member.segments.insert(index, (end.offset, size_of(&segment))),
            Err(_) => self.delete(name, end.offset),
        }
    }

    /// Keeps only the beginning of a first segment that was written under a higher limit.
    fn cut_first(&self, name: &str, member: &mut Member, size: u64) -> io::Result<()> {
        let first = Segment::of(&self.folder, name, 0);
        let marks = Marks::of(File::open(&first.marks)?)?;
        let count = marks.search(|mark| mark.end <= size)?.min(size / marks::LENGTH);
        open(&first.log, false)?.set_len(marks.before(count)?.map_or(0, |mark| mark.end))?;
        open(&first.marks, false)?.set_len(count * marks::LENGTH)?;
        member.segments[0].1 = size_of(&first);
        Ok(())
    }

    /// Ends a member's segment. A full XFS can't even create an empty file, but it can extend a sparse one.
    fn begin_segment(&self, name: &str, member: &mut Member) {
        let last = member.segments.last().map(|(offset, _)| Segment::of(&self.folder, name, *offset));
        let next = Segment::of(&self.folder, name, member.end);
        if last.as_ref() == Some(&next) {
            return;
        }
        let end = open(&end_file(&self.folder, name), true);
        if open(&next.marks, true).and_then(|_| open(&next.log, true)).is_err() {
            let _ = end.and_then(|file| file.set_len(member.end));
            return;
        }
        if let Some(last) = last.filter(|last| last.length() == 0) {
            member.segments.pop();
            self.delete(name, last.offset);
        }
        member.segments.push((member.end, 0));
    }

    fn delete(&self, name: &str, offset: u64) {
        let segment = Segment::of(&self.folder, name, offset);
        // A file that stays only takes space, until the attempt's folder is deleted.
        let _ = fs::remove_file(segment.log).and_then(|()| fs::remove_file(segment.marks));
    }
}

fn size_of(segment: &Segment) -> u64 {
    let bytes = segment.length() + fs::symlink_metadata(&segment.marks).map_or(0, |metadata| metadata.len());
    if bytes == 0 { 0 } else { bytes + BLOCKS }
}

/// A job that runs as the agent's user can write to the folder, and must not lead this to another file with a link.
fn open(path: &Path, may_create: bool) -> io::Result<File> {
    OpenOptions::new().append(true).create(may_create).custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK).open(path)
}

fn append_to(path: &Path, bytes: &[u8]) -> io::Result<()> {
    open(path, false)?.write_all(bytes)
}
