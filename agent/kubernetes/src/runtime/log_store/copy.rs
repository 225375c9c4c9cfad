//! The copy of an attempt's logs: a folder with a log for each source, and an index of these. All functions block.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard};

use agent_runtime::logs::{self, LIMIT_FILE, LogWriter, Segment};
use protocol::log_position::LogScanner;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::source::Source;

/// The file with a line for each change of a source. Its last line counts.
pub(crate) const INDEX: &str = "index.jsonl";

/// How much of a source is copied.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Progress {
    /// Some or none of it.
    #[default]
    Partial,
    /// A task is copying it.
    Growing,
    /// All that can be had.
    Complete,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct IndexLine {
    source: Source,
    is_complete: bool,
}

struct Entry {
    /// The number of sources that were known before it.
    age: usize,
    source: Source,
    /// It also notifies of new output.
    progress: watch::Sender<Progress>,
}

enum Files {
    Written(LogWriter),
    /// The attempt has ended.
    Listed(BTreeMap<String, Vec<Segment>>),
}

pub(crate) struct LogCopy {
    pub folder: PathBuf,
    files: Mutex<Files>,
    entries: Mutex<BTreeMap<String, Entry>>,
}

impl LogCopy {
    /// Begins the copy of a live attempt, or continues that of an earlier process.
    pub fn for_writing(folder: PathBuf) -> Self {
        if let Err(error) = fs::create_dir_all(&folder) {
            tracing::warn!(folder = %folder.display(), %error, "the logs of an attempt can't be copied");
        }
        let writer = LogWriter::open(&folder, &folder.with_file_name(LIMIT_FILE));
        Self { entries: Mutex::new(read_index(&folder)), files: Mutex::new(Files::Written(writer)), folder }
    }

    /// Opens the copy of an ended attempt.
    pub fn for_reading(folder: PathBuf) -> io::Result<Self> {
        let files = Mutex::new(Files::Listed(logs::list(&folder)?));
        Ok(Self { entries: Mutex::new(read_index(&folder)), files, folder })
    }

    /// Returns all sources that were ever seen, the oldest first.
    pub fn sources(&self) -> Vec<Source> {
        let mut all = Vec::from_iter(lock(&self.entries).values().map(|entry| (entry.age, entry.source.clone())));
        all.sort_by_key(|(age, _)| *age);
        all.into_iter().map(|(_, source)| source).collect()
    }

    /// Returns true if the index lacks a source, because the disk was full.
    pub fn lacks_sources(&self) -> bool {
        let Files::Listed(members) = &*lock(&self.files) else { return false };
        let entries = lock(&self.entries);
        members.keys().any(|name| !entries.contains_key(name))
    }

    /// Returns the progress of a source, if it is known. This doesn't block.
    pub fn progress(&self, source: &Source) -> Option<watch::Sender<Progress>> {
        lock(&self.entries).get(&source.name()).map(|entry| entry.progress.clone())
    }

    pub fn segments(&self, source: &Source) -> Vec<Segment> {
        match &*lock(&self.files) {
            Files::Written(writer) => writer.segments(&source.name()),
            Files::Listed(members) => members.get(&source.name()).cloned().unwrap_or_default(),
        }
    }

    /// Records a source, unless it is known with the same member and worker.
    pub fn add(&self, source: &Source) {
        let source = Source { stage: Default::default(), ..source.clone() };
        let mut entries = lock(&self.entries);
        let age = entries.len();
        let new = || Entry { age, source: Source::default(), progress: watch::Sender::default() };
        let entry = entries.entry(source.name()).or_insert_with(new);
        if entry.source != source {
            entry.source = source.clone();
            let is_complete = *entry.progress.borrow() == Progress::Complete;
            drop(entries);
            self.write(|writer| writer.add_member(&source.name()));
            self.write_index(IndexLine { source, is_complete });
        }
    }

    /// Adds lines that begin with their times. `scanner` has seen all earlier ones of this source's task.
    pub fn append(&self, source: &Source, scanner: &mut LogScanner, lines: &[u8]) {
        let mut parts = vec![];
        let mut keep = |piece: protocol::log_position::Piece<'_>| {
            parts.push((piece.start.time_ns.max(source.started_ns.unwrap_or(0)), piece.text.to_vec()));
        };
        scanner.scan(lines, &mut keep);
        let parts = Vec::from_iter(parts.iter().map(|(time_ns, text)| (*time_ns, text.as_slice())));
        self.write(|writer| writer.append(&source.name(), &parts));
    }

    /// Records that nothing more of a source can be had.
    pub fn complete(&self, source: &Source) {
        let latest = lock(&self.entries).get(&source.name()).map(|entry| entry.source.clone());
        latest.into_iter().for_each(|source| self.write_index(IndexLine { source, is_complete: true }));
    }

    /// Applies a limit that was lowered while the attempt is quiet.
    pub fn keep_limit(&self) {
        self.write(LogWriter::keep_limit);
    }

    fn write(&self, write: impl FnOnce(&mut LogWriter)) {
        if let Files::Written(writer) = &mut *lock(&self.files) {
            write(writer);
        }
    }

    fn write_index(&self, line: IndexLine) {
        // A line begins with its newline, so that an incomplete one spoils no other.
        let write = || {
            let line = format!("\n{}", serde_json::to_string(&line)?);
            File::options().append(true).create(true).open(self.folder.join(INDEX))?.write_all(line.as_bytes())
        };
        if let Err(error) = write() {
            tracing::warn!(folder = %self.folder.display(), %error, "the index of an attempt's logs is incomplete");
        }
    }
}

fn read_index(folder: &Path) -> BTreeMap<String, Entry> {
    let mut entries = BTreeMap::<String, Entry>::new();
    let text = fs::read(folder.join(INDEX)).unwrap_or_default();
    for line in text.split(|byte| *byte == b'\n') {
        let Ok(IndexLine { source, is_complete }) = serde_json::from_slice(line) else { continue };
        let age = entries.get(&source.name()).map_or(entries.len(), |known| known.age);
        let progress = watch::Sender::new(if is_complete { Progress::Complete } else { Progress::Partial });
        entries.insert(source.name(), Entry { age, source, progress });
    }
    entries
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no holder of this lock panics")
}
