//! Copies the output of an attempt's processes from pipes into its logs. So the logs stay within their limit, and no
//! process fails because the disk is full. Each pipe has a thread, because a slow disk must not delay a signal.

use protocol::failure::SEARCHED_BYTES;
use std::collections::BTreeMap;
use std::io::{self, PipeReader, PipeWriter, Read};
use std::os::fd::AsRawFd;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::JoinHandle;
use std::time::{Duration, UNIX_EPOCH};

use super::executors::ExecutorLogs;
use super::record::GuardRecord;
use super::sys;
use crate::logs::{LIMIT_FILE, LogWriter};

/// The file in the folder of logs that says that its guard also copies those of Spark's executors.
pub const HAS_COPIES: &str = "copied";
/// The longest time for which a thread waits for output.
const IDLE: Duration = Duration::from_secs(1);
/// The time between two looks at the files of executors.
const EXECUTOR_INTERVAL: Duration = Duration::from_millis(200);
pub(super) const CHUNK: usize = 64 * 1024;
/// The most chunks that a pipe can hold.
const PIPE_CHUNKS: usize = 16;

/// The logs of an attempt, which all threads share.
pub(super) struct Logs {
    writer: Mutex<LogWriter>,
    /// True once no process is left.
    is_over: AtomicBool,
}

impl Logs {
    pub(super) fn append(&self, member: &str, bytes: &[u8]) {
        let now_ns = UNIX_EPOCH.elapsed().map_or(0, |time| time.as_nanos() as u64);
        lock(&self.writer).append(member, &[(now_ns, bytes)]);
    }

    fn is_over(&self) -> bool {
        self.is_over.load(Ordering::Relaxed)
    }
}

/// The output of all processes.
pub(super) struct Output {
    logs: Arc<Logs>,
    pipes: BTreeMap<String, Arc<Mutex<Pipe>>>,
    threads: Vec<JoinHandle<()>>,
    user: Option<u32>,
}

impl Output {
    pub(super) fn open(record: &GuardRecord, user: Option<u32>) -> io::Result<Self> {
        let folder = record.path("logs");
        let writer = LogWriter::open(&folder, &record.dir().join("../..").join(LIMIT_FILE));
        let logs = Arc::new(Logs { writer: Mutex::new(writer), is_over: AtomicBool::new(false) });
        let mut threads = vec![];
        if let Some(mut executors) = ExecutorLogs::below(&folder, user) {
            std::fs::File::create(folder.join(HAS_COPIES))?;
            let logs = logs.clone();
            threads.push(std::thread::Builder::new().spawn(move || {
                while !logs.is_over() {
                    executors.copy(&logs);
                    std::thread::sleep(EXECUTOR_INTERVAL);
                }
                executors.copy(&logs);
            })?);
        }
        Ok(Self { logs, pipes: BTreeMap::new(), threads, user })
    }

    /// Returns the pipe for a member's output.
    pub(super) fn add(&mut self, member: &str) -> io::Result<PipeWriter> {
        let (reader, writer) = io::pipe()?;
        rustix::fs::fcntl_setfl(&reader, rustix::fs::OFlags::NONBLOCK)?;
        // Otherwise the process can't open `/dev/stdout`.
        std::os::unix::fs::fchown(&writer, self.user, self.user)?;
        let descriptor = reader.as_raw_fd();
        let pipe = Arc::new(Mutex::new(Pipe { member: member.to_owned(), reader, end: vec![] }));
        self.pipes.insert(member.to_owned(), pipe.clone());
        lock(&self.logs.writer).add_member(member);
        let logs = self.logs.clone();
        self.threads.push(std::thread::Builder::new().spawn(move || {
            loop {
                // A process outside the attempt may have got the pipe, and never close it.
                let is_last = logs.is_over();
                if !lock(&pipe).copy(&logs) || is_last {
                    return;
                }
                lock(&logs.writer).keep_limit();
                let _ = sys::wait_readable(&[descriptor], Some(IDLE));
            }
        })?);
        Ok(writer)
    }

    /// Returns the last lines of a member that has ended.
    pub(super) fn last_lines(&self, member: &str) -> String {
        let Some(pipe) = self.pipes.get(member) else { return String::new() };
        let mut pipe = lock(pipe);
        pipe.copy(&self.logs);
        String::from_utf8_lossy(&pipe.end).into_owned()
    }

    /// Waits until all output is in the logs. No process may be left.
    pub(super) fn finish(&mut self) {
        self.logs.is_over.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
    }
}

struct Pipe {
    member: String,
    reader: PipeReader,
    /// The last bytes, for the message of a failure.
    end: Vec<u8>,
}

impl Pipe {
    /// Copies all that the pipe holds now. Returns false once no process has it open.
    fn copy(&mut self, logs: &Logs) -> bool {
        let mut buffer = [0; CHUNK];
        for _ in 0..PIPE_CHUNKS {
            let bytes = match self.reader.read(&mut buffer) {
                Ok(0) => return false,
                Ok(length) => &buffer[..length],
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => return error.kind() == io::ErrorKind::WouldBlock,
            };
            logs.append(&self.member, bytes);
            self.end.extend_from_slice(&bytes[bytes.len().saturating_sub(SEARCHED_BYTES)..]);
            self.end.drain(..self.end.len().saturating_sub(SEARCHED_BYTES));
        }
        true
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no holder of this lock panics")
}
