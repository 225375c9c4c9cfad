//! The planner's search as a policy.

use std::sync::Arc;

use anyhow::Result;
use engine::capacity::{Capacity, ClusterCapacity, NodeCapacity};
use engine::{Command, ModelOrder, Placer, State};
use protocol::capacity::Source;
use protocol::control::ClusterInfo;
use protocol::ids::{ClusterName, CommandNumber, Incarnation, LogIndex, UnixMs};
use protocol::resources::Resources;
use protocol::sku::Sku;
use protocol::topology::Domain;
use protocol::workload::{Framework, GroupNeed, TopologySpec};

use super::Policy;
use super::jobs::{Demand, Shape};
use super::network::Network;

fn with_gpus(gpus: u8) -> Resources {
    Resources { cpu_milli: 8_000, memory_mib: 65_536, gpu_milli: 1_000 }.times(gpus.into())
}

/// A cluster with the empty network.
pub struct Input {
    cluster: ClusterName,
    state: State,
    capacity: Capacity,
}

impl Input {
    pub fn of(network: &Network) -> Result<Self> {
        let cluster: ClusterName = "one".parse()?;
        let node = |number: usize| {
            let own = network.domain_of[number];
            let spine = network.spines.iter().position(|domains| domains.contains(&own)).unwrap_or(0);
            let domain =
                |level: &str, path: String| Domain { level: level.into(), label: "".into(), path: path.into() };
            let domains = vec![domain("leaf", format!("{spine}/{own}")), domain("spine", spine.to_string())];
            let model = Some(Sku::from_driver("H100"));
            let empty = NodeCapacity::untouched(
                format!("n{number}").parse()?,
                model,
                Source::Declared,
                with_gpus(network.gpus),
            );
            Ok(NodeCapacity { domains: Some(Arc::new(domains)), ..empty })
        };
        let nodes = (0..network.free.len()).map(node).collect::<Result<_>>()?;
        let frame = ClusterCapacity { sequence: 1, watermark: CommandNumber(0), age_ms: 0, fresh: true, nodes };
        let info = ClusterInfo {
            name: cluster.clone(),
            region: "here".parse()?,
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
        let mut state = State::default();
        let join =
            Command::Join { info, incarnation: Incarnation(1), last_command: CommandNumber(0), attempts: vec![] };
        state.apply(LogIndex(1), &join, UnixMs(0)).outcome?;
        Ok(Self { capacity: Capacity { clusters: [(cluster.clone(), frame)].into() }, cluster, state })
    }
}

pub struct Tidewater<'a> {
    input: &'a Input,
    placer: Placer<'a>,
}

impl<'a> Tidewater<'a> {
    pub fn new(input: &'a Input) -> Self {
        Self { input, placer: Placer::of_fleet(&input.state, &input.capacity) }
    }
}

impl Policy for Tidewater<'_> {
    fn place(&mut self, _: &Network, shape: Shape) -> Option<Vec<usize>> {
        let segment = if let Demand::Segments(size) = shape.demand { Some(size as u32) } else { None };
        let require = (shape.demand != Demand::Prefer).then(|| "leaf".into());
        let gang = [GroupNeed {
            name: "w".parse().ok()?,
            count: shape.members as u32,
            each: with_gpus(shape.gpus),
            skus: vec![],
            spread: Default::default(),
            zones: Default::default(),
            constraints: None,
            topology: TopologySpec { require, segment, ..TopologySpec::default() }.need().map(Arc::new),
        }];
        let (_, placement) = self.placer.place(&gang, ModelOrder::InOrder)?;
        self.placer.add_to_mix(&gang);
        placement[0].nodes.iter().map(|share| share.node.as_str()[1..].parse().ok()).collect()
    }

    fn release(&mut self, network: &Network, node: usize) {
        let empty = &self.input.capacity.clusters[&self.input.cluster].nodes[node];
        let now = NodeCapacity { free: with_gpus(network.free[node]), ..empty.clone() };
        self.placer.update_node(&self.input.cluster, node as u32, &now);
    }
}
