//! A Deployment in one cluster of eight GPUs. The tests play its agent.

use std::collections::BTreeMap;

use engine::commands::{Command, EditableFields, Expect, Outcome, Refusal, Revise};
use engine::definitions::MAX_DEFINITIONS;
use engine::state::Workload;
use engine::{Level, Phase, State};
use proptest::collection::vec;
use proptest::{prop_assert, proptest};
use protocol::codec::{decode_record, encode_record};
use protocol::control::{AttemptReport, AttemptState, ClusterInfo, GroupPlacement, Resized};
use protocol::ids::{GroupName, Incarnation, UnixMs};
use protocol::kinds::{Json, RuntimeSpec};
use protocol::object_report::ObjectReport;
use protocol::placement::members;
use protocol::workload::{Features, Framework, NativeManifest, WorkloadSpec};
use serde_json::json;

use crate::support::one_cluster::OneCluster;
use crate::support::{cluster, info, key, node, report, resources, script, uid};

const NAME: &str = "web";

fn manifest(replicas: u32, gpus: u32) -> NativeManifest {
    let resources = json!({"requests": {"cpu": 1, "memory": "1Gi"}, "limits": {"nvidia.com/gpu": gpus}});
    let template = json!({"spec": {"containers": [{"name": "c", "image": "i", "resources": resources}]}});
    NativeManifest::new(
        &json!({"apiVersion": "apps/v1", "kind": "Deployment", "spec": {"replicas": replicas, "selector": {}, "template": template}}),
    )
}

/// The cluster, and the name of the workload that its methods act on.
struct World(OneCluster, String);

impl World {
    /// Submits two replicas to a pool, in a cluster that serves these kinds.
    fn submitted(pool: &str, kinds: &[&str]) -> Self {
        let mut world = Self::empty(pool, kinds);
        world.submit(NAME, manifest(2, 1));
        world
    }

    fn empty(pool: &str, kinds: &[&str]) -> Self {
        let mut world = Self(OneCluster::new(1, 8, &[("a", pool)], 0), String::new());
        world.apply(Command::RaiseLevel { to: Level::LATEST }).unwrap();
        let kinds = kinds.iter().map(|kind| (*kind).to_owned()).collect();
        let info = ClusterInfo {
            features: Features::OF_KUBERNETES,
            kinds,
            manifests: vec![Framework::Batch],
            ..info("eu-1", "eu-west")
        };
        let last_command = world.0.state.last_command(&info.name);
        world.apply(Command::Join { last_command, info, incarnation: Incarnation(1), attempts: vec![] }).unwrap();
        world
    }

    fn submit(&mut self, name: &str, manifest: NativeManifest) {
        self.1 = name.to_owned();
        let spec =
            WorkloadSpec { manifest: Some(manifest), pool: Some(script::pool("a").into()), ..Default::default() };
        self.apply(Command::Submit { key: key(name), uid: uid(name), spec: spec.into() }).unwrap();
        self.plan();
    }

    /// Starts a workload with one replica that has no GPU.
    fn start_small(&mut self, name: &str) {
        self.submit(name, manifest(1, 0));
        self.report(&[("replicas", 1)], vec![]);
    }

    /// Returns an empty cluster with a large node of each of two models.
    fn roomy(pool: &str) -> Self {
        let mut world = Self::empty(pool, &["apps/v1/deployments"]);
        let nodes = [("n0", "H100"), ("n1", "L4")].map(|(name, model)| node(name, Some(model), resources(400, 800, 8)));
        world.0.fleet.set("eu-1", nodes.into());
        world
    }

    fn running(pool: &str) -> Self {
        let mut world = Self::submitted(pool, &["apps/v1/deployments"]);
        world.report(&[("replicas", 2)], vec![]);
        world
    }

    /// Applies a command, and checks that a snapshot would have the same state.
    fn apply(&mut self, command: Command) -> Result<Outcome, Refusal> {
        let outcome = self.0.apply(command);
        assert_eq!(decode_record::<State>(&encode_record(&self.0.state).unwrap()).unwrap(), self.0.state);
        outcome
    }

    fn workload(&self) -> &Workload {
        &self.0.state.workloads[&key(&self.1)]
    }

    fn plan(&mut self) {
        self.0.now_ms += 1_000;
        for growth in self.0.plan().growths {
            self.apply(Command::Grow(Box::new(growth))).unwrap();
        }
    }

    fn revise(&mut self, replicas: u32, gpus: u32) -> Result<Outcome, Refusal> {
        let Workload { uid, version, spec, .. } = self.workload();
        self.apply(Command::Revise(Box::new(Revise {
            key: key(&self.1),
            uid: *uid,
            version: *version,
            manifest: manifest(replicas, gpus),
            fields: EditableFields::of(spec),
            metadata: Default::default(),
        })))
    }

    /// Returns a report that the latest revision is applied, with these pods and spare members.
    fn next_report(&self, pods: &[(&str, u32)], spare: Vec<GroupPlacement>) -> AttemptReport {
        let attempt = self.workload().live_attempt().unwrap();
        let sized_by = attempt.resize.as_ref().map(|resize| resize.number);
        let object = ObjectReport {
            revision: self.workload().spec.manifest.as_ref().unwrap().revision(),
            pods: pods.iter().map(|(group, count)| (GroupName::new(*group).unwrap(), *count)).collect(),
            spare,
            sized_by,
            ..Default::default()
        };
        AttemptReport {
            object: Some(Box::new(object)),
            resized: sized_by.map(|number| Resized { number, settled: true, missing: vec![], leaving: vec![] }),
            ..report(&self.1, attempt.number.0, attempt.revision + 1, AttemptState::Running)
        }
    }

    fn report(&mut self, pods: &[(&str, u32)], spare: Vec<GroupPlacement>) {
        let report = self.next_report(pods, spare);
        self.apply(Command::Report { cluster: cluster("eu-1"), report }).unwrap();
    }

    /// Returns this many members of a group.
    fn some(&self, group: &str, count: u32) -> Vec<GroupPlacement> {
        let placement = &self.workload().live_attempt().unwrap().placement;
        let mut some = placement.iter().find(|placed| placed.group.as_str() == group).unwrap().clone();
        some.nodes[0].members = count;
        vec![some]
    }

    fn members(&self) -> BTreeMap<&str, u32> {
        let placement = self.workload().live_attempt().unwrap().placement.iter();
        placement.map(|group| (group.group.as_str(), members(group))).filter(|(_, count)| *count > 0).collect()
    }

    fn why(&self) -> String {
        let OneCluster { state, fleet, memory, now_ms } = &self.0;
        let why = engine::plan::explain(state, &fleet.capacity, memory, UnixMs(*now_ms), &key(&self.1)).unwrap();
        format!("{}. {}", why.summary, why.cures.join(". "))
    }
}

#[test]
fn cluster_without_the_kind_gets_nothing() {
    let world = World::submitted("gpu=0/8", &["apps/v1/statefulsets"]);
    assert_eq!(world.workload().phase, Phase::Queued);
    assert!(world.why().contains("does not run"), "{}", world.why());
}

#[test]
fn growth_stops_at_the_limit() {
    let mut world = World::running("gpu=0/4");
    world.revise(6, 1).unwrap();
    world.report(&[("replicas", 6)], vec![]);
    world.plan();
    assert_eq!(world.members(), [("replicas", 4)].into());
    // All six could never start.
    let why = world.why();
    assert!(why.contains("pool a gets more quota") && !why.contains("restarted"), "{why}");
}

#[test]
fn growth_preempts_nothing() {
    let mut world = World::running("gpu=8/8");
    world.0.submit("borrower", (6, 1), |_| {});
    world.plan();
    world.0.report("borrower", AttemptState::Running);
    world.revise(3, 1).unwrap();
    world.report(&[("replicas", 3)], vec![]);
    world.0.now_ms += 3_600_000;
    let plan = world.0.plan();
    assert!(plan.growths.is_empty() && plan.preemptions.is_empty());
    assert!(world.why().contains("nothing is preempted for more pods"), "{}", world.why());
}

#[test]
fn surge_is_bounded_and_given_back() {
    let mut world = World::running("gpu=0/8");
    world.report(&[("replicas", 7)], vec![]);
    world.plan();
    assert_eq!(world.members(), [("replicas", 4)].into());
    world.report(&[("replicas", 2)], world.some("replicas", 2));
    assert_eq!(world.members(), [("replicas", 2)].into());
}

#[test]
fn spare_members_from_before_a_resize_stay() {
    let mut world = World::running("gpu=0/8");
    world.revise(1, 1).unwrap();
    let outdated = world.next_report(&[("replicas", 1)], world.some("replicas", 1));
    world.revise(2, 1).unwrap();
    world.apply(Command::Report { cluster: cluster("eu-1"), report: outdated }).unwrap();
    assert_eq!(world.members(), [("replicas", 2)].into());
}

#[test]
fn pods_with_new_needs_get_a_new_group() {
    let mut world = World::running("gpu=0/8");
    world.revise(2, 2).unwrap();
    world.report(&[("replicas", 2), ("replicas-r1", 1)], vec![]);
    world.plan();
    assert_eq!(world.members(), [("replicas", 2), ("replicas-r1", 1)].into());
    world.report(&[("replicas-r1", 2)], world.some("replicas", 2));
    world.report(&[("replicas-r1", 2)], vec![]);
    world.plan();
    assert_eq!((world.members(), world.workload().attempts.len()), ([("replicas-r1", 2)].into(), 1));
    world.revise(2, 3).unwrap();
    world.report(&[("replicas-r1", 2), ("replicas-r2", 1)], vec![]);
    world.plan();
    assert_eq!(world.members(), [("replicas-r1", 2), ("replicas-r2", 1)].into());
}

#[test]
fn new_group_takes_a_model_with_quota() {
    for (limited, other) in [("H100", "L4"), ("L4", "H100")] {
        let mut world = World::roomy(&format!("gpu/{limited}=0/0"));
        world.start_small(NAME);
        world.revise(1, 1).unwrap();
        world.report(&[("replicas", 1), ("replicas-r1", 1)], vec![]);
        world.plan();
        let placement = &world.workload().live_attempt().unwrap().placement;
        assert_eq!(placement.last().unwrap().sku.as_ref().map(|sku| sku.as_str()), Some(other));
    }
}

#[test]
fn large_growth_takes_several_plans() {
    let mut world = World::roomy("gpu=0/8");
    world.start_small(NAME);
    world.revise(600, 0).unwrap();
    let sizes = [(); 3].map(|()| {
        world.report(&[("replicas", 600)], vec![]);
        world.plan();
        world.members()["replicas"]
    });
    assert_eq!(sizes, [257, 513, 600]);
}

#[test]
fn services_that_cannot_grow_starve_no_other() {
    let mut world = World::roomy("gpu=0/8");
    let names = Vec::from_iter((0..40).map(|number| format!("web-{number}")));
    names.iter().for_each(|name| world.start_small(name));
    world.0.submit("hog", (2, 8), |spec| spec.batch.as_mut().unwrap().groups[0].gpu.clear());
    world.plan();
    for name in &names {
        world.1.clone_from(name);
        let needs_gpus = name != "web-39";
        world.revise(2, needs_gpus.into()).unwrap();
    }
    world.report(&[("replicas", 2)], vec![]);
    (0..2).for_each(|_| world.plan());
    assert_eq!(world.members(), [("replicas", 2)].into());
}

#[test]
fn zero_replicas_hold_until_the_next_scale() {
    let mut world = World::running("gpu=0/8");
    world.revise(0, 1).unwrap();
    world.0.report(NAME, AttemptState::Stopped);
    assert!(world.apply(Command::SetHold { key: key(NAME), uid: uid(NAME), hold: false }).is_err());
    world.plan();
    assert_eq!(world.workload().phase, Phase::Queued);
    world.revise(3, 1).unwrap();
    world.plan();
    assert_eq!(world.members(), [("replicas", 3)].into());
}

#[test]
fn definitions_are_limited() {
    let mut world = World::running("gpu=0/8");
    let mut set = |number: usize, content: u32| {
        let spec = RuntimeSpec(Json::new(&json!({"content": content}))).into();
        world.0.apply(Command::SetRuntime { name: format!("r{number}").parse().unwrap(), spec, expect: Expect::Any })
    };
    (0..MAX_DEFINITIONS).for_each(|number| _ = set(number, 1).unwrap());
    assert!(set(MAX_DEFINITIONS, 1).unwrap_err().to_string().contains("limit of 128"));
    set(0, 2).unwrap();
}

proptest! {
    /// The agent's reports are arbitrary here, as if it were faulty.
    #[test]
    fn any_history_keeps_the_limit(steps in vec((0..6u8, 0..7u32, 1..4u32), 1..40)) {
        let mut world = World::running("gpu=0/5");
        for (step, count, gpus) in steps {
            let live = world.workload().live_attempt().cloned();
            let groups = Vec::from_iter(world.workload().spec.manifest.iter().flat_map(|all| all.all_groups()).map(|group| group.name.to_string()));
            let pods = Vec::from_iter(groups.iter().map(|group| (group.as_str(), count)));
            match (step, live) {
                (0, _) => drop(world.revise(count, gpus)),
                (1, _) => drop(world.apply(Command::SetHold { key: key(NAME), uid: uid(NAME), hold: count == 0 })),
                (2 | 3, Some(attempt)) if attempt.stop.is_some() => world.0.report(NAME, AttemptState::Stopped),
                (2, Some(_)) => world.report(&pods, vec![]),
                (3, Some(_)) => {
                    let spare = world.some(world.members().keys().next().unwrap(), gpus);
                    world.report(&pods, spare);
                }
                _ => world.plan(),
            }
            if let Some(attempt) = world.workload().live_attempt() {
                let held: u64 = attempt.held().map(|group| group.each.gpu_milli * u64::from(members(group))).sum();
                prop_assert!((1..=5_000).contains(&held), "{attempt:?}");
            }
        }
    }
}
