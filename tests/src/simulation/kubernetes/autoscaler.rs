//! An autoscaler that buys a node for each placeholder which finds none, and never removes one. So any node beyond the
//! peak of the demand was bought twice.

use protocol::autoscaling::{Autoscaling, NodeGroup};
use protocol::ids::NodeGroupName;
use protocol::resources::{Money, Resources, Span};
use protocol::sku::Sku;
use serde_json::Value;

use super::controllers::has_ended;
use super::judge::BOUGHT_ONCE;
use super::kubelets::{ATTEMPT, Node, PRODUCT};
use super::store::{Store, text};
use super::world::{SECOND, World};

const PURPOSE: &str = "tidewater.dev/scale-up";
/// How long a pod must have found no node before one is bought.
const PATIENCE_US: u64 = SECOND;

/// The purchases so far.
#[derive(Default)]
pub(super) struct Autoscaler {
    /// When the nodes that are booting will register.
    booting: Vec<u64>,
    short_since_us: Option<u64>,
    /// The most nodes that unfinished workloads have needed at a time.
    peak_demand: usize,
}

/// Returns the agents' node group, which has the shape of a [`Node`].
pub(super) fn autoscaling() -> Autoscaling {
    let labels = std::collections::BTreeMap::from([(PRODUCT.0.to_owned(), PRODUCT.1.to_owned())]);
    let group = NodeGroup {
        name: NodeGroupName::new("gpu").expect("it is a name"),
        selector: labels.clone(),
        labels,
        taints: vec![],
        sku: Some(Sku::from_driver(PRODUCT.1)),
        shape: Resources { cpu_milli: 24_000, memory_mib: 65_536, gpu_milli: 4_000 },
        resources: Default::default(),
        zone: None,
        domains: vec![],
        max: 100,
        price: Money(1_000),
        boot_time: Span(5_000),
        timeout: Span(120_000),
        is_spot: false,
    };
    Autoscaling { groups: vec![group], max_cost_per_hour: None }
}

fn is_placeholder(pod: &Value) -> bool {
    pod["metadata"]["labels"][PURPOSE] == "placeholder"
}

/// Returns true if the anti-affinity of a placeholder keeps two pods apart.
fn repels(one: &Value, other: &Value) -> bool {
    is_placeholder(one) && [PURPOSE, ATTEMPT].iter().any(|label| other["metadata"]["labels"][label].is_string())
}

/// Returns true if the scheduler would keep a pod off a node.
pub(super) fn is_repelled(store: &Store, pod: &Value, node: &str) -> bool {
    let mut all = store.all("pods").into_iter().map(|(_, other)| &*other.value);
    all.any(|other| {
        text(other, "/spec/nodeName") == node && !has_ended(other) && (repels(pod, other) || repels(other, pod))
    })
}

impl World {
    /// Lets the autoscaler act once.
    pub fn autoscale(&mut self) {
        let Some(autoscaler) = &mut self.autoscaler else { return };
        let now_us = self.now_us;
        let state = self.federations[0].coordinator.state();
        let unfinished = state.workloads.values().filter(|workload| !workload.phase.is_terminal());
        let demand = unfinished.flat_map(|workload| workload.spec.gang()).map(|group| group.count as usize).sum();
        autoscaler.peak_demand = autoscaler.peak_demand.max(demand);
        let pods = self.server.all("pods").into_iter();
        let pending =
            pods.filter(|(_, pod)| is_placeholder(&pod.value) && text(&pod.value, "/spec/nodeName").is_empty());
        let short = pending.count().saturating_sub(autoscaler.booting.len());
        autoscaler.short_since_us = (short > 0).then(|| autoscaler.short_since_us.unwrap_or(now_us));
        if autoscaler.short_since_us.take_if(|since_us| now_us >= *since_us + PATIENCE_US).is_some() {
            autoscaler.booting.extend((0..short).map(|_| now_us + self.kubelets.between(2 * SECOND, 6 * SECOND)));
            self.judge.tell(now_us, &format!("the autoscaler buys {short} nodes"));
        }
        for _ in autoscaler.booting.extract_if(.., |at_us| *at_us <= now_us) {
            self.nodes.push(Node::new(format!("node-{}", self.nodes.len() + 1)));
        }
        let bought = self.nodes.len() + autoscaler.booting.len();
        if bought > autoscaler.peak_demand {
            self.judge.fail(now_us, BOUGHT_ONCE, format!("{bought} nodes for a demand of {}", autoscaler.peak_demand));
        }
    }
}
