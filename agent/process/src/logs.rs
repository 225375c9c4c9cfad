//! Reads the logs of attempts while they grow and afterwards.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use agent_runtime::guard::executors::executor_folders;
use agent_runtime::guard::output::HAS_COPIES;
use agent_runtime::guard::record::GuardRecord;
use agent_runtime::logs::{self, MemberReader, Segment};
use agent_runtime::members;
use bytes::Bytes;
use protocol::log_lines::LinePrefix;
use protocol::log_position::LogHints;
use protocol::workload::Framework;

use crate::{AttemptOrder, blocking};

/// Interval at which a followed log is checked.
const POLL: Duration = Duration::from_millis(200);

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
    /// The file with its first segment.
    pub path: PathBuf,
    /// True for output of the user's program, false for output of the runtime.
    pub primary: bool,
    /// Its length in bytes.
    pub bytes: u64,
}

/// Returns all logs of an attempt, sorted by name.
pub(super) fn files(record: &GuardRecord) -> Result<Vec<LogFile>, LogError> {
    let is_batch = AttemptOrder::read(record)?.is_some_and(|order| order.launch.spec.batch.is_some());
    let file = |(member, segments): (String, Vec<Segment>)| {
        let bytes = segments.last().map(|last| last.offset + last.length())?;
        Some(LogFile { primary: is_primary(&member, is_batch), member, path: segments.first()?.log.clone(), bytes })
    };
    Ok(segments(record)?.into_iter().filter_map(file).collect())
}

fn is_primary(member: &str, is_batch: bool) -> bool {
    if is_batch { member != "guard" } else { member == "driver" }
}

/// Returns the segments of all members, sorted by name.
fn segments(record: &GuardRecord) -> Result<Vec<(String, Vec<Segment>)>, LogError> {
    let folder = record.path("logs");
    let mut members = match logs::list(&folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Err(LogError::Unknown),
        listed => Vec::from_iter(listed?),
    };
    // Guards before 0.4.0 leave these where Spark writes them.
    if !folder.join(HAS_COPIES).exists() {
        for (member, own) in executor_folders(&folder) {
            members.push((member, vec![Segment { offset: 0, log: own.join("stderr"), marks: own.join("no-times") }]));
        }
    }
    members.sort_by(|(one, _), (other, _)| natural(one).cmp(&natural(other)));
    Ok(members)
}

/// Returns the member name of a worker.
pub(super) fn worker(record: &GuardRecord, number: u32) -> Result<String, LogError> {
    let order: Option<AttemptOrder> = AttemptOrder::read(record)?;
    let launch = order.ok_or(LogError::Unknown)?.launch;
    if launch.spec.framework().is_ok_and(Framework::has_driver) {
        return Ok(format!("executor-{number}"));
    }
    let (group, index) = members::worker(&launch, number).ok_or(LogError::Unknown)?;
    Ok(format!("{group}-{index}"))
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
    /// `None` after the end or an error.
    reading: Option<Box<Reading>>,
}

struct Reading {
    record: GuardRecord,
    member: Option<String>,
    is_batch: bool,
    follow: bool,
    /// True if each line has a prefix.
    named: bool,
    has_times: bool,
    hints: LogHints,
    open: BTreeMap<String, OpenLog>,
    /// The members that may have more in this round.
    turns: VecDeque<String>,
    /// True if all that will ever be written was there when this round began.
    is_last_round: bool,
    /// The end of the pause after this round.
    next_round: Instant,
}

struct OpenLog {
    reader: MemberReader,
    lines: LinePrefix,
}

enum Step {
    Piece(Vec<u8>),
    PauseUntil(Instant),
    End,
}

impl LogStream {
    pub(super) fn open(record: GuardRecord, member: Option<&str>, follow: bool) -> Result<Self, LogError> {
        let known = Vec::from_iter(segments(&record)?.into_iter().map(|(member, _)| member));
        if let Some(member) = member.filter(|member| !follow && !known.iter().any(|own| own == member)) {
            return Err(LogError::NoMember { member: member.to_owned(), known });
        }
        let batch = AttemptOrder::read(&record)?.map(|order| order.launch).filter(|launch| launch.spec.batch.is_some());
        let members: u32 = batch.iter().flat_map(|launch| &launch.placement).map(|group| group.members()).sum();
        let reading = Reading {
            record,
            member: member.map(str::to_owned),
            is_batch: batch.is_some(),
            follow,
            named: member.is_none() && members > 1,
            has_times: false,
            hints: LogHints::default(),
            open: BTreeMap::new(),
            turns: VecDeque::new(),
            is_last_round: false,
            next_round: Instant::now(),
        };
        Ok(Self { reading: Some(Box::new(reading)) })
    }

    /// Lets each line begin with its time, if that is known.
    pub fn with_times(mut self) -> Self {
        self.reading.iter_mut().for_each(|reading| reading.has_times = true);
        self
    }

    /// Leaves out parts that the reader doesn't need.
    pub fn with_hints(mut self, hints: &LogHints) -> Self {
        self.reading.iter_mut().for_each(|reading| reading.hints.clone_from(hints));
        self
    }

    /// Returns the next piece, or `None` at the end. The call may only be cancelled between pieces.
    pub async fn next(&mut self) -> Option<io::Result<Bytes>> {
        loop {
            let mut reading = self.reading.take()?;
            let (step, reading) = blocking(move || (reading.step(), reading)).await;
            match step {
                Err(error) => return Some(Err(error)),
                Ok(Step::End) => return None,
                Ok(Step::Piece(piece)) => {
                    self.reading = Some(reading);
                    return Some(Ok(piece.into()));
                }
                Ok(Step::PauseUntil(end)) => {
                    self.reading = Some(reading);
                    tokio::time::sleep_until(end.into()).await;
                }
            }
        }
    }
}

impl Reading {
    fn step(&mut self) -> io::Result<Step> {
        loop {
            let Some(member) = self.turns.pop_front() else {
                if self.is_last_round {
                    return Ok(Step::End);
                }
                if Instant::now() < self.next_round {
                    return Ok(Step::PauseUntil(self.next_round));
                }
                self.begin_round()?;
                continue;
            };
            let piece = self.read(member)?;
            if !piece.is_empty() {
                return Ok(Step::Piece(piece));
            }
        }
    }

    /// Reads a piece of a member's log, and gives the member another turn unless that was the last of this round.
    fn read(&mut self, member: String) -> io::Result<Vec<u8>> {
        let Some(log) = self.open.get_mut(&member) else { return Ok(vec![]) };
        let list = || Ok(logs::list(&self.record.path("logs"))?.remove(&member).unwrap_or_default());
        let piece = log.reader.read_to_end(self.has_times, list)?;
        let Some(piece) = piece else { return Ok(if self.is_last_round { log.lines.end_line() } else { vec![] }) };
        self.turns.push_back(member);
        Ok(log.lines.pass(&piece))
    }

    /// Finds new members and segments. A round reads what these have now, so that none waits for a faster one.
    fn begin_round(&mut self) -> io::Result<()> {
        // Checked before the files are listed, so that no output is missed that was written before the end.
        self.is_last_round = !self.follow || self.record.outcome()?.is_some_and(|outcome| outcome.gone);
        self.next_round = Instant::now() + POLL;
        for (member, segments) in segments(&self.record).map_err(io::Error::other)? {
            if !self.member.as_ref().map_or_else(|| is_primary(&member, self.is_batch), |wanted| *wanted == member) {
                continue;
            }
            if let Some(log) = self.open.get_mut(&member) {
                log.reader.refresh(segments);
            } else {
                let name = self.named.then_some(member.as_str());
                let mut reader = MemberReader::new(&self.record.path("logs"), segments);
                reader.seek(&self.hints, name.unwrap_or_default())?;
                let lines = LinePrefix::of_member(name, self.has_times, self.follow);
                self.open.insert(member.clone(), OpenLog { reader, lines });
            }
            match self.open.get_mut(&member) {
                Some(log) if self.is_last_round => log.reader.stop_at_current_end(),
                Some(log) => log.reader.stop_at_last_output(),
                None => {}
            }
            self.turns.push_back(member);
        }
        Ok(())
    }
}
