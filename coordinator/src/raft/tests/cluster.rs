//! Replicas on simulated disks, connected in memory and in virtual time, with checks of Raft's
//! invariants.
//!
//! Every replica appends committed entries to a list. The list is its state and its snapshot.

use std::collections::{BTreeMap, VecDeque};

use super::*;
use crate::raft::chunks::CopyMessage;
use crate::raft::driver::{
    Committed, Driver, DriverConfig, DriverError, ElectionTimeout, ReadIndexError, Role, StepOutput,
};
use crate::raft::wire::{MessageKind, PeerMessage};

/// The state of a replica: index and payload of every entry that has one.
pub type Applied = Vec<(u64, String)>;

/// Small, so that a snapshot has several chunks.
pub const CHUNK_BYTES: usize = 30;

/// A message between replicas.
#[derive(Clone)]
pub enum Sent {
    Raft(PeerMessage),
    Copying(ReplicaId, ReplicaId, CopyMessage),
}

fn to_bytes(applied: &Applied) -> Vec<u8> {
    applied.iter().map(|(index, payload)| format!("{index} {payload}\n")).collect::<String>().into_bytes()
}

fn from_bytes(bytes: &[u8]) -> Applied {
    let line = |line: &str| {
        let (index, payload) = line.split_once(' ').unwrap();
        (index.parse().unwrap(), payload.to_owned())
    };
    std::str::from_utf8(bytes).unwrap().lines().map(line).collect()
}

/// A running replica.
pub struct Replica {
    pub driver: Driver,
    pub applied_index: u64,
    pub applied: Applied,
    pub reads: Vec<(u64, u64)>,
    pub failed_reads: Vec<u64>,
    pub own: Vec<u64>,
    pub installed: usize,
}

pub struct Cluster {
    configs: BTreeMap<ReplicaId, DriverConfig>,
    disks: BTreeMap<ReplicaId, SimDisk>,
    pub up: BTreeMap<ReplicaId, Replica>,
    /// In the order in which they were sent.
    pub network: VecDeque<Sent>,
    /// Pairs of replicas whose messages are lost.
    pub cut: Vec<(ReplicaId, ReplicaId)>,
    /// The leader of each term; there is at most one.
    pub leaders: BTreeMap<u64, ReplicaId>,
    /// The committed entry at each index, by any replica at any time.
    history: BTreeMap<u64, (u64, bytes::Bytes)>,
    /// The minimum index of each read: the highest one that any replica had applied when it began.
    min_indices: BTreeMap<(ReplicaId, u64), u64>,
    /// A log of the events, for people.
    pub event_log: Vec<String>,
    /// True if the log contains every received message.
    pub tell_messages: bool,
}

pub fn id(n: u64) -> ReplicaId {
    ReplicaId(n)
}

/// Returns an empty message of this kind.
pub fn empty_message(kind: MessageKind) -> PeerMessage {
    PeerMessage {
        kind,
        from: id(0),
        to: id(0),
        term: 0,
        log_term: 0,
        index: 0,
        entries: vec![],
        commit: 0,
        commit_term: 0,
        snapshot: None,
        request_snapshot: 0,
        reject: false,
        reject_hint: 0,
        context: vec![],
        priority: 0,
    }
}

impl Cluster {
    /// Creates replicas 1 to `n`. Without a seed, replica 1 campaigns first, then 2.
    pub fn new(n: u64, seed: Option<u64>) -> Self {
        let voters: Vec<_> = (1..=n).map(ReplicaId).collect();
        let mut cluster = Self {
            configs: BTreeMap::new(),
            disks: BTreeMap::new(),
            up: BTreeMap::new(),
            network: VecDeque::new(),
            cut: Vec::new(),
            leaders: BTreeMap::new(),
            history: BTreeMap::new(),
            min_indices: BTreeMap::new(),
            event_log: Vec::new(),
            tell_messages: false,
        };
        for voter in voters.clone() {
            let mut config = DriverConfig::new(voter, voters.clone());
            config.election_ticks = 10;
            config.election_timeout =
                seed.map_or(ElectionTimeout::Fixed(10 + 2 * voter.0 as usize), ElectionTimeout::Seeded);
            cluster.configs.insert(voter, config);
            cluster.disks.insert(voter, formatted(voter));
            cluster.start(voter).unwrap();
        }
        voters.iter().for_each(|voter| cluster.meet(*voter));
        cluster
    }

    /// Gives a replica with a new disk the responses of all running replicas.
    pub fn meet(&mut self, id: ReplicaId) {
        let words: Vec<_> =
            self.up.iter().filter_map(|(peer, replica)| Some((*peer, replica.driver.own_state(id)?))).collect();
        let driver = &mut self.up.get_mut(&id).unwrap().driver;
        words.into_iter().for_each(|(peer, word)| driver.receive_peer_state(peer, word).unwrap());
    }

    /// Replaces the disk of a replica by a new one.
    pub fn lose_disk(&mut self, id: ReplicaId) {
        self.crash(id, |_| crate::raft::disk::Fate::Kept);
        self.disks.insert(id, formatted(id));
        self.start(id).unwrap();
    }

    pub fn disk(&self, id: ReplicaId) -> &SimDisk {
        &self.disks[&id]
    }

    /// Restarts a replica with another disk.
    pub fn restart_with(&mut self, id: ReplicaId, disk: SimDisk) {
        self.up.remove(&id);
        self.disks.insert(id, disk);
        self.start(id).unwrap();
    }

    /// Lets all replicas tell each other what they have confirmed, as they do once a second.
    pub fn tell_confirmations(&mut self) {
        let pairs = self.up.keys().flat_map(|from| self.up.keys().map(|to| (*from, *to)));
        let pairs: Vec<_> = pairs.filter(|pair| pair.0 != pair.1 && !self.cut.contains(pair)).collect();
        for (from, to) in pairs {
            let teller = &self.up[&from].driver;
            let says = (teller.own_confirmation(), teller.confirmation_of(to));
            self.up.get_mut(&to).unwrap().driver.receive_confirmations(from, says, false).unwrap();
        }
    }

    /// Starts a replica on its disk.
    pub fn start(&mut self, id: ReplicaId) -> Result<(), String> {
        let store = Store::open(self.disks[&id].clone(), id).map_err(|e| e.to_string())?;
        let driver = Driver::open(self.configs[&id].clone(), store).map_err(|e| e.to_string())?;
        let (applied_index, applied) =
            driver.snapshot().unwrap().map_or((0, vec![]), |snapshot| (snapshot.index, from_bytes(&snapshot.bytes)));
        let (reads, failed_reads, own) = (vec![], vec![], vec![]);
        self.up.insert(id, Replica { driver, applied_index, applied, reads, failed_reads, own, installed: 0 });
        self.check_disks();
        Ok(())
    }

    /// Tells replicas that have started what the others remember of them.
    pub fn check_disks(&mut self) {
        let asks = |(id, replica): (&ReplicaId, &Replica)| replica.driver.is_checking_disk().then_some(*id);
        for id in self.up.iter().filter_map(asks).collect::<Vec<_>>() {
            let others = self.up.iter().filter(|(peer, _)| **peer != id && !self.cut.contains(&(**peer, id)));
            let says = |driver: &Driver| (driver.own_confirmation(), driver.confirmation_of(id));
            let answers: Vec<_> = others.map(|(peer, replica)| (*peer, says(&replica.driver))).collect();
            let driver = &mut self.up.get_mut(&id).unwrap().driver;
            answers.into_iter().for_each(|(peer, says)| driver.receive_confirmations(peer, says, true).unwrap());
        }
    }

    /// Stops a replica like `kill -9`, or like the loss of power that `fate` describes.
    pub fn crash(&mut self, id: ReplicaId, fate: impl FnMut(crate::raft::disk::Piece) -> crate::raft::disk::Fate) {
        let after = self.disks[&id].after_crash(fate);
        self.event_log.push(format!("{id} crashes"));
        self.up.remove(&id);
        self.disks.insert(id, after);
    }

    pub fn leader(&self) -> Option<ReplicaId> {
        let leads = |replica: &&Replica| replica.driver.role().is_self_leader;
        let newest = self.up.values().filter(leads).max_by_key(|replica| replica.driver.role().term)?;
        Some(newest.driver.config().id)
    }

    /// Runs a step of one replica: persists, sends and applies. Fails if its disk has crashed.
    pub fn step(&mut self, id: ReplicaId) -> Result<bool, DriverError> {
        let Some(replica) = self.up.get_mut(&id) else { return Ok(false) };
        let Some(mut step) = replica.driver.begin()? else { return Ok(false) };
        let early = step.take_early_messages();
        // These messages are sent even if the disk crashes now.
        self.network.extend(early.into_iter().map(|(_, message)| Sent::Raft(message)));
        let ready = step.persist()?;
        self.handle(id, ready);
        Ok(true)
    }

    fn send(&mut self, from: ReplicaId, messages: Vec<(ReplicaId, PeerMessage)>) {
        for (to, message) in messages {
            assert_eq!((to, from), (message.to, message.from));
            self.network.push_back(Sent::Raft(message));
        }
    }

    fn handle(&mut self, id: ReplicaId, ready: StepOutput) {
        self.send(id, ready.messages);
        self.network.extend(ready.copying.into_iter().map(|(to, message)| Sent::Copying(id, to, message)));
        if let Some(role) = ready.role {
            self.note_role(id, role);
        }
        let replica = self.up.get_mut(&id).unwrap();
        if let Some(snapshot) = ready.installed_snapshot {
            assert!(snapshot.index > replica.applied_index);
            replica.applied_index = snapshot.index;
            replica.applied = from_bytes(&snapshot.bytes);
            replica.installed += 1;
            self.event_log.push(format!("{id} installs the snapshot at {}", snapshot.index));
        }
        for committed in ready.committed {
            let replica = self.up.get_mut(&id).unwrap();
            assert_eq!(committed.index, replica.applied_index + 1, "applied in order, once");
            replica.applied_index = committed.index;
            replica.own.extend(committed.own);
            if !committed.payload.is_empty() {
                replica.applied.push((committed.index, String::from_utf8(committed.payload.to_vec()).unwrap()));
            }
            self.note_commit(id, committed);
        }
        let replica = self.up.get_mut(&id).unwrap();
        for (read, index) in &ready.reads {
            let floor = self.min_indices.get(&(id, *read)).copied().unwrap_or(0);
            assert!(*index >= floor, "read {read} on {id} is from {index} and must see {floor}");
            self.event_log.push(format!("{id} may serve read {read} from {index}"));
        }
        self.event_log.extend(ready.failed_reads.iter().map(|read| format!("{id} has no index for read {read}")));
        replica.reads.extend(ready.reads);
        replica.failed_reads.extend(ready.failed_reads);
    }

    /// Checks election safety: there is at most one leader in a term.
    fn note_role(&mut self, id: ReplicaId, role: Role) {
        if role.is_self_leader {
            let first = *self.leaders.entry(role.term).or_insert(id);
            assert_eq!(first, id, "two leaders in term {}", role.term);
        }
        let leader = role.leader.map_or("nobody".to_owned(), |leader| leader.to_string());
        self.event_log.push(
            format!("{id} follows {leader} in term {}", role.term)
                .replace(&format!("{id} follows {id} "), &format!("{id} leads ")),
        );
    }

    /// Checks state machine safety: no two replicas commit different entries at an index.
    fn note_commit(&mut self, id: ReplicaId, committed: Committed) {
        let entry = (committed.term, committed.payload.clone());
        let first = self.history.entry(committed.index).or_insert_with(|| entry.clone());
        assert_eq!(*first, entry, "replica {id} at index {}", committed.index);
        let payload = String::from_utf8_lossy(&committed.payload).into_owned();
        self.event_log.push(format!("{id} applies {} {payload:?} of term {}", committed.index, committed.term));
    }

    /// Delivers the next message. It is lost if the link is cut or the replica is down.
    pub fn deliver(&mut self) -> bool {
        let Some(sent) = self.network.pop_front() else { return false };
        let (from, to) = match &sent {
            Sent::Raft(message) => (message.from, message.to),
            Sent::Copying(from, to, _) => (*from, *to),
        };
        let Some(replica) = self.up.get_mut(&to).filter(|_| !self.cut.contains(&(from, to))) else { return true };
        if self.tell_messages {
            self.event_log.push(describe(&sent));
        }
        match sent {
            Sent::Raft(message) => replica.driver.receive(from, message).unwrap(),
            Sent::Copying(_, _, message) => replica.driver.receive_copy_message(from, message).unwrap(),
        }
        true
    }

    /// Runs steps and delivers messages until there is nothing left to do. A replica whose disk
    /// crashes is stopped.
    pub fn settle(&mut self) {
        loop {
            let mut busy = false;
            for id in self.configs.keys().copied().collect::<Vec<_>>() {
                match self.step(id) {
                    Ok(did) => busy |= did,
                    Err(_) => {
                        assert!(self.disk(id).has_crashed());
                        self.up.remove(&id);
                    }
                }
            }
            while self.deliver() {
                busy = true;
            }
            if !busy {
                return;
            }
        }
    }

    pub fn tick(&mut self) {
        self.check_disks();
        for replica in self.up.values_mut() {
            replica.driver.tick();
            replica.driver.go_on_with_snapshot();
        }
        self.settle();
    }

    pub fn ticks(&mut self, n: usize) {
        for _ in 0..n {
            self.tick();
        }
    }

    /// Runs ticks until there is a leader that all running replicas follow.
    pub fn elect(&mut self) -> ReplicaId {
        for _ in 0..200 {
            if let Some(leader) = self.leader()
                && self.up.values().all(|replica| {
                    replica.driver.role().leader == Some(leader)
                        || self.cut.iter().any(|(_, to)| *to == replica.driver.config().id)
                })
            {
                return leader;
            }
            self.tick();
        }
        panic!("no leader after 200 ticks: {:#?}", self.event_log);
    }

    pub fn propose(&mut self, at: ReplicaId, number: u64, payload: &str) {
        self.up.get_mut(&at).unwrap().driver.propose(number, payload.as_bytes()).unwrap();
    }

    /// Requests a read index. The number must be new on that replica.
    pub fn read(&mut self, at: ReplicaId, number: u64) -> Result<(), ReadIndexError> {
        let floor = self.history.last_key_value().map_or(0, |(index, _)| *index);
        self.min_indices.insert((at, number), floor);
        self.up.get_mut(&at).unwrap().driver.read_index(number)
    }

    /// Compacts the log up to the last applied entry.
    pub fn compact(&mut self, at: ReplicaId, keep: u64) {
        let replica = self.up.get_mut(&at).unwrap();
        let state = ChunkedState::cut(to_bytes(&replica.applied), CHUNK_BYTES);
        replica.driver.compact(replica.applied_index, state, keep).unwrap();
        self.settle();
        while self.up.get(&at).is_some_and(|replica| replica.driver.is_writing_snapshot()) {
            self.up.get_mut(&at).unwrap().driver.go_on_with_snapshot();
            self.settle();
        }
    }

    pub fn isolate(&mut self, id: ReplicaId) {
        for other in self.configs.keys().filter(|other| **other != id) {
            self.cut.extend([(id, *other), (*other, id)]);
        }
    }

    pub fn applied(&self, id: ReplicaId) -> Vec<&str> {
        self.up[&id].applied.iter().map(|(_, payload)| payload.as_str()).collect()
    }

    /// Checks that logs and states are equal, once all replicas are running and up to date.
    pub fn assert_converged(&self) {
        self.assert_converged_of(&self.up.keys().copied().collect::<Vec<_>>());
    }

    /// Checks the same for these replicas.
    pub fn assert_converged_of(&self, replicas: &[ReplicaId]) {
        let first = &self.up[&replicas[0]];
        for replica in replicas.iter().filter_map(|id| self.up.get(id)) {
            assert_eq!(replica.applied, first.applied, "replica {}", replica.driver.config().id);
            let (a, b) = (first.driver.store(), replica.driver.store());
            let low = a.first().max(b.first());
            assert_eq!(a.log(low, u64::MAX), b.log(low, u64::MAX));
        }
    }
}

/// Describes a message in one line: index/term, and its request or response.
fn describe(sent: &Sent) -> String {
    let message = match sent {
        Sent::Raft(message) => message,
        Sent::Copying(from, to, CopyMessage::Ask(chunk)) => {
            return format!("{from} -> {to} asks for chunk {} of the snapshot at {}", chunk.number, chunk.index);
        }
        Sent::Copying(from, to, CopyMessage::Chunk { id, .. }) => {
            return format!("{from} -> {to} chunk {} of the snapshot at {}", id.number, id.index);
        }
        Sent::Copying(from, to, CopyMessage::AskRecords(id)) => {
            return format!("{from} -> {to} asks for archived records from {} on", id.from);
        }
        Sent::Copying(from, to, CopyMessage::Records { page, .. }) => {
            return format!("{from} -> {to} {} archived records from {} on", page.records.len(), page.from);
        }
    };
    let PeerMessage { kind, from, to, term, log_term, index, commit, reject, .. } = message;
    let entries: Vec<_> = message.entries.iter().map(|e| format!("{}/{}", e.index, e.term)).collect();
    let what = match kind {
        MessageKind::Append => format!("after {index}/{log_term} [{}] commit {commit}", entries.join(" ")),
        MessageKind::AppendResponse if *reject => format!("no, {index} does not match; try {}", message.reject_hint),
        MessageKind::AppendResponse => format!("has {index}"),
        MessageKind::RequestVote | MessageKind::RequestPreVote => format!("log ends at {index}/{log_term}"),
        MessageKind::RequestVoteResponse | MessageKind::RequestPreVoteResponse => {
            if *reject {
                "no".to_owned()
            } else {
                "yes".to_owned()
            }
        }
        MessageKind::Snapshot => {
            let snapshot = message.snapshot.as_ref().unwrap();
            format!("at {}/{}", snapshot.index, snapshot.term)
        }
        MessageKind::Heartbeat => format!("commit {commit}"),
        MessageKind::ReadIndexResponse => format!("from {index}"),
        MessageKind::HeartbeatResponse | MessageKind::TimeoutNow | MessageKind::ReadIndex => String::new(),
    };
    format!("{from} -> {to} {kind:?} term {term} {what}").trim_end().to_owned()
}
