//! Lists the files of a directory that are uploaded.

use std::collections::BTreeMap;
use std::fs::Metadata;
use std::io;
use std::path::{Path, PathBuf};

use ignore::WalkBuilder;

use super::PackError;

/// Never uploaded, at any depth: the history is large, and the other has secrets.
const LEFT_OUT: [&str; 2] = [".git", ".env"];
/// Has the rules of `.gitignore`, and precedence over it.
const IGNORE_FILE: &str = ".tidewaterignore";
/// The number of files, and of directories, that an error names.
const NAMED: usize = 5;

/// A file, directory or symbolic link.
pub(super) struct Found {
    /// Its path below the directory.
    pub path: PathBuf,
    pub metadata: Metadata,
}

impl Found {
    pub(super) fn size(&self) -> u64 {
        if self.metadata.is_file() { self.metadata.len() } else { 0 }
    }
}

/// Returns the entries in a fixed order, each directory before its content.
pub(super) fn walk(root: &Path) -> Result<Vec<Found>, PackError> {
    let is_in_repository = root.ancestors().any(|folder| folder.join(".git").exists());
    let mut walk = WalkBuilder::new(root);
    walk.hidden(false).ignore(false).parents(is_in_repository).require_git(is_in_repository).git_global(false);
    walk.add_custom_ignore_filename(IGNORE_FILE).sort_by_file_name(Ord::cmp);
    walk.filter_entry(|entry| LEFT_OUT.iter().all(|name| entry.file_name() != *name));
    let unreadable = |error| PackError::Unreadable { path: root.into(), cause: io::Error::other(error) };
    let mut all = vec![];
    for entry in walk.build() {
        let entry = match entry {
            // Git skips a pattern that it can't read, too.
            Err(error) if !error.is_io() => continue,
            entry => entry.map_err(unreadable)?,
        };
        let metadata = entry.metadata().map_err(unreadable)?;
        if entry.depth() > 0 && (metadata.is_file() || metadata.is_dir() || metadata.is_symlink()) {
            all.push(Found { path: entry.path().strip_prefix(root).unwrap_or(entry.path()).into(), metadata });
        }
    }
    Ok(all)
}

/// Names the largest files, and the largest directories at the top, which may have only small files.
pub(super) fn largest(all: &[Found]) -> Vec<String> {
    let mut folders = BTreeMap::<_, (u64, usize)>::new();
    for found in all.iter().filter(|found| found.path.components().count() > 1) {
        let (bytes, files) = folders.entry(found.path.iter().next().unwrap_or_default()).or_default();
        *bytes += found.size() + 512;
        *files += 1;
    }
    let mut folders = Vec::from_iter(folders);
    folders.sort_by_key(|(_, size)| std::cmp::Reverse(*size));
    let mut files = Vec::from_iter(all.iter().filter(|found| found.size() > 0));
    files.sort_by_key(|found| std::cmp::Reverse(found.size()));
    let mib = |bytes: u64| bytes.div_ceil(1 << 20);
    let files = files.iter().take(NAMED).map(|found| format!("{:?} ({} MiB)", found.path, mib(found.size())));
    let folders = folders.iter().take(NAMED);
    files
        .chain(folders.map(|(name, (bytes, files))| format!("{name:?} ({} MiB in {files} files)", mib(*bytes))))
        .collect()
}
