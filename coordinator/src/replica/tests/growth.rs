//! Growth from one replica to three, with crashes and operators' mistakes.

use super::old_disk::formatted;
use super::*;
use crate::raft::disk::Fate;
use crate::raft::store::VoterStatus;

const ALL: [u64; 3] = [1, 2, 3];
const WORKLOADS: usize = 3;

/// Replicas whose disks may crash at any write.
#[derive(Default)]
struct Machines {
    disks: BTreeMap<u64, SimDisk>,
    up: BTreeMap<u64, Replica>,
    /// Pairs of replicas, in ascending order, whose messages are lost.
    cut: Vec<(u64, u64)>,
    clock_ms: u64,
    boots: u64,
}

impl Machines {
    /// Returns a running single replica with a snapshot and later entries, and two empty disks.
    fn single() -> Self {
        let mut machines = Self { disks: ALL.map(|id| (id, formatted(id))).into(), ..Self::default() };
        machines.start_with(1, &[1]).unwrap();
        machines.pass(2);
        let settings = &mut machines.up.get_mut(&1).unwrap().settings;
        settings.snapshot_every = 1;
        settings.keep_entries = 0;
        machines.submit(1, "a");
        machines.start_with(1, &[1]).unwrap();
        machines.submit(1, "b");
        machines.submit(1, "c");
        assert!(machines.up[&1].driver.store().first() > 1, "the log is compacted");
        assert_eq!(machines.up[&1].state.workloads.len(), WORKLOADS);
        machines
    }

    fn copy(&self) -> Self {
        let disks = self.disks.iter().map(|(id, disk)| (*id, disk.copy())).collect();
        Self { disks, clock_ms: self.clock_ms, boots: self.boots, ..Self::default() }
    }

    fn crash(&mut self, id: u64, fate: Fate) {
        self.disks.insert(id, self.disks[&id].after_crash(|_| fate));
        self.up.remove(&id);
    }

    fn start_with(&mut self, id: u64, voters: &[u64]) -> Result<(), driver::OpenError> {
        self.crash(id, Fate::Kept);
        let config = DriverConfig {
            // The added replicas would campaign first if they could.
            election_timeout: ElectionTimeout::Fixed(26 - 4 * id as usize),
            ..DriverConfig::new(ReplicaId(id), voters.iter().copied().map(ReplicaId).collect())
        };
        let driver = Driver::open(config, Store::open(self.disks[&id].clone(), ReplicaId(id)).unwrap())?;
        self.boots += 1;
        self.up.insert(id, Replica::open(Settings::new(ReplicaId(id), self.boots), driver).unwrap());
        Ok(())
    }

    fn start(&mut self, ids: &[u64]) {
        ids.iter().for_each(|id| self.start_with(*id, &ALL).unwrap());
    }

    /// Calls a replica if it runs, and stops it if its disk crashes.
    fn call<T>(&mut self, id: u64, call: impl FnOnce(&mut Replica, Now) -> Result<T, Fatal>) -> Option<T> {
        let now = Now { mono: MonotonicMs(self.clock_ms), unix: UnixMs(self.clock_ms) };
        let result = call(self.up.get_mut(&id)?, now);
        if let Err(error) = &result {
            assert!(self.disks[&id].has_crashed(), "{error}");
            self.up.remove(&id);
        }
        result.ok()
    }

    /// Returns the inputs that a replica's next step causes. A leader sends entries even if it then crashes.
    fn flush(&mut self, id: u64) -> Vec<(u64, Input)> {
        let mut sent = vec![];
        let mut send = |to, frame| sent.push(Output::Peer(to, frame));
        let later = self.call(id, |replica, now| replica.flush_sending(now, &mut send));
        let inputs = sent.into_iter().chain(later.unwrap_or_default()).filter_map(|output| match output {
            Output::Peer(ReplicaId(to), frame) if !self.cut.contains(&(id.min(to), id.max(to))) => {
                Some((to, Input::Peer(ReplicaId(id), frame)))
            }
            Output::Encode(encoding) => Some((id, Input::Encoded(encoding.run()))),
            _ => None,
        });
        inputs.collect()
    }

    fn pass(&mut self, ticks: u64) {
        for _ in 0..ticks {
            self.clock_ms += 25;
            let mut inputs = Vec::from(ALL.map(|id| (id, Input::Tick)));
            while !inputs.is_empty() {
                for (id, input) in inputs {
                    self.call(id, |replica, now| replica.handle(now, input));
                }
                inputs = ALL.into_iter().flat_map(|id| self.flush(id)).collect();
            }
        }
    }

    fn submit(&mut self, id: u64, name: &str) {
        self.call(id, |replica, now| replica.handle(now, Input::Propose(RequestId(1), command(name, 0))));
        self.pass(4);
    }

    fn leader(&self) -> Option<&Replica> {
        self.up.values().find(|replica| replica.leading_term().is_some())
    }

    /// Checks that all three become voters, and that the added ones can continue with all workloads.
    fn assert_grown(&mut self, workloads: usize) {
        self.pass(100);
        assert!(ALL.iter().all(|id| self.up[id].driver.store().voter_status() == VoterStatus::Voter));
        self.crash(1, Fate::Kept);
        self.pass(50);
        self.submit(2, "later");
        assert_eq!(self.up[&2].state.workloads.len(), workloads + 1);
        assert_eq!(self.up[&2].state_hash(), self.up[&3].state_hash());
    }
}

#[test]
fn replicas_start_in_any_order() {
    let single = Machines::single();
    for order in [[1, 2, 3], [1, 3, 2], [2, 1, 3], [2, 3, 1], [3, 1, 2], [3, 2, 1]] {
        let mut machines = single.copy();
        for id in order {
            machines.pass(60);
            assert!(machines.leader().is_none());
            machines.start(&[id]);
        }
        machines.assert_grown(WORKLOADS);
    }
}

#[test]
fn growth_survives_a_crash_at_every_write() {
    let single = Machines::single();
    for (victim, fate) in [(1, Fate::Lost), (1, Fate::Kept), (2, Fate::Lost), (3, Fate::Kept)] {
        for write in 0.. {
            println!("replica {victim} crashes at write {write}: {fate:?}");
            let mut machines = single.copy();
            machines.start(&ALL);
            machines.disks[&victim].arm_crash(write);
            machines.pass(35);
            if !machines.disks[&victim].has_crashed() {
                assert_eq!(machines.up[&3].state.workloads.len(), WORKLOADS, "the crashes cover the whole growth");
                break;
            }
            machines.pass(50);
            assert!(machines.leader().is_none_or(|leader| leader.state.workloads.len() == WORKLOADS));
            assert!(machines.up.values().all(|replica| replica.status.leader != Some(ReplicaId(victim))));
            machines.crash(victim, fate);
            machines.start(if write % 2 == 0 { &ALL } else { std::slice::from_ref(&victim) });
            machines.assert_grown(WORKLOADS);
        }
    }
}

#[test]
fn added_replicas_cannot_outvote_the_founder() {
    let mut machines = Machines::single();
    machines.start(&ALL);
    machines.pass(10);
    assert!([2, 3].iter().all(|id| machines.up[id].status.is_copying));
    machines.crash(1, Fate::Kept);
    machines.pass(200);
    assert!(machines.leader().is_none());
    machines.start(&[1]);
    machines.assert_grown(WORKLOADS);
}

#[test]
fn start_with_a_wrong_empty_directory_is_forgotten() {
    let mut machines = Machines::single();
    machines.crash(1, Fate::Kept);
    let data = machines.disks.insert(1, formatted(1)).unwrap();
    machines.cut = vec![(2, 3)];
    machines.start(&ALL);
    machines.pass(8);
    machines.disks.insert(1, data);
    machines.start(&[1]);
    machines.pass(1);
    assert!(!machines.up[&1].driver.is_inviting());
    // The others last heard that replica 1 has no log.
    machines.cut = vec![(1, 2), (1, 3)];
    machines.pass(100);
    assert!(machines.leader().is_none());
    machines.cut.clear();
    machines.assert_grown(WORKLOADS);
}

#[test]
fn founder_runs_alone_again_only_before_all_have_met() {
    let mut machines = Machines::single();
    machines.start(&[1, 2]);
    machines.pass(60);
    assert_eq!(machines.up[&1].status.awaits, [ReplicaId(3)]);
    machines.cut = vec![(1, 2)];
    machines.start_with(1, &[1]).unwrap();
    machines.submit(1, "alone");
    machines.cut.clear();
    machines.start(&[1, 3]);
    machines.assert_grown(WORKLOADS + 1);
    let refusal = machines.start_with(1, &[1]).unwrap_err().to_string();
    assert!(refusal.contains("replicas 1, 2, 3") && refusal.contains("--peer"), "{refusal}");
}

#[test]
fn unrelated_logs_never_meet() {
    for has_grown in [false, true] {
        let mut machines = Machines::single();
        if has_grown {
            machines.start(&ALL);
            machines.pass(60);
        }
        machines.cut = vec![(1, 2), (2, 3)];
        machines.disks.insert(2, formatted(2));
        machines.start_with(2, &[2]).unwrap();
        machines.submit(2, "stray");
        machines.cut.clear();
        machines.start(&ALL);
        machines.pass(100);
        assert!(machines.up[&2].status.is_inviting && machines.up[&2].status.leader.is_none());
        assert_eq!(machines.leader().is_some(), has_grown);
        machines.disks.insert(2, formatted(2));
        machines.start(&[2]);
        machines.assert_grown(WORKLOADS);
    }
}

#[test]
fn two_lost_disks_are_no_growth() {
    let mut machines = Machines::single();
    machines.start(&ALL);
    machines.assert_grown(WORKLOADS);
    machines.disks.extend([2, 3].map(|id| (id, formatted(id))));
    machines.start(&ALL);
    machines.pass(200);
    assert!(machines.leader().is_none(), "the founder lacks an acknowledged workload");
}

#[test]
fn founder_leads_while_an_agent_knows_no_other_replica() {
    for (known, is_handed_over) in [(&ALL[..1], true), (&ALL[..], false)] {
        let mut machines = Machines::single();
        machines.start(&ALL);
        let mut three = Three::of(machines.up.into_values());
        known.iter().for_each(|id| three.connect(*id, SessionId(1), &"eu".parse().unwrap()));
        three.cut_off = [1].into();
        three.pass(80);
        assert!(three.replicas[0].leading_term().is_none());
        three.cut_off.clear();
        three.pass(140);
        assert_eq!(three.replicas[0].leading_term().is_some(), is_handed_over);
    }
}
