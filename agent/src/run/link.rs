//! The agent's connection to one coordinator replica: a control stream in each direction, and a
//! stream for each log and each connection to an attempt's page that the coordinator requests. The
//! agent's own requests are in `tokens.rs`.

use std::convert::Infallible;
use std::time::Duration;

use protocol::codec::IntegerLists;
use protocol::control::{AgentMessage, AgentSetup, CoordinatorMessage, DiskState, Opening, Transport};
use protocol::quic::{FrameError, accepts_facts, column_encoding, read_frame, read_known_frame, write_agent_frame};
use quinn::{Connection, ConnectionError, RecvStream, SendStream};
use tokio::sync::{mpsc, watch};
use tokio_util::task::TaskTracker;

use super::certificates::Certificates;
use super::connector::Connector;
use super::core::CoreEvent;
use super::fault::{Cause, Fault};
use super::logs;
use super::outbox::Outbox;
use super::pages::Pages;
use super::tokens::TokenIssuers;
use crate::cluster::Input;
use crate::kube::Facts;
use crate::runtime::any::AnyRuntime;

/// The maximum number of queued messages per connection.
const QUEUE: usize = 1024;
/// The time between two checks whether the agent's setup has changed.
const SETUP_INTERVAL: Duration = Duration::from_secs(1);

/// The parameters of a connection.
pub struct Link {
    /// The replica, and how to reach it.
    pub connector: Connector,
    /// The queue of events for the core.
    pub inbox: mpsc::Sender<CoreEvent>,
    /// The runtime, for logs and pages.
    pub runtime: AnyRuntime,
    /// The connections to pages over all coordinator connections.
    pub pages: Pages,
    /// The coordinators that issue tokens.
    pub issuers: TokenIssuers,
    /// The agent's certificate, and what coordinators tell of others.
    pub certificates: Certificates,
    /// Whether the cluster lacks its admission policies.
    pub lacks_policies: watch::Receiver<bool>,
    /// How full the agent's disk is.
    pub disk: watch::Receiver<DiskState>,
    /// The scheduling facts of a Kubernetes cluster.
    pub facts: Option<watch::Receiver<Facts>>,
    /// The tracker of the tasks that serve requests.
    pub tasks: TaskTracker,
}

impl Link {
    /// Connects and serves, and reconnects forever.
    pub async fn run(self) -> Infallible {
        // Logs resume on a new connection, but commands and forwarded ports would break off.
        self.connector.run(|connection, transport| self.session(connection, transport), || self.pages.has_open()).await
    }

    async fn session(&self, connection: Connection, transport: Transport) -> Fault {
        let (send, receive) = match connection.open_bi().await {
            Ok(streams) => streams,
            Err(error) => return self.connector.dialer.explain(error),
        };
        let fault = self.serve(connection, transport, send, receive).await;
        let _ = self.inbox.send(CoreEvent::Input(Input::Disconnected { replica: self.connector.dialer.replica })).await;
        fault
    }

    /// Serves a connection until it ends. Returns the reason.
    async fn serve(
        &self,
        connection: Connection,
        transport: Transport,
        send: SendStream,
        receive: RecvStream,
    ) -> Fault {
        let (queue, waiting) = mpsc::channel(QUEUE);
        let outbox = Outbox::new(waiting, self.facts.clone().filter(|_| accepts_facts(&connection)));
        // The core ends a connection by dropping its queue.
        let setups = queue.downgrade();
        // Also closes the connection when the agent stops, which ends all logs and pages on it.
        let _close_on_drop = CloseOnDrop(connection.clone());
        let _registration = self.issuers.add(self.connector.dialer.replica, connection.clone());
        if self.inbox.send(CoreEvent::LinkUp(self.connector.dialer.replica, queue)).await.is_err() {
            return Fault::new(Cause::Interrupted, "the agent is stopping");
        }
        let ended = tokio::select! {
                    ended = self.read(&connection, receive) => match ended {
                        Ok(ended) => ended,
                        Err(Refused(reason)) => return Fault::refused(&reason),
                    },
                    never = self.report_setup(setups, transport) => match never {},
                    ended = write(send, outbox, column_encoding(&connection)) => ended,
                    ended = self.serve_streams(&connection) => ended,
                    fault = self.certificates.serve(&connection) => match fault.cause {
         Cause::Revoked => return fault,
         _ => fault.problem,
        },
                };
        // The end of the connection may overtake the message with its reason.
        match connection.close_reason() {
            None | Some(ConnectionError::LocallyClosed) => Fault::new(Cause::Interrupted, ended),
            Some(error) => self.connector.dialer.explain(error),
        }
    }

    async fn report_setup(&self, queue: mpsc::WeakSender<AgentMessage>, transport: Transport) -> Infallible {
        let mut reported = None;
        loop {
            tokio::time::sleep(SETUP_INTERVAL).await;
            let (failed_orders, delayed_orders) = match &self.runtime {
                AnyRuntime::Kubernetes(runtime) => (runtime.failed_node_orders(), runtime.delayed_node_orders()),
                AnyRuntime::Process(_) => Default::default(),
            };
            let setup = AgentSetup {
                renewed_by: self.certificates.renewed_by(),
                lacks_policies: *self.lacks_policies.borrow(),
                disk: *self.disk.borrow(),
                transport,
                failed_orders,
                delayed_orders,
            };
            let send = |queue: mpsc::Sender<_>| queue.try_send(AgentMessage::Setup(setup.clone())).is_ok();
            if reported.as_ref() != Some(&setup) && queue.upgrade().is_some_and(send) {
                reported = Some(setup);
            }
        }
    }

    async fn read(&self, connection: &Connection, stream: RecvStream) -> Result<String, Refused> {
        let mut stream = tokio::io::BufReader::new(stream);
        let ignored = |kind| tracing::warn!(replica = %self.connector.dialer.replica, %kind, "ignored an unknown message of a coordinator");
        loop {
            match read_known_frame::<CoordinatorMessage>(&mut stream, ignored).await {
                Ok(Some(message)) => {
                    if let CoordinatorMessage::Refused { reason } = message {
                        return Err(Refused(reason));
                    }
                    let input = Input::FromCoordinator { replica: self.connector.dialer.replica, message };
                    if self.inbox.send(CoreEvent::Input(input)).await.is_err() {
                        return Ok("shutting down".into());
                    }
                }
                Ok(None) => return Ok("the coordinator ended it".into()),
                Err(error) => {
                    if let FrameError::Codec(wrong) = &error {
                        tracing::error!(replica = %self.connector.dialer.replica, %wrong, "received an invalid message from a coordinator");
                        connection.close(0u32.into(), wrong.to_string().as_bytes());
                    }
                    return Ok(error.to_string());
                }
            }
        }
    }

    async fn serve_streams(&self, connection: &Connection) -> String {
        let backlog = logs::Backlog::of(connection);
        loop {
            match connection.accept_bi().await {
                Ok((send, mut receive)) => {
                    let _ = send.set_priority(protocol::quic::BULK_PRIORITY);
                    let (runtime, pages, connection) = (self.runtime.clone(), self.pages.clone(), connection.clone());
                    let backlog = backlog.clone();
                    self.tasks.spawn(async move {
                        match read_frame::<Opening>(&mut receive).await {
                            Ok(Some(Opening::Log(request))) => logs::serve(runtime, request, send, backlog).await,
                            Ok(Some(Opening::Page(request))) => {
                                pages.serve(runtime, connection, request, send, receive).await;
                            }
                            // Dropping the streams ends both directions.
                            Ok(None) | Err(_) => {}
                        }
                    });
                }
                Err(error) => return error.to_string(),
            }
        }
    }
}

/// The reason why a coordinator refused this agent.
struct Refused(String);

/// Closes the connection when dropped.
struct CloseOnDrop(Connection);

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        self.0.close(0u32.into(), b"ended");
    }
}

async fn write(mut stream: SendStream, mut outbox: Outbox, columns: IntegerLists) -> String {
    while let Some(message) = outbox.next().await {
        if let Err(error) = write_agent_frame(&mut stream, &message, columns).await {
            return error.to_string();
        }
    }
    "this end fell too far behind".into()
}
