//! Clusters that can grow, with a planner whose decisions are committed, and clouds that deliver when a test says so.

mod choice;
mod lifecycle;
mod limits;

use std::sync::Arc;

use engine::State;
use engine::autoscaling::node_groups;
use engine::capacity::NodeCapacity;
use engine::commands::{Command, Expect, Outcome, Refusal};
use engine::plan::{PlannerMemory, explain, plan_on};
use protocol::autoscaling::{Autoscaling, NodeGroup, SPOT};
use protocol::control::{AttemptState, ClusterInfo};
use protocol::ids::*;
use protocol::kubernetes::NodeTraits;
use protocol::resources::{Money, Span};
use protocol::sku::Sku;
use protocol::workload::{Features, WorkloadSpec};

use crate::support::{Fleet, batch, cluster, group, info, key, node, report, resources, script, uid};

const MINUTE: u64 = 60_000;

/// Returns a group of up to 16 nodes that boot in 2 minutes, and time out after 6.
fn node_group(name: &str, gpus: u64, price: u64) -> NodeGroup {
    let selector: std::collections::BTreeMap<_, _> = [("karpenter.sh/nodepool".to_owned(), name.to_owned())].into();
    NodeGroup {
        name: NodeGroupName::new(name).unwrap(),
        labels: selector.clone(),
        selector,
        taints: vec![],
        sku: (gpus > 0).then(|| Sku::parse("H100").unwrap()),
        shape: resources(8 * gpus.max(1), 64 * gpus.max(1), gpus),
        resources: Default::default(),
        zone: None,
        domains: vec![],
        max: 16,
        price: Money(price * 1000),
        boot_time: Span(2 * MINUTE),
        timeout: Span(6 * MINUTE),
        is_spot: false,
    }
}

fn spot(mut group: NodeGroup) -> NodeGroup {
    group.labels.extend([SPOT, ("karpenter.sh/capacity-type", "spot")].map(|(key, value)| (key.into(), value.into())));
    NodeGroup { is_spot: true, ..group }
}

struct World {
    state: State,
    fleet: Fleet,
    memory: PlannerMemory,
    now_ms: u64,
    cap: Option<Money>,
}

impl World {
    fn new() -> Self {
        let mut world =
            Self { state: State::default(), fleet: Fleet::default(), memory: Default::default(), now_ms: 0, cap: None };
        world.apply(Command::BeginTerm { term: Term(1) }).unwrap();
        world.apply(Command::RaiseLevel { to: engine::Level::LATEST }).unwrap();
        world
    }

    /// Returns a fleet whose cheaper cluster is `east`.
    fn of_two_clusters() -> Self {
        let mut world = Self::new();
        world.join("east", vec![node_group("gpu", 8, 30)]);
        world.join("west", vec![node_group("gpu", 8, 40)]);
        world
    }

    fn apply(&mut self, command: Command) -> Result<Outcome, Refusal> {
        self.state.apply(LogIndex(self.state.applied.0 + 1), &command, UnixMs(self.now_ms)).outcome
    }

    fn join(&mut self, name: &str, groups: Vec<NodeGroup>) {
        let autoscaling = Some(Arc::new(Autoscaling { groups, max_cost_per_hour: self.cap }));
        let info = ClusterInfo { autoscaling, features: Features::OF_KUBERNETES, ..info(name, name) };
        let join =
            Command::Join { info, incarnation: Incarnation(1), last_command: CommandNumber(0), attempts: vec![] };
        self.apply(join).unwrap();
        self.fleet.set(name, vec![]);
    }

    fn set_pool(&mut self, name: &str, words: &str) {
        let spec = Box::new(script::pool_of(&words.split(' ').collect::<Vec<_>>()));
        self.apply(Command::SetPool { name: script::pool(name), spec, expect: Expect::Any }).unwrap();
    }

    /// Adds nodes of a group, and returns the last.
    fn deliver(&mut self, name: &str, group: &str, count: usize) -> &mut NodeCapacity {
        let groups = self.state.clusters[&cluster(name)].info.autoscaling.clone().unwrap();
        let group = groups.group(&NodeGroupName::new(group).unwrap()).unwrap();
        let traits = Some(Arc::new(NodeTraits { labels: group.labels.clone(), ..NodeTraits::default() }));
        let nodes = &mut self.fleet.capacity.clusters.get_mut(&cluster(name)).unwrap().nodes;
        for _ in 0..count {
            let new = node(&format!("n{}", nodes.len()), group.sku.as_ref().map(Sku::as_str), group.shape);
            nodes.push(NodeCapacity { traits: traits.clone(), ..new });
        }
        nodes.last_mut().unwrap()
    }

    fn submit(&mut self, name: &str, (count, gpus): (u32, u64)) {
        self.submit_with(name, (count, gpus), |_| {});
    }

    fn submit_with(&mut self, name: &str, (count, gpus): (u32, u64), change: impl FnOnce(&mut WorkloadSpec)) {
        let mut spec = batch(vec![group("w", count, gpus.max(1), 1, gpus, &[])]);
        change(&mut spec);
        self.apply(Command::Submit { key: key(name), uid: uid(name), spec: spec.into() }).unwrap();
    }

    fn report(&mut self, name: &str, state: AttemptState) {
        let attempt = self.state.workloads[&key(name)].live_attempt().unwrap();
        let report = report(name, attempt.number.0, attempt.revision + 1, state);
        self.apply(Command::Report { cluster: attempt.cluster.clone(), report }).unwrap();
    }

    /// Plans a second later, and commits the decisions.
    fn plan(&mut self) {
        self.plan_after(1_000);
    }

    fn plan_after(&mut self, ms: u64) {
        self.now_ms += ms;
        self.state.clusters.keys().for_each(|name| self.fleet.catch_up(&self.state, name.as_str()));
        let plan = plan_on(&self.state, &self.fleet.capacity, &self.memory, UnixMs(self.now_ms), 2_048);
        self.memory = plan.memory;
        let bindings = plan.bindings.into_iter().map(|binding| Command::Bind(Box::new(binding)));
        for command in bindings.chain(plan.scalings.into_iter().map(|scale| Command::Scale(Box::new(scale)))) {
            self.apply(command).unwrap();
        }
    }

    /// Returns the groups with ordered nodes, such as `east/gpu 8`.
    fn ordered(&self) -> Vec<String> {
        let mut sums = std::collections::BTreeMap::<String, u32>::new();
        for cluster in self.state.clusters.keys() {
            for demand in self.state.node_orders(cluster).into_iter().flat_map(|order| order.demands) {
                *sums.entry(format!("{cluster}/{}", demand.group)).or_default() += demand.nodes;
            }
        }
        sums.into_iter().map(|(group, nodes)| format!("{group} {nodes}")).collect()
    }

    /// Returns the numbers of present, held, incoming and possible nodes of the first group.
    fn counts(&self) -> [u32; 4] {
        let group = node_groups(&self.state, &self.fleet.capacity, UnixMs(self.now_ms)).remove(0);
        [group.nodes, group.held, group.incoming, group.possible]
    }

    fn cluster_of(&self, name: &str) -> Option<&str> {
        self.state.workloads[&key(name)].live_attempt().map(|attempt| attempt.cluster.as_str())
    }

    #[track_caller]
    fn assert_why(&self, name: &str, words: &str) {
        let told = explain(&self.state, &self.fleet.capacity, &self.memory, UnixMs(self.now_ms), &key(name)).unwrap();
        assert!(told.summary.contains(words), "{}", told.summary);
    }
}

const NOTHING: [&str; 0] = [];
