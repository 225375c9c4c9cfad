//! Counts the nodes of each group, and finds those that have arrived for each scale-up.
//!
//! Nothing records which node was bought for whom. A scale-up asks for a number of vacant nodes, and the oldest gets
//! the first. So any leader finds the same arrivals in the same capacity.

use std::collections::BTreeSet;

use protocol::api::NodeGroupStatus;
use protocol::autoscaling::{KARPENTER_SPOT, NodeGroup};
use protocol::capacity::NodeState;
use protocol::ids::{ClusterName, NodeName, UnixMs};
use protocol::resources::{Money, Resources, Span};

use crate::capacity::{Capacity, NodeCapacity, Nodes};
use crate::commands::ScaleStep;
use crate::placement::filters::label_of;
use crate::state::{Cluster, Pause, ScaleUp, State, Workload};

/// The nodes of one group.
pub(crate) struct Stock<'a> {
    pub(crate) cluster: &'a Cluster,
    pub(crate) group: &'a NodeGroup,
    /// The number of nodes that exist, in any state.
    pub(crate) present: u32,
    /// The nodes on which a new placeholder would land, by row, with what Kubernetes sees as free: those without
    /// attempts that no scale-up holds. They include nodes that only Tidewater has closed.
    pub(crate) vacant: Vec<(u32, Resources)>,
    /// The rows of the nodes without attempts whose GPUs have not appeared, and that no scale-up holds.
    starting: Vec<u32>,
    /// The declared shape, but no more than the largest ready node has.
    pub(crate) shape: Resources,
    held: u32,
    pub(crate) incoming: u32,
    pub(crate) pause: Option<&'a Pause>,
}

impl Stock<'_> {
    /// Returns how many more nodes its maximum allows.
    pub(crate) fn headroom(&self) -> u32 {
        self.group.max.saturating_sub(self.present + self.incoming)
    }
}

/// The nodes that have arrived for a scale-up.
pub(crate) struct Arrivals<'a> {
    pub(crate) workload: &'a Workload,
    pub(crate) scale_up: &'a ScaleUp,
    /// For each of its demands: the index of the group's stock, and the rows.
    pub(crate) by_demand: Vec<(usize, Vec<u32>)>,
    /// The rows of the nodes that will have arrived once their GPUs appear. A job without GPUs would spoil them.
    pub(crate) starting: Vec<u32>,
}

impl<'a> Arrivals<'a> {
    /// Returns those of all awaited scale-ups, the oldest first.
    pub(crate) fn of_all(state: &'a State, capacity: &'a Capacity) -> Vec<Self> {
        let asked: BTreeSet<_> = state.scale_ups.open.values().map(|open| &open.cluster).collect();
        Inventory::of_clusters(state, capacity, state.now, |name| asked.contains(name)).arrivals
    }

    pub(crate) fn rows(&self) -> impl Iterator<Item = u32> {
        self.by_demand.iter().flat_map(|(_, rows)| rows).copied()
    }

    /// Returns the rows that nobody else may use.
    pub(crate) fn held_rows(&self) -> impl Iterator<Item = u32> {
        self.rows().chain(self.starting.iter().copied())
    }

    /// Returns a remark on the nodes that lack their GPUs, which is empty if none do.
    pub(super) fn without_gpus(&self) -> String {
        match self.starting.len() {
            0 => String::new(),
            count => format!(" ({count} more without GPUs, which need their device plugin)"),
        }
    }

    pub(crate) fn requested(&self) -> usize {
        self.scale_up.demands.iter().map(|demand| demand.nodes as usize).sum()
    }

    /// Returns the end of an overdue scale-up. Only the groups that owe nodes are blamed, if any do.
    pub(super) fn failure(&self) -> ScaleStep {
        let ScaleUp { demands, requested_at, deadline, .. } = self.scale_up;
        let arrived = self.rows().count();
        let is_complete = arrived == self.requested();
        let blamed = demands.iter().zip(&self.by_demand);
        let blamed = blamed.filter(|(demand, (_, rows))| is_complete || rows.len() < demand.nodes as usize);
        let reason = if is_complete {
            "a gang could not use the nodes that came for it: compare them with the fleet file".to_owned()
        } else {
            let waited = Span(deadline.0.saturating_sub(requested_at.0)).about();
            format!("only {arrived} of {} nodes arrived within {waited}{}", self.requested(), self.without_gpus())
        };
        ScaleStep::Fail { groups: blamed.map(|(demand, _)| demand.group.clone()).collect(), reason }
    }
}

/// The nodes of all groups.
pub(crate) struct Inventory<'a> {
    /// By cluster, in the order of their declarations.
    pub(crate) stocks: Vec<Stock<'a>>,
    /// The oldest scale-up first.
    pub(crate) arrivals: Vec<Arrivals<'a>>,
    /// The cap on the hourly cost.
    pub(crate) cap: Option<Money>,
    /// The hourly cost of all present and incoming nodes.
    pub(crate) cost: Money,
}

impl<'a> Inventory<'a> {
    pub(crate) fn of(state: &'a State, capacity: &'a Capacity, now: UnixMs) -> Self {
        Self::of_clusters(state, capacity, now, |_| true)
    }

    fn of_clusters(
        state: &'a State,
        capacity: &'a Capacity,
        now: UnixMs,
        is_wanted: impl Fn(&ClusterName) -> bool,
    ) -> Self {
        let clusters = state.clusters.values().filter(|cluster| is_wanted(&cluster.info.name));
        let nodes = |cluster: &Cluster| capacity.clusters.get(&cluster.info.name).map(|frame| &frame.nodes);
        let mut stocks: Vec<_> = clusters.flat_map(|cluster| stocks(state, cluster, nodes(cluster), now)).collect();
        let awaited = state.awaited_scale_ups().into_iter();
        let arrivals = awaited.filter_map(|(workload, open)| hold(&mut stocks, workload, open)).collect();
        let costs =
            stocks.iter().map(|stock| stock.group.price.0.saturating_mul((stock.present + stock.incoming).into()));
        let caps = state.clusters.values().filter_map(|cluster| cluster.info.autoscaling.as_ref()?.max_cost_per_hour);
        Self { cap: caps.min(), cost: Money(costs.fold(0, u64::saturating_add)), stocks, arrivals }
    }

    /// Returns what further nodes may cost an hour, in thousandths.
    pub(crate) fn allowance(&self) -> u64 {
        self.cap.map_or(u64::MAX, |cap| cap.0.saturating_sub(self.cost.0))
    }

    /// Returns how many nodes of a group could be requested now.
    pub(crate) fn possible(&self, stock: &Stock<'_>) -> u32 {
        if stock.pause.is_some() || stock.cluster.lost_since.is_some() || !stock.cluster.accepts_members() {
            return 0;
        }
        let affordable = self.allowance().checked_div(stock.group.price.0).unwrap_or(u64::MAX);
        stock.headroom().min(u32::try_from(affordable).unwrap_or(u32::MAX))
    }

    /// Explains why a group can't add this many nodes now.
    pub(super) fn obstacle(&self, stock: &Stock<'_>, nodes: u32) -> Option<String> {
        let Stock { cluster, group, .. } = stock;
        if nodes <= self.possible(stock) {
            return None;
        }
        Some(match (stock.pause, self.cap) {
            _ if cluster.lost_since.is_some() => "there is no contact with its cluster".to_owned(),
            _ if !cluster.accepts_members() => "its cluster is cordoned".to_owned(),
            (Some(Pause { until, reason, .. }), _) => {
                format!("it is not asked until {}, after a failure: {reason}", until.date())
            }
            (_, Some(cap)) if nodes <= stock.headroom() => {
                format!("node groups cost {} an hour, and max-cost-per-hour is {cap}", self.cost)
            }
            _ => format!("it has or awaits {} of at most {} nodes", stock.present + stock.incoming, group.max),
        })
    }

    pub(super) fn status(&self, stock: &Stock<'_>) -> NodeGroupStatus {
        let group = stock.group;
        NodeGroupStatus {
            cluster: stock.cluster.info.name.clone(),
            name: group.name.clone(),
            sku: group.sku.clone(),
            gpus_per_node: group.shape.gpus(),
            spot: group.is_spot,
            nodes: stock.present,
            held: stock.held,
            incoming: stock.incoming,
            possible: self.possible(stock),
            max: group.max,
            price_milli: group.price.0,
            boot_time_ms: group.boot_time.0,
            paused_until: stock.pause.map(|pause| pause.until),
            obstacle: self.obstacle(stock, 1),
        }
    }
}

fn stocks<'a>(state: &'a State, cluster: &'a Cluster, nodes: Option<&'a Nodes>, now: UnixMs) -> Vec<Stock<'a>> {
    let Some(autoscaling) = cluster.info.autoscaling.as_deref() else { return vec![] };
    let name = &cluster.info.name;
    let empty = |group: &'a NodeGroup| Stock {
        cluster,
        group,
        present: 0,
        vacant: vec![],
        starting: vec![],
        shape: group.shape,
        held: 0,
        incoming: 0,
        pause: state.scale_ups.pause(name, &group.name, now),
    };
    let mut stocks: Vec<Stock<'a>> = autoscaling.groups.iter().map(empty).collect();
    let Some(nodes) = nodes else { return stocks };
    let mut largest = vec![None::<Resources>; stocks.len()];
    for (row, node) in (0..).zip(nodes) {
        let Some(index) = autoscaling.group_of(|key| label_of(nodes, node, key)) else { continue };
        let stock = &mut stocks[index];
        stock.present += 1;
        // The placeholders of other groups keep off Karpenter's spot nodes.
        let is_shunned = !stock.group.is_spot && label_of(nodes, node, KARPENTER_SPOT.0) == Some(KARPENTER_SPOT.1);
        if is_shunned || !takes_pods(node) {
            continue;
        }
        if node.total.gpu_milli < stock.shape.gpu_milli {
            stock.starting.push(row);
        } else {
            let most = largest[index].get_or_insert_default();
            *most += node.total.saturating_sub(most);
            let is_started = node.taints().iter().all(|taint| stock.group.taints.contains(taint));
            let free = Resources { gpu_milli: node.total.gpu_milli, ..node.free };
            stock.vacant.extend((is_started && node.foreign == 0).then_some((row, free)));
        }
    }
    let has_candidates = stocks.iter().any(|stock| !stock.vacant.is_empty() || !stock.starting.is_empty());
    let live = state.live_in(name).take_while(|_| has_candidates);
    let occupied: BTreeSet<&NodeName> = live.flat_map(|(_, attempt)| attempt.nodes()).collect();
    for (stock, largest) in stocks.iter_mut().zip(largest) {
        stock.vacant.retain(|(row, _)| !occupied.contains(&nodes[*row as usize].name));
        stock.starting.retain(|row| !occupied.contains(&nodes[*row as usize].name));
        stock.shape = stock.shape.saturating_sub(&stock.shape.saturating_sub(&largest.unwrap_or(stock.shape)));
    }
    stocks
}

/// Returns true if Kubernetes' scheduler uses a node.
fn takes_pods(node: &NodeCapacity) -> bool {
    node.state == NodeState::Ready
        || node.traits.as_ref().is_some_and(|traits| !traits.is_unschedulable && traits.fault.is_none())
}

/// Takes the vacant nodes that a scale-up asks for. Returns `None` if one of its groups is unknown.
fn hold<'a>(stocks: &mut [Stock<'a>], workload: &'a Workload, scale_up: &'a ScaleUp) -> Option<Arrivals<'a>> {
    let first = stocks.partition_point(|stock| stock.cluster.info.name < scale_up.cluster);
    let mut by_demand = vec![];
    let mut starting = vec![];
    for demand in &scale_up.demands {
        let mut own = stocks[first..].iter().take_while(|stock| stock.cluster.info.name == scale_up.cluster);
        let index = first + own.position(|stock| stock.group.name == demand.group)?;
        let stock = &mut stocks[index];
        let suitable = stock.vacant.extract_if(.., |(_, free)| demand.each.fits_in(free));
        let rows: Vec<u32> = suitable.take(demand.nodes as usize).map(|(row, _)| row).collect();
        stock.held += rows.len() as u32;
        let missing = demand.nodes as usize - rows.len();
        stock.incoming += missing as u32;
        starting.extend(stock.starting.drain(..missing.min(stock.starting.len())));
        by_demand.push((index, rows));
    }
    Some(Arrivals { workload, scale_up, by_demand, starting })
}
