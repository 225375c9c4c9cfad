//! Finds the cheapest new nodes on which a gang fits, in a fleet that has all possible nodes.
//!
//! Nodes that nobody has requested carry a mark that no search accepts. To try a number of them, the marks of the first
//! are lifted. Finding the fewest is a bisection, so the ordinary search decides what fits, with all its filters.

use std::ops::Range;

use itertools::Itertools;

use super::request::PlacementRequest;
use super::scale_up::ScaleSearch;
use crate::autoscaling::{PossibleFleet, members, needs_gpus};
use crate::placement::evaluation::{ClusterSearch, FeasibleCluster};
use crate::placement::free_capacity::{FreeCapacity, ReservationId};
use protocol::workload::GroupNeed;

/// The mark of nodes that a gang may not use. No pool has this index.
const CLOSED: ReservationId = (1 << 15) - 1;

/// Closes nodes, unless they are reserved.
pub(super) fn close(capacity: &mut FreeCapacity, rows: impl IntoIterator<Item = u32>) {
    for row in rows {
        if capacity.reserved_for(row).is_none() {
            capacity.reserve_for(row, Some(CLOSED));
        }
    }
}

/// Reverts [`close`].
pub(super) fn open(capacity: &mut FreeCapacity, rows: impl IntoIterator<Item = u32>) {
    for row in rows {
        if capacity.reserved_for(row) == Some(CLOSED) {
            capacity.reserve_for(row, None);
        }
    }
}

/// The nodes that can still be requested.
pub(super) struct Market<'f, 'a> {
    pub(super) fleet: &'f PossibleFleet<'a>,
    /// By stock.
    pub(super) offered: Vec<Range<u32>>,
    /// The indices of the clusters that can grow, each with its stocks.
    pub(super) clusters: Vec<(usize, Vec<usize>)>,
    /// The highest hourly cost of further nodes, in thousandths.
    pub(super) allowance: u64,
}

/// A way to place a gang. The lowest is best.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Quote {
    /// The price of an hour of its new nodes, in thousandths.
    pub(super) cost: u64,
    count: u32,
    pub(super) place: FeasibleCluster,
    pub(super) cluster: usize,
    /// The stocks that grow, each with the number of nodes.
    pub(super) new_nodes: Vec<(usize, u32)>,
}

impl Market<'_, '_> {
    fn price(&self, stock: usize) -> u64 {
        self.fleet.inventory.stocks[stock].group.price.0
    }

    pub(super) fn first_rows(&self, stock: usize, count: u32) -> Range<u32> {
        self.offered[stock].start..self.offered[stock].start + count
    }

    /// Returns the sets of stocks that are tried for a gang: each by itself, then with those that could hold its members
    /// without GPUs, and last all together. The dearest comes first in each.
    fn combinations(&self, stocks: &[usize], gang: &[GroupNeed]) -> Vec<Vec<usize>> {
        let has_gpus = |stock: &usize| self.fleet.inventory.stocks[*stock].group.sku.is_some();
        let needs_gpus = needs_gpus(gang);
        let usable =
            stocks.iter().copied().filter(|own| !self.offered[*own].is_empty() && (needs_gpus || !has_gpus(own)));
        let usable: Vec<usize> = usable.sorted_by_key(|stock| std::cmp::Reverse(self.price(*stock))).collect();
        let mut all: Vec<Vec<usize>> = usable.iter().map(|stock| vec![*stock]).collect();
        if gang.iter().any(|need| need.each.gpu_milli == 0) {
            let with_cpu_nodes =
                |main: &usize| usable.iter().copied().filter(|own| own == main || !has_gpus(own)).collect();
            all.extend(usable.iter().filter(|stock| has_gpus(stock)).map(with_cpu_nodes));
        }
        all.push(usable);
        all.into_iter().filter(|stocks| !stocks.is_empty()).unique().collect()
    }
}

impl<'a> ScaleSearch<'a> {
    /// Closes the nodes of a fleet that are not real.
    pub(super) fn market<'f>(&mut self, fleet: &'f PossibleFleet<'a>) -> Market<'f, 'a> {
        let mut clusters: Vec<(usize, Vec<usize>)> = vec![];
        for (index, stock) in fleet.inventory.stocks.iter().enumerate() {
            let Some(cluster) = self.cycle.placer.targets.index_of(&stock.cluster.info.name) else { continue };
            let rows = fleet.incoming[index].clone().chain(fleet.offered[index].clone());
            close(&mut self.cycle.placer.targets.at_mut(cluster).free_capacity, rows);
            match clusters.last_mut().filter(|(last, _)| *last == cluster) {
                Some((_, stocks)) => stocks.push(index),
                None => clusters.push((cluster, vec![index])),
            }
        }
        Market { fleet, offered: fleet.offered.clone(), clusters, allowance: fleet.inventory.allowance() }
    }

    /// Returns the ways to place a gang in a cluster, whatever they cost. If it needs no new nodes, that is the only one.
    pub(super) fn quotes(
        &mut self,
        market: &Market<'_, 'a>,
        (cluster, stocks): (usize, &[usize]),
        request: &PlacementRequest<'a>,
        gang: &[GroupNeed],
    ) -> Vec<Quote> {
        let waste = &self.cycle.placer.waste_model;
        let target = self.cycle.placer.targets.at_mut(cluster);
        if !request.permits(target) {
            return vec![];
        }
        let search = ClusterSearch::new(target, &request.requirements, request.framework, gang);
        let mut fit = |new_nodes: &[(usize, u32)]| {
            let rows = || new_nodes.iter().flat_map(|(stock, count)| market.first_rows(*stock, *count));
            open(&mut target.free_capacity, rows());
            let place = search.run(target, waste, &request.requirements, gang, &request.access);
            close(&mut target.free_capacity, rows());
            place
        };
        let quote = |place, mut new_nodes: Vec<(usize, u32)>| {
            new_nodes.retain(|(_, count)| *count > 0);
            let costs = new_nodes.iter().map(|(stock, count)| market.price(*stock).saturating_mul((*count).into()));
            let count = new_nodes.iter().map(|(_, count)| count).sum();
            Quote { cost: costs.fold(0, u64::saturating_add), count, place, cluster, new_nodes }
        };
        if let Some(place) = fit(&[]) {
            return vec![quote(place, vec![])];
        }
        let members = members(gang);
        let mut quotes = vec![];
        for stocks in market.combinations(stocks, gang) {
            let most = |stock: usize| (stock, members.min(market.offered[stock].len() as u32));
            let mut new_nodes: Vec<(usize, u32)> = stocks.into_iter().map(most).collect();
            let Some(mut place) = fit(&new_nodes) else { continue };
            for index in 0..new_nodes.len() {
                let mut too_few = 0..new_nodes[index].1;
                while !too_few.is_empty() {
                    new_nodes[index].1 = too_few.start.midpoint(too_few.end);
                    match fit(&new_nodes) {
                        Some(smaller) => (place, too_few.end) = (smaller, new_nodes[index].1),
                        None => too_few.start = new_nodes[index].1 + 1,
                    }
                }
                new_nodes[index].1 = too_few.end;
            }
            quotes.push(quote(place, new_nodes));
        }
        quotes
    }
}
