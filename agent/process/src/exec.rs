//! Runs a command in an attempt through its guard, and serves it with Kubernetes' protocol, as a kubelet would.

use std::fs::File;
use std::io::{self, IoSlice, Write};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use agent_runtime::guard::commands::{CommandRequest, SOCKET};
use agent_runtime::guard::record::GuardRecord;
use agent_runtime::guard::socket::short_path;
use agent_runtime::page::{Page, PageError};
use futures_util::{Sink, SinkExt, StreamExt};
use protocol::tunnel::{
    CHANNELS_V4, CHANNELS_V5, CLOSE, CommandEnd, RESIZE, STATUS, STDERR, STDIN, STDOUT, Stream, Subresource,
    TerminalSize,
};
use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags, sendmsg};
use rustix::pty::{OpenptFlags, openpt, ptsname, unlockpt};
use rustix::termios::{Winsize, tcsetwinsize};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::net::unix::pipe::{Receiver, Sender};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};
use tokio_util::task::AbortOnDropHandle;

use super::blocking;

/// The most output in one message.
const CHUNK: usize = 32 * 1024;
/// The largest message from a client.
const MAX_MESSAGE: usize = 4 << 20;
/// The most that a pipe can hold. More output after a command's exit is that of its background processes.
const MAX_BUFFERED: usize = 1 << 20;
/// The time that a command may be silent after its client has left.
const LINGER: Duration = Duration::from_secs(1);

pub(super) async fn open(record: GuardRecord, member: Option<String>, stream: Stream) -> Result<Page, PageError> {
    let refused = |reason: &str| Err(PageError::Refused(reason.to_owned()));
    match stream.subresource {
        Subresource::Exec => {}
        Subresource::Attach => {
            return refused("its cluster runs plain processes, without input: use `tidewater logs -f`");
        }
        Subresource::PortForward => return refused("its cluster runs plain processes: use `tidewater port-forward`"),
    }
    if stream.container.as_ref().is_some_and(|name| name != "main") {
        return refused("its cluster runs plain processes: leave the container out");
    }
    let known = |offered: &&String| !stream.is_spdy && [CHANNELS_V5, CHANNELS_V4].contains(&offered.as_str());
    let Some(protocol) = stream.protocols.iter().find(known).cloned() else {
        return refused(
            "its cluster runs plain processes, which need a WebSocket: use `tidewater exec`, or kubectl 1.30 or later",
        );
    };
    let request = CommandRequest { member, argv: stream.command.clone(), tty: stream.tty };
    let started = async {
        let (theirs, ours) = if stream.tty { terminal()? } else { pipes()? };
        let ends = Ends::of(ours)?;
        let guard = blocking(move || send(record.dir(), &request, &theirs)).await?;
        io::Result::Ok((ends, tokio::net::UnixStream::from_std(guard)?))
    };
    let (ends, guard) = started.await.map_err(|cause| {
        PageError::Refused(format!("it has not started, has ended, or was started by an agent before 0.3.0 ({cause})"))
    })?;
    let (near, far) = tokio::io::duplex(2 * CHUNK);
    let mut page = Page::new(far, None, LINGER);
    page.protocol = Some(protocol);
    page.task = Some(AbortOnDropHandle::new(tokio::spawn(serve(near, stream, ends, guard))));
    Ok(page)
}

/// The three standard descriptors of a command, and their other ends.
type Descriptors = ([OwnedFd; 3], [Option<OwnedFd>; 3]);

/// The agent's ends of a command's descriptors. Each is `None` once it is closed.
struct Ends {
    input: Option<Sender>,
    output: Option<Receiver>,
    errors: Option<Receiver>,
}

impl Ends {
    fn of(descriptors: [Option<OwnedFd>; 3]) -> io::Result<Self> {
        descriptors.iter().flatten().try_for_each(|end| rustix::io::ioctl_fionbio(end, true))?;
        // The check would refuse a terminal, which is read and written like a pipe.
        let reader = |end: Option<OwnedFd>| end.map(Receiver::from_owned_fd_unchecked).transpose();
        let [input, output, errors] = descriptors;
        let input = input.map(Sender::from_owned_fd_unchecked).transpose()?;
        Ok(Self { input, output: reader(output)?, errors: reader(errors)? })
    }
}

fn pipes() -> io::Result<Descriptors> {
    let (input, to_input) = io::pipe()?;
    let (from_output, output) = io::pipe()?;
    let (from_errors, errors) = io::pipe()?;
    let ours = [to_input.into(), from_output.into(), from_errors.into()];
    Ok(([input.into(), output.into(), errors.into()], ours.map(Some)))
}

fn terminal() -> io::Result<Descriptors> {
    let master = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC)?;
    unlockpt(&master)?;
    let flags = rustix::fs::OFlags::RDWR | rustix::fs::OFlags::NOCTTY | rustix::fs::OFlags::CLOEXEC;
    let slave = rustix::fs::open(ptsname(&master, vec![])?, flags, rustix::fs::Mode::empty())?;
    Ok(([slave.try_clone()?, slave.try_clone()?, slave], [Some(master.try_clone()?), Some(master), None]))
}

/// Sends a request to the guard in this folder. Blocks.
fn send(dir: &Path, request: &CommandRequest, descriptors: &[OwnedFd; 3]) -> io::Result<UnixStream> {
    let folder = File::open(dir)?;
    let mut guard = UnixStream::connect(short_path(&folder, SOCKET))?;
    guard.set_write_timeout(Some(agent_runtime::page::REACH))?;
    let borrowed = descriptors.each_ref().map(AsFd::as_fd);
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(3))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    control.push(SendAncillaryMessage::ScmRights(&borrowed));
    // Descriptors only travel with data.
    sendmsg(&guard, &[IoSlice::new(b" ")], &mut control, SendFlags::NOSIGNAL)?;
    guard.write_all((serde_json::to_string(request)? + "\n").as_bytes())?;
    guard.set_nonblocking(true)?;
    Ok(guard)
}

/// Serves a client until it closes the connection. Closing first could discard output that is on its way.
async fn serve(bytes: DuplexStream, stream: Stream, mut ends: Ends, guard: tokio::net::UnixStream) {
    let config = WebSocketConfig::default().max_message_size(Some(MAX_MESSAGE)).max_frame_size(Some(MAX_MESSAGE));
    let (sink, mut messages) = WebSocketStream::from_raw_socket(bytes, Role::Server, Some(config)).await.split();
    let mut input = ends.input.take().filter(|_| stream.stdin || stream.tty);
    let receive = async {
        while let Some(Ok(message)) = messages.next().await {
            // Python's client sends text.
            if !(message.is_binary() || message.is_text()) {
                continue;
            }
            match (&message.into_data()[..], &mut input) {
                ([STDIN, data @ ..], Some(end)) if stream.stdin => drop(end.write_all(data).await),
                // A terminal has no end of file, only the key for it.
                ([CLOSE, STDIN], Some(end)) if stream.tty => drop(end.write_all(b"\x04").await),
                ([CLOSE, STDIN], _) => input = None,
                ([RESIZE, size @ ..], Some(end)) => resize(end, size),
                _ => {}
            }
        }
    };
    let transmit = async {
        let _ = transmit(sink, &stream, ends, guard).await;
        std::future::pending().await
    };
    tokio::select! {
        () = receive => {}
        () = transmit => {}
    }
}

/// Sends the command's output, and then its end.
async fn transmit<S: Sink<Message> + Unpin>(
    mut sink: S,
    stream: &Stream,
    Ends { mut output, mut errors, .. }: Ends,
    mut guard: tokio::net::UnixStream,
) -> Result<(), S::Error> {
    let mut send = async |channel: u8, data: &[u8]| match channel {
        STDOUT if !stream.stdout => Ok(()),
        STDERR if !stream.stderr => Ok(()),
        _ => sink.send(Message::binary([&[channel], data].concat())).await,
    };
    let mut report = vec![];
    loop {
        let (channel, data) = tokio::select! {
            data = read(&mut output) => (STDOUT, data),
            data = read(&mut errors) => (STDERR, data),
            length = guard.read_buf(&mut report) => if matches!(length, Ok(1..)) { continue } else { break },
        };
        send(channel, &data).await?;
    }
    for (channel, end) in [(STDOUT, output), (STDERR, errors)] {
        let rest = std::iter::from_fn(|| read_now(end.as_ref()?).ok().filter(|data| !data.is_empty()));
        let mut total = 0;
        for data in rest {
            send(channel, &data).await?;
            total += data.len();
            if total >= MAX_BUFFERED {
                break;
            }
        }
    }
    let end = serde_json::from_slice(&report).unwrap_or_else(|_| CommandEnd::Failed("the attempt has ended".into()));
    send(STATUS, end.to_status().to_string().as_bytes()).await?;
    sink.send(Message::Close(Some(tokio_tungstenite::tungstenite::protocol::CloseFrame {
        code: 1000.into(),
        reason: "".into(),
    })))
    .await
}

/// Returns the next output. Never returns once the descriptor is closed.
async fn read(end: &mut Option<Receiver>) -> Vec<u8> {
    if let Some(open) = end {
        let mut data = Vec::with_capacity(CHUNK);
        match open.read_buf(&mut data).await {
            Ok(1..) => return data,
            // A terminal without processes fails instead of ending.
            _ => *end = None,
        }
    }
    std::future::pending().await
}

/// Reads what is there, even if the runtime has not noticed it yet.
fn read_now(end: &Receiver) -> io::Result<Vec<u8>> {
    let mut data = Vec::with_capacity(CHUNK);
    rustix::io::read(end, rustix::buffer::spare_capacity(&mut data))?;
    Ok(data)
}

fn resize(end: &Sender, size: &[u8]) {
    if let Ok(TerminalSize { width, height }) = serde_json::from_slice(size) {
        // It fails if the command has no terminal.
        let _ = tcsetwinsize(end, Winsize { ws_col: width, ws_row: height, ws_xpixel: 0, ws_ypixel: 0 });
    }
}
