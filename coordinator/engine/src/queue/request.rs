//! The workload of one step with everything that decides where it may go, and the reasons why it
//! can't be placed.
//!
//! Workloads of one equivalence class have the same requirements; only their preferences may differ.
//! Once one of them can't be placed, the others can't be either, and need not be evaluated.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::rc::Rc;

use protocol::ids::{ClusterName, UnixMs, WorkloadName};
use protocol::workload::{Framework, GroupNeed, Preemptible};

use super::SchedulingPass;
use super::reservations::ReservationAccess;
use crate::placement::architecture::with_architecture;
use crate::placement::evaluation::{InfeasibleCluster, obstacles};
use crate::placement::gpu_taints::off_gpu_nodes;
use crate::placement::requirements::Requirements;
use crate::quarantine::TenantId;
use crate::quota::admission::AdmissionRequest;
use crate::state::reasons::{Candidate, Reserved, WaitCause};
use crate::state::{AvoidedPlaces, EquivalenceClass, QueueEntry, Workload};

/// A workload that is being placed.
pub(super) struct PlacementRequest<'a> {
    pub(super) workload: &'a Workload,
    pub(super) class: &'a EquivalenceClass,
    /// The class's gang. In a fleet with Arm nodes it selects its architecture.
    pub(super) gang: Cow<'a, [GroupNeed]>,
    pub(super) framework: Framework,
    pub(super) requirements: Requirements<'a>,
    /// The workload in whose cluster it must run, and that cluster.
    pub(super) companion: Option<(WorkloadName, ClusterName)>,
    /// Where it failed recently, and the nodes that are quarantined for its tenant.
    pub(super) avoids: AvoidedPlaces,
    /// Whether it avoids places because of its own failures.
    has_failed: bool,
    /// The anti-affinities of other pods that select it, but may spare the rest of its class.
    repelled_by: Option<usize>,
    /// Its tenant, if nodes are quarantined for that.
    tenant: Option<TenantId>,
    pub(super) admission: AdmissionRequest,
    /// The reserved nodes that it may use without any condition.
    pub(super) access: ReservationAccess,
}

impl PlacementRequest<'_> {
    /// Returns true if a search for it also serves the next workload of its class.
    pub(super) fn shares_searches(&self) -> bool {
        let selects_pods = self.class.identity.as_ref().is_some_and(|identity| identity.selects_pods());
        self.avoids.is_empty() && self.repelled_by.is_none() && !selects_pods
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

/// The common properties of workloads that can't be placed for the same reason: their class, and the
/// reservations that they may use because they end in time. A workload that ends before one gang
/// starts also ends before all later ones, so the earliest start determines these reservations.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct FailureKey {
    class: ClassId,
    until: Option<UnixMs>,
    /// Their tenant, if that has fewer nodes than others.
    tenant: Option<TenantId>,
    repelled_by: Option<usize>,
}

impl FailureKey {
    /// Returns the key of a failure that holds for a whole class.
    fn of_class(class: &EquivalenceClass) -> Self {
        Self { class: ClassId::of(class), until: None, tenant: None, repelled_by: None }
    }
}

/// Why a workload can't be placed now.
#[derive(Clone)]
pub(crate) struct Unschedulable {
    pub(super) cause: WaitCause,
    pub(super) infeasible: Vec<InfeasibleCluster>,
    /// The nodes that are reserved for it.
    pub(super) reservation: Option<Box<Reserved>>,
}

impl Unschedulable {
    /// Returns a reason that has nothing to do with a cluster.
    pub(super) fn because(cause: WaitCause) -> Rc<Self> {
        Rc::new(Self { cause, infeasible: vec![], reservation: None })
    }

    /// Returns the clusters that were evaluated, each with its obstacle.
    pub(super) fn candidates(&self) -> Vec<Candidate> {
        obstacles(&self.infeasible).collect()
    }
}

impl<'a> SchedulingPass<'a> {
    /// Collects what decides where a workload may go.
    ///
    /// # Errors
    /// The workload has to wait whatever capacity there is.
    pub(super) fn request(&mut self, entry: &'a QueueEntry) -> Result<PlacementRequest<'a>, WaitCause> {
        let (state, now) = (self.context.state, self.context.now);
        let class: &'a EquivalenceClass = &entry.class;
        let workload = state.workload(&entry.key).ok_or(WaitCause::Impossible)?;
        if workload.in_doubt {
            return Err(state.in_doubt_cause());
        }
        if entry.dependent {
            return Err(WaitCause::Dependencies { awaited: state.unmet_dependencies(workload) });
        }
        if self.placer.targets.is_empty() {
            return Err(WaitCause::NoClusters);
        }
        let framework = class.framework.ok_or(WaitCause::Impossible)?;
        let companion = state.companion(workload)?;
        let requirements = Requirements::of_workload(state, workload)?;
        let targets = &mut self.placer.targets;
        let cluster = companion.as_ref().map(|(_, cluster)| cluster);
        let selecting =
            self.has_arm.then(|| with_architecture(targets, &requirements, framework, &class.gang, cluster));
        let gang = selecting.flatten().map_or(Cow::Borrowed(&class.gang[..]), Cow::Owned);
        let narrowed =
            self.has_gpu_taints.then(|| off_gpu_nodes(targets, &requirements, framework, &gang, cluster, now));
        let end = self.reservations.expected_end(self.context, workload);
        let admission = AdmissionRequest {
            preemptible: class.preemptible,
            end,
            may_use_reserved_quota: class.preemptible == Preemptible::Yes,
        };
        let mut avoids = workload.avoids(now);
        let has_failed = !avoids.is_empty();
        let tenant = self.quarantines.add_to(&mut avoids, workload);
        Ok(PlacementRequest {
            workload,
            class,
            gang: narrowed.flatten().map_or(gang, Cow::Owned),
            framework,
            requirements,
            companion,
            avoids,
            has_failed,
            repelled_by: self.repulsion_id(workload, &class.gang),
            tenant,
            admission,
            access: self.reservations.access(workload.uid, end),
        })
    }

    /// Returns why the workload's class fails, if that is known and holds for this workload without
    /// a closer look.
    pub(super) fn known_failure_of_class(&self, entry: &QueueEntry) -> Option<Rc<Unschedulable>> {
        // A preemptible workload may use reserved nodes whenever it ends, so its end makes no
        // difference.
        let is_ordinary = entry.class.preemptible == Preemptible::Yes
            && !entry.dependent
            && !entry.failed_before
            && !self.reservations.has(entry.uid);
        let key = FailureKey::of_class(&entry.class);
        self.unschedulable.get(&key).filter(|_| is_ordinary).cloned()
    }

    /// Returns why an equivalent workload failed. That does not hold for one with a reservation,
    /// which has more nodes than others, nor for one that avoids some.
    pub(super) fn known_failure(&self, request: &PlacementRequest<'a>) -> Option<Rc<Unschedulable>> {
        let is_ordinary = !request.has_failed && !self.reservations.has(request.workload.uid);
        self.unschedulable.get(&failure_key(request)).filter(|_| is_ordinary).cloned()
    }

    /// Remembers why a workload failed, for those that are equivalent to it.
    pub(super) fn remember_failure(&mut self, request: &PlacementRequest<'a>, reason: &Unschedulable) {
        if !request.has_failed {
            let of_class = Unschedulable { reservation: None, ..reason.clone() };
            self.unschedulable.insert(failure_key(request), Rc::new(of_class));
        }
    }

    /// Returns a number for the anti-affinities of other pods that select a gang, or `None` if there are none.
    fn repulsion_id(&mut self, workload: &Workload, gang: &[GroupNeed]) -> Option<usize> {
        let targets = self.has_facts.then(|| self.placer.targets.values())?;
        let all: BTreeSet<_> = targets.flat_map(|target| target.repulsions(workload, gang)).collect();
        let next = self.repulsions.len();
        (!all.is_empty()).then(|| *self.repulsions.entry(all).or_insert(next))
    }

    /// Moves the queue of the last step to its next workload that may be schedulable: whose class
    /// has not failed, which failed somewhere before and may avoid that place, or which has a
    /// reservation.
    pub(super) fn skip_failed_classes(&mut self) {
        let (unschedulable, reservations, state) = (&self.unschedulable, &self.reservations, self.context.state);
        self.queues.skip_to(|pool, next| {
            let classes = state.indices.equivalence_classes.of_pool(pool)?;
            let has_failed = |class: &EquivalenceClass| unschedulable.contains_key(&FailureKey::of_class(class));
            let open = classes.members.iter().filter(|(class, _)| !has_failed(class)).map(|(_, members)| members);
            let first =
                open.chain([&classes.failed_before]).filter_map(|members| members.range(next..).next().copied());
            first.chain(reservations.queued(state, pool).filter(|key| *key >= next)).min()
        });
    }
}

fn failure_key(request: &PlacementRequest<'_>) -> FailureKey {
    let until = request.access.until.filter(|_| !request.admission.may_use_reserved_quota);
    FailureKey { class: ClassId::of(request.class), until, tenant: request.tenant, repelled_by: request.repelled_by }
}
