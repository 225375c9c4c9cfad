//! The cost limit of a gang, and the models that it can pay for in a cluster.

use std::borrow::Cow;

use protocol::resources::Money;
use protocol::sku::Sku;
use protocol::workload::{GroupNeed, WorkloadSpec};

use super::clusters::{ModelOrder, TargetCluster};
use crate::state::reasons::Obstacle;

/// How many combinations of models are tried if several groups share a budget.
const MAX_COMBINATIONS: usize = 64;

/// A model that a group accepts, and what the whole group costs an hour on it.
type PricedModel = (Sku, u64);

/// Restricts a gang to the models that it can pay for in this cluster. Returns several gangs, the
/// best first, if the choice of one group leaves less for another; and `None` if the workload has
/// no budget.
///
/// # Errors
/// The cheapest models are too expensive, or no price is known for any.
pub(crate) fn within_budget(
    target: &TargetCluster<'_>,
    spec: &WorkloadSpec,
    gang: &[GroupNeed],
) -> Result<Option<Vec<Vec<GroupNeed>>>, Box<Obstacle>> {
    let Some(most) = spec.placement.max_cost_per_hour else { return Ok(None) };
    let with_gpus: Vec<usize> = (0..gang.len()).filter(|group| gang[*group].each.gpu_milli > 0).collect();
    let models = with_gpus.iter().map(|group| priced_models(target, &gang[*group])).collect::<Result<Vec<_>, _>>()?;
    let least = |of_group: &Vec<PricedModel>| of_group.iter().map(|(_, cost)| *cost).min().unwrap_or(0);
    let cheapest = models.iter().map(least).fold(0, u64::saturating_add);
    if cheapest > most.0 {
        return Err(Obstacle::TooDear { most, least: Money(cheapest) }.into());
    }
    // A group may cost what the cheapest models of the others leave for it.
    let affordable: Vec<Vec<PricedModel>> = models
        .iter()
        .map(|of_group| {
            let budget = most.0 - (cheapest - least(of_group));
            of_group.iter().filter(|(_, cost)| *cost <= budget).cloned().collect()
        })
        .collect();
    let highest = |of_group: &Vec<PricedModel>| of_group.iter().map(|(_, cost)| *cost).max().unwrap_or(0);
    if affordable.iter().map(highest).fold(0, u64::saturating_add) <= most.0 {
        return Ok(Some(vec![with_models(gang, &with_gpus, &affordable)]));
    }
    let possible = combinations(&affordable).filter(|models| sum(models) <= most.0).take(MAX_COMBINATIONS);
    let gangs = possible.map(|models| {
        let one_each: Vec<Vec<PricedModel>> = models.into_iter().map(|model| vec![model]).collect();
        with_models(gang, &with_gpus, &one_each)
    });
    Ok(Some(gangs.collect()))
}

/// Returns the forms of a gang that it can pay for, the best first: one of them has to fit. The
/// list is empty if it can pay for none.
pub(crate) fn affordable_gangs<'g>(
    target: &TargetCluster<'_>,
    spec: &WorkloadSpec,
    gang: &'g [GroupNeed],
) -> Vec<Cow<'g, [GroupNeed]>> {
    match within_budget(target, spec, gang) {
        Ok(None) => vec![Cow::Borrowed(gang)],
        Ok(Some(gangs)) => gangs.into_iter().map(Cow::Owned).collect(),
        Err(_) => vec![],
    }
}

/// Returns what thousandths of a GPU cost an hour at a price for a GPU-hour, both in thousandths of
/// the currency.
pub(crate) fn cost_per_hour(milli_per_gpu_hour: u64, gpu_milli: u64) -> u64 {
    let cost = (u128::from(milli_per_gpu_hour) * u128::from(gpu_milli)).div_ceil(1000);
    u64::try_from(cost).unwrap_or(u64::MAX)
}

/// Returns the models that a group accepts here and whose price is known, the best first.
fn priced_models(target: &TargetCluster<'_>, need: &GroupNeed) -> Result<Vec<PricedModel>, Box<Obstacle>> {
    let gpu_milli = need.each.times(u64::from(need.count)).gpu_milli;
    let accepted: Vec<u16> = target.accepted_models(need, ModelOrder::InOrder).iter().collect();
    let priced = accepted.iter().filter_map(|sku| {
        let cost = cost_per_hour(target.price(Some(*sku))?, gpu_milli);
        Some((target.sku(Some(*sku))?.clone(), cost))
    });
    let priced: Vec<PricedModel> = priced.collect();
    if priced.is_empty() {
        let models = accepted.iter().filter_map(|sku| target.sku(Some(*sku)).cloned()).collect();
        return Err(Obstacle::NoPrice { group: need.name.clone(), models }.into());
    }
    Ok(priced)
}

fn sum(models: &[PricedModel]) -> u64 {
    models.iter().map(|(_, cost)| *cost).fold(0, u64::saturating_add)
}

/// Returns the gang with these models for the groups that use GPUs.
fn with_models(gang: &[GroupNeed], with_gpus: &[usize], models: &[Vec<PricedModel>]) -> Vec<GroupNeed> {
    let mut gang = gang.to_vec();
    for (group, models) in with_gpus.iter().zip(models) {
        gang[*group].skus = models.iter().map(|(sku, _)| sku.clone()).collect();
    }
    gang
}

/// Returns every combination with one model for each group. The first group's model changes last.
fn combinations(models: &[Vec<PricedModel>]) -> impl Iterator<Item = Vec<PricedModel>> + '_ {
    let count = models.iter().map(|of_group| of_group.len() as u64).fold(1, u64::saturating_mul);
    (0..count).map(move |number| {
        let mut rest = number;
        let mut combination: Vec<PricedModel> = models
            .iter()
            .rev()
            .map(|of_group| {
                let index = (rest % of_group.len() as u64) as usize;
                rest /= of_group.len() as u64;
                of_group[index].clone()
            })
            .collect();
        combination.reverse();
        combination
    })
}
