//! Digests, and the list of an archive's chunks.

use std::fmt;
use std::io::{self, Cursor, Read};
use std::str::FromStr;

use ring::digest::{SHA256, digest};

use crate::{MAX_BYTES, MAX_CHUNK};

/// The first line of an index. Each later one has the digest and the size of a chunk.
const BEGINNING: &str = "tidewater code 1\n";
const ALGORITHM: &str = "sha256:";

/// A SHA-256 digest, written as `sha256:HEX`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Digest([u8; 32]);

/// A text that is no [`Digest`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a digest is sha256: and 64 hexadecimal digits in lower case")]
pub struct BadDigest;

impl Digest {
    /// Computes the digest of a content.
    pub fn of(content: &[u8]) -> Self {
        Self(digest(&SHA256, content).as_ref().try_into().expect("SHA-256 has 32 bytes"))
    }

    /// Returns its digits, which are safe in file names.
    pub fn hex(&self) -> String {
        let digits = self.0.iter().flat_map(|byte| [byte >> 4, byte & 15]);
        digits.filter_map(|digit| char::from_digit(digit.into(), 16)).collect()
    }

    /// Reads what [`Self::hex`] returns.
    pub fn from_hex(hex: &str) -> Result<Self, BadDigest> {
        if hex.len() != 64 || !hex.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f')) {
            return Err(BadDigest);
        }
        Ok(Self(std::array::from_fn(|at| u8::from_str_radix(&hex[2 * at..][..2], 16).unwrap_or_default())))
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{ALGORITHM}{}", self.hex())
    }
}

impl FromStr for Digest {
    type Err = BadDigest;

    fn from_str(text: &str) -> Result<Self, BadDigest> {
        Self::from_hex(text.strip_prefix(ALGORITHM).ok_or(BadDigest)?)
    }
}

/// A part of an archive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Chunk {
    /// The digest of its content.
    pub digest: Digest,
    /// Its size in bytes.
    pub size: usize,
}

impl Chunk {
    /// Describes a content.
    pub fn of(content: &[u8]) -> Self {
        Self { digest: Digest::of(content), size: content.len() }
    }
}

/// The chunks of an archive, in order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Index {
    /// The chunks. One may appear several times.
    pub chunks: Vec<Chunk>,
}

/// The reason why an index is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BadIndex {
    /// It has another format.
    #[error("line {0} of the index is invalid: see docs/reference/api.md")]
    Line(usize),
    /// It exceeds a limit.
    #[error("the code has more than {} MiB, or too many chunks: leave large files out", MAX_BYTES >> 20)]
    TooLarge,
}

impl Index {
    /// Reads an index. Only the form of [`Self::to_bytes`] is accepted, so that an index has one digest.
    pub fn parse(bytes: &[u8]) -> Result<Self, BadIndex> {
        let lines = bytes.strip_prefix(BEGINNING.as_bytes()).ok_or(BadIndex::Line(1))?;
        let chunk = |line: &[u8]| {
            let (digest, size) = str::from_utf8(line).ok()?.strip_suffix('\n')?.split_once(' ')?;
            let chunk = Chunk { digest: digest.parse().ok()?, size: size.parse().ok()? };
            ((1..=MAX_CHUNK).contains(&chunk.size) && chunk.size.to_string() == size).then_some(chunk)
        };
        let numbered = lines.split_inclusive(|byte| *byte == b'\n').zip(2..);
        let chunks = numbered.map(|(line, number)| chunk(line).ok_or(BadIndex::Line(number)));
        let index = Self { chunks: chunks.collect::<Result<_, _>>()? };
        if bytes.len() > MAX_CHUNK || index.size() > MAX_BYTES { Err(BadIndex::TooLarge) } else { Ok(index) }
    }

    /// Returns its text.
    pub fn to_bytes(&self) -> Vec<u8> {
        let lines = self.chunks.iter().map(|chunk| format!("{} {}\n", chunk.digest, chunk.size));
        [BEGINNING.to_owned()].into_iter().chain(lines).collect::<String>().into_bytes()
    }

    /// Returns the digest that names the archive.
    pub fn digest(&self) -> Digest {
        Digest::of(&self.to_bytes())
    }

    /// Returns the size of the archive, in bytes.
    pub fn size(&self) -> u64 {
        self.chunks.iter().map(|chunk| chunk.size as u64).sum()
    }

    /// Returns the archive. `load` provides each chunk, and a wrong one is an error.
    pub fn reader<F: FnMut(&Chunk) -> io::Result<Vec<u8>>>(&self, load: F) -> ChunkReader<'_, F> {
        ChunkReader { chunks: self.chunks.iter(), current: Cursor::default(), load }
    }
}

/// An archive that is read from its chunks.
pub struct ChunkReader<'a, F> {
    chunks: std::slice::Iter<'a, Chunk>,
    current: Cursor<Vec<u8>>,
    load: F,
}

impl<F: FnMut(&Chunk) -> io::Result<Vec<u8>>> Read for ChunkReader<'_, F> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.current.position() == self.current.get_ref().len() as u64
            && let Some(chunk) = self.chunks.next()
        {
            self.current = Cursor::new((self.load)(chunk)?);
            if Chunk::of(self.current.get_ref()) != *chunk {
                return Err(io::Error::other(format!("chunk {} is damaged", chunk.digest)));
            }
        }
        self.current.read(buffer)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn index_format_is_stable() {
        let text = "tidewater code 1\nsha256:ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad 3\n";
        let index = Index { chunks: vec![Chunk::of(b"abc")] };
        assert_eq!(index.to_bytes(), text.as_bytes());
        assert_eq!(Index::parse(text.as_bytes()), Ok(index));
        for (from, to) in [(" 3", " 03"), (" 3", " 0"), (" 3", " 2097153"), ("3\n", "3"), ("ba78", "BA78")] {
            assert_eq!(Index::parse(text.replace(from, to).as_bytes()), Err(BadIndex::Line(2)), "{to}");
        }
    }

    #[test]
    fn oversized_index_is_refused() {
        for (size, count) in [(MAX_CHUNK, 513), (1, 30_000)] {
            let index = Index { chunks: vec![Chunk { digest: Digest::of(b""), size }; count] };
            assert_eq!(Index::parse(&index.to_bytes()), Err(BadIndex::TooLarge));
        }
    }

    #[test]
    fn damaged_chunk_is_an_error() {
        let index = Index { chunks: vec![Chunk::of(b"abc"); 2] };
        assert_eq!(io::read_to_string(index.reader(|_| Ok(b"abc".to_vec()))).unwrap(), "abcabc");
        assert!(io::read_to_string(index.reader(|_| Ok(b"abd".to_vec()))).is_err());
    }
}
