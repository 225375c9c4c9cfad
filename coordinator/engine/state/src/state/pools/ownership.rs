//! Chooses the pool of a workload that names none: the pool of its owner's rule, or else of the
//! rule of the owner's parent, and so on. If no rule names a pool, it is the default pool.
//!
//! The owner is the workload's namespace.

use protocol::ids::{Namespace, PoolName};

use super::{DEFAULT, MAX_DEPTH, Pools};

impl Pools {
    /// Returns the pool for an owner's workloads that name none. Skips pools that do not accept
    /// workloads any more.
    pub fn pool_of_owner(&self, owner: &Namespace) -> PoolName {
        let rules =
            std::iter::successors(self.owners().get(owner), |rule| self.owners().get(rule.spec.parent.as_ref()?));
        let pools = rules.take(MAX_DEPTH).filter_map(|rule| rule.spec.pool.as_ref());
        pools.into_iter().find(|pool| self.is_leaf(pool)).unwrap_or(&DEFAULT).clone()
    }
}
