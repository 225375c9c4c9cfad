//! Decides who may change a minimum run time. It delays the reclaims of all other pools, so a pool's admin may only
//! shorten it.

use protocol::ids::PoolName;
use protocol::pool::PoolSpec;
use protocol::resources::Span;

use crate::state::pools::Pools;

/// How far a change of a pool lengthens minimum run times.
pub(super) enum Lengthening {
    /// Up to the time that its parent has, which the parent's admin may hand on.
    WithinParent,
    /// Beyond that, or by a move. This needs an admin of the whole federation.
    Beyond,
}

/// Returns `None` if neither the pool nor any below it gets a longer time.
pub(super) fn lengthening(pools: &Pools, name: &PoolName, new: &PoolSpec) -> Option<Lengthening> {
    let current = pools.spec(name);
    let inherited = new.parent.as_ref().and_then(|parent| shortest(pools, pools.with_ancestors(parent)));
    // Even a value that a pool above overrides counts: it would take effect once that pool's is removed.
    let granted = inherited.max(current.and_then(|spec| spec.min_run_time));
    if new.min_run_time.unwrap_or_default() > granted.unwrap_or_default() {
        return Some(Lengthening::Beyond);
    }
    let has_same_parent = current?.parent == new.parent;
    let before = shortest(pools, pools.with_ancestors(name));
    let is_longer = match inherited.into_iter().chain(new.min_run_time).min() {
        Some(after) => after > before.unwrap_or_default(),
        None => before.is_some() && longest_below(pools, name) > before,
    };
    is_longer.then_some(if has_same_parent && inherited.is_some() {
        Lengthening::WithinParent
    } else {
        Lengthening::Beyond
    })
}

fn shortest<'a>(pools: &Pools, names: impl Iterator<Item = &'a PoolName>) -> Option<Span> {
    names.filter_map(|name| pools.spec(name)?.min_run_time).min()
}

/// Returns the longest time that a pool below `top` would have if neither `top` nor its ancestors had one.
fn longest_below(pools: &Pools, top: &PoolName) -> Option<Span> {
    let below = pools.all().into_keys().filter(|pool| pools.with_ancestors(pool).any(|above| above == top));
    below.filter_map(|pool| shortest(pools, pools.with_ancestors(pool).take_while(|above| *above != top))).max()
}
