//! The QUIC transport of a replica: connections to other replicas and to agents, on one socket.
//!
//! It makes no decisions: received frames become inputs of the core, and its outputs become frames.
//! Messages that can't be sent to a peer are dropped, since Raft repeats them. If a message can't
//! be sent to an agent, its session ends, and the next one gets everything that is outstanding.

mod accept;
mod agents;
mod certificates;
mod code;
mod pages;
mod peers;
mod relay;
#[cfg(test)]
mod tests;
mod tokens;

use protocol::identity::Identity;
use protocol::ids::UnixMs;
use tokio::sync::mpsc;

use crate::replica::Input;

pub use accept::{Services, accept};
pub use agents::{AgentLink, read_log};
pub use certificates::{Certificates, follow_revocations};
pub use pages::open_page;
pub use peers::PeerLinks;
pub use relay::{Relay, RelayClient, RelayError};

/// A message from the transport to the core.
pub enum TransportEvent {
    /// An input for the replica.
    Input(Input),
    /// When the certificate of a replica or agent expires.
    Certificate(Identity, UnixMs),
    /// The connection of a new agent session. It comes before the session's first input.
    Agent(crate::sessions::SessionId, AgentLink),
}

/// The channel to the core. It is bounded: if the core is slow, the connections wait, and with them
/// QUIC's flow control.
pub type Inbox = mpsc::Sender<TransportEvent>;

/// The maximum number of messages that wait for the core.
pub const INBOX_CAPACITY: usize = 8192;
