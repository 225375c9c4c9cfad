//! Atomic writing of small files: after a crash they are either complete or unchanged. A new file
//! is written under another name, synced and renamed, and then the folder is synced.
//!
//! Agents and guards of adjacent versions read each other's files. Readers ignore unknown JSON
//! fields, unless the field `critical` lists their names. The rest of the file would then be
//! misinterpreted without them, so the file is rejected.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The critical fields that this version knows.
const KNOWN: [&str; 0] = [];
/// The suffixes of the files that become the next two versions of a file.
const RESERVED: [&str; 2] = ["new", "spare"];

#[derive(Default, Deserialize)]
struct Marks {
    #[serde(default)]
    critical: Vec<String>,
}

/// Takes the space for the next two writes of up to `bytes` to `path`, so that they succeed on a full disk.
pub fn reserve(path: &Path, bytes: usize) -> io::Result<()> {
    RESERVED.iter().try_for_each(|kind| fs::write(beside(path, kind)?, vec![b' '; bytes]))
}

/// Frees what is left of that space.
pub fn release(path: &Path) {
    for file in RESERVED.iter().filter_map(|kind| beside(path, kind).ok()) {
        // It may be used up.
        let _ = fs::remove_file(file);
    }
}

fn beside(path: &Path, kind: &str) -> io::Result<PathBuf> {
    let name = path.file_name().ok_or_else(|| io::Error::other("a file without a name"))?;
    Ok(path.with_file_name(format!(".{}.{kind}", name.to_string_lossy())))
}

/// Writes `bytes` to `path`. After a crash, the file has either the old or the new content.
pub fn write(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let dir = path.parent().ok_or_else(|| io::Error::other("a file without a folder"))?;
    // Each file has only one writer at a time: the guard, or the agent that holds the guard's lock.
    let aside = beside(path, RESERVED[0])?;
    // Truncating it first would give up its reserved space.
    let mut file = File::options().write(true).create(true).truncate(false).open(&aside)?;
    file.write_all(bytes)?;
    file.set_len(bytes.len() as u64)?;
    file.sync_all()?;
    fs::rename(&aside, path)?;
    // Most files have no reserved space.
    let _ = fs::rename(beside(path, RESERVED[1])?, &aside);
    File::open(dir)?.sync_all()
}

/// Writes `value` as JSON; see [`write`].
pub fn write_json<T: Serialize>(path: &Path, value: &T) -> io::Result<()> {
    let mut bytes = serde_json::to_vec_pretty(value)?;
    bytes.push(b'\n');
    write(path, &bytes)
}

/// Reads JSON. Returns `None` if there is no file.
pub fn read_json<T: DeserializeOwned>(path: &Path) -> io::Result<Option<T>> {
    match fs::read(path) {
        Ok(bytes) => parse(&bytes)
            .map(Some)
            .map_err(|e| io::Error::new(io::ErrorKind::InvalidData, format!("{}: {e}", path.display()))),
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(e) => Err(e),
    }
}

/// Why a file's JSON can't be used.
#[derive(Debug, thiserror::Error)]
pub(super) enum ParseError {
    #[error("a later version of Tidewater wrote it, with `{0}`, which must not be ignored")]
    CriticalField(String),
    #[error(transparent)]
    Json(serde_json::Error),
}

/// Reads JSON that this module or the job has written.
pub(super) fn parse<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, ParseError> {
    let Marks { critical } = serde_json::from_slice(bytes).unwrap_or_default();
    match critical.iter().find(|name| !KNOWN.contains(&name.as_str())) {
        Some(name) => Err(ParseError::CriticalField(name.clone())),
        None => serde_json::from_slice(bytes).map_err(ParseError::Json),
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn json_file_round_trips() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("x.json");
        assert_eq!(read_json::<u32>(&path).unwrap(), None);
        write_json(&path, &7u32).unwrap();
        write_json(&path, &8u32).unwrap();
        assert_eq!(read_json::<u32>(&path).unwrap(), Some(8));
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1, "nothing is left aside");
    }

    #[test]
    fn unknown_fields_are_ignored_unless_critical() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("x.json");
        let of = |text: &str| {
            fs::write(&path, text).unwrap();
            read_json::<crate::guard::record::Started>(&path).map(|started| started.unwrap().guard_pid)
        };
        assert_eq!(of(r#"{"guard_pid": 7, "later": true}"#).unwrap(), 7);
        let refused = of(r#"{"guard_pid": 7, "later": true, "critical": ["later"]}"#).unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::InvalidData);
        assert!(refused.to_string().contains("a later version of Tidewater wrote it, with `later`"), "{refused}");
    }

    #[test]
    fn corrupt_file_error_includes_path() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("x.json");
        fs::write(&path, b"{").unwrap();
        assert!(read_json::<u32>(&path).unwrap_err().to_string().contains("x.json"));
    }
}
