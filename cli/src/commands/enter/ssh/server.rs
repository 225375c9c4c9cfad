//! Serves one SSH connection on standard input and output.

use std::net::IpAddr;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use protocol::ids::WorkloadKey;
use protocol::relay::relay;
use russh::keys::ssh_key::private::Ed25519Keypair;
use russh::server::{Auth, ChannelOpenHandle, Config, Handler, Msg, Session};
use russh::{Channel, ChannelId, ChannelOpenFailure, Pty};
use tidewater_client::Client;
use tokio::net::unix::pipe;
use tokio::sync::mpsc;

use super::{config, session};
use crate::commands::enter::port_forward::LINGER;
use crate::render::Out;

/// A channel that the client wants to open.
struct Opening {
    channel: Channel<Msg>,
    reply: ChannelOpenHandle,
    worker: Option<u32>,
    /// The host and the port of a forwarded connection; `None` for a session.
    address: Option<(String, u32)>,
}

pub(super) async fn serve(client: &Client, key: &WorkloadKey, out: &Out) -> anyhow::Result<()> {
    let input = pipe::Receiver::from_owned_fd_unchecked(nonblocking(std::io::stdin())?)?;
    let output = pipe::Sender::from_owned_fd_unchecked(nonblocking(std::io::stdout())?)?;
    let seed = std::array::from_fn(|_| uuid::Uuid::new_v4().as_bytes()[0]);
    let mut config = Config::default();
    config.keys = vec![Ed25519Keypair::from_seed(&seed).into()];
    config.inactivity_timeout = None;
    let (openings, mut opened) = mpsc::unbounded_channel();
    let handler = Connection { openings, worker: None };
    let mut connection = russh::server::run_stream(Arc::new(config), tokio::io::join(input, output), handler).await?;
    let mut channels = FuturesUnordered::new();
    loop {
        tokio::select! {
            ended = &mut connection => return match ended {
                // That is how ssh usually leaves.
                Err(russh::Error::IO(_) | russh::Error::Disconnect) => Ok(()),
                ended => Ok(ended?),
            },
            Some(opening) = opened.recv() => channels.push(open(opening, client, key, out)),
            Some(()) = channels.next() => {}
        }
    }
}

fn nonblocking(stream: impl AsFd) -> std::io::Result<OwnedFd> {
    rustix::io::ioctl_fionbio(&stream, true)?;
    stream.as_fd().try_clone_to_owned()
}

async fn open(Opening { channel, reply, worker, address }: Opening, client: &Client, key: &WorkloadKey, out: &Out) {
    let Some((host, port)) = address else {
        reply.accept().await;
        return Box::pin(session::serve(channel, client, key, worker)).await;
    };
    let is_local =
        host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback() || ip.is_unspecified());
    let Some(port) = u16::try_from(port).ok().filter(|_| is_local) else {
        out.warn(&format!("only the workload's own ports are forwarded: write localhost instead of {host:?}"));
        return reply.reject(ChannelOpenFailure::AdministrativelyProhibited).await;
    };
    match client.connect_port(key, worker, port).await {
        Ok(remote) => {
            reply.accept().await;
            // Either side may close the connection at any time, and the other one notices.
            let _ = relay(channel.into_stream(), remote, LINGER).await;
        }
        Err(error) => {
            out.warn(&error.to_string());
            reply.reject(ChannelOpenFailure::ConnectFailed).await;
        }
    }
}

/// Passes new channels on, and acknowledges their requests. [`session`] reads the requests from the channel.
struct Connection {
    openings: mpsc::UnboundedSender<Opening>,
    worker: Option<u32>,
}

type Handled = Result<(), russh::Error>;

impl Connection {
    fn pass_on(&self, channel: Channel<Msg>, reply: ChannelOpenHandle, address: Option<(String, u32)>) -> Handled {
        self.openings
            .send(Opening { channel, reply, worker: self.worker, address })
            .map_err(|_| russh::Error::SendError)
    }
}

impl Handler for Connection {
    type Error = russh::Error;

    /// The only client is the parent of this process. The coordinators check the user's credentials for each channel.
    async fn auth_none(&mut self, user: &str) -> Result<Auth, Self::Error> {
        self.worker = config::worker(user);
        Ok(Auth::Accept)
    }

    async fn channel_open_session(
        &mut self,
        channel: Channel<Msg>,
        reply: ChannelOpenHandle,
        _: &mut Session,
    ) -> Handled {
        self.pass_on(channel, reply, None)
    }

    async fn channel_open_direct_tcpip(
        &mut self,
        channel: Channel<Msg>,
        host: &str,
        port: u32,
        _origin: &str,
        _origin_port: u32,
        reply: ChannelOpenHandle,
        _: &mut Session,
    ) -> Handled {
        self.pass_on(channel, reply, Some((host.to_owned(), port)))
    }

    async fn pty_request(
        &mut self,
        channel: ChannelId,
        _term: &str,
        _columns: u32,
        _rows: u32,
        _width: u32,
        _height: u32,
        _modes: &[(Pty, u32)],
        session: &mut Session,
    ) -> Handled {
        session.channel_success(channel)
    }

    async fn shell_request(&mut self, channel: ChannelId, session: &mut Session) -> Handled {
        session.channel_success(channel)
    }

    async fn exec_request(&mut self, channel: ChannelId, _command: &[u8], session: &mut Session) -> Handled {
        session.channel_success(channel)
    }

    async fn subsystem_request(&mut self, channel: ChannelId, name: &str, session: &mut Session) -> Handled {
        if name == session::SFTP { session.channel_success(channel) } else { session.channel_failure(channel) }
    }
}
