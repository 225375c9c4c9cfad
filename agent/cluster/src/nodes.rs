//! Sessions of node roles: which node each may report on, which frames enter the table, and when a
//! full frame is needed. The sockets belong to the caller.
//!
//! A session may only report on the node of its certificate or token. If two sessions report on the
//! same node, the newer one counts: the older one is usually left over from a node that was killed
//! and restarted.

use std::collections::BTreeMap;

use protocol::ids::{MonotonicMs, NodeName};
use protocol::node::{Holders, MAX_HELD, NodeClosed, NodeFrame};

use super::interface::Output;
use super::table::{FrameOutcome, MAX_DEVICES, Table};

/// Time before a full frame is requested again, in ms. Frames that were already on their way must
/// not trigger further requests.
const ASK_AGAIN_MS: u64 = 2_000;

/// One connection of a node role, or the node role in the agent's own process. Numbers are never
/// reused within a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct NodeSession(pub u64);

impl NodeSession {
    /// The node role in the agent's own process.
    pub const OWN: NodeSession = NodeSession(0);
}

/// An event on a node role's session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NodeInput {
    /// It started. Its certificate or token belongs to this node.
    Opened {
        /// The node.
        node: NodeName,
    },
    /// It sent readings.
    Frame(NodeFrame),
    /// It ended.
    Closed,
}

#[derive(Debug)]
struct Session {
    node: NodeName,
    /// True if a full frame and all frames since were received.
    whole: bool,
    asked_at: Option<MonotonicMs>,
}

/// The open sessions.
#[derive(Debug, Default)]
pub(crate) struct Nodes(BTreeMap<NodeSession, Session>);

impl Nodes {
    /// Processes one event and updates the table. A node keeps its row when its session ends, and
    /// becomes stale after a while without frames.
    pub fn take(
        &mut self,
        table: &mut Table,
        session: NodeSession,
        input: NodeInput,
        now: MonotonicMs,
        out: &mut Vec<Output>,
    ) {
        match input {
            NodeInput::Opened { node } => self.opened(session, node, out),
            NodeInput::Frame(frame) => self.frame(table, session, &frame, now, out),
            NodeInput::Closed => drop(self.0.remove(&session)),
        }
    }

    fn opened(&mut self, session: NodeSession, node: NodeName, out: &mut Vec<Output>) {
        let older: Vec<NodeSession> = self.0.iter().filter(|(_, s)| s.node == node).map(|(id, _)| *id).collect();
        for older in older {
            let reason =
                format!("a newer connection reports on node {node}: check that no other process uses its name");
            self.end(older, NodeClosed::Replaced, reason, out);
        }
        self.0.insert(session, Session { node, whole: false, asked_at: None });
    }

    fn frame(
        &mut self,
        table: &mut Table,
        id: NodeSession,
        frame: &NodeFrame,
        now: MonotonicMs,
        out: &mut Vec<Output>,
    ) {
        let Some(session) = self.0.get_mut(&id) else {
            return; // The session was ended before.
        };
        if let Err(reason) = check(&session.node, frame) {
            return self.end(id, NodeClosed::BadFrame, reason, out);
        }
        session.whole = (frame.full || session.whole) && table.node_frame(frame, now) == FrameOutcome::Joined;
        if session.whole {
            session.asked_at = None;
        } else if session.asked_at.is_none_or(|at| now.since(at) >= ASK_AGAIN_MS) {
            session.asked_at = Some(now);
            out.push(Output::WantFullFrame { session: id });
        }
    }

    fn end(&mut self, session: NodeSession, why: NodeClosed, reason: String, out: &mut Vec<Output>) {
        self.0.remove(&session);
        out.push(Output::EndNode { session, why, reason });
    }
}

/// Rejects frames that no correct node role sends.
fn check(node: &NodeName, frame: &NodeFrame) -> Result<(), String> {
    if &frame.node != node {
        return Err(format!("the session belongs to node {node}, but the frame is from node {}", frame.node));
    }
    if let Some(device) = frame.devices.iter().find(|d| d.index >= MAX_DEVICES) {
        return Err(format!("GPU {}: a node has at most {MAX_DEVICES} GPUs", device.index));
    }
    match &frame.holders {
        Some(Holders::Known { pods }) if pods.iter().map(|p| p.devices.len().max(1)).sum::<usize>() > MAX_HELD => {
            Err(format!("the pods of a node can have at most {MAX_HELD} devices"))
        }
        _ => Ok(()),
    }
}
