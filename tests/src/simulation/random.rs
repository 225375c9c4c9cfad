//! Seeded random numbers. Each part of the simulation has its own stream, so that a change in one
//! part doesn't affect the others. The same seed gives the same streams on every machine.

use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;

/// One random stream of a seed.
#[derive(Clone)]
pub(crate) struct Random(ChaCha8Rng);

impl Random {
    /// Opens a stream of a seed.
    pub fn new(seed: u64, stream: u64) -> Self {
        let mut generator = ChaCha8Rng::seed_from_u64(seed);
        generator.set_stream(stream);
        Self(generator)
    }

    pub fn number(&mut self) -> u64 {
        self.0.next_u64()
    }

    /// Returns a number below `n`, or 0 if `n` is 0.
    pub fn below(&mut self, n: u64) -> u64 {
        // The bias of the remainder is negligible here.
        if n == 0 { 0 } else { self.number() % n }
    }

    /// Returns a number from `low` to `high`, both included.
    pub fn between(&mut self, low: u64, high: u64) -> u64 {
        low + self.below(high - low + 1)
    }

    /// Returns true with this probability per thousand.
    pub fn chance(&mut self, per_mille: u64) -> bool {
        self.below(1000) < per_mille
    }

    /// Returns an index of a list with this length.
    pub fn index(&mut self, len: usize) -> usize {
        self.below(len as u64) as usize
    }
}

/// The streams of one simulation.
pub(crate) struct Dice {
    pub setup: Random,
    pub network: Random,
    pub disk: Random,
    pub runtime: Random,
    pub clients: Random,
    pub faults: Random,
    pub operator: Random,
    pub upgrades: Random,
    pub calm: Random,
    pub edits: Random,
}

impl Dice {
    pub fn new(seed: u64) -> Self {
        let stream = |n| Random::new(seed, n);
        Self {
            setup: stream(1),
            network: stream(2),
            disk: stream(3),
            runtime: stream(4),
            clients: stream(5),
            faults: stream(6),
            operator: stream(7),
            upgrades: stream(8),
            calm: stream(9),
            edits: stream(10),
        }
    }
}
