//! Commands that users run inside an attempt. The guard starts them, so that they have the job's user, environment and
//! mounts, and end with it.
//!
//! For each, the agent connects to [`SOCKET`] and sends the command's three standard descriptors with a [`CommandRequest`]
//! as a line of JSON. The guard responds with a `CommandEnd` as JSON. If the agent disconnects, the command gets SIGHUP.

use std::io::{self, IoSliceMut, Write};
use std::mem::MaybeUninit;
use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::process::Command;

use protocol::tunnel::{CommandEnd, MAX_COMMAND_BYTES};
use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, recvmsg};
use rustix::process::{Pid, Signal, kill_process_group};
use serde::{Deserialize, Serialize};

use super::plan::Process;
use super::sys::{self, Exit};
use super::{socket, user};

/// The socket's name in the attempt's folder.
pub const SOCKET: &str = "exec.sock";
/// The maximum length of a request. JSON needs up to six bytes for one.
const MAX_REQUEST: usize = 8 * MAX_COMMAND_BYTES;
/// The maximum number of connections. Further ones are closed at once.
const MAX_SESSIONS: usize = 64;

/// A command to run.
#[derive(Debug, Serialize, Deserialize)]
pub struct CommandRequest {
    /// The member whose environment it gets; by default the first that decides the outcome.
    pub member: Option<String>,
    /// The program and its arguments.
    pub argv: Vec<String>,
    /// True if its descriptors are a terminal.
    pub tty: bool,
}

/// The commands of an attempt.
pub(super) struct Commands {
    listener: UnixListener,
    sessions: Vec<Session>,
}

struct Session {
    stream: UnixStream,
    unread: Vec<u8>,
    descriptors: Vec<OwnedFd>,
    /// The command's process, until it is reaped.
    pid: Option<i32>,
}

impl Commands {
    pub(super) fn listen(dir: &Path) -> io::Result<Self> {
        Ok(Self { listener: socket::bind(dir, SOCKET)?, sessions: vec![] })
    }

    /// Returns the file descriptors to wait for.
    pub(super) fn fds(&self) -> impl Iterator<Item = RawFd> {
        std::iter::once(self.listener.as_raw_fd()).chain(self.sessions.iter().map(|session| session.stream.as_raw_fd()))
    }

    /// Starts the requested commands. `find` returns a member that runs.
    pub(super) fn serve<'a>(&mut self, user: Option<u32>, find: impl Fn(Option<&str>) -> Option<&'a Process>) {
        while let Ok((stream, _)) = self.listener.accept() {
            if self.sessions.len() < MAX_SESSIONS && stream.set_nonblocking(true).is_ok() {
                self.sessions.push(Session { stream, unread: vec![], descriptors: vec![], pid: None });
            }
        }
        self.sessions.retain_mut(|session| {
            if !session.read() {
                session.hang_up();
                return false;
            }
            if session.pid.is_some() || !session.unread.ends_with(b"\n") {
                return true;
            }
            let started =
                serde_json::from_slice(&session.unread).map_err(io::Error::from).and_then(|request: CommandRequest| {
                    let member =
                        find(request.member.as_deref()).ok_or_else(|| io::Error::other("the member is not running"))?;
                    spawn(&request, member, user, std::mem::take(&mut session.descriptors))
                });
            match started {
                Ok(pid) => session.pid = Some(pid),
                Err(error) => session.report(&CommandEnd::Failed(error.to_string())),
            }
            session.pid.is_some()
        });
    }

    /// Reports the end of a child, if it is a command.
    pub(super) fn on_exit(&mut self, pid: i32, exit: Exit) {
        let Some(position) = self.sessions.iter().position(|session| session.pid == Some(pid)) else { return };
        let code = match exit {
            Exit::Code(code) => code,
            Exit::Signal(number) => 128 + number,
        };
        self.sessions.swap_remove(position).report(&CommandEnd::Exited(code));
    }

    /// Ends all commands. A shell ignores SIGTERM, and would hold the attempt for its whole grace period.
    pub(super) fn hang_up(&self) {
        self.sessions.iter().for_each(Session::hang_up);
    }
}

impl Session {
    /// Reads what has arrived. Returns false once the connection must be closed.
    fn read(&mut self) -> bool {
        let mut buffer = [0; 4096];
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(3))];
        while self.unread.len() <= MAX_REQUEST && self.descriptors.len() <= 3 {
            let mut control = RecvAncillaryBuffer::new(&mut space);
            match recvmsg(&self.stream, &mut [IoSliceMut::new(&mut buffer)], &mut control, RecvFlags::CMSG_CLOEXEC) {
                Ok(message) if message.bytes > 0 => self.unread.extend_from_slice(&buffer[..message.bytes]),
                Err(rustix::io::Errno::AGAIN | rustix::io::Errno::INTR) => return true,
                _ => return false,
            }
            for message in control.drain() {
                if let RecvAncillaryMessage::ScmRights(descriptors) = message {
                    self.descriptors.extend(descriptors);
                }
            }
        }
        false
    }

    fn hang_up(&self) {
        // The process is not reaped yet, so its number can't be another one's.
        if let Some(pid) = self.pid.and_then(Pid::from_raw) {
            let _ = kill_process_group(pid, Signal::HUP);
        }
    }

    fn report(&mut self, end: &CommandEnd) {
        // The agent may be gone.
        let _ = self.stream.write_all(&serde_json::to_vec(end).unwrap_or_default());
    }
}

fn spawn(request: &CommandRequest, member: &Process, user: Option<u32>, descriptors: Vec<OwnedFd>) -> io::Result<i32> {
    let incomplete = || io::Error::other("the request is incomplete");
    let [input, output, errors] = <[OwnedFd; 3]>::try_from(descriptors).map_err(|_| incomplete())?;
    let (program, arguments) = request.argv.split_first().ok_or_else(incomplete)?;
    let mut command = Command::new(program);
    command.args(arguments).env_clear().envs(&member.env).current_dir(&member.cwd);
    command.stdin(input).stdout(output).stderr(errors);
    if request.tty {
        command.env("TERM", "xterm");
    }
    if let Some(user) = user {
        user::set(&mut command, user);
    }
    sys::tie_to_guard(&mut command);
    sys::lead_session(&mut command, request.tty);
    // The supervisor reaps the child, so its handle isn't needed.
    let child = command.spawn().map_err(|cause| io::Error::other(format!("can't start {program:?}: {cause}")))?;
    Ok(child.id() as i32)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::io::Read;

    use super::*;

    #[test]
    fn connections_above_the_limit_are_closed() {
        let folder = tempfile::tempdir().unwrap();
        let mut commands = Commands::listen(folder.path()).unwrap();
        let connect = |commands: &mut Commands| {
            let client = UnixStream::connect(folder.path().join(SOCKET)).unwrap();
            client.set_nonblocking(true).unwrap();
            commands.serve(None, |_| None);
            client
        };
        let is_open =
            |mut client: &UnixStream| client.read(&mut [0]).is_err_and(|e| e.kind() == io::ErrorKind::WouldBlock);
        let clients = Vec::from_iter((0..=MAX_SESSIONS).map(|_| connect(&mut commands)));
        assert_eq!(commands.sessions.len(), MAX_SESSIONS);
        assert!(clients[..MAX_SESSIONS].iter().all(is_open));
    }
}
