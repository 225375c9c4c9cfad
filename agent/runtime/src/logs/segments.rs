//! The files of a member's log: `MEMBER.log` and `MEMBER.times`, and then `MEMBER.log.OFFSET` and `MEMBER.times.OFFSET`.
//! The length of the sparse file `MEMBER.end` is the end of a gap for which no segment could be created.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

/// A part of a member's log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Segment {
    /// The bytes that the member has written before it.
    pub offset: u64,
    /// The file with the output.
    pub log: PathBuf,
    /// The file with the marks. Logs of Spark's executors that began before 0.4.0 lack it.
    pub marks: PathBuf,
}

impl Segment {
    /// Names the segment of a member that begins at this offset.
    pub fn of(folder: &Path, member: &str, offset: u64) -> Self {
        let suffix = if offset == 0 { String::new() } else { format!(".{offset}") };
        let log = folder.join(format!("{member}.log{suffix}"));
        Self { offset, log, marks: folder.join(format!("{member}.times{suffix}")) }
    }

    /// Returns its length, which is 0 once it is deleted.
    pub fn length(&self) -> u64 {
        std::fs::symlink_metadata(&self.log).map_or(0, |metadata| metadata.len())
    }
}

/// Returns the file whose length is the end of a member's last gap.
pub(super) fn end_file(folder: &Path, member: &str) -> PathBuf {
    folder.join(format!("{member}.end"))
}

/// Returns the segments of all members in a folder, in order. The last one of a log that ends in a gap may have no files.
pub fn list(folder: &Path) -> io::Result<BTreeMap<String, Vec<Segment>>> {
    let mut members: BTreeMap<String, Vec<Segment>> = BTreeMap::new();
    for entry in std::fs::read_dir(folder)? {
        let entry = entry?;
        let name = entry.file_name();
        let Some((member, offset)) = name.to_str().and_then(parse) else { continue };
        if entry.file_type().is_ok_and(|kind| kind.is_file()) {
            members.entry(member.to_owned()).or_default().push(Segment::of(folder, member, offset));
        }
    }
    for (member, segments) in &mut members {
        segments.sort_by_key(|segment| segment.offset);
        let end = std::fs::symlink_metadata(end_file(folder, member)).map_or(0, |metadata| metadata.len());
        if end > 0 && segments.last().is_some_and(|last| last.offset + last.length() < end) {
            segments.push(Segment::of(folder, member, end));
        }
    }
    Ok(members)
}

fn parse(name: &str) -> Option<(&str, u64)> {
    if let Some(member) = name.strip_suffix(".log") {
        return Some((member, 0));
    }
    let (member, offset) = name.rsplit_once(".log.")?;
    Some((member, offset.parse().ok()?))
}
