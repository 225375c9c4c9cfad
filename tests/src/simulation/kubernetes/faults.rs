//! The faults of a seed, and the hazards that only some seeds have.

use crate::simulation::random::Random;

const SECOND: u64 = 1_000_000;
/// The time without faults at the start, in which the agents elect their first leader.
const FIRST_US: u64 = SECOND;

/// A fault. Agents and nodes are numbered. Times are durations in µs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    /// An agent is killed.
    Kill { agent: usize },
    /// An agent is killed at its n-th write from now, which arrives or doesn't.
    KillAtWrite { agent: usize, writes: u64, arrives: bool },
    /// An agent is asked to end, as before an update.
    Stop { agent: usize },
    /// An agent doesn't run for some time.
    Suspend { agent: usize, us: u64 },
    /// An agent has no connection to the API server.
    CutServer { agent: usize, us: u64 },
    /// An agent has no connection to the coordinator.
    CutCoordinator { agent: usize, us: u64 },
    /// Requests fail, are slow, get no response, or are carried out late.
    BadServer { us: u64 },
    /// Writes of Leases take seconds, so replicas that saw the same Lease race for it.
    SlowLeases { us: u64 },
    /// Watches report nothing.
    LateWatches { us: u64 },
    /// Open watches break, and their versions are forgotten.
    Compact,
    /// The coordinator's process is replaced.
    RestartCoordinator,
    /// Somebody deletes an attempt's Job.
    DeleteJob,
    /// Somebody deletes an attempt's pod.
    DeletePod,
    /// Somebody deletes the agents' Lease.
    DeleteLease,
    /// A node has no contact.
    CutNode { node: usize, us: u64 },
    /// A member is evicted, and its peers exit before it does.
    EvictPod,
    /// A node with members gets a spot notice, and is replaced some time later.
    SpotNotice,
    /// A node with members loses contact, and their peers exit before the node is marked.
    CutPeers { us: u64 },
    /// [`Hazard::ForcedDeletion`].
    LoseNode { us: u64 },
    /// [`Hazard::RestoredServer`].
    Restore { after_us: u64 },
}

/// A fault that not every release of the agent can bear.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Hazard {
    /// A node without contact is deleted, and Kubernetes removes its pods by force while their
    /// containers run on.
    ForcedDeletion,
    /// The API server returns to an earlier copy of its objects.
    RestoredServer,
    /// Another federation has a cluster with the same name in the same API server.
    TwinFederation,
    /// The API server carries out a create request seconds after its connection broke, when the
    /// attempt may have ended.
    LateCreate,
    /// Members lose their peers, and there are no other faults. So the agents see every cause, and no such failure may
    /// count against a workload.
    LostPeers,
    /// The cluster has no nodes until an autoscaler buys some, and only agents and the coordinator have faults.
    ScaleFromZero,
}

/// All hazards.
pub const HAZARDS: [Hazard; 6] = [
    Hazard::ForcedDeletion,
    Hazard::RestoredServer,
    Hazard::TwinFederation,
    Hazard::LateCreate,
    Hazard::LostPeers,
    Hazard::ScaleFromZero,
];

/// The hazards that seeds don't have yet, because the agent can't bear them, with the reasons.
pub const SWITCHED_OFF: &[(Hazard, &str)] = &[];

/// The faults of a seed.
pub(super) struct Schedule {
    /// Sorted by time in µs.
    pub faults: Vec<(u64, Fault)>,
    /// From then on there are none.
    pub calm_us: u64,
    pub has_twin: bool,
    pub has_late_creates: bool,
    pub has_only_lost_peers: bool,
    pub scales_from_zero: bool,
    /// The longest time that a program runs, in µs.
    pub longest_us: u64,
}

impl Schedule {
    /// Draws the faults. With a hazard, the seed has that one.
    pub fn new(random: &mut Random, agents: usize, nodes: usize, hazard: Option<Hazard>) -> Self {
        let calm_us = random.between(8, 16) * SECOND;
        if hazard == Some(Hazard::ScaleFromZero) {
            return Self::from_zero(random, agents, calm_us);
        }
        let mut faults: Vec<(u64, Fault)> = (0..random.between(4, 12))
            .map(|_| (random.between(FIRST_US, calm_us), fault(random, agents, nodes)))
            .collect();
        let mut has = |wanted: Hazard| {
            let drawn = random.chance(150) && !SWITCHED_OFF.iter().any(|(off, _)| *off == wanted);
            drawn || hazard == Some(wanted)
        };
        let (forced, restored, has_twin) =
            (has(Hazard::ForcedDeletion), has(Hazard::RestoredServer), has(Hazard::TwinFederation));
        let has_late_creates = has(Hazard::LateCreate);
        if forced {
            let lost = Fault::LoseNode { us: random.between(10, 20) * SECOND };
            faults.push((random.between(4 * FIRST_US, calm_us), lost));
        }
        if restored {
            let after_us = random.between(2, 8) * SECOND;
            faults.push((random.between(4 * FIRST_US, calm_us), Fault::Restore { after_us }));
        }
        let has_only_lost_peers = hazard == Some(Hazard::LostPeers);
        if has_only_lost_peers {
            faults.clear();
        }
        for _ in 0..if has_only_lost_peers { 4 } else { random.below(2) } {
            faults.push((random.between(2 * FIRST_US, calm_us), lost_peer(random)));
        }
        faults.sort_by_key(|(at_us, _)| *at_us);
        // A lost node matters while its containers run.
        let longest_us = if forced || has_only_lost_peers { 15 } else { 5 } * SECOND;
        Self { faults, calm_us, has_twin, has_late_creates, has_only_lost_peers, scales_from_zero: false, longest_us }
    }

    /// Leaves out the faults after which a workload rightly needs other nodes than it had.
    fn from_zero(random: &mut Random, agents: usize, calm_us: u64) -> Self {
        let mut faults: Vec<_> =
            (0..12).map(|_| (random.between(FIRST_US, calm_us), fault(random, agents, 1))).collect();
        faults.retain(|(_, fault)| {
            !matches!(fault, Fault::DeleteJob | Fault::DeletePod | Fault::DeleteLease | Fault::CutNode { .. })
        });
        faults.push((random.between(calm_us / 2, calm_us), Fault::RestartCoordinator));
        faults.sort_by_key(|(at_us, _)| *at_us);
        Self {
            faults,
            calm_us,
            has_twin: false,
            has_late_creates: false,
            has_only_lost_peers: false,
            scales_from_zero: true,
            longest_us: 10 * SECOND,
        }
    }
}

fn fault(random: &mut Random, agents: usize, nodes: usize) -> Fault {
    let (agent, node, us) = (random.index(agents), random.index(nodes), random.between(1, 7) * SECOND);
    match random.below(22) {
        0 | 1 => Fault::Kill { agent },
        2..=5 => Fault::KillAtWrite { agent, writes: random.between(1, 12), arrives: random.chance(700) },
        6 => Fault::Stop { agent },
        7 | 8 => Fault::Suspend { agent, us },
        9 => Fault::CutServer { agent, us },
        10 => Fault::CutCoordinator { agent, us },
        11 | 12 => Fault::BadServer { us },
        13 => Fault::LateWatches { us },
        14 => Fault::Compact,
        15 => Fault::RestartCoordinator,
        16 => Fault::DeleteJob,
        17 => Fault::DeletePod,
        18 => Fault::DeleteLease,
        19 | 20 => Fault::SlowLeases { us: 2 * us },
        _ => Fault::CutNode { node, us },
    }
}

fn lost_peer(random: &mut Random) -> Fault {
    match random.below(3) {
        0 => Fault::EvictPod,
        1 => Fault::SpotNotice,
        _ => Fault::CutPeers { us: random.between(5, 8) * SECOND },
    }
}
