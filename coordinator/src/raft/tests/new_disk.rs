//! Replicas with new disks, in new and in existing clusters.

use super::cluster::{Cluster, id};
use crate::raft::driver::PeerState;
use crate::raft::store::{LogPosition, VoterStatus};

/// Creates three replicas. The first two have committed an entry that the third one has not
/// received.
fn committed_without_the_third(compacts: bool) -> Cluster {
    let mut cluster = Cluster::new(3, None);
    assert_eq!(cluster.elect(), id(1));
    cluster.isolate(id(3));
    cluster.propose(id(1), 1, "kept");
    cluster.settle();
    if compacts {
        cluster.compact(id(1), 0);
    }
    assert_eq!((cluster.applied(id(2)), cluster.applied(id(3)).len()), (vec!["kept"], 0));
    cluster.cut.clear();
    cluster
}

#[test]
fn committed_entries_survive_disk_loss() {
    for compacts in [false, true] {
        let mut cluster = committed_without_the_third(compacts);
        cluster.crash(id(1), |_| crate::raft::disk::Fate::Kept);
        cluster.lose_disk(id(2));
        cluster.meet(id(2));
        cluster.ticks(100);
        assert_eq!(cluster.leader(), None, "the two that are up do not know the entry, and must not go on without it");
        assert_eq!(cluster.up[&id(2)].driver.awaits(), [id(1)]);

        cluster.start(id(1)).unwrap();
        cluster.meet(id(2));
        let leader = cluster.elect();
        cluster.propose(leader, 2, "more");
        cluster.ticks(5);
        for replica in 1..=3 {
            assert_eq!(cluster.applied(id(replica)), ["kept", "more"]);
        }
        // It is a voter again, so either of the other two may fail.
        assert_eq!(cluster.up[&id(2)].driver.store().voter_status(), VoterStatus::Voter);
        cluster.crash(leader, |_| crate::raft::disk::Fate::Kept);
        cluster.elect();
        cluster.assert_converged_of(&[id(2), id(3)]);
    }
}

#[test]
fn leader_resyncs_wiped_follower() {
    let mut cluster = committed_without_the_third(false);
    let before = cluster.up[&id(1)].driver.role().term;
    cluster.lose_disk(id(2));
    // It ignores the leader's messages until all other replicas have responded.
    cluster.ticks(20);
    assert_eq!(cluster.up[&id(2)].driver.role().term, 0);
    cluster.meet(id(2));
    cluster.ticks(3);
    let leader = cluster.elect();
    assert!(cluster.up[&leader].driver.role().term > before + 1, "its old notion of the follower's log is gone");
    cluster.ticks(5);
    assert_eq!(cluster.applied(id(2)), ["kept"]);
    cluster.assert_converged();
}

// Covers: fault 14; invariant 19.
#[test]
fn wiped_replica_votes_only_after_catching_up() {
    let mut cluster = committed_without_the_third(false);
    cluster.lose_disk(id(2));
    cluster.meet(id(2));
    let driver = &cluster.up[&id(2)].driver;
    assert!(matches!(driver.store().voter_status(), VoterStatus::Behind(end) if end.index == 2));
    assert!(driver.awaits().is_empty());
    // This also holds after a restart, and although the replica without the entry keeps asking for
    // its vote.
    cluster.crash(id(2), |_| crate::raft::disk::Fate::Kept);
    cluster.crash(id(1), |_| crate::raft::disk::Fate::Kept);
    cluster.start(id(2)).unwrap();
    cluster.ticks(100);
    assert_eq!(cluster.leader(), None);
    cluster.start(id(1)).unwrap();
    cluster.elect();
    cluster.ticks(5);
    assert_eq!(cluster.applied(id(3)), ["kept"]);
}

#[test]
fn recovering_replica_withholds_its_peer_state() {
    let mut cluster = committed_without_the_third(false);
    cluster.lose_disk(id(2));
    assert!(cluster.up[&id(2)].driver.own_state(id(3)).is_some(), "a new federation begins by such words");
    cluster.meet(id(2));
    assert_eq!(cluster.up[&id(2)].driver.own_state(id(3)), None);
    cluster.ticks(30);
    assert!(cluster.up[&id(2)].driver.own_state(id(3)).is_some_and(|state| state.end.index > 2), "it has caught up");
}

#[test]
fn wiped_majority_does_not_bootstrap_again() {
    let mut cluster = committed_without_the_third(false);
    cluster.lose_disk(id(1));
    cluster.lose_disk(id(2));
    // The third replica has the first leader's entry, but none of the later ones.
    for _ in 0..10 {
        cluster.meet(id(1));
        cluster.meet(id(2));
        cluster.ticks(10);
    }
    assert_eq!(cluster.leader(), None);
    assert_eq!(cluster.up[&id(1)].driver.awaits(), [id(2)]);
}

#[test]
fn state_from_non_peer_is_ignored() {
    let mut cluster = Cluster::new(3, None);
    cluster.lose_disk(id(1));
    let driver = &mut cluster.up.get_mut(&id(1)).unwrap().driver;
    let state = PeerState { term: 1, end: LogPosition { term: 1, index: 1 }, is_only_copy: false };
    for unknown in [1, 4, 5] {
        driver.receive_peer_state(id(unknown), state).unwrap();
    }
    assert_eq!(driver.awaits(), [id(2), id(3)]);
}
