//! Generates jobs that keep a network 90% busy. Half take a node or less. The others are gangs of 2 to 64 whole nodes.

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::network::Network;

const LOAD: f64 = 0.9;
const MEAN_S: f64 = 4.0 * 3600.0;
const GANGS: [usize; 12] = [2, 2, 2, 4, 4, 4, 8, 8, 16, 16, 32, 64];

/// The demand of a job on the narrowest level.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Demand {
    Prefer,
    Require,
    Segments(usize),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Shape {
    pub members: usize,
    /// Of each member.
    pub gpus: u8,
    pub demand: Demand,
}

impl Shape {
    /// Returns the number of members that can't be split.
    pub fn unit(self) -> usize {
        match self.demand {
            Demand::Prefer => 1,
            Demand::Require => self.members,
            Demand::Segments(size) => size,
        }
    }
}

pub struct Job {
    pub at_s: u64,
    pub lasts_s: u64,
    pub shape: Shape,
}

/// Returns jobs in the order of their arrival. A third of the gangs require one domain, or segments if they exceed it.
pub fn generate(network: &Network, count: usize, seed: u64) -> Vec<Job> {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let largest = network.largest();
    let mut shape = |_| {
        if rng.random_bool(0.5) {
            return Shape {
                members: 1,
                gpus: network.gpus >> rng.random_range(0..=network.gpus.ilog2()),
                demand: Demand::Prefer,
            };
        }
        let members = GANGS[rng.random_range(0..GANGS.len())];
        let required = if members <= largest { Demand::Require } else { Demand::Segments(1 << (largest.ilog2() - 1)) };
        Shape { members, gpus: network.gpus, demand: if rng.random_ratio(1, 3) { required } else { Demand::Prefer } }
    };
    let shapes: Vec<Shape> = (0..count).map(&mut shape).collect();
    let mean_gpus =
        shapes.iter().map(|shape| shape.members * usize::from(shape.gpus)).sum::<usize>() as f64 / count as f64;
    let mean_gap_s = mean_gpus * MEAN_S / (LOAD * network.free.len() as f64 * f64::from(network.gpus));
    let mut exponential = |mean: f64| (-mean * (1.0 - rng.random::<f64>()).ln()) as u64;
    let mut at_s = 0;
    let job = |shape| {
        at_s += exponential(mean_gap_s);
        Job { at_s, lasts_s: 1 + exponential(MEAN_S), shape }
    };
    shapes.into_iter().map(job).collect()
}
