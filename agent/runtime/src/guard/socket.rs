//! The protocol between agents and guards: lines of JSON on a Unix socket in the attempt's folder.
//!
//! The response to `watch` is the current status, followed by each change, including those by a
//! `stop`. The end of the stream means that the guard has ended; the result is in `outcome.json`.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};

use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use super::record::Stop;

/// The socket's name in the attempt's folder.
pub const SOCKET: &str = "guard.sock";
/// The maximum length of a request, in bytes.
const MAX_REQUEST: usize = 4096;
/// The maximum number of connections. Further ones are closed at once.
const MAX_CLIENTS: usize = 16;

/// A message from an agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", tag = "op")]
pub enum Request {
    /// Send the current status and each change.
    Watch,
    /// Stop the attempt.
    Stop(Stop),
    /// Read the latest change of the members.
    Resize,
    /// Respond to [`Status::Asks`]: the attempt may run on.
    GoOn {
        /// The guard's request.
        asked: u64,
        /// The duration of the permission from the time of that request, in ms.
        ttl_ms: u64,
    },
}

/// A request for the guard. [`Server`] itself handles the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GuardRequest {
    /// Stop the attempt.
    Stop(Stop),
    /// Read the latest change of the members.
    Resize,
    /// Permit the attempt to run on.
    GoOn {
        /// The time of the guard's request.
        asked: u64,
        /// The duration of the permission from then, in ms.
        ttl_ms: u64,
    },
}

/// A message from a guard with its attempt's status.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", tag = "phase")]
pub enum Status {
    /// Not all members are ready.
    Starting {
        /// The condition that it waits for.
        waiting_for: String,
    },
    /// All members are ready.
    Running,
    /// The members that were added or removed during the attempt and are gone, including earlier
    /// ones.
    Members {
        /// Their names.
        gone: Vec<String>,
    },
    /// A request for permission to run on.
    Asks {
        /// Identifies the request.
        asked: u64,
    },
    /// The outcome is decided, and the remaining processes are being ended.
    Ending,
    /// No process is left and `outcome.json` is written. The stream ends after this.
    Gone,
}

/// Returns a path to `name` in an open folder. It is short enough for a socket's address (108
/// bytes), however long the folder's path is.
pub fn short_path(dir: &File, name: &str) -> PathBuf {
    Path::new("/proc/self/fd").join(dir.as_raw_fd().to_string()).join(name)
}

/// Listens in the attempt's folder, and replaces the socket of a dead guard.
pub(super) fn bind(dir: &Path, name: &str) -> io::Result<UnixListener> {
    let folder = File::open(dir)?;
    let path = short_path(&folder, name);
    match std::fs::remove_file(&path) {
        Err(e) if e.kind() != io::ErrorKind::NotFound => return Err(e),
        _ => {}
    }
    let listener = UnixListener::bind(&path)?;
    listener.set_nonblocking(true)?;
    Ok(listener)
}

/// The guard's end of the socket.
pub struct Server {
    listener: UnixListener,
    clients: Vec<Client>,
}

struct Client {
    stream: UnixStream,
    unread: Vec<u8>,
    watches: bool,
}

impl Server {
    /// Listens in the attempt's folder.
    pub fn listen(dir: &Path) -> io::Result<Self> {
        Ok(Self { listener: bind(dir, SOCKET)?, clients: vec![] })
    }

    /// Returns the file descriptors to wait for.
    pub fn fds(&self) -> impl Iterator<Item = RawFd> {
        std::iter::once(self.listener.as_raw_fd()).chain(self.clients.iter().map(|c| c.stream.as_raw_fd()))
    }

    /// Accepts connections, sends the status to new watchers, and returns the requests for the
    /// guard.
    pub fn serve(&mut self, status: &[Status]) -> Vec<GuardRequest> {
        while let Ok((stream, _)) = self.listener.accept() {
            if self.clients.len() < MAX_CLIENTS && stream.set_nonblocking(true).is_ok() {
                self.clients.push(Client { stream, unread: vec![], watches: false });
            }
        }
        let mut asked = Vec::new();
        self.clients.retain_mut(|client| client.read(status, &mut asked));
        asked
    }

    /// Sends a status to all watchers.
    pub fn broadcast(&mut self, status: &Status) {
        self.clients.retain_mut(|client| !client.watches || client.send(status));
    }
}

impl Client {
    /// Reads requests. Returns false once the connection must be closed.
    fn read(&mut self, status: &[Status], asked: &mut Vec<GuardRequest>) -> bool {
        let mut buffer = [0; 1024];
        loop {
            match self.stream.read(&mut buffer) {
                Ok(0) => return false,
                Ok(n) => self.unread.extend_from_slice(&buffer[..n]),
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => break,
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(_) => return false,
            }
            if self.unread.len() > MAX_REQUEST {
                return false;
            }
        }
        while let Some(end) = self.unread.iter().position(|c| *c == b'\n') {
            let line: Vec<u8> = self.unread.drain(..=end).collect();
            match serde_json::from_slice(&line) {
                Ok(Request::Watch) => {
                    self.watches = true;
                    if !status.iter().all(|status| self.send(status)) {
                        return false;
                    }
                }
                Ok(Request::Stop(stop)) => asked.push(GuardRequest::Stop(stop)),
                Ok(Request::Resize) => asked.push(GuardRequest::Resize),
                Ok(Request::GoOn { asked: at, ttl_ms }) => asked.push(GuardRequest::GoOn { asked: at, ttl_ms }),
                // An agent of a later version may send other requests.
                Err(_) if serde_json::from_slice::<IgnoredAny>(&line).is_ok() => {}
                Err(_) => return false,
            }
        }
        true
    }

    /// Sends a status. A watcher that doesn't read its few lines is disconnected instead of waited
    /// for. It will reconnect.
    fn send(&mut self, status: &Status) -> bool {
        serde_json::to_string(status).is_ok_and(|line| self.stream.write_all(format!("{line}\n").as_bytes()).is_ok())
    }
}
