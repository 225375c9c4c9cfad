//! Single rules of the core, with replicas that are connected in memory. The simulation adds
//! faults.

#![allow(clippy::unwrap_used)]

mod batches;
mod clock;
mod events;
mod forwards;
mod freshness;
mod growth;
mod large_state;
mod latency;
mod lists;
mod lost_leader;
mod old_disk;
mod own_commands;
mod releases;

use std::collections::BTreeSet;

use engine::commands::Cordoning;
use protocol::capacity::{CapacityFrame, Delta};
use protocol::control::{AttemptReport, ClusterInfo};
use protocol::ids::{CommandNumber, Incarnation, Namespace, Uid, WorkloadKey, WorkloadName};
use protocol::resources::{Cpu, Gpus, Memory};
use protocol::workload::{BatchSpec, Framework, GroupSpec, WorkloadSpec};

use super::*;
use crate::raft::driver::Limits;
use crate::raft::{DriverConfig, ElectionTimeout, SimDisk, Store};

/// Three replicas, of which the first one campaigns first.
struct Three {
    replicas: Vec<Replica>,
    now: u64,
    /// How far each replica's date is ahead, in ms.
    ahead: [u64; 3],
    /// Replicas whose messages are lost in both directions.
    cut_off: BTreeSet<u64>,
    answers: Vec<(u64, RequestId, Result<Outcome, ProposeError>)>,
}

fn command(name: &str, padding: usize) -> Command {
    let group = GroupSpec {
        name: "workers".parse().unwrap(),
        count: Some(1),
        min: None,
        max: None,
        cpu: Cpu(1000),
        memory: Memory(1),
        gpus: Gpus(0),
        gpu: vec![],
    };
    // The text is split because the length of each argument is limited.
    let padding = "x".repeat(1 + padding);
    let command = padding.as_bytes().chunks(60_000).map(|part| String::from_utf8_lossy(part).into_owned());
    let batch = BatchSpec { command: command.collect(), image: None, groups: vec![group], launcher: None };
    Command::Submit {
        key: WorkloadKey { namespace: Namespace::new("a").unwrap(), name: WorkloadName::new(name).unwrap() },
        uid: Uid(name.bytes().fold(0, |sum, b| sum * 256 + u128::from(b))),
        spec: WorkloadSpec { batch: Some(batch), ..WorkloadSpec::default() }.into(),
    }
}

/// Opens one of three replicas on its store.
fn open(store: Store, limits: Limits, settings: Settings) -> Replica {
    let id = settings.id;
    let config = DriverConfig {
        election_timeout: ElectionTimeout::Fixed(10 + 4 * id.0 as usize),
        limits,
        ..DriverConfig::new(id, (1..=3).map(ReplicaId).collect())
    };
    Replica::open(settings, Driver::open(config, store).unwrap()).unwrap()
}

impl Three {
    fn new(limits: Limits) -> Self {
        Self::of((1..=3).map(|id| {
            let disk = SimDisk::new();
            Store::format(disk.clone(), ReplicaId(id)).unwrap();
            open(Store::open(disk, ReplicaId(id)).unwrap(), limits, Settings::new(ReplicaId(id), id))
        }))
    }

    fn of(replicas: impl Iterator<Item = Replica>) -> Self {
        let mut three =
            Self { replicas: replicas.collect(), now: 0, ahead: [0; 3], cut_off: BTreeSet::new(), answers: vec![] };
        three.pass(60);
        assert!(three.replicas[0].leading_term().is_some(), "the first replica leads");
        three
    }

    fn now(&self) -> Now {
        Now { mono: MonotonicMs(self.now), unix: UnixMs(self.now) }
    }

    /// Returns the time by the clocks of one replica.
    fn now_at(&self, id: u64) -> Now {
        Now { unix: UnixMs(self.now + self.ahead[id as usize - 1]), ..self.now() }
    }

    fn handle(&mut self, id: u64, input: Input) {
        let now = self.now_at(id);
        self.replicas[id as usize - 1].handle(now, input).unwrap();
    }

    /// Delivers messages until there are none left.
    fn settle(&mut self) {
        while self.exchange() {}
    }

    /// Delivers the messages that each replica sends now. Returns false if there are none.
    fn exchange(&mut self) -> bool {
        let (mut frames, mut results) = (Vec::new(), Vec::new());
        for id in 1..=3 {
            let now = self.now_at(id);
            for output in self.replicas[id as usize - 1].flush(now).unwrap() {
                match output {
                    Output::Peer(to, frame) => frames.push((id, to, frame)),
                    Output::Proposed(request, result) => self.answers.push((id, request, result)),
                    Output::Encode(encoding) => results.push((id, Input::Encoded(encoding.run()))),
                    Output::Plan(request) => results.push((id, Input::Planned(Box::new(request.run())))),
                    _ => {}
                }
            }
        }
        if frames.is_empty() && results.is_empty() {
            return false;
        }
        results.into_iter().for_each(|(id, result)| self.handle(id, result));
        for (from, to, frame) in frames {
            if !self.cut_off.contains(&from) && !self.cut_off.contains(&to.0) {
                self.handle(to.0, Input::Peer(ReplicaId(from), frame));
            }
        }
        true
    }

    /// Begins a session of a cluster's agent with one replica.
    fn connect(&mut self, id: u64, session: SessionId, cluster: &ClusterName) {
        self.connect_with(id, session, cluster, vec![]);
    }

    /// Begins a session of an agent that holds these attempts.
    fn connect_with(&mut self, id: u64, session: SessionId, cluster: &ClusterName, attempts: Vec<AttemptReport>) {
        let info = ClusterInfo {
            name: cluster.clone(),
            region: "eu".parse().unwrap(),
            frameworks: vec![Framework::Batch],
            fences: false,
            secrets: false,
            manifests: vec![],
            prices: vec![],
            separates_jobs: false,
            autoscaling: None,
            named_only: Default::default(),
            features: Default::default(),
            kinds: Default::default(),
        };
        let (incarnation, last_command) = (Incarnation(1), CommandNumber(0));
        self.handle(id, Input::AgentOpened(session, cluster.clone()));
        let hello = AgentMessage::Hello {
            cluster: info,
            incarnation,
            last_command,
            attempts,
            version: String::new(),
            term: Term(0),
        };
        self.handle(id, Input::Agent(session, hello));
        self.settle();
    }

    /// Returns the planner's memory as reads on a replica see it.
    fn memory(&mut self, id: u64) -> engine::plan::PlannerMemory {
        let now = self.now_at(id);
        self.replicas[id as usize - 1].view(now, |view| view.memory.clone())
    }

    fn pass(&mut self, ticks: u64) {
        for _ in 0..ticks {
            self.now += 25;
            for id in 1..=3 {
                self.handle(id, Input::Tick);
            }
            self.settle();
        }
    }
}

#[test]
fn follower_forwards_command_and_replies_after_applying() {
    let mut three = Three::new(Limits::default());
    three.handle(3, Input::Propose(RequestId(7), command("w", 0)));
    three.settle();
    let [(3, RequestId(7), Ok(Outcome::Submitted { existed: false, .. }))] = three.answers[..] else {
        panic!("{:?}", three.answers)
    };
    assert_eq!(three.replicas[2].state().workloads.len(), 1, "its next read sees its write");
    assert_eq!(three.replicas[2].state_hash(), three.replicas[0].state_hash());
}

// Covers: invariant 23.
#[test]
fn dropped_proposals_fail_immediately() {
    let mut three = Three::new(Limits { max_message_bytes: 500, max_uncommitted_bytes: 1_000, ..Limits::default() });
    three.cut_off = [1].into();
    // The first proposal is accepted whatever its size, and uses up the limit for uncommitted ones.
    three.handle(1, Input::Propose(RequestId(1), command("first", 2_000)));
    three.settle();
    assert!(three.answers.is_empty());
    three.handle(1, Input::Propose(RequestId(2), command("second", 2_000)));
    let now = three.now();
    let own = Command::LoseCluster { cluster: "eu".parse().unwrap() };
    three.replicas[0].propose_own(now, own);
    three.settle();
    assert_eq!(three.answers, vec![(1, RequestId(2), Err(ProposeError::Overloaded))]);
    assert!(three.replicas[0].accepted_proposals() <= 1, "only the first is still on its way");
}

#[test]
fn command_without_leader_times_out() {
    let mut three = Three::new(Limits::default());
    three.cut_off = [1, 2, 3].into();
    three.pass(60);
    three.handle(2, Input::Propose(RequestId(1), command("w", 0)));
    three.settle();
    assert!(three.answers.is_empty());
    three.pass(2_000 / 25 + 1);
    assert_eq!(three.answers, vec![(2, RequestId(1), Err(ProposeError::Lost))]);
}

#[test]
fn readmitted_cluster_joins_with_new_session() {
    let mut three = Three::new(Limits::default());
    let cluster: ClusterName = "eu".parse().unwrap();
    three.connect(1, SessionId(1), &cluster);
    assert!(three.replicas[0].state().clusters.contains_key(&cluster));

    let remove = Command::RemoveCluster { cluster: cluster.clone(), reason: String::new(), lost_for_good: false };
    three.handle(2, Input::Propose(RequestId(1), remove));
    three.settle();
    let lift = Command::Cordon { cluster: cluster.clone(), to: Cordoning::Lift };
    three.handle(2, Input::Propose(RequestId(2), lift));
    three.settle();
    assert!(three.answers.iter().all(|(_, _, answer)| answer.is_ok()), "{:?}", three.answers);
    assert_eq!(three.replicas[0].session_of(&cluster), None, "its agent has to connect anew");

    three.connect(1, SessionId(2), &cluster);
    assert!(three.replicas[0].state().clusters.contains_key(&cluster));
}

#[test]
fn planner_memory_survives_leader_change() {
    let mut three = Three::new(Limits::default());
    let cluster: ClusterName = "eu".parse().unwrap();
    // One node, whose cores are all in use by others.
    let mut busy = crate::fleet::tests::snapshot(1, &[0]);
    busy.columns.free_cpu_milli = vec![0];
    let frame = CapacityFrame::Snapshot(busy);
    for id in 1..=3 {
        three.connect(id, SessionId(1), &cluster);
        three.handle(id, Input::Agent(SessionId(1), AgentMessage::Capacity(frame.clone())));
    }
    // Each replica gets a message from the agent every second.
    let second = |three: &mut Three, number: u64| {
        for id in 1..=3 {
            let delta = CapacityFrame::Delta(Delta { sequence: 1 + number, ..Delta::default() });
            three.handle(id, Input::Agent(SessionId(1), AgentMessage::LeaseRequest { nonce: number }));
            three.handle(id, Input::Agent(SessionId(1), AgentMessage::Capacity(delta)));
        }
        three.pass(40);
    };
    three.handle(1, Input::Propose(RequestId(1), command("w", 0)));
    three.settle();
    second(&mut three, 1);
    let uid = *three.replicas[0].state().by_uid.keys().next().unwrap();
    let since = three.memory(1).blocked_since(uid).expect("it waits for room");
    assert_eq!(three.memory(2).blocked_since(uid), Some(since), "a follower can say so, too");
    let entries = three.replicas[0].state().applied;
    (2..=10).for_each(|number| second(&mut three, number));
    assert_eq!(three.replicas[0].state().applied, entries, "nothing is written where nothing changes");

    // A second blocked pool is news, so the memory is written again.
    let pool: protocol::ids::PoolName = "other".parse().unwrap();
    let create = Command::SetPool { name: pool.clone(), spec: Box::default(), expect: engine::commands::Expect::Any };
    three.handle(1, Input::Propose(RequestId(3), create));
    let mut another = command("v", 0);
    if let Command::Submit { spec, .. } = &mut another {
        std::sync::Arc::make_mut(spec).pool = Some(pool.into());
    }
    three.handle(1, Input::Propose(RequestId(2), another));
    three.settle();
    (11..=12).for_each(|number| second(&mut three, number));
    three.cut_off = [1].into();
    (13..=14).for_each(|number| second(&mut three, number));
    assert!(three.replicas[1].leading_term().is_some(), "the second leads");
    let waited = three.now - three.memory(2).blocked_since(uid).expect("it waits still").0;
    assert!(waited > 10_000, "the new leader counts {waited} ms only");
}

#[test]
fn storage_limits_are_enforced() {
    let mut three = Three::new(Limits::default());
    let most = StorageLimits { all: 250_000, per_namespace: 150_000 };
    three.replicas.iter_mut().for_each(|replica| replica.settings.storage_limits = most);
    let in_namespace = |namespace: &str, name: &str| {
        let Command::Submit { mut key, uid, spec } = command(name, 100_000) else { unreachable!() };
        key.namespace = Namespace::new(namespace).unwrap();
        Command::Submit { key, uid, spec }
    };
    // The limits hold on followers and on the leader, and a repeated submission counts once.
    let submissions = [(1, "a", "one"), (2, "a", "two"), (2, "a", "one"), (1, "b", "three"), (1, "c", "four")];
    for (number, (replica, namespace, name)) in (0..).zip(submissions) {
        three.handle(replica, Input::Propose(RequestId(number), in_namespace(namespace, name)));
        three.settle();
        // The next heartbeat tells the followers of the commit.
        three.pass(2);
    }
    let refused = |answer: &Result<Outcome, ProposeError>| answer.as_ref().err().map(ToString::to_string);
    let refusals: Vec<_> = three.answers.iter().map(|(.., answer)| refused(answer).unwrap_or_default()).collect();
    assert!([0, 2, 3].iter().all(|taken: &usize| refusals[*taken].is_empty()), "{refusals:?}");
    assert!(refusals[1].starts_with("namespace a stores 0 MiB of workload specifications"), "{refusals:?}");
    assert!(
        refusals[4].starts_with("the federation stores 0 MiB") && refusals[4].contains("--max-stored"),
        "{refusals:?}"
    );
    let Command::Submit { key, .. } = in_namespace("a", "one") else { unreachable!() };
    three.handle(1, Input::Propose(RequestId(9), Command::Delete { key }));
    three.settle();
    three.handle(1, Input::Propose(RequestId(10), in_namespace("c", "four")));
    three.settle();
    assert!(three.answers.last().unwrap().2.is_ok(), "its room is free again");
}

#[test]
fn lagging_follower_gets_entries_from_disk() {
    let mut three = Three::new(Limits { max_cached_bytes: 0, max_message_bytes: 20_000, ..Limits::default() });
    three.cut_off = [3].into();
    // The entries are too large for the WAL, whose batches stay in memory.
    for number in 0..12 {
        three.handle(1, Input::Propose(RequestId(number), command(&format!("w{number}"), 300_000)));
        three.settle();
    }
    assert!(three.replicas[0].driver().store().cached_entries().count() <= 2);
    three.cut_off.clear();
    three.pass(8);
    assert_eq!((three.replicas[2].state().workloads.len(), three.replicas[2].status().snapshot), (12, LogIndex(0)));
}
