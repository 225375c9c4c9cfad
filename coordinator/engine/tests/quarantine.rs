//! Failures that name a node: what the workload's retry avoids, and when the node is quarantined, and for whom.

use std::collections::BTreeSet;
use std::sync::Arc;

use engine::Phase;
use engine::access::Submitter;
use engine::commands::{Command, FREE_RETRIES};
use engine::level::Level;
use engine::quarantine::{Scope, in_force};
use engine::state::{FAILURE_MEMORY_MS, MAX_FREE_RETRIES, MAX_QUARANTINE_MS, MAX_SUSPECTS, QUARANTINE_MS};
use protocol::codec::{decode_record, encode_record};
use protocol::control::AttemptState;
use protocol::ids::*;
use protocol::incident::IncidentKind::{self, Disruption, Loss, Notice, StartFailure};
use protocol::incident::NodeIncident;

use crate::support::one_cluster::OneCluster;
use crate::support::*;

/// A cluster whose workloads are submitted by several tenants.
struct World {
    cluster: OneCluster,
    submitted: u32,
}

impl World {
    fn new(nodes: usize) -> Self {
        Self::at(Level::LATEST, nodes)
    }

    fn at(level: Level, nodes: usize) -> Self {
        let mut cluster = OneCluster::new(nodes, 8, &[], 0);
        cluster.apply(Command::RaiseLevel { to: level }).unwrap();
        Self { cluster, submitted: 0 }
    }

    /// Submits a gang that takes whole nodes. `tenant` is `user:NAME` with sign-in, or else a namespace.
    fn submit(&mut self, tenant: &str, nodes: u32) -> WorkloadKey {
        self.submitted += 1;
        let name = format!("job{}", self.submitted);
        let user = tenant.strip_prefix("user:");
        let key = WorkloadKey { namespace: user.map_or(tenant, |_| "shared").parse().unwrap(), ..key(&name) };
        let spec = batch(vec![group("w", nodes, 64, 512, 8, &["H100"])]).into();
        self.cluster.apply(Command::Submit { key: key.clone(), uid: Uid(self.submitted.into()), spec }).unwrap();
        let submitter =
            user.map(|user| Arc::new(Submitter { user: user.into(), account: user.into(), creators: vec![] }));
        Arc::make_mut(self.cluster.state.workloads.get_mut(&key).unwrap()).submitter = submitter;
        // Decoding rebuilds the indices, which include the submitter.
        self.cluster.state = decode_record(&encode_record(&self.cluster.state).unwrap()).unwrap();
        key
    }

    /// Plans, and returns the nodes of a workload.
    fn place(&mut self, key: &WorkloadKey) -> Vec<String> {
        self.cluster.plan();
        let placement = self.cluster.state.workloads[key].live_attempt().into_iter().flat_map(|a| &a.placement);
        placement.flat_map(|group| &group.nodes).map(|share| share.node.to_string()).collect()
    }

    fn report(&mut self, key: &WorkloadKey, state: AttemptState) {
        let workload = &self.cluster.state.workloads[key];
        let mut report = report("any", 1, 1, state);
        report.attempt = workload.attempt_id(workload.live_attempt().unwrap().number);
        self.cluster.apply(Command::Report { cluster: cluster("eu-1"), report }).unwrap();
    }

    /// Lets a new workload fail on a node, and cancels it.
    fn fail(&mut self, tenant: &str, node: &str, kind: IncidentKind) {
        let key = self.submit(tenant, 1);
        self.place(&key);
        self.report(&key, failure(node, kind));
        self.cluster.apply(Command::Cancel { key }).unwrap();
    }

    /// Returns the node on which a new workload is placed, and cancels it.
    fn next_node(&mut self, tenant: &str) -> String {
        let key = self.submit(tenant, 1);
        let node = self.place(&key).remove(0);
        self.cluster.apply(Command::Cancel { key: key.clone() }).unwrap();
        self.report(&key, AttemptState::Stopped);
        node
    }

    /// Returns the quarantined nodes, with true for those that are closed to everyone.
    fn quarantined(&self) -> Vec<(String, bool)> {
        let OneCluster { state, fleet, now_ms, .. } = &self.cluster;
        let nodes = &fleet.capacity.clusters[&cluster("eu-1")].nodes;
        let all = in_force(&state.clusters[&cluster("eu-1")], nodes, UnixMs(*now_ms));
        all.iter().map(|node| (node.name.to_string(), node.scope == Scope::Everyone)).collect()
    }
}

fn failure(node: &str, kind: IncidentKind) -> AttemptState {
    NodeIncident { node: node.parse().unwrap(), kind }.failure("no sandbox")
}

fn n0(is_for_everyone: bool) -> Vec<(String, bool)> {
    vec![("n0".to_owned(), is_for_everyone)]
}

#[test]
fn a_retry_avoids_only_the_named_node() {
    let mut world = World::new(3);
    let gang = world.submit("team", 2);
    assert_eq!(world.place(&gang), ["n0", "n1"]);
    world.report(&gang, failure("n0", StartFailure));
    world.cluster.now_ms += 2_000;
    assert_eq!(world.place(&gang), ["n1", "n2"]);
    assert_eq!(world.cluster.state.workloads[&gang].attempts[1].decision.despite, None);
}

#[test]
fn notices_count_against_no_limit() {
    let mut world = World::new(1);
    let job = world.submit("team", 1);
    for _ in 0..=MAX_FREE_RETRIES.max(FREE_RETRIES) {
        world.place(&job);
        world.report(&job, failure("n0", Notice));
    }
    let workload = &world.cluster.state.workloads[&job];
    assert_eq!((workload.phase, workload.user_failures, workload.infrastructure_failures), (Phase::Queued, 0, 0));
}

#[test]
fn notices_do_not_hide_other_failures() {
    let mut world = World::new(1);
    let job = world.submit("team", 1);
    for kind in [Disruption, Notice].into_iter().cycle().take(2 * MAX_FREE_RETRIES as usize + 1) {
        world.cluster.now_ms += MAX_QUARANTINE_MS;
        if !world.place(&job).is_empty() {
            world.report(&job, failure("n0", kind));
        }
    }
    assert_eq!(world.cluster.state.workloads[&job].phase, Phase::Failed);
}

#[test]
fn two_users_quarantine_node_for_everyone() {
    let mut world = World::new(2);
    world.fail("user:ann", "n0", StartFailure);
    assert_eq!(world.next_node("user:eve"), "n0");
    world.fail("user:bob", "n0", StartFailure);
    assert_eq!((world.quarantined(), world.next_node("user:eve")), (n0(true), "n1".to_owned()));
    let gang = world.submit("user:eve", 2);
    assert!(world.place(&gang).is_empty());
    let waiting = &world.cluster.preview_plan().waiting[&Uid(world.submitted.into())];
    let why = format!("{:?}", waiting.candidates);
    assert!(why.contains("are quarantined: 2 workloads failed on n0"), "{why}");
    world.cluster.now_ms += QUARANTINE_MS;
    assert_eq!(world.place(&gang).len(), 2);
}

// Covers: invariant 27.
#[test]
fn one_tenant_quarantines_node_only_for_itself() {
    for (own, other) in [("user:ann", "user:bob"), ("team", "other")] {
        let mut world = World::new(2);
        (0..20).for_each(|_| world.fail(own, "n0", StartFailure));
        assert_eq!(world.quarantined(), n0(false));
        assert_eq!((world.next_node(own), world.next_node(other)), ("n1".to_owned(), "n0".to_owned()));
        // Its waiting workloads don't hold up equal ones of others.
        let queue = [world.submit(own, 1), world.submit(own, 1), world.submit(own, 1), world.submit(other, 1)];
        assert_eq!(queue.map(|key| world.place(&key).join("")), ["n1", "", "", "n0"]);
    }
}

#[test]
fn global_quarantine_without_auth_needs_three_namespaces() {
    let mut world = World::new(2);
    world.fail("a", "n0", StartFailure);
    world.fail("b", "n0", StartFailure);
    assert_eq!(world.quarantined(), n0(false));
    world.fail("c", "n0", StartFailure);
    assert_eq!(world.quarantined(), n0(true));
}

#[test]
fn disruptions_and_notices_never_quarantine_node() {
    for (kind, expected) in [(Disruption, vec![]), (Notice, vec![]), (Loss, n0(false))] {
        let mut world = World::new(2);
        ["user:ann", "user:bob", "user:eve"].into_iter().for_each(|user| world.fail(user, "n0", kind));
        assert_eq!(world.quarantined(), expected, "{kind:?}");
    }
}

#[test]
fn retries_of_one_workload_count_once() {
    let mut world = World::new(1);
    let job = world.submit("team", 1);
    for _ in 0..3 {
        world.cluster.now_ms += 10_000;
        world.place(&job);
        world.report(&job, failure("n0", StartFailure));
    }
    assert_eq!(world.quarantined(), []);
}

#[test]
fn cluster_wide_fault_quarantines_fifth_of_nodes() {
    for (nodes, closed) in [(1, 0), (3, 1), (20, 4), (MAX_SUSPECTS + 4, MAX_SUSPECTS.div_ceil(5))] {
        let mut world = World::new(nodes);
        for node in (0..nodes).map(|n| format!("n{n}")) {
            ["user:ann", "user:bob"].into_iter().for_each(|user| world.fail(user, &node, StartFailure));
        }
        let quarantined = world.quarantined();
        assert_eq!(quarantined.iter().filter(|(_, is_for_everyone)| *is_for_everyone).count(), closed);
        assert!(quarantined.len() <= 2 * closed.max(1), "{quarantined:?}");
        assert!(world.cluster.state.clusters[&cluster("eu-1")].suspects.nodes.len() <= MAX_SUSPECTS);
    }
}

#[test]
fn a_failed_trial_doubles_the_quarantine() {
    let mut world = World::new(2);
    world.fail("team", "n0", StartFailure);
    let mut lengths = BTreeSet::new();
    for _ in 0..5 {
        assert_eq!(world.next_node("team"), "n0");
        world.fail("team", "n0", StartFailure);
        let began = world.cluster.now_ms;
        while !world.quarantined().is_empty() {
            world.cluster.now_ms += 60_000;
        }
        lengths.insert(world.cluster.now_ms - began);
    }
    assert_eq!(lengths, [QUARANTINE_MS, 2 * QUARANTINE_MS, 4 * QUARANTINE_MS, MAX_QUARANTINE_MS].into());
}

#[test]
fn success_time_and_operators_clear_a_node() {
    let succeed = |world: &mut World| {
        world.cluster.now_ms += QUARANTINE_MS;
        let job = world.submit("team", 1);
        assert_eq!(world.place(&job), ["n0"]);
        world.report(&job, AttemptState::Succeeded);
    };
    let wait = |world: &mut World| world.cluster.now_ms += FAILURE_MEMORY_MS;
    let lift = |world: &mut World| {
        let command = Command::LiftQuarantine { cluster: cluster("eu-1"), node: "n0".parse().unwrap() };
        world.cluster.apply(command).unwrap();
    };
    for clear in [succeed as fn(&mut World), wait, lift] {
        let mut world = World::new(2);
        (0..2).for_each(|_| world.fail("team", "n0", StartFailure));
        clear(&mut world);
        world.fail("team", "n0", StartFailure);
        assert_eq!(world.quarantined(), []);
    }
}

#[test]
fn earlier_levels_see_an_ordinary_failure() {
    let mut world = World::at(Level(6), 2);
    ["a", "b", "c"].into_iter().for_each(|tenant| world.fail(tenant, "n0", StartFailure));
    assert!(world.cluster.state.clusters[&cluster("eu-1")].suspects.nodes.is_empty());
    assert!(world.cluster.state.workloads.values().all(|workload| workload.attempts[0].incident.is_none()));
}
