//! Commands and forwarded ports in a running workload.

use std::time::Duration;

use futures_util::{SinkExt, StreamExt};
use protocol::api::dashboard::PROTOCOL;
use protocol::ids::WorkloadKey;
use protocol::tunnel::{CHANNELS_V5, CLOSE, CommandEnd, RESIZE, STATUS, STDERR, STDIN, STDOUT, TerminalSize};
use reqwest::{Method, Response, Upgraded};
use tokio::sync::mpsc;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::handshake::client::generate_key;
use tokio_tungstenite::tungstenite::protocol::Role;

use crate::workloads::workload_path;
use crate::{Client, ClientError};

/// The time between pings, which keep proxies from closing an idle terminal.
const PING_INTERVAL: Duration = Duration::from_secs(20);

/// A command to run in a workload.
#[derive(Debug, Clone, Default)]
pub struct ExecOptions {
    /// The program and its arguments.
    pub command: Vec<String>,
    /// The worker, from 0; by default Ray's head, Spark's driver or the first member.
    pub worker: Option<u32>,
    /// The container; by default the main one.
    pub container: Option<String>,
    /// Whether it gets input.
    pub stdin: bool,
    /// Whether it gets a terminal, which merges its errors into its output.
    pub tty: bool,
}

/// A message to a running command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ExecInput {
    /// Input.
    Data(Vec<u8>),
    /// The end of the input.
    End,
    /// A new size of its terminal.
    Resize(TerminalSize),
}

/// A part of a running command's output.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExecOutput<'a> {
    /// Standard output.
    Output(&'a [u8]),
    /// Standard error.
    Errors(&'a [u8]),
}

/// A command that has been started.
pub struct Execution(WebSocketStream<Upgraded>);

impl Client {
    /// Starts a command in a workload's running attempt. It starts at most once.
    pub async fn exec(&self, key: &WorkloadKey, options: &ExecOptions) -> Result<Execution, ClientError> {
        let switches = [("stdin", options.stdin), ("stdout", true), ("stderr", !options.tty), ("tty", options.tty)];
        let mut query = Vec::from(switches.map(|(name, is_on)| (name, is_on.to_string())));
        query.extend(options.worker.map(|worker| ("worker", worker.to_string())));
        query.extend(options.container.clone().map(|container| ("container", container)));
        query.extend(options.command.iter().map(|word| ("command", word.clone())));
        let challenge = generate_key();
        let headers = [
            ("upgrade", "websocket"),
            ("sec-websocket-version", "13"),
            ("sec-websocket-key", &challenge),
            ("sec-websocket-protocol", CHANNELS_V5),
        ];
        let path = [&workload_path(key)[..], &["exec"]].concat();
        let bytes = upgraded(self.upgrade(Method::GET, &path, &query, &headers, false).await?).await?;
        Ok(Execution(WebSocketStream::from_raw_socket(bytes, Role::Client, None).await))
    }

    /// Connects to a TCP port of a workload's running attempt.
    pub async fn connect_port(
        &self,
        key: &WorkloadKey,
        worker: Option<u32>,
        port: u16,
    ) -> Result<Upgraded, ClientError> {
        let mut query = vec![("port", port.to_string())];
        query.extend(worker.map(|worker| ("worker", worker.to_string())));
        let path = [&workload_path(key)[..], &["portforward"]].concat();
        upgraded(self.upgrade(Method::POST, &path, &query, &[("upgrade", PROTOCOL)], true).await?).await
    }
}

async fn upgraded(response: Response) -> Result<Upgraded, ClientError> {
    let server = response.url().origin().ascii_serialization();
    response
        .upgrade()
        .await
        .map_err(|e| ClientError::InvalidResponse { server, problem: sign_in::client::root_cause(&e) })
}

impl Execution {
    /// Passes input and output until the command ends. Returns `None` if the connection ends first.
    ///
    /// # Errors
    /// The first error of `write`.
    pub async fn run<E>(
        self,
        input: &mut mpsc::Receiver<ExecInput>,
        mut write: impl FnMut(ExecOutput<'_>) -> Result<(), E>,
    ) -> Result<Option<CommandEnd>, E> {
        self.run_async(input, |output| std::future::ready(write(output))).await
    }

    /// Works like [`Self::run`]. While `write` waits, the command's output does too, but its input keeps flowing.
    pub async fn run_async<E, F: Future<Output = Result<(), E>>>(
        self,
        input: &mut mpsc::Receiver<ExecInput>,
        mut write: impl FnMut(ExecOutput<'_>) -> F,
    ) -> Result<Option<CommandEnd>, E> {
        let (mut sink, mut messages) = self.0.split();
        let transmit = async {
            loop {
                let message = tokio::select! {
                    Some(input) = input.recv() => Message::binary(match input {
                        ExecInput::Data(data) => [&[STDIN], &data[..]].concat(),
                        ExecInput::End => vec![CLOSE, STDIN],
                        ExecInput::Resize(size) => [vec![RESIZE], serde_json::to_vec(&size).unwrap_or_default()].concat(),
                    }),
                    () = tokio::time::sleep(PING_INTERVAL) => Message::Ping(Default::default()),
                };
                // The command may have ended, and its status may still be on its way.
                if sink.send(message).await.is_err() {
                    return std::future::pending().await;
                }
            }
        };
        let receive = async {
            let mut status = vec![];
            while let Some(Ok(message)) = messages.next().await {
                match &message {
                    Message::Binary(data) => match &data[..] {
                        [STDOUT, data @ ..] => write(ExecOutput::Output(data)).await?,
                        [STDERR, data @ ..] => write(ExecOutput::Errors(data)).await?,
                        // An API server copies each channel by itself, so output may follow the status.
                        [STATUS, data @ ..] => status.extend_from_slice(data),
                        _ => {}
                    },
                    Message::Close(_) => break,
                    _ => {}
                }
            }
            Ok(serde_json::from_slice(&status).ok().map(|status| CommandEnd::from_status(&status)))
        };
        tokio::select! {
            end = receive => end,
            never = transmit => never,
        }
    }
}
