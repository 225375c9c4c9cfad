//! Uploads of local code.

mod git;
mod header;
mod pack;
#[cfg(test)]
mod tests;
mod walk;

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use code_archive::{MAX_BYTES, MAX_FILES};
use futures_util::{StreamExt, TryStreamExt, stream};
use protocol::code::Upload;
use protocol::ids::Namespace;
use reqwest::Method;

use crate::{Client, ClientError};
pub use pack::Code;

const PARALLEL_CHUNKS: usize = 4;
/// The time for one chunk, also on a slow link.
const CHUNK_TIME: Duration = Duration::from_secs(130);
/// How often missing chunks are sent. Another replica may take over, and lack some.
const ROUNDS: usize = 4;

/// The reason why a directory can't be uploaded.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PackError {
    /// A file or directory can't be read.
    #[error("{}: {cause}", .path.display())]
    Unreadable {
        /// Its path.
        path: PathBuf,
        /// The error of the operating system.
        cause: io::Error,
    },
    /// The directory exceeds a limit.
    #[error(
        "{} has {} MiB in {files} files, and code may have {} MiB in {MAX_FILES}: list what the job does not need in .gitignore \
         or .tidewaterignore. The largest are {}", .path.display(), .bytes.div_ceil(1 << 20), MAX_BYTES >> 20, .largest.join(", ")
    )]
    TooLarge {
        /// The directory.
        path: PathBuf,
        /// The size of its archive.
        bytes: u64,
        /// The number of its files, directories and links.
        files: usize,
        /// Its largest files and directories, each with its size.
        largest: Vec<String>,
    },
    /// A file has changed since the directory was packed.
    #[error("{} or a file next to it has changed meanwhile: try again, or list it in .gitignore", .0.display())]
    Changed(PathBuf),
}

/// How far an upload has got, in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct UploadProgress {
    /// The part that is uploaded.
    pub sent: u64,
    /// All that the server lacked.
    pub total: u64,
}

impl Client {
    /// Uploads what a namespace lacks of a directory, and returns the number of bytes that took. Its workloads can then
    /// have [`Code::digest`] as their `spec.code`.
    ///
    /// ```no_run
    /// # async fn example(client: tidewater_client::Client, mut entry: tidewater_client::Entry) -> Result<(), tidewater_client::ClientError> {
    /// let code = tidewater_client::Code::pack(".")?;
    /// client.upload(&tidewater_client::default_namespace(), &code, |_| {}).await?;
    /// entry.workload.spec.code = Some(code.digest());
    /// # Ok(()) }
    /// ```
    pub async fn upload(
        &self,
        namespace: &Namespace,
        code: &Code,
        mut report: impl FnMut(UploadProgress),
    ) -> Result<u64, ClientError> {
        let index = code.index.to_bytes();
        let positions: BTreeMap<String, usize> =
            code.index.chunks.iter().map(|chunk| chunk.digest.to_string()).zip(0..).collect();
        let mut progress = UploadProgress::default();
        for _ in 0..ROUNDS {
            let path = ["code", namespace.as_str()];
            let response =
                self.request_with(Method::POST, &path, &[], Some(("text/plain", &index)), CHUNK_TIME).await?;
            let missing =
                Vec::from_iter(response.read::<Upload>()?.missing.iter().filter_map(|one| positions.get(one).copied()));
            if missing.is_empty() {
                return Ok(progress.sent);
            }
            progress.total += missing.iter().map(|at| code.index.chunks[*at].size as u64).sum::<u64>();
            report(progress);
            let mut sent = stream::iter(missing)
                .map(|at| self.upload_chunk(namespace, code, at))
                .buffer_unordered(PARALLEL_CHUNKS);
            while let Some(bytes) = sent.try_next().await? {
                progress.sent += bytes;
                report(progress);
            }
        }
        let problem = "it keeps losing parts of the code: check the coordinators' logs".into();
        Err(ClientError::InvalidResponse { server: self.servers.current(), problem })
    }

    async fn upload_chunk(&self, namespace: &Namespace, code: &Code, position: usize) -> Result<u64, ClientError> {
        let content = code.read_again(position)?;
        let path = ["code", namespace.as_str(), &code.index.chunks[position].digest.to_string()];
        self.request_with(Method::PUT, &path, &[], Some(("application/octet-stream", &content)), CHUNK_TIME).await?;
        Ok(content.len() as u64)
    }
}
