//! The queue of future events by virtual time. Events at the same time occur in the order in which
//! they were added.

use std::collections::BTreeMap;

use agent::cluster::Input as AgentInput;
use coordinator::raft::SimDisk;
use coordinator::replica::{Input as ReplicaInput, PeerFrame};
use engine::Level;
use protocol::control::AttemptState;
use protocol::ids::AttemptId;

use super::clients::Answer;
use super::faults::Fault;
use super::network::Trouble;
use super::process::Process;
use super::runtime::Name;

/// A future event. Replicas, agents, clusters and clients are identified by their index.
pub(crate) enum SimulationEvent {
    /// A process's timer. It is ignored if the process has restarted since (`life`).
    Tick { process: Process, life: u64 },
    /// A replica processes its collected inputs.
    Flush { replica: usize, life: u64 },
    /// A message between replicas arrives.
    Peer { from: usize, to: usize, frame: PeerFrame },
    /// A replica gets the result of a message that it sent, or another internal input.
    Own { replica: usize, life: u64, input: ReplicaInput },
    /// The next message in a connection's stream arrives.
    Carry { link: u64, up: bool },
    /// One end of a connection learns that it is open.
    Opened { link: u64, at_agent: bool },
    /// One end of a connection learns that it is closed.
    Closed { link: u64, at_agent: bool },
    /// All connections are checked. Idle ones are closed, and missing ones are opened.
    TendLinks,
    /// The runtime accepts the next order of its agent.
    TakeOrder { cluster: usize, life: u64 },
    /// The state of an attempt changes.
    Run { cluster: usize, attempt: AttemptId, state: AttemptState },
    /// An attempt ends itself, unless its lease was renewed.
    Fence { cluster: usize, attempt: AttemptId },
    /// A member of an attempt ends.
    MemberEnds { cluster: usize, attempt: AttemptId, member: Name },
    /// The pod that runs an index on this member ends.
    PodEnds { cluster: usize, attempt: AttemptId, member: Name },
    /// An agent gets an input from its runtime.
    Agent { agent: usize, life: u64, input: AgentInput },
    /// A client starts an operation.
    Client { client: usize },
    /// An operation arrives at a replica.
    Ask { operation: u64, replica: usize },
    /// A response arrives at a client.
    Hear { operation: u64, answer: Answer },
    /// A client's timeout for this try.
    GiveUp { operation: u64, attempt: u32 },
    /// A fault starts. Its number determines its random stream.
    Fault(usize, Fault),
    /// The delayed part of a fault starts.
    Trouble { trouble: Trouble, until_us: u64 },
    /// The network fault with this number ends.
    Heal(u64),
    /// An agent looks at the free space of its disk.
    MeasureDisk { agent: usize },
    /// A paused process resumes.
    Resume { process: Process, life: u64 },
    /// A crashed process restarts.
    Restart { process: Process },
    /// The nodes of a cluster send GPU readings to its agent.
    Readings { agent: usize, life: u64 },
    /// An old copy of a disk is put back.
    PutBack { process: Process, disk: SimDisk, down_us: u64, generation: u64 },
    /// The machines of a dead cluster are switched off.
    SwitchOff { cluster: usize },
    /// A replica is replaced by one whose release supports this feature level.
    Release { replica: usize, level: Level },
    /// The operator acts.
    Operator,
    /// There are no more faults, and everything is repaired.
    Calm,
    /// Checks if all work is done.
    Look,
}

/// The event queue.
#[derive(Default)]
pub(crate) struct Queue {
    /// The events by time and number. They are boxed because they are large, and a map moves its
    /// entries.
    planned: BTreeMap<(u64, u64), Box<SimulationEvent>>,
    number: u64,
}

impl Queue {
    pub fn add(&mut self, at_us: u64, event: SimulationEvent) {
        self.number += 1;
        self.planned.insert((at_us, self.number), Box::new(event));
    }

    pub fn next(&mut self) -> Option<(u64, SimulationEvent)> {
        self.planned.pop_first().map(|((at_us, _), event)| (at_us, *event))
    }
}
