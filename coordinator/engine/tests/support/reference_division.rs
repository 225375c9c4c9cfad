//! A reference model of the division of one resource among pools. It shares no code with the
//! engine.

use engine::quota::division::PoolClaim;
use protocol::pool::Lending;

/// Divides an amount by water filling. At level `x`, each pool has its share times `x`, but not
/// more than it wants. The pools that are full at the final level are found by trying the level at
/// which each becomes full.
fn fill_by_share(left: u64, wants: &[u64], shares: &[u64], unit: u64) -> Vec<u64> {
    let total: u128 = wants.iter().map(|w| u128::from(*w)).sum();
    if total <= u128::from(left) {
        return wants.to_vec();
    }
    // The lowest level first, which is want / share.
    let mut by_level: Vec<usize> = (0..wants.len()).filter(|&i| wants[i] > 0).collect();
    by_level.sort_by(|&a, &b| {
        (u128::from(wants[a]) * u128::from(shares[b])).cmp(&(u128::from(wants[b]) * u128::from(shares[a])))
    });
    let mut full = vec![false; wants.len()];
    for &i in &by_level {
        // Would the amount suffice if all others were filled up to this level?
        let needed: u128 = by_level
            .iter()
            .map(|&j| {
                let at_level = u128::from(wants[i]) * u128::from(shares[j]);
                (u128::from(wants[j]) * u128::from(shares[i])).min(at_level)
            })
            .sum();
        full[i] = needed <= u128::from(left) * u128::from(shares[i]);
    }
    let mut given: Vec<u64> = (0..wants.len()).map(|i| if full[i] { wants[i] } else { 0 }).collect();
    let rest = left - given.iter().sum::<u64>();
    let open: Vec<usize> = (0..wants.len()).filter(|&i| !full[i] && wants[i] > 0).collect();
    let weight: u128 = open.iter().map(|&i| u128::from(shares[i])).sum();
    for &i in &open {
        let part = u128::from(rest) * u128::from(shares[i]) / weight;
        given[i] = (part - part % u128::from(unit)) as u64;
    }
    while given.iter().sum::<u64>() < left {
        for &i in &open {
            let so_far: u64 = given.iter().sum();
            given[i] += unit.min(left - so_far).min(wants[i] - given[i]);
        }
    }
    given
}

pub fn reference_divide(amount: u64, claims: &[PoolClaim], unit: u64) -> Vec<u64> {
    let shares: Vec<u64> = claims.iter().map(|c| u64::from(c.quota.share)).collect();
    let limit = |c: &PoolClaim| c.quota.limit.unwrap_or(1 << 60);
    let demand = |c: &PoolClaim| c.demand.min(limit(c));
    let assigned = |c: &PoolClaim| match c.quota.lending {
        Lending::Static => c.quota.reservation,
        Lending::Elastic => c.quota.reservation.min(demand(c)),
    };
    let mut given = vec![0u64; claims.len()];
    let granted = |c: &PoolClaim| c.granted.min(demand(c));
    // Pools with a credit grant get nothing by share until all others have what they demand.
    let without_grant = |c: &PoolClaim| if c.granted == 0 { demand(c) } else { 0 };
    let steps: [&dyn Fn(&PoolClaim) -> u64; 5] = [&assigned, &granted, &without_grant, &demand, &limit];
    for bound in steps {
        let wants: Vec<u64> = claims.iter().zip(&given).map(|(c, g)| bound(c).saturating_sub(*g)).collect();
        let left = amount - given.iter().sum::<u64>();
        for (g, more) in given.iter_mut().zip(fill_by_share(left, &wants, &shares, unit)) {
            *g += more;
        }
    }
    given
}

/// Raises siblings' reservations of all GPUs to what they reserve of single models. Each model has the fleet's amount,
/// and the siblings' claims to it.
pub fn reserve_models(gpus: &mut [PoolClaim], models: &[(u64, Vec<PoolClaim>)]) {
    for (index, PoolClaim { quota, demand, .. }) in gpus.iter_mut().enumerate() {
        let mut wanted = 0;
        let mut idle = 0;
        for (fleet, claims) in models {
            let claim = claims[index];
            let available = claim.quota.reservation.min(*fleet);
            wanted += claim.demand.min(available);
            if claim.quota.lending == Lending::Static && claim.demand < available {
                idle += available - claim.demand;
            }
        }
        let floor = (idle + wanted.min(*demand)).min(quota.limit.unwrap_or(u64::MAX));
        if floor > quota.reservation || (quota.lending == Lending::Elastic && floor > *demand) {
            quota.reservation = floor;
            quota.lending = Lending::Static;
        }
    }
}
