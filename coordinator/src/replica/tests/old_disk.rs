//! Replicas whose disk was replaced by an older copy of it.

use super::*;

fn start(id: u64, boot: u64, disk: &SimDisk) -> Replica {
    open(Store::open(disk.clone(), ReplicaId(id)).unwrap(), Limits::default(), Settings::new(ReplicaId(id), boot))
}

pub(super) fn formatted(id: u64) -> SimDisk {
    let disk = SimDisk::new();
    Store::format(disk.clone(), ReplicaId(id)).unwrap();
    disk
}

impl Three {
    /// Returns the replicas that have applied this many submissions.
    fn with_workloads(&self, count: usize) -> Vec<u64> {
        let has = |replica: &&Replica| replica.state().workloads.len() == count;
        self.replicas.iter().filter(has).map(|replica| replica.status().id.0).collect()
    }
}

#[test]
fn stale_disk_blocks_voting_until_caught_up() {
    let disks: Vec<_> = (1..=3).map(formatted).collect();
    let mut three = Three::of((1..=3).map(|id| start(id, id, &disks[id as usize - 1])));
    let older = disks[1].copy();
    three.cut_off = [3].into();
    three.handle(1, Input::Propose(RequestId(1), command("kept", 0)));
    three.settle();
    // The next heartbeat tells the follower of the commit.
    three.pass(2);
    assert!(three.answers.iter().all(|(.., answer)| answer.is_ok()) && three.answers.len() == 1);
    assert_eq!(three.with_workloads(1), [1, 2], "the third replica has not received it");

    three.replicas[1] = start(2, 4, &older);
    three.pass(40);
    three.cut_off = [1].into();
    three.pass(200);
    assert_eq!(three.replicas[1].status().leader, None, "the two that are left do not have what was acknowledged");

    three.cut_off.clear();
    three.pass(200);
    assert_eq!(three.with_workloads(1), [1, 2, 3]);
    // It is a voter again, so any other one may fail.
    let leader = three.replicas[1].status().leader.unwrap();
    three.cut_off = [if leader.0 == 2 { 3 } else { leader.0 }].into();
    three.pass(100);
    three.handle(2, Input::Propose(RequestId(2), command("more", 0)));
    three.settle();
    three.pass(2);
    assert_eq!(three.with_workloads(2).len(), 2);
}
