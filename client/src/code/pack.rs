//! Cuts the tar archive of a directory into chunks. The archive is never in memory: a chunk is read to compute its digest,
//! and again if the server lacks it.
//!
//! Chunks end after files that are chosen by their names, so an edit changes only the chunk of its file. Times and owners
//! are left out, so the same files always give the same chunks.

use std::fs::{self, File};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use code_archive::{Chunk, Digest, Index, MAX_BYTES, MAX_CHUNK, MAX_FILES};

use super::PackError;
use super::header::{BLOCK, header};
use super::walk::Listing;
use super::walk::{Found, largest, walk};

/// The least size of a chunk that ends with a file. It bounds the length of an index.
const MIN_CHUNK: usize = 64 * 1024;
/// Larger files get chunks of their own.
const LARGE_FILE: u64 = 1 << 20;

/// A directory that is ready for [`Client::upload`](crate::Client::upload).
#[derive(Debug)]
pub struct Code {
    pub(super) index: Index,
    root: PathBuf,
    layout: Vec<Vec<Piece>>,
    paths: Vec<PathBuf>,
    skipped: Vec<PathBuf>,
    commit: Option<String>,
    git_error: Option<io::Error>,
    outside_links: Vec<PathBuf>,
}

#[derive(Debug)]
enum Piece {
    Bytes(Vec<u8>),
    File { path: PathBuf, offset: u64, length: usize },
}

/// The chunks so far, and the size of the last one.
#[derive(Default)]
struct Layout {
    chunks: Vec<Vec<Piece>>,
    size: usize,
}

impl Layout {
    /// Adds this many bytes. `piece` describes those from an offset on.
    fn add(&mut self, length: u64, piece: impl Fn(u64, usize) -> Piece) {
        let mut offset = 0;
        while offset < length {
            if self.size == 0 {
                self.chunks.push(vec![]);
            }
            let taken = (length - offset).min((MAX_CHUNK - self.size) as u64);
            self.chunks.last_mut().expect("a chunk has begun").push(piece(offset, taken as usize));
            offset += taken;
            self.size = (self.size + taken as usize) % MAX_CHUNK;
        }
    }

    fn add_bytes(&mut self, bytes: &[u8]) {
        self.add(bytes.len() as u64, |offset, length| Piece::Bytes(bytes[offset as usize..][..length].to_vec()));
    }

    fn add_entry(&mut self, found: &Found, header: &[u8]) {
        let is_large = found.size() > LARGE_FILE;
        if is_large {
            self.size = 0;
        }
        self.add_bytes(header);
        self.add(found.size(), |offset, length| Piece::File { path: found.path.clone(), offset, length });
        self.add_bytes(&[0; BLOCK as usize][..(found.size().next_multiple_of(BLOCK) - found.size()) as usize]);
        // One name in 32.
        let is_boundary = Digest::of(found.path.as_os_str().as_bytes()).hex().as_str() < "08";
        if is_large || (is_boundary && self.size >= MIN_CHUNK) {
            self.size = 0;
        }
    }
}

impl Code {
    /// Reads a directory, without `.git`, `.env` and what `.tidewaterignore` lists. Unless git tracks them, files that
    /// `.gitignore` lists, environments and caches are left out too. It blocks.
    pub fn pack(directory: impl AsRef<Path>) -> Result<Self, PackError> {
        let unreadable = |cause| PackError::Unreadable { path: directory.as_ref().into(), cause };
        let root = fs::canonicalize(&directory).map_err(unreadable)?;
        fs::read_dir(&root).map_err(unreadable)?;
        let Listing { entries: all, skipped, commit, git_error } = walk(&root)?;
        let too_large =
            |bytes| PackError::TooLarge { path: root.clone(), bytes, files: all.len(), largest: largest(&all) };
        let contents: u64 = all.iter().map(|found| found.size().next_multiple_of(BLOCK)).sum();
        if contents > MAX_BYTES || all.len() > MAX_FILES {
            return Err(too_large(contents));
        }
        let mut layout = Layout::default();
        let mut bytes = contents + 2 * BLOCK;
        for found in &all {
            let header =
                header(&root, found).map_err(|cause| PackError::Unreadable { path: root.join(&found.path), cause })?;
            bytes += header.len() as u64;
            layout.add_entry(found, &header);
        }
        if bytes > MAX_BYTES {
            return Err(too_large(bytes));
        }
        layout.add_bytes(&[0; 2 * BLOCK as usize]);
        let leaves = |found: &&Found| {
            let path = root.join(&found.path);
            fs::read_link(&path)
                .is_ok_and(|to| to.is_absolute() || fs::canonicalize(path).is_ok_and(|to| !to.starts_with(&root)))
        };
        let links = all.iter().filter(|found| found.metadata.is_symlink());
        Ok(Self {
            index: Index { chunks: digests(&root, &layout.chunks)? },
            layout: layout.chunks,
            paths: all.iter().filter(|found| !found.metadata.is_dir()).map(|found| found.path.clone()).collect(),
            skipped,
            commit,
            git_error,
            outside_links: links.filter(leaves).map(|found| found.path.clone()).collect(),
            root,
        })
    }

    /// Returns the value for `spec.code`.
    pub fn digest(&self) -> String {
        self.index.digest().to_string()
    }

    /// Returns the size of its archive, in bytes.
    pub fn size(&self) -> u64 {
        self.index.size()
    }

    /// Returns the number of its files and links.
    pub fn files(&self) -> usize {
        self.paths.len()
    }

    /// Returns the relative paths of its files and links.
    pub fn paths(&self) -> &[PathBuf] {
        &self.paths
    }

    /// Returns the environments and caches that were left out although no rule lists them.
    pub fn skipped(&self) -> &[PathBuf] {
        &self.skipped
    }

    /// Returns its git commit, which ends with `-dirty` if the files differ from that commit.
    pub fn commit(&self) -> Option<&str> {
        self.commit.as_deref()
    }

    /// Returns the error of git if the directory is in a repository, but its tracked files are unknown.
    pub fn git_error(&self) -> Option<&io::Error> {
        self.git_error.as_ref()
    }

    /// Returns the symbolic links that lead out of the directory. They stay links, so the job may not find their targets.
    pub fn outside_links(&self) -> &[PathBuf] {
        &self.outside_links
    }

    pub(super) fn read_again(&self, position: usize) -> Result<Vec<u8>, PackError> {
        let pieces = &self.layout[position];
        let content = read(&self.root, pieces)?;
        if Chunk::of(&content) == self.index.chunks[position] {
            return Ok(content);
        }
        let paths = pieces
            .iter()
            .filter_map(|piece| if let Piece::File { path, .. } = piece { Some(self.root.join(path)) } else { None });
        let latest = paths.max_by_key(|path| fs::metadata(path).and_then(|file| file.modified()).ok());
        Err(PackError::Changed(latest.unwrap_or_default()))
    }
}

fn digests(root: &Path, layout: &[Vec<Piece>]) -> Result<Vec<Chunk>, PackError> {
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let describe = |part: &[Vec<Piece>]| Vec::from_iter(part.iter().map(|pieces| Ok(Chunk::of(&read(root, pieces)?))));
    std::thread::scope(|scope| {
        let parts = Vec::from_iter(
            layout.chunks(layout.len().div_ceil(threads)).map(|part| scope.spawn(move || describe(part))),
        );
        parts.into_iter().flat_map(|part| part.join().expect("reading does not panic")).collect()
    })
}

fn read(root: &Path, pieces: &[Piece]) -> Result<Vec<u8>, PackError> {
    let mut content = vec![];
    for piece in pieces {
        match piece {
            Piece::Bytes(bytes) => content.extend_from_slice(bytes),
            Piece::File { path, offset, length } => {
                let start = content.len();
                content.resize(start + length, 0);
                let path = root.join(path);
                match File::open(&path).and_then(|file| file.read_exact_at(&mut content[start..], *offset)) {
                    Err(cause) if cause.kind() == io::ErrorKind::UnexpectedEof => return Err(PackError::Changed(path)),
                    done => done.map_err(|cause| PackError::Unreadable { path, cause })?,
                }
            }
        }
    }
    Ok(content)
}
