//! Narrows the search for victims to promising network domains. The cheapest nodes of a cluster lie in different racks,
//! and pools give up only what they have borrowed, so a search over all of them would often free no rack at all.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::scope::{Offers, Tier};
use super::trial::freed_by;
use crate::placement::clusters::TargetCluster;
use crate::placement::fit::{GangShape, GroupShape};
use crate::placement::topology::TopologyChoice;
use crate::queue::reservations::ReservationAccess;
use crate::queue::survey::Survey;

/// An estimate of a loss: the worst tier of the victims, their lost work, and their number.
type Loss = (Option<Tier>, u64, usize);

fn plus((tier, work, victims): Loss, other: &Loss) -> Loss {
    (tier.max(other.0), work.saturating_add(other.1), victims + other.2)
}

/// Returns the forms of a gang to search, the most promising first. Without a required topology that is the gang itself.
pub(super) fn forms(
    gang: GangShape,
    survey: &Survey<'_>,
    offers: &Offers,
    access: &ReservationAccess,
    target: &TargetCluster<'_>,
) -> Vec<GangShape> {
    let confined = || gang.iter().filter(|group| group.topology.is_some());
    let members = confined().map(|group| group.count).fold(0, u64::saturating_add);
    let main = confined()
        .max_by_key(|group| (group.each.times(group.count).gpu_milli, group.each.times(group.count).cpu_milli));
    let choice = TopologyChoice::of(&gang).filter(|_| members > 0 && !offers.in_order.is_empty());
    let Some(((choice, main), (size, level))) = choice.zip(main).zip(choice.and_then(|choice| choice.unit(members)))
    else {
        return vec![gang];
    };
    let mut domains: BTreeMap<u32, Vec<(Loss, u64)>> = BTreeMap::new();
    for row in
        (0..).take(target.nodes().len()).filter(|row| access.allows_node(target.free_capacity.reserved_for(*row)))
    {
        let Some(domain) = level.of(row) else { continue };
        domains.entry(domain).or_default().extend(steps(main, row, survey, offers));
    }
    // Other groups may fit where the main one does not.
    let size = if choice.whole().is_some() { main.count } else { size };
    let mut units: Vec<(Loss, u32)> = vec![];
    for (domain, steps) in domains {
        let most = if choice.whole().is_some() { 1 } else { members.div_ceil(size) };
        units.extend(losses(steps, size, most).into_iter().map(|loss| (loss, domain)));
    }
    units.sort_unstable();
    let within = |units: &[(Loss, u32)]| {
        let choice = Arc::new(choice.within(units.iter().map(|(_, domain)| *domain).collect::<BTreeSet<_>>()));
        let confine = |group: &GroupShape| GroupShape {
            topology: group.topology.as_ref().map(|_| choice.clone()),
            ..group.clone()
        };
        gang.iter().map(confine).collect()
    };
    if choice.whole().is_some() {
        return units.chunks(1).map(within).collect();
    }
    // The estimate knows nothing of what each pool may lose, so the last form has all domains.
    let needed = members.div_ceil(size) as usize;
    units.get(..needed).map_or_else(Vec::new, |cheapest| vec![within(cheapest), within(&units)])
}

/// Returns the ways in which a node gets room for more members, each with their number.
fn steps(group: &GroupShape, row: u32, survey: &Survey<'_>, offers: &Offers) -> Vec<(Loss, u64)> {
    let outlook = &survey.outlook;
    let has_model = group.each.gpu_milli == 0 || group.models().any(|model| outlook.sku(row) == Some(model));
    let most = if has_model { group.spread.most(group.admitted(outlook, row)) } else { 0 };
    if most == 0 {
        return vec![];
    }
    let on_node =
        survey.candidates.on_node(row).filter_map(|(candidate, share)| Some((offers.of(candidate)?, share, candidate)));
    let mut victims: Vec<_> = on_node.collect();
    victims.sort_unstable_by_key(|(offer, ..)| *offer);
    let room = |count: usize| {
        let gone =
            victims[..count].iter().map(|(offer, share, _)| (freed_by(share.each, offer.frees_gpus), share.members));
        survey.free_after(row, outlook.on_node(row), gone).members(&group.each).min(most)
    };
    let mut held = room(0);
    let mut all = vec![(Loss::default(), held)];
    let mut loss = Loss::default();
    for (index, (offer, _, candidate)) in victims.iter().enumerate() {
        // A victim on several nodes would otherwise count once for each.
        loss = plus(loss, &(Some(offer.tier), offer.cost.work / candidate.shares.len() as u64, 1));
        let more = room(index + 1).saturating_sub(held);
        if more > 0 {
            all.push((std::mem::take(&mut loss), more));
            held += more;
        }
    }
    all
}

/// Returns the loss for each further unit of this size in a domain, up to `most` of them.
fn losses(mut steps: Vec<(Loss, u64)>, size: u64, most: u64) -> Vec<Loss> {
    steps.sort_unstable();
    let mut all = vec![];
    let mut loss = Loss::default();
    let mut room = 0u64;
    for (step, members) in steps {
        loss = plus(loss, &step);
        room = room.saturating_add(members);
        while room >= size && (all.len() as u64) < most {
            room -= size;
            all.push(std::mem::take(&mut loss));
        }
    }
    all
}
