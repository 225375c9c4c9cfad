//! Checks the reasons of a plan: resolves exactly what a waiting workload lacks according to its
//! reason, until the workload starts. Apart from the reasons, this shares nothing with the planner.

use engine::capacity::NodeCapacity;
use engine::commands::{Command, Expect};
use engine::reasons::{Obstacle, QuotaBound, Shortfall, WaitCause, Waiting};
use engine::{Phase, State};
use protocol::data::{DataKey, DataSpec};
use protocol::ids::*;
use protocol::pool::{PoolSpec, Quota};
use protocol::resources::DataSize;

use super::histories::{History, ZONE, data_name, data_uri};
use super::script::state_of;
use super::{batch, group, node, report, resources};

/// More than one workload can need: one for each pool above it, for each dependency, and for a few
/// clusters.
const MAX_CURES: usize = 24;
/// The most clusters that are added for one workload. The first one is already large enough for the
/// whole queue.
const MAX_CLUSTERS: usize = 2;

/// Returns the waiting workloads.
pub fn waiting(history: &History) -> Vec<Uid> {
    let queued = history.state.workloads().filter(|w| w.phase == Phase::Queued);
    queued.map(|w| w.uid).collect()
}

/// Resolves the reasons of a workload until it starts. Returns what was resolved, in order.
pub fn start(history: History, uid: Uid) -> Result<Vec<&'static str>, String> {
    let mut run = CureRun { history, cured: vec![], added: 0 };
    run.start(uid)?;
    Ok(run.cured)
}

struct CureRun {
    history: History,
    cured: Vec<&'static str>,
    added: usize,
}

impl CureRun {
    fn start(&mut self, uid: Uid) -> Result<(), String> {
        let mut reasons: Vec<Waiting> = vec![];
        while self.cured.len() < MAX_CURES {
            let plan = self.history.plan();
            if let Some(binding) = plan.bindings.iter().find(|b| b.uid == uid) {
                return self.history.accepted(Command::Bind(Box::new(binding.clone())));
            }
            let why = plan.waiting.get(&uid).ok_or("it waits without a reason")?.clone();
            if reasons.last() == Some(&why) {
                return Err(format!("this was resolved, and it has the same reason again: {why:?}"));
            }
            let cure = self
                .cure(uid, &why)
                .map_err(|e| format!("{e}\n  reason {why:?}\n  resolved before {:?}", self.cured))?;
            self.cured.push(cure);
            reasons.push(why);
        }
        Err(format!("it still waits after all reasons were resolved: {reasons:?}"))
    }

    fn cure(&mut self, uid: Uid, why: &Waiting) -> Result<&'static str, String> {
        match &why.cause {
            WaitCause::Backoff { until } => {
                self.history.wait_until(*until);
                Ok("backoff")
            }
            WaitCause::Dependencies { awaited } => {
                let names = awaited.iter().map(|a| a.workload.clone()).collect::<Vec<_>>();
                names.iter().try_for_each(|name| self.succeed(uid, name))?;
                Ok("dependency")
            }
            WaitCause::UnknownData { data } => {
                data.iter().try_for_each(|data| self.copy_data(location_name(data))).map(|()| "data")
            }
            WaitCause::Quota(short) => self.extend_quota(short),
            WaitCause::NoClusters => self.add_cluster().map(|()| "cluster"),
            WaitCause::NoRoom | WaitCause::BehindOthers { .. } | WaitCause::Impossible => {
                let lacking = why.candidates.iter().find_map(|c| match c.obstacle.as_deref() {
                    Some(Obstacle::NoCopy { data, .. }) => Some(data.clone()),
                    _ => None,
                });
                let short = why.candidates.iter().find_map(|c| match c.obstacle.as_deref() {
                    Some(Obstacle::BeyondEntitlement(short)) => Some(short.clone()),
                    _ => None,
                });
                match (&why.cause, lacking) {
                    (_, Some(data)) if self.added > 0 => self.copy_data(data.as_str()).map(|()| "copy"),
                    _ if self.added > 0 && short.is_some() => {
                        short.map_or(Err("none".into()), |short| self.extend_quota(&short)).map(|_| "model")
                    }
                    (cause, _) => {
                        self.add_cluster()?;
                        Ok(match cause {
                            WaitCause::NoRoom => "capacity",
                            WaitCause::Impossible => "impossible",
                            _ => "behind",
                        })
                    }
                }
            }
            WaitCause::BeingPlaced => {
                // The next plan knows which earmarks these bindings have ended.
                for binding in self.history.plan().bindings {
                    self.history.accepted(Command::Bind(Box::new(binding)))?;
                }
                // A gang with victims starts elsewhere only just before the GPUs there would be idle for too long.
                self.history.plan_and_wait(4_000);
                Ok("being placed")
            }
            WaitCause::Companion { .. }
            | WaitCause::NoTokens
            | WaitCause::InDoubt { .. }
            | WaitCause::Held
            | WaitCause::OverBudget { .. } => Err("no history has this reason".into()),
        }
    }

    /// Adds a cluster that is large enough for everybody.
    fn add_cluster(&mut self) -> Result<(), String> {
        self.added += 1;
        if self.added > MAX_CLUSTERS {
            return Err("an empty cluster could hold the whole queue".into());
        }
        let in_zone = |node| NodeCapacity { zone: Zone::new(ZONE).ok(), ..node };
        let nodes = (0..40).map(|n| in_zone(node(&format!("n{n}"), Some("H100"), resources(64, 512, 8))));
        self.history.add_cluster(&format!("new-{}", self.added), nodes.collect())
    }

    /// Adds a copy of the data to every cluster.
    fn copy_data(&mut self, name: &str) -> Result<(), String> {
        let regions = [Region::new("eu-west").unwrap()].into();
        let spec = Box::new(DataSpec { size: DataSize(1), regions, uri: data_uri(name), ..DataSpec::default() });
        self.history.accepted(Command::SetData { name: data_name(name), spec, expect: Expect::Any })
    }

    /// Removes the bound by which a pool's quota is too small.
    fn extend_quota(&mut self, short: &Shortfall) -> Result<&'static str, String> {
        let change = |spec: &PoolSpec, quota: Quota| {
            let mut spec = spec.clone();
            spec.resources.0.insert(short.resource.clone(), quota);
            spec
        };
        let pool_path = pool_path(&self.history.state, &short.pool);
        if short.bound == QuotaBound::Limit {
            let spec = &pool_path[0].1;
            let free = change(spec, Quota { limit: None, ..spec.quota(&short.resource) });
            return self.set(&short.pool, free).map(|()| "limit");
        }
        // Begins at the root, because no pool can reserve more than the one above it.
        for (depth, (name, spec)) in pool_path.iter().rev().enumerate() {
            let reservation = 1_000_000_000 >> depth;
            self.set(name, change(spec, Quota { limit: None, reservation, ..spec.quota(&short.resource) }))?;
        }
        if short.bound == QuotaBound::Reservation {
            return Ok("reservation");
        }
        // An entitlement is a part of the fleet, so there must be one.
        if self.added == 0 {
            self.add_cluster()?;
        }
        Ok("entitlement")
    }

    fn set(&mut self, name: &PoolName, spec: PoolSpec) -> Result<(), String> {
        self.history.accepted(Command::SetPool { name: name.clone(), spec: Box::new(spec), expect: Expect::Any })
    }

    /// Lets a dependency succeed. If it does not exist, or has ended without success, another
    /// workload of that name is submitted first.
    fn succeed(&mut self, of: Uid, name: &WorkloadName) -> Result<(), String> {
        let waits = self.history.state.workloads().find(|w| w.uid == of).ok_or("it no longer exists")?;
        let key = WorkloadKey { namespace: waits.key.namespace.clone(), name: name.clone() };
        // It may be archived.
        let phase = self.history.state.find(&key).map(|record| record.phase());
        if phase.is_none_or(Phase::is_terminal) {
            if phase.is_some() {
                self.history.accepted(Command::Delete { key: key.clone() })?;
            }
            let (uid, spec) =
                (Uid(of.0 ^ 0xcafe ^ (self.cured.len() as u128) << 32), batch(vec![group("w", 1, 1, 1, 0, &[])]));
            self.history.accepted(Command::Submit { key: key.clone(), uid, spec: spec.into() })?;
        }
        let uid = self.history.state.workloads[&key].uid;
        if self.history.state.workloads[&key].phase == Phase::Queued {
            self.start(uid)?;
        }
        let w = &self.history.state.workloads[&key];
        let attempt = w.live_attempt().ok_or("a dependency is neither queued nor live")?;
        let mut success = report(name.as_str(), attempt.number.0, attempt.revision + 1, state_of("succeeded"));
        success.attempt.workload = uid;
        let cluster = attempt.cluster.clone();
        self.history.accepted(Command::Report { cluster, report: success })?;
        match self.history.state.workload(&key).map(|w| w.phase) {
            Some(Phase::Succeeded) => Ok(()),
            Some(phase) if !phase.is_terminal() => Err(format!("{name} is {phase} after a report that it succeeded")),
            // It was being cancelled or deleted, which is final. So another one is submitted.
            _ => self.succeed(of, name),
        }
    }
}

/// Returns a pool and those above it, with their specifications.
fn pool_path(state: &State, pool: &PoolName) -> Vec<(PoolName, PoolSpec)> {
    let all = state.pools.all();
    let spec = |name: &PoolName| all.get(name).map_or_else(PoolSpec::default, |spec| (*spec).clone());
    let mut pool_path = vec![(pool.clone(), spec(pool))];
    while let Some(parent) = pool_path.last().and_then(|(_, spec)| spec.parent.clone()) {
        pool_path.push((parent.clone(), spec(&parent)));
    }
    pool_path
}

/// Returns the name of the data location to which a workload refers.
fn location_name(data: &DataKey) -> &str {
    match data {
        DataKey::Name(name) => name.as_str(),
        DataKey::Uri(uri) => uri.as_str().split('/').nth(2).unwrap(),
    }
}
