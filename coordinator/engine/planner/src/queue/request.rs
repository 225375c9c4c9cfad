//! A queued workload with everything that decides where it may go.

use std::borrow::Cow;
use std::cell::OnceCell;
use std::sync::Arc;

use protocol::ids::{ClusterName, WorkloadName};
use protocol::pool::Amounts;
use protocol::sku::Sku;
use protocol::workload::{Framework, GroupNeed, Preemptible};

use super::PlanContext;
use super::cycle::Cycle;
use super::reservations::ReservationAccess;
use crate::capacity::Capacity;
use crate::placement::architecture::with_architecture;
use crate::placement::avoidance::fits_elsewhere;
use crate::placement::clusters::{TargetCluster, TargetClusters};
use crate::placement::gpu_taints::off_gpu_nodes;
use crate::placement::obstacles::obstacle_to_cluster;
use crate::quarantine::TenantQuarantines;
use crate::quota::admission::AdmissionRequest;
use crate::requirements::Requirements;
use crate::state::reasons::WaitCause;
use crate::state::usage::needs;
use crate::state::{Avoided, AvoidedPlaces, EquivalenceClass, QueueEntry, QueueKey, Workload};

/// A workload that is being placed.
pub(super) struct PlacementRequest<'a> {
    pub(super) workload: &'a Workload,
    pub(super) entry: &'a QueueEntry,
    pub(super) position: QueueKey,
    pub(super) class: &'a EquivalenceClass,
    /// The class's gang. It may be narrowed to its architecture, and to nodes without GPU taints.
    pub(super) gang: Cow<'a, [GroupNeed]>,
    pub(super) needs: Amounts,
    pub(super) framework: Framework,
    pub(super) requirements: Requirements<'a>,
    /// The workload in whose cluster it must run, and that cluster.
    pub(super) companion: Option<(WorkloadName, ClusterName)>,
    /// Where it failed recently, and the nodes that are quarantined for its tenant.
    pub(super) avoids: AvoidedPlaces,
    /// False if the rest of its class may fit where it does not: it avoids places because of its own failures,
    /// the anti-affinities of other pods select it, or it still waits for its preferred topology.
    pub(super) is_typical: bool,
    pub(super) admission: AdmissionRequest,
    /// The reserved nodes that it may use without any condition.
    pub(super) access: ReservationAccess,
    /// The reserved nodes that it may use at all, if need be as a backfill.
    pub(super) backfill_access: ReservationAccess,
}

impl PlacementRequest<'_> {
    /// Returns true if a search for it also serves the next workload of its class.
    pub(super) fn shares_searches(&self) -> bool {
        let selects_pods = self.class.identity.as_ref().is_some_and(|identity| identity.selects_pods());
        self.avoids.is_empty() && self.is_typical && !selects_pods
    }

    /// Returns true if the bounds of `room` are exact for its gang.
    pub(super) fn is_plain(&self) -> bool {
        matches!(&self.gang[..], [group] if group.constraints.is_none() && !group.requires_domains())
            && self.workload.spec.placement.max_cost_per_hour.is_none()
    }

    /// Returns true if nothing but capacity keeps it from a cluster.
    pub(super) fn permits(&self, target: &TargetCluster<'_>) -> bool {
        self.companion.as_ref().is_none_or(|(_, cluster)| *cluster == target.cluster.info.name)
            && obstacle_to_cluster(target, &self.requirements, self.framework, &self.gang).is_none()
    }
}

/// The properties of the fleet that requests depend on.
pub(super) struct RequestInputs {
    /// Whether any cluster has Arm nodes.
    has_arm: bool,
    /// Whether any cluster has nodes that are tainted for GPUs.
    has_gpu_taints: bool,
    /// Whether any cluster reports its scheduling facts.
    has_facts: bool,
    pub(super) quarantines: TenantQuarantines,
    /// The fleet's whole GPU models; computed on first use.
    pub(super) models: OnceCell<Vec<Sku>>,
    /// True if the cycle decides on requests for nodes, and binds nothing.
    pub(super) is_scaling: bool,
}

impl RequestInputs {
    pub(super) fn new(context: PlanContext<'_>, capacity: &Capacity, targets: &TargetClusters<'_>) -> Self {
        Self {
            has_arm: targets.values().any(|target| target.profiles().has_arm()),
            has_gpu_taints: targets.values().any(|target| target.profiles().has_gpu_taints()),
            has_facts: targets.values().any(|target| target.facts().is_some()),
            quarantines: TenantQuarantines::of(context.state, capacity, context.now),
            models: OnceCell::new(),
            is_scaling: false,
        }
    }
}

/// Identifies an equivalence class by its address: each exists once.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ClassId(usize);

impl ClassId {
    pub(super) fn of(class: &EquivalenceClass) -> Self {
        Self(std::ptr::from_ref(class) as usize)
    }
}

impl<'a> Cycle<'a> {
    /// Collects what decides where a workload may go.
    ///
    /// # Errors
    /// The workload has to wait whatever capacity there is.
    pub(super) fn request(&mut self, entry: &'a QueueEntry) -> Result<PlacementRequest<'a>, WaitCause> {
        let state = self.context.state;
        if let Some(until) = entry.not_before.filter(|until| *until > self.context.now) {
            return Err(WaitCause::Backoff { until });
        }
        let class: &'a EquivalenceClass = &entry.class;
        let workload = state.workload(&entry.key).ok_or(WaitCause::Impossible)?;
        if workload.in_doubt {
            return Err(state.in_doubt_cause());
        }
        if workload.spec.hold {
            return Err(WaitCause::Held);
        }
        if let Some(budget) = state.exhausted_budget(workload) {
            return Err(WaitCause::OverBudget { budget: budget.to_string() });
        }
        if entry.dependent {
            return Err(WaitCause::Dependencies { awaited: state.unmet_dependencies(workload) });
        }
        if self.placer.targets.is_empty() {
            return Err(WaitCause::NoClusters);
        }
        let framework = class.family.framework.ok_or(WaitCause::Impossible)?;
        let companion = state.companion(workload)?;
        let requirements = Requirements::of_workload(state, workload)?;
        let targets = &mut self.placer.targets;
        let cluster = companion.as_ref().map(|(_, cluster)| cluster);
        let selecting =
            self.inputs.has_arm.then(|| with_architecture(targets, &requirements, framework, &class.gang, cluster));
        let gang = selecting.flatten().map_or(Cow::Borrowed(&class.gang[..]), Cow::Owned);
        let narrowed = self
            .inputs
            .has_gpu_taints
            .then(|| off_gpu_nodes(targets, &requirements, framework, &gang, cluster, self.context.now));
        let is_repelled = self.inputs.has_facts
            && targets.values().any(|target| !target.repulsions(workload, &class.gang).is_empty());
        let mut avoids = workload.avoids(self.context.now);
        let is_typical = avoids.is_empty() && !is_repelled;
        if self.inputs.is_scaling {
            // A first failure may be chance, such as a restart of the agent. A minute's wait costs less than new nodes.
            let is_lasting = |avoided: &Avoided| avoided.failures > 1 || avoided.is_refusal;
            avoids.nodes.values_mut().for_each(|nodes| nodes.retain(|_, avoided| is_lasting(avoided)));
        }
        self.inputs.quarantines.add_to(&mut avoids, workload);
        let position = QueueKey::of(workload);
        let end = self.reservations.expected_end(self.context, workload);
        let access = self.reservations.access(self.leads_pool(class, position).then_some(&class.pool), end);
        // In a fair-share pool an earlier submission goes before the pool's first gang only if its user does.
        let is_outranked = |gang: &Workload| {
            self.users.share(&class.pool) && self.reservations.of(gang).is_some() && !self.leads_pool(class, position)
        };
        let is_ahead_of =
            |gang: &Workload| gang.pool == class.pool && position <= QueueKey::of(gang) && !is_outranked(gang);
        let is_free = |id, gang: &Workload| is_ahead_of(gang) || access.lists(id);
        let closed = self.reservations.closed_to(self.context, workload, is_free);
        let access = access.without(&closed);
        let backfill_access = match class.preemptible {
            Preemptible::Yes => ReservationAccess::AllBut(closed),
            Preemptible::No => access.clone(),
        };
        Ok(self.insisting(PlacementRequest {
            workload,
            entry,
            position,
            class,
            gang: narrowed.flatten().map_or(gang, Cow::Owned),
            needs: needs(&class.gang),
            framework,
            requirements,
            companion,
            avoids,
            is_typical,
            admission: AdmissionRequest {
                preemptible: class.preemptible,
                position: Some(position),
                end,
                borrows: false,
            },
            access,
            backfill_access,
        }))
    }

    /// Makes the preferred level of a gang's topology a requirement while it waits for that, unless no domain could
    /// ever hold it.
    fn insisting(&mut self, request: PlacementRequest<'a>) -> PlacementRequest<'a> {
        let Some(until) = request.workload.insists_on_topology_until() else { return request };
        let is_over = until <= self.context.now;
        // If it started elsewhere now, its victims would have stopped for nothing.
        if is_over && !crate::plan::stops::has_victims(self.context.state, request.workload) {
            return request;
        }
        let mut gang = request.gang.to_vec();
        for need in gang.iter_mut().filter_map(|group| group.topology.as_mut()).map(Arc::make_mut) {
            need.whole.extend(need.prefer.clone());
        }
        let companion = request.companion.as_ref().map(|(_, cluster)| cluster);
        if !fits_elsewhere(&mut self.placer.targets, &request.requirements, request.framework, &gang, companion) {
            return request;
        }
        if !is_over {
            self.plan_again_at(until);
        }
        PlacementRequest { gang: gang.into(), is_typical: false, ..request }
    }

    /// Returns the request of a workload if it is ready to be placed.
    pub(super) fn request_of(&mut self, workload: &Workload) -> Option<PlacementRequest<'a>> {
        self.request(self.context.state.queue_entry(&workload.pool, QueueKey::of(workload))?).ok()
    }

    /// Returns whether a gang would fit somewhere once all attempts have ended.
    pub(super) fn could_ever_fit(&mut self, request: &PlacementRequest<'a>) -> bool {
        let companion = request.companion.as_ref().map(|(_, cluster)| cluster);
        fits_elsewhere(&mut self.placer.targets, &request.requirements, request.framework, &request.gang, companion)
    }
}
