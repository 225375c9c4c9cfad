//! Reads the logs of attempts while they grow and afterwards.

use std::collections::VecDeque;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use agent_runtime::guard::log_file::open_log;
use agent_runtime::guard::log_times::LineTimes;
use agent_runtime::guard::record::GuardRecord;
use agent_runtime::members;
use bytes::Bytes;
use protocol::log_lines::LinePrefix;
use tokio::fs::File;
use tokio::io::AsyncReadExt;

use super::AttemptOrder;

/// Interval at which a followed log is checked.
const POLL: Duration = Duration::from_millis(200);
/// The maximum number of bytes per piece.
const CHUNK_BYTES: usize = 64 * 1024;

/// An error while reading a log.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// There is neither a record nor a log of this attempt.
    #[error("this cluster has no logs of the attempt: it never started here, or its logs have expired")]
    Unknown,
    /// The attempt has no such member.
    #[error("the attempt has no log of {member:?}; it has: {}", .known.join(", "))]
    NoMember {
        /// The requested member.
        member: String,
        /// The existing members.
        known: Vec<String>,
    },
    /// The system's error.
    #[error("reading the attempt's logs: {0}")]
    Io(#[from] io::Error),
}

/// One log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogFile {
    /// Its name: a member, `driver`, `guard`, or an executor such as `executor-0`.
    pub member: String,
    /// The file.
    pub path: PathBuf,
    /// True for output of the user's program, false for output of the runtime.
    pub primary: bool,
    /// Its length in bytes.
    pub bytes: u64,
}

/// Returns all logs of an attempt, sorted by name.
pub(super) fn files(record: &GuardRecord) -> Result<Vec<LogFile>, LogError> {
    let dir = record.path("logs");
    if !dir.is_dir() {
        return Err(LogError::Unknown);
    }
    let order: Option<AttemptOrder> = AttemptOrder::read(record)?;
    let batch = order.is_some_and(|order| order.launch.spec.batch.is_some());
    let mut found = Vec::new();
    for entry in fs::read_dir(&dir)? {
        let path = entry?.path();
        let Some(member) = path.file_name().and_then(|n| n.to_str()).and_then(|n| n.strip_suffix(".log")) else {
            continue;
        };
        let metadata = fs::symlink_metadata(&path)?;
        if metadata.is_file() {
            let primary = if batch { member != "guard" } else { member == "driver" };
            found.push(LogFile { member: member.to_owned(), bytes: metadata.len(), primary, path: path.clone() });
        }
    }
    found.extend(executors(&dir.join("executors")));
    found.sort_by(|a, b| natural(&a.member).cmp(&natural(&b.member)));
    Ok(found)
}

/// Returns the member name of a worker.
pub(super) fn worker(record: &GuardRecord, number: u32) -> Result<String, LogError> {
    let order: Option<AttemptOrder> = AttemptOrder::read(record)?;
    let launch = order.ok_or(LogError::Unknown)?.launch;
    if launch.spec.spark.is_some() {
        return Ok(format!("executor-{number}"));
    }
    let (group, index) = members::worker(&launch, number).ok_or(LogError::Unknown)?;
    Ok(format!("{group}-{index}"))
}

/// Returns the logs of Spark's executors, which are in `APPLICATION/NUMBER/`.
fn executors(dir: &Path) -> Vec<LogFile> {
    let list = |dir: &Path| fs::read_dir(dir).into_iter().flatten().flatten().map(|e| e.path()).collect::<Vec<_>>();
    let numbers = list(dir).iter().flat_map(|app| list(app)).collect::<Vec<_>>();
    numbers
        .into_iter()
        .filter_map(|number| {
            let member = format!("executor-{}", number.file_name()?.to_str()?);
            let path = number.join("stderr");
            Some(LogFile { member, bytes: fs::metadata(&path).ok()?.len(), primary: false, path })
        })
        .collect()
}

/// Returns a sort key that puts `workers-10` after `workers-9`.
fn natural(name: &str) -> (&str, u64) {
    match name.rsplit_once('-').and_then(|(group, index)| Some((group, index.parse().ok()?))) {
        Some((group, index)) => (group, index),
        None => (name, 0),
    }
}

/// An open log that is read in pieces. If it combines several members, it consists of whole lines,
/// each with its member's name as a prefix.
pub struct LogStream {
    record: GuardRecord,
    member: Option<String>,
    follow: bool,
    open: Vec<OpenLog>,
    ready: VecDeque<Bytes>,
    /// True if each line has a prefix.
    named: bool,
    has_times: bool,
    /// True if everything was read and only `ready` is left.
    done: bool,
}

struct OpenLog {
    member: String,
    file: File,
    times: Option<LineTimes>,
    lines: LinePrefix,
}

impl LogStream {
    pub(super) fn open(record: GuardRecord, member: Option<&str>, follow: bool) -> Result<Self, LogError> {
        let known = files(&record)?;
        if let Some(member) = member
            && !follow
            && !known.iter().any(|file| file.member == member)
        {
            let known = known.into_iter().map(|file| file.member).collect();
            return Err(LogError::NoMember { member: member.to_owned(), known });
        }
        let order: Option<AttemptOrder> = AttemptOrder::read(&record)?;
        let several = order.is_some_and(|order| {
            let shares = order.launch.placement.iter().flat_map(|group| &group.nodes);
            order.launch.spec.batch.is_some() && shares.map(|share| u64::from(share.members)).sum::<u64>() > 1
        });
        Ok(Self {
            record,
            named: member.is_none() && several,
            member: member.map(str::to_owned),
            follow,
            open: vec![],
            ready: VecDeque::new(),
            has_times: false,
            done: false,
        })
    }

    /// Lets each line begin with its time, if that is known.
    pub fn with_times(self) -> Self {
        Self { has_times: true, ..self }
    }

    /// Returns the next piece, or `None` at the end. The call may only be cancelled between pieces.
    pub async fn next(&mut self) -> Option<io::Result<Bytes>> {
        loop {
            if let Some(piece) = self.ready.pop_front() {
                return Some(Ok(piece));
            }
            match self.read_available().await {
                Ok(true) => {}
                Ok(false) => return None,
                Err(e) => {
                    self.done = true;
                    return Some(Err(e));
                }
            }
        }
    }

    /// Reads what is available. Returns false at the end.
    async fn read_available(&mut self) -> io::Result<bool> {
        if self.done {
            return Ok(false);
        }
        // Checked before the files are read, so that no output is missed that was written before
        // the end.
        let last = !self.follow || self.is_final()?;
        self.open_new().await?;
        let mut has_read = false;
        for reading in &mut self.open {
            has_read |= reading.read(&mut self.ready).await?;
        }
        if has_read {
            return Ok(true);
        }
        if last {
            self.done = true;
            for reading in &mut self.open {
                self.ready.extend(Some(reading.lines.end_line()).filter(|line| !line.is_empty()).map(Bytes::from));
            }
            return Ok(!self.ready.is_empty());
        }
        tokio::time::sleep(POLL).await;
        Ok(true)
    }

    fn is_final(&self) -> io::Result<bool> {
        // If the record was deleted, the attempt has ended too.
        Ok(!self.record.dir().exists() || self.record.outcome()?.is_some_and(|outcome| outcome.gone))
    }

    async fn open_new(&mut self) -> io::Result<()> {
        let files = match files(&self.record) {
            Ok(files) => files,
            Err(LogError::Io(e)) => return Err(e),
            Err(_) => return Ok(()),
        };
        for found in files {
            let wanted = self.member.as_ref().map_or(found.primary, |member| *member == found.member);
            if wanted && !self.open.iter().any(|reading| reading.member == found.member) {
                let folder = self.record.path("logs");
                let file = File::from_std(open_log(&folder, &found.path)?);
                let times = self.has_times.then(|| LineTimes::open(&folder, &found.path)).flatten();
                let lines = LinePrefix::of_member(self.named.then_some(&found.member), times.is_some(), self.follow);
                self.open.push(OpenLog { member: found.member, file, times, lines });
            }
        }
        Ok(())
    }
}

impl OpenLog {
    /// Returns false if there was nothing new.
    async fn read(&mut self, ready: &mut VecDeque<Bytes>) -> io::Result<bool> {
        let mut piece = Vec::with_capacity(CHUNK_BYTES);
        let length = (&mut self.file).take(CHUNK_BYTES as u64).read_to_end(&mut piece).await?;
        if let Some(times) = self.times.as_mut().filter(|_| length > 0) {
            piece = times.add(&piece)?;
        }
        ready.extend(Some(self.lines.pass(&piece)).filter(|lines| !lines.is_empty()).map(Bytes::from));
        Ok(length > 0)
    }
}
