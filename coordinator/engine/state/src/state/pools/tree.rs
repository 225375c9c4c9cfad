//! The shape of the tree of pools. A pool without pools below it is a leaf, and only leaves accept
//! workloads.

use protocol::ids::PoolName;

use super::Pools;

/// The maximum depth of the tree. Pools at the top have depth 1.
pub const MAX_DEPTH: usize = 16;

impl Pools {
    /// Returns the pools directly below a pool by name, or those at the top if `parent` is `None`.
    pub fn children(&self, parent: Option<&PoolName>) -> Vec<&PoolName> {
        match parent {
            Some(parent) => self.below(parent).collect(),
            None => self.all().into_iter().filter(|(_, spec)| spec.parent.is_none()).map(|(name, _)| name).collect(),
        }
    }

    /// Returns the children of a pool without building a map of all pools: each submission asks for them.
    fn below<'a>(&'a self, parent: &PoolName) -> impl Iterator<Item = &'a PoolName> {
        self.pools.iter().filter(move |(_, pool)| pool.spec.parent.as_ref() == Some(parent)).map(|(name, _)| name)
    }

    /// Returns true if a pool accepts workloads.
    pub fn is_leaf(&self, name: &PoolName) -> bool {
        self.spec(name).is_some() && self.below(name).next().is_none()
    }

    /// Returns a pool and its ancestors, nearest first. It returns no more than the maximum depth
    /// allows, even if the tree has a cycle.
    pub fn with_ancestors<'a>(&'a self, name: &'a PoolName) -> impl Iterator<Item = &'a PoolName> {
        std::iter::successors(Some(name), |at| self.spec(at)?.parent.as_ref()).take(MAX_DEPTH + 1)
    }

    /// Returns the number of levels that a pool and those below it make.
    pub(super) fn height(&self, name: &PoolName) -> usize {
        let mut level: Vec<&PoolName> = vec![name];
        let mut height = 0;
        while !level.is_empty() && height <= MAX_DEPTH {
            level = level.iter().flat_map(|at| self.children(Some(at))).collect();
            height += 1;
        }
        height
    }
}
