//! The format of uploaded code.
//!
//! A directory is a tar archive that is cut into chunks. Its [`Index`] lists their digests, and the digest of the index
//! names the whole. Clients cut where an edit of one file leaves the other chunks unchanged, so these are stored and
//! sent once. The crate has few dependencies, because it is part of the static program that runs in pods.

mod index;
mod single;
mod unpack;

pub use index::{BadDigest, BadIndex, Chunk, ChunkReader, Digest, Index};
pub use single::around_file;
pub use unpack::{Access, unpack_code, unpack_copy};

/// The largest archive, in bytes.
pub const MAX_BYTES: u64 = 1 << 30;
/// The most files, directories and links in an archive.
pub const MAX_FILES: usize = 200_000;
/// The largest chunk, and the largest index, in bytes.
pub const MAX_CHUNK: usize = 2 << 20;
/// The variable with the directory of a member's code.
pub const DIRECTORY_VARIABLE: &str = "TIDEWATER_CODE_DIR";
