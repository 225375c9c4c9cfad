//! Which GPU models a gang may use. It may accept several, of which its pool's entitlement allows
//! some. Clusters are evaluated for those alone. If a cluster has only others, the obstacle is the
//! quota, not the cluster.

use protocol::pool::{Amounts, Resource};
use protocol::sku::Sku;
use protocol::workload::GroupNeed;

use super::cycle::Cycle;
use super::request::PlacementRequest;
use crate::placement::clusters::TargetCluster;
use crate::placement::evaluation::{Evaluation, InfeasibleCluster, ReservedNodes, evaluate};
use crate::placement::obstacles::is_permanent;
use crate::quota::admission::AdmissionRequest;
use crate::state::reasons::{Obstacle, Shortfall};

/// A gang as its pool's quota allows it.
pub(super) struct Allowed {
    /// The gang with the models that it may use.
    pub(super) gang: Vec<GroupNeed>,
    pub(super) denied: Vec<DeniedModel>,
}

/// A model that a gang accepts and of which its pool may not hold enough now.
pub(super) struct DeniedModel {
    sku: Sku,
    pub(super) shortfall: Shortfall,
}

impl<'a> Cycle<'a> {
    /// Restricts a gang to the models that its pool's quota allows.
    ///
    /// # Errors
    /// The gang exceeds the quota whatever models it uses.
    pub(super) fn allowed_models(
        &self,
        request: &PlacementRequest<'a>,
        admission: AdmissionRequest,
    ) -> Result<Allowed, Shortfall> {
        let (pool, gang) = (&request.class.pool, &*request.gang);
        if let Some(shortfall) = self.ledger.shortfall(pool, &request.needs, admission) {
            return Err(shortfall);
        }
        let (mut gang, mut denied) = (gang.to_vec(), vec![]);
        for group in gang.iter_mut().filter(|group| group.each.gpu_milli > 0 && group.skus.len() != 1) {
            let accepted = if group.skus.is_empty() {
                self.inputs.models.get_or_init(|| self.fleet_models())
            } else {
                &group.skus
            };
            let gpu_milli = group.each.times(u64::from(group.count)).gpu_milli;
            let (mut allowed, mut denied_to_group) = (vec![], vec![]);
            for sku in accepted {
                let model = Resource::Model(sku.clone());
                let shortfall = self.ledger.divided.contains(&model).then(|| {
                    let more = Amounts([(model, gpu_milli)].into());
                    self.ledger.over_limit(pool, &more).or_else(|| self.ledger.over_entitlement(pool, &more, admission))
                });
                match shortfall.flatten() {
                    None => allowed.push(sku.clone()),
                    Some(shortfall) => denied_to_group.push(DeniedModel { sku: sku.clone(), shortfall }),
                }
            }
            if let Some(first) = denied_to_group.first().filter(|_| allowed.is_empty()) {
                return Err(first.shortfall.clone());
            }
            // A group that accepts any model stays so if none is denied: the cheapest is tried
            // first.
            if allowed.len() < accepted.len() {
                group.skus = allowed;
            }
            denied.extend(denied_to_group);
        }
        Ok(Allowed { gang, denied })
    }

    /// Returns every whole GPU model of the fleet: what a group accepts that names none.
    fn fleet_models(&self) -> Vec<Sku> {
        let all = self.placer.targets.values().flat_map(|target| target.models().skus());
        let mut models: Vec<Sku> = all.filter(|sku| sku.is_whole_gpu()).cloned().collect();
        models.sort();
        models.dedup();
        models.retain(|model| !self.context.state.is_named_only(model));
        models
    }

    /// Corrects the obstacles of clusters that could hold the gang on a denied model: the quota is
    /// in the way there, and not the cluster.
    pub(super) fn blame_quota_for_denied_models(
        &mut self,
        request: &PlacementRequest<'a>,
        denied: &[DeniedModel],
        infeasible: &mut [InfeasibleCluster],
    ) {
        if denied.is_empty() {
            return;
        }
        let reservations = &self.reservations;
        let obstacle = |target: &TargetCluster<'_>| reservations.obstacle(target, &request.access);
        let reserved = ReservedNodes { usable: &request.access, obstacle: &obstacle };
        for cluster in infeasible.iter_mut().filter(|cluster| is_permanent(&cluster.obstacle)) {
            let Some(target) = self.placer.targets.get_mut(&cluster.cluster) else { continue };
            let has = |model: &&DeniedModel| target.models().skus().any(|sku| *sku == model.sku);
            let Some(model) = denied.iter().find(has) else { continue };
            let PlacementRequest { requirements, framework, gang, .. } = request;
            let waste = &self.placer.waste_model;
            cluster.obstacle = match evaluate(target, waste, requirements, *framework, gang, &reserved) {
                Evaluation::Infeasible(whole) if is_permanent(&whole.obstacle) => whole.obstacle,
                _ => Obstacle::BeyondEntitlement(model.shortfall.clone()),
            };
        }
    }
}
