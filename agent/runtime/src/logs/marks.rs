//! The times of a segment's bytes. Each mark says up to which offset the bytes have its time. Marks have a fixed length,
//! and both numbers only grow, so either can be searched.

use std::fs::File;
use std::io::{self, BufReader, Read, Seek, SeekFrom};
use std::os::unix::fs::FileExt;

use protocol::log_lines::NS_PER_MS;

/// The length of a mark: both numbers with 20 digits, a space between them and a newline.
pub(super) const LENGTH: u64 = 42;
/// Guards before 0.4.0 write times in ms, which are all below this.
const LEAST_NS: u64 = 1 << 50;

#[derive(Debug, Clone, Copy)]
pub(super) struct Mark {
    pub end: u64,
    pub time_ns: u64,
}

impl Mark {
    pub fn text(self) -> String {
        format!("{:020} {:020}\n", self.end, self.time_ns)
    }

    fn parse(bytes: &[u8]) -> io::Result<Self> {
        let parse = || {
            let (end, time) = str::from_utf8(bytes).ok()?.trim_end().split_once(' ')?;
            let time: u64 = time.parse().ok()?;
            let time_ns = if time < LEAST_NS { time.saturating_mul(NS_PER_MS) } else { time };
            Some(Self { end: end.parse().ok()?, time_ns })
        };
        parse().ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "the times of the log are damaged"))
    }
}

/// The marks that a file had when it was opened.
pub(super) struct Marks {
    file: File,
    pub count: u64,
}

impl Marks {
    pub fn of(file: File) -> io::Result<Self> {
        Ok(Self { count: file.metadata()?.len() / LENGTH, file })
    }

    /// Returns `None` beyond the last mark. The file may have been shortened meanwhile.
    pub fn get(&self, index: u64) -> io::Result<Option<Mark>> {
        let mut bytes = [0; LENGTH as usize];
        match self.file.read_exact_at(&mut bytes, index * LENGTH) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(None),
            read => read.and_then(|()| Mark::parse(&bytes)).map(Some),
        }
    }

    /// Returns the mark before this index.
    pub fn before(&self, index: u64) -> io::Result<Option<Mark>> {
        index.checked_sub(1).map_or(Ok(None), |index| self.get(index))
    }

    /// Returns the index of the first mark for which `is_before` is false.
    pub fn search(&self, is_before: impl Fn(Mark) -> bool) -> io::Result<u64> {
        let mut range = 0..self.count;
        while !range.is_empty() {
            let middle = range.start.midpoint(range.end);
            range = if self.get(middle)?.is_some_and(&is_before) { middle + 1..range.end } else { range.start..middle };
        }
        Ok(range.start)
    }

    /// Returns the marks of the bytes from this offset on.
    pub fn from(mut self, offset: u64) -> io::Result<impl Iterator<Item = io::Result<Mark>>> {
        let first = self.search(|mark| mark.end <= offset)?;
        self.file.seek(SeekFrom::Start(first * LENGTH))?;
        let mut file = BufReader::new(self.file);
        Ok(std::iter::from_fn(move || {
            let mut bytes = [0; LENGTH as usize];
            match file.read_exact(&mut bytes) {
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => None,
                read => Some(read.and_then(|()| Mark::parse(&bytes))),
            }
        }))
    }
}
