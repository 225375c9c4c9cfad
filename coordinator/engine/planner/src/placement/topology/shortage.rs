//! Finds out how close a gang comes to fitting into the domains that it requires.

use std::collections::BTreeMap;

use protocol::api::reasons::DomainShortage;

use super::TopologyChoice;
use super::search::main_and_size;
use super::selection::{Slot, room, split_labelled};
use crate::placement::clusters::TargetCluster;
use crate::placement::fit::{GroupShape, NodeFilter};
use crate::placement::free_capacity::{FreeCapacity, SkuId};
use crate::placement::free_resources::FreeResources;

/// Too little room in the required domains.
pub(in crate::placement) struct Shortage {
    /// The index of the group in whose members room is counted, and its best model.
    pub group: usize,
    pub sku: SkuId,
    pub needs: u64,
    pub fits: u64,
    /// The nodes of the best domain, if the gang needs a single one and any has room.
    pub rows: Option<Vec<u32>>,
    pub reason: Box<DomainShortage>,
}

/// Returns the shortage in a view of a cluster, unless the topology is not in the way.
pub(in crate::placement) fn shortage<'a>(
    target: &mut TargetCluster<'a>,
    gang: &[GroupShape],
    allowed: &dyn NodeFilter,
    view: impl for<'t> Fn(&'t mut TargetCluster<'a>) -> &'t mut FreeCapacity,
) -> Option<Shortage> {
    let choice = TopologyChoice::of(gang).filter(|choice| choice.is_required())?;
    let (group, needs) = main_and_size(gang)?;
    let shape = &gang[group];
    let usable = |slots: &[Slot]| match choice.segment() {
        Some((size, level)) => split_labelled(slots, level).iter().map(|domain| room(domain) / size * size).sum(),
        None => room(slots),
    };
    // Waiting helps only in a domain that is large enough, so the others count only if there is none.
    let mut sizes: BTreeMap<u32, u64> = BTreeMap::new();
    let on_empty = |node| shape.spread.most(FreeResources::of_empty(node).members(&shape.each));
    let empty_rooms: Vec<u64> = target.nodes().iter().map(on_empty).collect();
    for (row, room) in (0..).zip(&empty_rooms) {
        if let Some(domain) = choice.whole().and_then(|level| level.of(row)) {
            let size = sizes.entry(domain).or_default();
            *size = size.saturating_add(*room);
        }
    }
    sizes.retain(|_, size| *size >= needs);
    let mut best = (0, shape.models().next(), None);
    let mut models_with_room = vec![];
    for sku in shape.models().map(Some).chain((shape.each.gpu_milli == 0).then_some(None)) {
        let slots = choice.slots(view(target), allowed, shape, sku);
        for scope in choice.whole().map_or_else(|| vec![slots.clone()], |level| split_labelled(&slots, level)) {
            let domain = choice.whole().and_then(|level| level.of(scope[0].row));
            models_with_room.extend((room(&scope) >= needs).then_some(sku));
            if usable(&scope) > best.0 && domain.is_none_or(|domain| sizes.is_empty() || sizes.contains_key(&domain)) {
                best = (usable(&scope), sku, domain);
            }
        }
    }
    let (fits, sku, domain) = Some(best).filter(|(fits, ..)| *fits < needs)?;
    let rows = choice.whole().zip(domain).map(|(level, domain)| level.rows(domain).to_vec());
    // With both requirements, the segments are to blame if the best domain has room without them.
    let blames_segments = choice.whole().is_none_or(|level| !level.is_unknown() && models_with_room.contains(&sku));
    let segment = choice.segment().filter(|(_, level)| blames_segments || level.is_unknown());
    let level = segment.map(|(_, level)| level).or(choice.whole())?;
    let nodes = target.nodes();
    let of_model =
        (0..).zip(empty_rooms).filter(|(row, _)| shape.each.gpu_milli == 0 || target.free_capacity.sku(*row) == sku);
    let most = of_model.map(|(_, room)| room).max();
    let known = target.levels().names(nodes).filter(|_| level.is_unknown()).map(str::to_owned).collect();
    let segment = segment.map(|(size, _)| size as u32);
    let is_equal = gang.iter().all(|group| group.topology.is_none() || group.each == shape.each);
    let are_nodes = most == Some(1) && is_equal && level.name != protocol::topology::NODE;
    let reason = DomainShortage { level: level.name.to_string(), segment, are_nodes, known };
    Some(Shortage { group, sku, needs, fits, rows, reason: Box::new(reason) })
}
