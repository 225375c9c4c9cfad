//! Placement with the filters of kube-scheduler. `tests/end-to-end/tests/processes/landing` compares them with the real one.

mod busy;
mod domains;
mod nodes;

use std::sync::Arc;

use engine::capacity::NodeCapacity;
use engine::commands::Command;
use engine::facts::ClusterFacts;
use engine::level::Level;
use engine::plan::explain;
use protocol::control::AttemptState;
use protocol::ids::{CommandNumber, Incarnation, UnixMs};
use protocol::kubernetes::{
    CountedResource, ForeignPod, HOSTNAME, NodeFacts, ObjectFacts, ObjectKey, ObjectKind, ObjectUse, ZONE,
};
use protocol::workload::{Features, NativeManifest, WorkloadSpec};
use serde_json::{Value, json};

use crate::support::one_cluster::OneCluster;
use crate::support::{cluster, info, key, node, resources, uid};

const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";

/// A Kubernetes cluster of nodes with 8 GPUs. A node's name is its zone, a dash and anything.
struct World(OneCluster);

impl World {
    fn new(names: &[impl AsRef<str>]) -> Self {
        Self::with_pools(names, &[])
    }

    fn with_pools(names: &[impl AsRef<str>], pools: &[(&str, &str)]) -> Self {
        let mut world = OneCluster::new(0, 8, pools, 0);
        world.state.level = Level::LATEST;
        let mut info = info("eu-1", "eu-west");
        info.manifests = info.frameworks.clone();
        info.features = Features::OF_KUBERNETES;
        let join =
            Command::Join { info, incarnation: Incarnation(1), last_command: CommandNumber(0), attempts: vec![] };
        world.apply(join).unwrap();
        let mut facts = ClusterFacts::default();
        let nodes = names.iter().map(AsRef::as_ref).map(|name| {
            let zone = name.split('-').next().unwrap();
            let labels = [(HOSTNAME, name), (ZONE, zone)].into_iter().collect();
            facts.set_node(name.parse().unwrap(), Arc::new(NodeFacts { labels, ..NodeFacts::default() }));
            let plain = node(name, Some("H100"), resources(64, 512, 8));
            NodeCapacity { zone: zone.parse().ok(), traits: Some(Arc::default()), ..plain }
        });
        world.fleet.set("eu-1", nodes.collect());
        let mut world = Self(world);
        *world.facts() = facts;
        world
    }

    fn nodes(&mut self) -> &mut engine::capacity::Nodes {
        &mut self.0.fleet.capacity.clusters.get_mut(&cluster("eu-1")).unwrap().nodes
    }

    fn facts(&mut self) -> &mut ClusterFacts {
        Arc::make_mut(self.nodes().facts.get_or_insert_default())
    }

    fn change_node(&mut self, name: &str, change: impl FnOnce(&mut NodeFacts)) {
        let name = name.parse().unwrap();
        let mut node = NodeFacts::clone(&self.facts().nodes()[&name]);
        change(&mut node);
        self.facts().set_node(name, Arc::new(node));
    }

    fn label(&mut self, node: &str, key: &str, value: &str) {
        self.change_node(node, |node| {
            node.labels = node.labels.iter().map(|label| (&*label.0, &*label.1)).chain([(key, value)]).collect();
        });
    }

    fn offer(&mut self, node: &str, resource: &str, allocatable: u64, foreign: u64) {
        self.change_node(node, |node| {
            node.resources.extend([(resource.into(), CountedResource { allocatable, foreign })])
        });
    }

    fn add_pod(&mut self, node: &str, pod: ForeignPod) {
        self.change_node(node, |node| node.pods.push(Arc::new(pod)));
    }

    fn add_object(&mut self, kind: ObjectKind, name: &str, facts: ObjectFacts) {
        let namespace = if kind.is_namespaced() { "default" } else { "" }.to_owned();
        self.facts()
            .objects
            .insert(ObjectKey { namespace, object: ObjectUse { kind, name: name.into() } }, facts.into());
    }

    fn submit(&mut self, name: &str, spec: WorkloadSpec) {
        self.0.apply(Command::Submit { key: key(name), uid: uid(name), spec: spec.into() }).unwrap();
    }

    /// Submits a workload, and returns [`Self::planned`].
    fn place(&mut self, name: &str, spec: WorkloadSpec) -> String {
        self.submit(name, spec);
        self.planned(name)
    }

    /// Plans, and returns the node of each of a workload's members.
    fn planned(&mut self, name: &str) -> String {
        self.0.plan();
        self.nodes_of(name).join(" ")
    }

    fn nodes_of(&self, name: &str) -> Vec<String> {
        let groups =
            self.0.state.workloads[&key(name)].live_attempt().into_iter().flat_map(|attempt| &attempt.placement);
        let shares = groups.flat_map(|group| &group.nodes);
        shares.flat_map(|share| vec![share.node.to_string(); share.members as usize]).collect()
    }

    fn end(&mut self, name: &str) {
        self.0.report(name, AttemptState::Succeeded);
    }

    #[track_caller]
    fn assert_waits(&mut self, name: &str, reason: &str) {
        assert_eq!(self.planned(name), "");
        let world = &self.0;
        let why =
            explain(&world.state, &world.fleet.capacity, &world.memory, UnixMs(world.now_ms), &key(name)).unwrap();
        let text = why.waiting.unwrap().candidates[0].to_string();
        assert!(text.contains(reason), "{text}");
    }
}

/// Returns a pod template with the label `app`. `limits` and `ports` in `fields` go to its container.
fn template(app: &str, gpus: u32, mut fields: Value) -> Value {
    let mut take = |name: &str, default: Value| fields.as_object_mut().unwrap().remove(name).unwrap_or(default);
    let mut limits = take("limits", json!({}));
    limits["nvidia.com/gpu"] = json!(gpus);
    let ports = take("ports", json!([]));
    fields["containers"] = json!([{"name": "c", "image": "i", "ports": ports, "resources": {"limits": limits}}]);
    json!({"metadata": {"labels": {"app": app}}, "spec": fields})
}

fn manifest(api_version: &str, kind: &str, spec: Value) -> WorkloadSpec {
    let object = json!({"apiVersion": api_version, "kind": kind, "metadata": {"name": "any"}, "spec": spec});
    WorkloadSpec { manifest: Some(NativeManifest::new(&object)), ..WorkloadSpec::default() }
}

fn job(app: &str, count: u32, gpus: u32, fields: Value) -> WorkloadSpec {
    manifest(
        "batch/v1",
        "Job",
        json!({"completions": count, "parallelism": count, "template": template(app, gpus, fields)}),
    )
}

fn ray_job(head: Value, count: u32, workers: Value) -> WorkloadSpec {
    let group =
        json!({"groupName": "w", "replicas": count, "minReplicas": count, "maxReplicas": count, "template": workers});
    let cluster = json!({"headGroupSpec": {"template": head}, "workerGroupSpecs": [group]});
    manifest("ray.io/v1", "RayJob", json!({"entrypoint": "train", "rayClusterSpec": cluster}))
}

fn foreign(namespace: &str, app: &str) -> ForeignPod {
    ForeignPod { namespace: namespace.into(), labels: [("app", app)].into_iter().collect(), ..ForeignPod::default() }
}

fn term(key: &str, app: &str) -> Value {
    json!({"topologyKey": key, "labelSelector": {"matchLabels": {"app": app}}})
}

fn apart(term: Value) -> Value {
    json!({"affinity": {"podAntiAffinity": {REQUIRED: [term]}}})
}

fn with_claim(name: &str) -> Value {
    json!({"volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": name}}]})
}

fn with_port(port: u16) -> Value {
    json!({"ports": [{"containerPort": port, "hostPort": port}]})
}
