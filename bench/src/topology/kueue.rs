//! The rule of Kueue's topology-aware scheduling, from its description. It looks for the tightest single domain, and
//! widens the level while there is none. On the way down it takes the roomiest domains, and the tightest for the rest.
//! Jobs without a topology fill the smallest gap.

use std::cmp::Reverse;

use super::Policy;
use super::jobs::{Demand, Shape};
use super::network::Network;

pub struct Kueue;

/// Divides `need` among domains with their rooms. Returns each one's share.
fn roomiest_first(mut domains: Vec<(usize, usize)>, mut need: usize) -> Option<Vec<(usize, usize)>> {
    domains.sort_by_key(|(_, room)| Reverse(*room));
    let mut shares = vec![];
    for (position, (domain, room)) in domains.iter().enumerate() {
        if let Some((last, _)) =
            domains[position..].iter().filter(|(_, room)| *room >= need).min_by_key(|(_, room)| *room)
        {
            shares.push((*last, need));
            return Some(shares);
        }
        shares.push((*domain, *room));
        need -= room;
    }
    None
}

impl Policy for Kueue {
    fn place(&mut self, network: &Network, shape: Shape) -> Option<Vec<usize>> {
        if shape.gpus < network.gpus {
            let gaps = (0..network.free.len()).filter(|node| network.free[*node] >= shape.gpus);
            return gaps.min_by_key(|node| (network.free[*node], network.domain_of[*node])).map(|node| vec![node]);
        }
        let room = |domain: usize| network.whole[domain] / shape.unit() * shape.unit();
        let mut scope: Vec<usize> = (0..network.domains.len()).collect();
        if shape.demand != Demand::Require && scope.iter().all(|domain| room(*domain) < shape.members) {
            let spines = network.spines.iter().map(|domains| domains.iter().copied().map(room).sum());
            let chosen = roomiest_first(spines.enumerate().collect(), shape.members)?;
            scope = chosen.iter().flat_map(|(spine, _)| network.spines[*spine].clone()).collect();
        }
        let with_room = scope.into_iter().map(|domain| (domain, room(domain))).filter(|(_, room)| *room > 0);
        let nodes = |(domain, share): (usize, usize)| {
            network.domains[domain].iter().copied().filter(|node| network.free[*node] == network.gpus).take(share)
        };
        Some(roomiest_first(with_room.collect(), shape.members)?.into_iter().flat_map(nodes).collect())
    }
}
