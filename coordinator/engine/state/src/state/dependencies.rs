//! Dependencies between workloads of a namespace: a workload can wait until others have succeeded,
//! or until another one has a cluster in which both must run.
//!
//! The success of a workload is recorded at once in those that depend on it, so it does not matter
//! if its own record is deleted later. An end without success is recorded as well, but only to
//! explain the wait once the record is deleted. Unless any outcome will do, it doesn't end the wait, because a
//! rerun may take that name. The waiting workload is *blocked* meanwhile, and so are its own dependents.

use std::collections::{BTreeMap, BTreeSet};

use protocol::api::FailedDependency;
use protocol::ids::{ClusterName, WorkloadKey, WorkloadName};
use protocol::workload::Dependency;
use protocol::workload::WorkloadSpec;

use super::{State, UnmetDependency, Workload, WorkloadRecord};
use crate::level::Level;
use crate::lifecycle::Phase;
use crate::state::reasons::WaitCause;

/// Dependencies that have not succeeded yet, by name, each with the phase in which it ended, if it
/// has.
pub(crate) type UnmetDependencies = BTreeMap<WorkloadName, Option<Phase>>;

impl State {
    /// Returns the dependencies for which a new workload has to wait.
    pub(crate) fn dependencies_of_new(&self, key: &WorkloadKey, spec: &WorkloadSpec) -> UnmetDependencies {
        let phase_of = |name: &WorkloadName| self.find(&key.sibling(name)).map(WorkloadRecord::phase);
        let is_met =
            |dependency: &Dependency| phase_of(&dependency.workload).is_some_and(|phase| dependency.is_met_by(phase));
        let unmet =
            spec.depends_on.iter().filter(|dependency| !is_met(dependency)).map(|dependency| &dependency.workload);
        unmet.map(|name| (name.clone(), phase_of(name).filter(|phase| phase.is_terminal()))).collect()
    }

    /// Returns the dependencies for which a workload still waits, by name.
    pub fn unmet_dependencies(&self, workload: &Workload) -> Vec<UnmetDependency> {
        let dependencies = workload.awaits.iter().map(|(name, ended)| {
            let phase = self.find(&workload.key.sibling(name)).map(WorkloadRecord::phase);
            UnmetDependency { workload: name.clone(), phase, ended: ended.filter(|_| phase.is_none()) }
        });
        dependencies.collect()
    }

    /// Returns the failed or cancelled workload that keeps this one from starting, however far up its pipeline.
    pub fn blocker(&self, workload: &Workload) -> Option<FailedDependency> {
        if workload.phase != Phase::Queued {
            return None;
        }
        workload.awaits.iter().find_map(|(name, ended)| {
            let key = workload.key.sibling(name);
            match self.find(&key).map(WorkloadRecord::phase).or(*ended)? {
                Phase::Failed => Some(FailedDependency { workload: name.clone(), cancelled: false }),
                Phase::Cancelled => Some(FailedDependency { workload: name.clone(), cancelled: true }),
                _ => self.workload(&key)?.blocked_by.as_deref().cloned(),
            }
        })
    }

    /// Returns the value for [`Workload::blocked_by`].
    pub(crate) fn blocker_to_record(&self, workload: &Workload) -> Option<Box<FailedDependency>> {
        self.blocker(workload).filter(|_| self.level >= Level(8)).map(Box::new)
    }

    /// Warns about the dependencies of a new workload that nothing is about to meet.
    pub fn dependency_warnings(&self, key: &WorkloadKey) -> Vec<String> {
        let Some(workload) = self.workload(key) else { return vec![] };
        let blocked =
            self.blocker(workload).map(|blocker| format!("{blocker}: it waits until a rerun of that succeeds"));
        let mut warnings = Vec::from_iter(blocked);
        for name in workload.awaits.keys() {
            match self.find(&key.sibling(name)) {
                None => {
                    warnings.push(format!("its dependency {name} does not exist: it waits until that is submitted"))
                }
                Some(WorkloadRecord::InMemory(other)) if other.spec.is_serving() => {
                    warnings.push(format!("its dependency {name} runs until it is deleted, and never succeeds"));
                }
                Some(_) => {}
            }
        }
        warnings
    }

    /// Returns the workload in whose cluster this one must run, and that cluster. Returns `None` if
    /// it may run in any.
    ///
    /// # Errors
    /// The other workload has never been placed, so this one waits.
    pub fn companion(&self, workload: &Workload) -> Result<Option<(WorkloadName, ClusterName)>, WaitCause> {
        let Some(name) = &workload.spec.placement.same_cluster_as else { return Ok(None) };
        let key = workload.key.sibling(name);
        let other = self.find(&key);
        match other.and_then(WorkloadRecord::cluster) {
            Some(cluster) => Ok(Some((name.clone(), cluster.clone()))),
            None => Err(WaitCause::Companion { workload: name.clone(), phase: other.map(WorkloadRecord::phase) }),
        }
    }

    /// Returns the name in `sameClusterAs` if it is that of an array, which never has a cluster.
    pub fn followed_array<'s>(&self, key: &WorkloadKey, spec: &'s WorkloadSpec) -> Option<&'s WorkloadName> {
        let name = spec.placement.same_cluster_as.as_ref()?;
        self.workload(&key.sibling(name))?.spec.array.is_some().then_some(name)
    }

    /// Returns a schedule for which a specification would wait for ever, and the field that names it.
    pub(crate) fn awaited_schedule<'s>(
        &self,
        key: &WorkloadKey,
        spec: &'s WorkloadSpec,
    ) -> Option<(&'static str, &'s WorkloadName)> {
        let dependencies = spec.depends_on.iter().map(|dependency| ("spec.dependsOn", &dependency.workload));
        let companion = spec.placement.same_cluster_as.iter().map(|name| ("spec.placement.sameClusterAs", name));
        dependencies.chain(companion).find(|(_, name)| self.indices.timers.schedules.contains(&key.sibling(name)))
    }

    /// Returns the workloads that wait for this one.
    pub(crate) fn dependents(&self, key: &WorkloadKey) -> Vec<WorkloadKey> {
        self.indices.dependents.get(key).into_iter().flatten().cloned().collect()
    }

    /// Returns the cycle of dependencies that a new workload would close, if there is one: none of
    /// its workloads could ever start.
    pub(crate) fn dependency_cycle(&self, key: &WorkloadKey, spec: &WorkloadSpec) -> Option<Vec<WorkloadName>> {
        let direct = || spec.depends_on.iter().map(|d| &d.workload);
        if direct().any(|name| *name == key.name) {
            return Some(vec![key.name.clone(), key.name.clone()]);
        }
        // Only a workload for which others already wait can close a cycle.
        if !self.indices.dependents.contains_key(key) {
            return None;
        }
        let mut predecessors: BTreeMap<&WorkloadName, &WorkloadName> = direct().map(|name| (name, &key.name)).collect();
        let mut to_visit: Vec<&WorkloadName> = direct().collect();
        let mut visited: BTreeSet<&WorkloadName> = BTreeSet::new();
        while let Some(current) = to_visit.pop() {
            if *current == key.name {
                let mut path = vec![current.clone()];
                let mut previous = predecessors.get(current);
                while let Some(name) = previous {
                    path.push((*name).clone());
                    previous = predecessors.get(*name).filter(|_| **name != key.name);
                }
                path.reverse();
                return Some(path);
            }
            if !visited.insert(current) {
                continue;
            }
            let workload = self.workload(&key.sibling(current)).filter(|w| !w.phase.is_terminal());
            for name in workload.into_iter().flat_map(|w| w.awaits.keys()).filter(|name| !visited.contains(*name)) {
                predecessors.insert(name, current);
                to_visit.push(name);
            }
        }
        None
    }
}

impl Workload {
    /// Records the end of another workload, on which this one may depend.
    pub(crate) fn dependency_ended(&mut self, name: &WorkloadName, ended: Phase) {
        if self.spec.depends_on.iter().any(|dependency| dependency.workload == *name && dependency.is_met_by(ended)) {
            self.awaits.remove(name);
        } else if let Some(known) = self.awaits.get_mut(name) {
            *known = Some(ended);
        }
    }

    /// Returns true if it can't start however much capacity is free: it is on hold, it waits for dependencies or for
    /// `spark-submit`, or it comes from a backup and may have run since.
    pub fn is_dependent(&self) -> bool {
        self.spec.hold || self.is_over_budget || self.in_doubt || !self.awaits.is_empty() || self.spec.awaits_parts()
    }
}
