//! The GPU models of a cluster that a group accepts.

use smallvec::SmallVec;

use super::free_capacity::SkuId;

/// The accepted models, the best first, each with its tier: equally good ones have the same. It is empty for a group
/// without GPUs. A plan has one for each group and cluster, so the usual one needs no allocation.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct AcceptedModels(SmallVec<[(u16, u16); 4]>);

impl AcceptedModels {
    /// Orders models by their ranks, the lowest first. Those of one rank form a tier, and keep their order.
    pub(crate) fn by_rank(models: impl IntoIterator<Item = (u16, u64)>) -> Self {
        let mut models: SmallVec<[(u16, u64); 8]> = models.into_iter().collect();
        models.sort_by_key(|(_, rank)| *rank);
        let tiers = models.chunk_by(|one, other| one.1 == other.1).zip(0..);
        Self(tiers.flat_map(|(equals, tier)| equals.iter().map(move |(model, _)| (*model, tier))).collect())
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = u16> + '_ {
        self.0.iter().map(|(model, _)| *model)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the tier of a model, from 0, or `None` if it is not accepted.
    #[inline]
    pub(crate) fn tier(&self, sku: SkuId) -> Option<u16> {
        self.0.iter().find(|(model, _)| Some(*model) == sku).map(|(_, tier)| *tier)
    }

    /// Returns true if any two models are equally good.
    pub(crate) fn has_equals(&self) -> bool {
        self.0.windows(2).any(|pair| pair[0].1 == pair[1].1)
    }
}
