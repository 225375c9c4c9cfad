//! The entitlements of pools: worked examples from the design, and a comparison with a reference
//! model that shares no code with the engine.

use crate::support::one_cluster::OneCluster;
use crate::support::reference_division::reference_divide;
use crate::support::script;
use engine::commands::Command;
use engine::quota::division::{PoolClaim, divide};
use proptest::prelude::*;
use protocol::pool::{Lending, Quota};

fn claim(reservation: u64, limit: Option<u64>, share: u32, demand: u64) -> PoolClaim {
    PoolClaim { quota: Quota { reservation, limit, share, lending: Lending::Elastic }, demand, granted: 0 }
}

fn three(demands: [u64; 3]) -> Vec<u64> {
    divide(100, &demands.map(|demand| claim(20, None, 1, demand)), 1)
}

#[test]
fn division_matches_design_examples() {
    assert_eq!(three([10, 80, 80]), [10, 45, 45]);
    assert_eq!(three([50, 80, 80]), [34, 33, 33], "what can't be divided equally goes to the first pools");
}

#[test]
fn only_elastic_reservations_are_lent() {
    let mut claims = [claim(60, None, 1, 0), claim(0, None, 1, 100)];
    assert_eq!(divide(100, &claims, 1), [0, 100]);
    claims[0].quota.lending = Lending::Static;
    assert_eq!(divide(100, &claims, 1), [60, 40]);
}

#[test]
fn unused_capacity_is_lent_within_limits() {
    assert_eq!(divide(100, &[claim(0, None, 1, 0), claim(0, None, 3, 0)], 1), [25, 75]);
    assert_eq!(divide(100, &[claim(0, Some(10), 1, 0), claim(0, None, 1, 0)], 1), [10, 90]);
    assert_eq!(
        divide(100, &[claim(0, Some(10), 1, 50), claim(0, Some(20), 1, 50)], 1),
        [10, 20],
        "the rest stays unused"
    );
}

#[test]
fn shares_divide_capacity_left_after_reservations() {
    assert_eq!(divide(100, &[claim(40, None, 1, 100), claim(0, None, 2, 100)], 1), [60, 40]);
}

#[test]
fn oversubscribed_reservations_are_filled_by_share() {
    assert_eq!(divide(30, &[claim(20, None, 1, 20), claim(40, None, 1, 40)], 1), [15, 15]);
    assert_eq!(divide(0, &[claim(20, None, 1, 20)], 1), [0]);
}

#[test]
fn devices_are_handed_out_whole() {
    let claims = [claim(0, None, 1, 99_000), claim(0, None, 1, 99_000), claim(0, None, 1, 99_000)];
    assert_eq!(divide(100_000, &claims, 1000), [34_000, 33_000, 33_000]);
}

#[test]
fn the_largest_numbers_do_not_overflow() {
    let all = u64::MAX;
    let claims = [claim(all, None, 1_000_000, all), claim(all, Some(all), 1_000_000, all), claim(0, None, 1, all)];
    let given = divide(all, &claims, 1000);
    assert_eq!(given.iter().map(|g| u128::from(*g)).sum::<u128>(), u128::from(all));
}

#[test]
fn grants_rank_between_reservations_and_shares() {
    let granted = |to: u64, demand: u64| PoolClaim { granted: to, ..claim(10, None, 1, demand) };
    assert_eq!(divide(100, &[granted(60, 80), claim(10, None, 1, 80)], 1), [60, 40]);
    assert_eq!(divide(100, &[granted(60, 30), claim(10, None, 1, 80)], 1), [30, 70], "no more than its demand");
    assert_eq!(
        divide(100, &[granted(95, 95), claim(40, None, 1, 80)], 1),
        [60, 40],
        "the other reservation is not touched"
    );
    assert_eq!(divide(100, &[granted(60, 80), claim(10, None, 1, 15)], 1), [83, 17], "unused capacity is still lent");
}

fn any_claim() -> impl Strategy<Value = PoolClaim> {
    let limit = prop_oneof![Just(None), (0..200u64).prop_map(Some)];
    let granted = prop_oneof![Just(0u64), 0..150u64];
    (0..60u64, limit, 1..5u32, 0..150u64, any::<bool>(), granted).prop_map(
        |(reservation, limit, share, demand, fixed, granted)| {
            let lending = if fixed { Lending::Static } else { Lending::Elastic };
            // The rules of the pool tree keep a reservation within the limit.
            let reservation = reservation.min(limit.unwrap_or(u64::MAX));
            PoolClaim { quota: Quota { reservation, limit, share, lending }, demand, granted }
        },
    )
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 5000, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn division_matches_reference_model(
        claims in prop::collection::vec(any_claim(), 1..7),
        amount in 0..400u64,
        piece in prop_oneof![Just(1u64), Just(4u64)],
    ) {
        let given = divide(amount, &claims, piece);
        prop_assert_eq!(&given, &reference_divide(amount, &claims, piece));
        prop_assert!(given.iter().sum::<u64>() <= amount);
        for (claim, given) in claims.iter().zip(&given) {
            prop_assert!(*given <= claim.quota.limit.unwrap_or(u64::MAX));
        }
    }

    /// If all reservations fit, each pool gets at least the part of its reservation that it
    /// demands.
    #[test]
    fn demanded_reservation_is_satisfied(claims in prop::collection::vec(any_claim(), 1..7)) {
        let reserved: u64 = claims.iter().map(|c| c.quota.reservation).sum();
        let given = divide(reserved + 10, &claims, 1);
        for (claim, given) in claims.iter().zip(&given) {
            prop_assert!(*given >= claim.quota.reservation.min(claim.demand));
        }
    }
}

#[test]
fn reference_model_matches_design_examples() {
    let model = |demands: [u64; 3]| reference_divide(100, &demands.map(|d| claim(20, None, 1, d)), 1);
    assert_eq!(model([10, 80, 80]), [10, 45, 45]);
    assert_eq!(model([50, 80, 80]), [34, 33, 33]);
}

#[test]
fn gpu_reservation_holds_whatever_others_name() {
    for other in ["cpu=8", "gpu/H100=0/8"] {
        let mut cluster = OneCluster::new(4, 8, &[("owner", "gpu=24"), ("borrower", ""), ("other", other)], 0);
        cluster.apply(Command::RaiseLevel { to: engine::Level::LATEST }).unwrap();
        for (name, nodes, preemptions) in [("borrower", 4, 0), ("owner", 3, 1)] {
            cluster.submit(name, (nodes, 8), |spec| spec.pool = Some(script::pool(name).into()));
            assert_eq!(cluster.plan().preemptions.len(), preemptions, "{other}");
        }
    }
}
