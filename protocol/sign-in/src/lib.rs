//! What clients and coordinators share of sign-in: HTTPS clients, OpenID Connect flows and tokens. Deciding who
//! gets in is the job of the `access` crate.

pub mod client;
pub mod jwt;
pub mod oauth;
pub mod proxy;
pub mod secret;

use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

/// An error whose text says what is wrong, where, and how to correct it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct AccessError(pub String);

impl AccessError {
    /// Creates an error that names a file.
    pub fn of_file(file: &Path, cause: impl std::fmt::Display) -> Self {
        Self(format!("{}: {cause}", file.display()))
    }
}

/// Returns the time in seconds since 1970.
pub fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs())
}

/// Reads a file.
///
/// # Errors
/// The error names the file.
pub fn read(file: &Path) -> Result<String, AccessError> {
    std::fs::read_to_string(file).map_err(|cause| AccessError::of_file(file, cause))
}

/// Writes a file that only its owner can read, and creates its folder.
///
/// # Errors
/// The error names the file.
pub fn write_private(file: &Path, text: &str) -> Result<(), AccessError> {
    let folder = file.parent().map_or(Ok(()), std::fs::create_dir_all);
    folder
        .and_then(|()| protocol::private_file::write(file, text.as_bytes()))
        .map_err(|cause| AccessError::of_file(file, cause))
}
