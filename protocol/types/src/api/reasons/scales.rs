//! The scales of score terms. The planner ranks by them, and explanations need them to tell which term decided.

use crate::resources::DataSize;

/// By how much less a fragment counts than a piece.
pub const FRAGMENT_DIVISOR: i64 = 16;
/// By how much less a claim counts than a piece.
pub const CLAIM_DIVISOR: i64 = 256;

/// Less than this counts as nothing, in GiB.
const FIRST_STEP_GIB: u64 = 16;

/// Returns the step of an amount of data.
#[inline]
pub fn data_step(data: DataSize) -> u64 {
    let gib = data.0 / 1024;
    match gib.checked_div(FIRST_STEP_GIB).and_then(u64::checked_ilog2) {
        Some(doublings) => 1 + u64::from(doublings) / 2,
        None => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_grow_fourfold_from_16_gib() {
        let gib = |gib: u64| data_step(DataSize(gib * 1024));
        assert_eq!([0, 1, 15, 16, 63, 64, 255, 256, 1024, 2048, 4096].map(gib), [0, 0, 0, 1, 1, 2, 2, 3, 4, 4, 5]);
        assert_eq!(data_step(DataSize(u64::MAX)), 1 + (63 - 10 - 4) / 2);
    }
}
