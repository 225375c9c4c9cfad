//! Lists the files of a directory that are uploaded.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::Metadata;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::mpsc;

use ignore::DirEntry;
use ignore::WalkBuilder;
use ignore::gitignore::{Gitignore, GitignoreBuilder};

use super::PackError;
use super::git;

/// Never uploaded, at any depth: the history is large, and the other has secrets.
const LEFT_OUT: [&str; 2] = [".git", ".env"];
/// Has the rules of `.gitignore`, and precedence over it.
const IGNORE_FILE: &str = ".tidewaterignore";
/// The names of directories that tools generate.
const CACHES: [&str; 8] = [
    "__pycache__",
    ".ipynb_checkpoints",
    ".mypy_cache",
    ".nox",
    ".pytest_cache",
    ".ruff_cache",
    ".tox",
    "node_modules",
];
/// The entries by which a virtual environment or a conda environment is known, whatever its name.
const ENVIRONMENT_MARKS: [&str; 2] = ["pyvenv.cfg", "conda-meta"];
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

/// The entries of a directory that are uploaded.
pub(super) struct Listing {
    /// The entries in a fixed order, each directory before its content.
    pub entries: Vec<Found>,
    /// The environments and caches whose untracked files are left out.
    pub skipped: Vec<PathBuf>,
    pub commit: Option<String>,
    /// The reason why the tracked files of a repository are unknown.
    pub git_error: Option<io::Error>,
}

pub(super) fn walk(root: &Path) -> Result<Listing, PackError> {
    let is_in_repository = root.ancestors().any(|folder| folder.join(".git").exists());
    let mut builder = WalkBuilder::new(root);
    builder.hidden(false).ignore(false).parents(is_in_repository).require_git(is_in_repository).git_global(false);
    builder.add_custom_ignore_filename(IGNORE_FILE);

    // First come the files that no rule ignores.
    let (own_rules, _) = Gitignore::new(root.join(IGNORE_FILE));
    let filter_rules = own_rules.clone();
    let (skip, skipped) = mpsc::channel();
    let mut entries = collect(root, builder.clone(), move |entry, path| {
        let is_skipped = is_generated(entry) && !filter_rules.matched(entry.path(), true).is_whitelist();
        !(is_skipped && skip.send(path.to_owned()).is_ok())
    })?;
    apply_submodule_excludes(root, &own_rules, &mut entries);
    let mut listing = Listing { entries: vec![], skipped: skipped.try_iter().collect(), commit: None, git_error: None };
    listing.skipped.sort();

    // Then come the tracked files, to which only `.tidewaterignore` applies.
    let mut tracked_in =
        |folder: &Path| git::tracked(folder).map_err(|error| listing.git_error = Some(error)).unwrap_or_default();
    let own = if is_in_repository { tracked_in(root) } else { BTreeSet::new() };
    // A clone that is no submodule has its own list.
    let folders = entries.iter().filter(|(path, metadata)| metadata.is_dir() && !own.contains(*path));
    let mut tracked = BTreeSet::new();
    for clone in folders.map(|(path, _)| path).filter(|path| root.join(path).join(".git").exists()) {
        tracked.extend(clone.ancestors().map(Path::to_owned));
        tracked.extend(tracked_in(&root.join(clone)).iter().map(|path| clone.join(path)));
    }
    if !own.is_empty() {
        let has_untracked = entries.iter().any(|(path, metadata)| !metadata.is_dir() && !own.contains(path));
        listing.commit = git::commit(root, has_untracked);
    }
    tracked.extend(own);
    if !tracked.is_empty() {
        builder.git_ignore(false).git_exclude(false);
        entries.extend(collect(root, builder, move |_, path| tracked.contains(path))?);
    }
    listing.entries = entries.into_iter().map(|(path, metadata)| Found { path, metadata }).collect();
    Ok(listing)
}

/// Removes the entries that a submodule's `info/exclude` names. The `ignore` crate doesn't find that file.
fn apply_submodule_excludes(root: &Path, own_rules: &Gitignore, entries: &mut BTreeMap<PathBuf, Metadata>) {
    let enclosing = root.ancestors().find(|folder| folder.join(".git").exists()).map(Path::to_owned);
    let inner = entries.iter().filter(|(_, metadata)| metadata.is_dir()).map(|(path, _)| root.join(path));
    for submodule in Vec::from_iter(inner.chain(enclosing).filter(|folder| folder.join(".git").is_file())) {
        let Some(file) = git::exclude_file(&submodule) else { continue };
        let mut builder = GitignoreBuilder::new(&submodule);
        builder.add(file);
        let Some(excludes) = builder.build().ok().filter(|excludes| !excludes.is_empty()) else { continue };
        entries.retain(|path, metadata| {
            let path = root.join(path);
            !path.starts_with(&submodule)
                || own_rules.matched_path_or_any_parents(&path, metadata.is_dir()).is_whitelist()
                || !excludes.matched_path_or_any_parents(&path, metadata.is_dir()).is_ignore()
        });
    }
}

/// Returns true for an environment or a cache. Those are large, and only work on the machine that made them.
fn is_generated(entry: &DirEntry) -> bool {
    entry.file_type().is_some_and(|kind| kind.is_dir())
        && (CACHES.iter().any(|name| entry.file_name() == *name)
            || ENVIRONMENT_MARKS.iter().any(|mark| entry.path().join(mark).exists()))
}

/// Returns the entries that the rules of `walk` and `accepts` allow, by their relative paths.
fn collect(
    root: &Path,
    mut walk: WalkBuilder,
    accepts: impl Fn(&DirEntry, &Path) -> bool + Send + Sync + 'static,
) -> Result<BTreeMap<PathBuf, Metadata>, PackError> {
    let top = root.to_owned();
    walk.filter_entry(move |entry| {
        LEFT_OUT.iter().all(|name| entry.file_name() != *name)
            && entry.path().strip_prefix(&top).is_ok_and(|path| accepts(entry, path))
    });
    let unreadable = |error| PackError::Unreadable { path: root.into(), cause: io::Error::other(error) };
    let mut all = BTreeMap::new();
    for entry in walk.build() {
        let entry = match entry {
            // Git skips a pattern that it can't read, too.
            Err(error) if !error.is_io() => continue,
            entry => entry.map_err(unreadable)?,
        };
        let metadata = entry.metadata().map_err(unreadable)?;
        if entry.depth() > 0 && (metadata.is_file() || metadata.is_dir() || metadata.is_symlink()) {
            all.insert(entry.path().strip_prefix(root).unwrap_or(entry.path()).into(), metadata);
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
