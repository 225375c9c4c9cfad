//! The nodes of the story, with made-up readings.

use coordinator::handle::NodeSource;
use engine::capacity::NodeCapacity;
use protocol::api::{DeviceStatus, NodeStatus};
use protocol::capacity::{DeviceState, NodeState, Sharing, Source};
use protocol::ids::{ClusterName, NodeName};
use protocol::resources::Resources;
use protocol::sku::Sku;

/// Returns the total activity of a node's held devices, if there are any and all values are known.
fn held(node: &NodeStatus) -> Option<u32> {
    let held = node.devices.iter().filter(|d| d.state == DeviceState::Held);
    held.map(|d| d.activity_percent.map(u32::from)).reduce(|sum, more| Some(sum? + more?)).flatten()
}

/// Converts a node to the planner's input.
pub fn summed(node: &NodeStatus) -> NodeCapacity {
    let count = |state| node.devices.iter().filter(|d| d.state == state).count();
    let known: Vec<u32> = node.devices.iter().filter_map(|d| d.activity_percent).map(u32::from).collect();
    NodeCapacity {
        name: node.name.clone(),
        sku: node.sku.clone(),
        zone: None,
        domains: Default::default(),
        traits: None,
        max_pods: protocol::capacity::ANY_PODS,
        free_pods: protocol::capacity::ANY_PODS,
        state: node.state,
        source: node.source,
        sharing: node.sharing,
        total: node.total,
        free: Resources { gpu_milli: count(DeviceState::Free) as u64 * 1000, ..node.free },
        shares: vec![],
        ghosts: count(DeviceState::Ghost) as u16,
        sick: count(DeviceState::Sick) as u16,
        foreign: count(DeviceState::Foreign) as u16,
        activity_percent: known.iter().sum::<u32>().checked_div(known.len() as u32).map(|mean| mean as u8),
        held_activity: held(node),
        idle_attempts: None,
    }
}

/// The devices of the clusters, with made-up figures.
pub struct Fleet;

impl NodeSource for Fleet {
    fn nodes(&self, cluster: &ClusterName) -> Vec<NodeStatus> {
        let (prefix, count, sku, gpus) = match cluster.as_str() {
            "eu-west-1" => ("h100", 8, "H100", 8),
            "eu-west-2" => ("a100", 6, "A100-80GB", 8),
            _ => ("l4", 10, "L4", 4),
        };
        let total = Resources { cpu_milli: 64_000, memory_mib: 512 * 1024, gpu_milli: gpus * 1000 };
        (1..=count)
            .map(|i| NodeStatus {
                name: NodeName::new(format!("{prefix}-{i}")).unwrap(),
                sku: Some(Sku::parse(sku).unwrap()),
                zone: None,
                taints: vec![],
                gpu_condition: None,
                quarantine: None,
                cordon: None,
                state: if (prefix, i) == ("l4", 10) { NodeState::Cordoned } else { NodeState::Ready },
                source: if prefix == "l4" { Source::Declared } else { Source::Measured },
                sharing: Sharing::Any,
                devices: (0..gpus as u32).map(|d| device(prefix, i, d)).collect(),
                free: total,
                total,
            })
            .collect()
    }
}

fn device(prefix: &str, node: u32, index: u32) -> DeviceStatus {
    let held = |percent: u32, gib: u32| DeviceStatus {
        state: DeviceState::Held,
        activity_percent: u8::try_from(percent).ok(),
        memory_used_mib: Some(gib * 1024),
    };
    let plain = |state| DeviceStatus { state, activity_percent: None, memory_used_mib: None };
    match (prefix, node, index) {
        ("h100", 1..=4, _) => held(93 - (node * 7 + index * 5 - 7) % 23, 71 - index % 3),
        ("a100", 1, 3) => plain(DeviceState::Held),
        ("a100", 1..=3, _) => held((node * 31 + index * 11) % 60 + 15, 34 + index),
        ("a100", 6, 6) => DeviceStatus { memory_used_mib: Some(22 * 1024), ..plain(DeviceState::Ghost) },
        ("a100", 6, 7) => plain(DeviceState::Sick),
        ("l4", 1, _) => held(index * 8, 9),
        _ => DeviceStatus { state: DeviceState::Free, activity_percent: Some(0), memory_used_mib: Some(0) },
    }
}
