//! Random histories: submissions, plans, reports, lost and returning clusters, and cancellations in
//! any order, as on a very bad day. After each step the invariants of [`super::invariants`] are
//! checked.

use engine::State;
use engine::commands::{Binding, Command, Cordoning, Expect, Fence, GrantCredit, Growth, Preemption};
use engine::commands::{Edit, EditableFields};
use engine::plan::{Plan, PlanCache, PlanLimits, PlannerMemory, RECLAIM_AFTER_MS, plan_again, plan_on, plan_within};
use engine::state::pools::CreditGrant;
use engine::state::{Attempt, Workload};
use protocol::api::ClientMetadata;
use protocol::codec::{decode_record, encode_record};
use protocol::control::{AttemptReport, GroupPlacement, NodeShare, Resized};
use protocol::data::{DataKey, DataSpec, DataUri};
use protocol::ids::*;
use protocol::placement::all_members;
use protocol::pool::*;
use protocol::resources::{DataSize, Span};
use protocol::sku::Sku;
use protocol::workload::{DataNeed, Dependency, OnClusterLoss};

use super::invariants::{check_nodes, check_step, is_avoided, location_of};
use super::script::state_of;
use super::*;

use super::operations::{CLUSTERS, DATA, FEW_NAMES, NAMES, Op, POOLS, STATES};

mod entitlements;
mod preemptions;
mod settling;

/// The most ended workloads in memory. It is small, so that others are archived.
const MAX_ENDED: usize = 2;
/// The zone that some workloads require.
pub const ZONE: &str = "z-1";

/// The current state of a history.
#[derive(Clone)]
pub struct History {
    pub state: State,
    fleet: Fleet,
    now: u64,
    bindings: Vec<Binding>,
    memory: PlannerMemory,
    plan_cache: PlanCache,
    preemptions: Vec<Preemption>,
    growths: Vec<Growth>,
    /// How many attempts were preempted.
    pub victims: usize,
    /// How many attempts were ended because their cluster was drained.
    pub drained: usize,
    /// How many members were added, and how many were taken away for other workloads.
    pub resized: (u32, u32),
    /// All commands with their times, if they are recorded.
    pub log: Option<Vec<(UnixMs, Command)>>,
}

impl History {
    pub fn new() -> Self {
        let mut fleet = Fleet::default();
        for (name, zone) in CLUSTERS.iter().zip(["z-0", ZONE].into_iter().cycle()) {
            let with_gpus = NodeCapacity { zone: Zone::new(zone).ok(), ..node("n0", Some("H100"), resources(8, 8, 4)) };
            fleet.set(name, vec![with_gpus, node("n1", None, resources(4, 4, 0))]);
        }
        Self {
            state: State::default(),
            fleet,
            now: 0,
            bindings: vec![],
            memory: PlannerMemory::default(),
            plan_cache: PlanCache::default(),
            preemptions: vec![],
            growths: vec![],
            victims: 0,
            drained: 0,
            resized: (0, 0),
            log: None,
        }
    }

    /// Returns the capacity that the planner sees.
    pub fn fleet(&self) -> &Fleet {
        &self.fleet
    }

    /// Returns the plan that would be made now.
    pub fn plan(&self) -> Plan {
        plan_on(&self.state, &self.fleet.capacity, &self.memory, UnixMs(self.now), 100)
    }

    /// Keeps the memory of a plan whose commands are lost, and advances the time.
    pub fn plan_and_wait(&mut self, ms: u64) {
        self.memory = self.plan().memory;
        self.now += ms;
    }

    /// Advances the time if it is earlier.
    pub fn wait_until(&mut self, at: UnixMs) {
        self.now = self.now.max(at.0);
    }

    /// Adds an empty cluster.
    pub fn add_cluster(&mut self, name: &str, nodes: Vec<NodeCapacity>) -> Result<(), String> {
        self.fleet.set(name, nodes);
        let (info, incarnation) = (info(name, "eu-west"), Incarnation(1));
        let join = Command::Join { info, incarnation, last_command: CommandNumber(0), attempts: vec![] };
        self.accepted(join)
    }

    /// Applies a command that must not be rejected.
    pub fn accepted(&mut self, command: Command) -> Result<(), String> {
        let text = format!("{command:?}");
        self.apply(command)?.map_err(|refusal| format!("{refusal}\n  after {text}"))
    }

    /// Runs an operation, and checks the invariants.
    pub fn step(&mut self, op: &Op) -> Result<(), String> {
        match op {
            Op::Tick { ms } => self.now += ms,
            Op::CatchUp { cluster } => self.fleet.catch_up(&self.state, CLUSTERS[*cluster]),
            Op::Plan { limit } => {
                let plan = plan_within(
                    &self.state,
                    &self.fleet.capacity,
                    &self.memory,
                    UnixMs(self.now),
                    PlanLimits::of(*limit),
                );
                self.check_plan_variants(&plan, *limit)?;
                let now = self.state.now.max(UnixMs(self.now));
                let to_archive = self.state.to_archive(now, MAX_ENDED);
                self.check_entitlements(&plan, now)?;
                self.memory = plan.memory;
                for binding in plan.bindings {
                    self.check_return_to_failure(&binding, now)?;
                    self.check_zones(&binding.key, &binding.cluster, &binding.placement)?;
                    self.bindings.push(binding.clone());
                    let applied = self.apply(Command::Bind(Box::new(binding)))?;
                    applied.map_err(|r| format!("a new binding was rejected: {r}"))?;
                }
                for growth in plan.growths {
                    let attempt =
                        self.state.workloads[&growth.key].live_attempt().ok_or("an attempt grows that is not live")?;
                    self.check_zones(&growth.key, &attempt.cluster, &growth.members)?;
                    self.growths.push(growth.clone());
                    let applied = self.apply(Command::Grow(Box::new(growth)))?;
                    applied.map_err(|r| format!("a new growth was rejected: {r}"))?;
                }
                if let Some(memory) = self.memory.news(&self.state.memory) {
                    let remember = Command::Remember { term: self.state.term, memory: Box::new(memory) };
                    self.apply(remember)?.map_err(|r| format!("the memory of the planner was rejected: {r}"))?;
                }
                for (key, uid) in plan.expirations {
                    let applied = self.apply(Command::Expire { key, uid })?;
                    applied.map_err(|r| format!("an expired record was not deleted: {r}"))?;
                }
                if !to_archive.is_empty() {
                    let applied = self.apply(Command::Archive { workloads: to_archive })?;
                    applied.map_err(|r| format!("an ended workload was not archived: {r}"))?;
                }
                for end in plan.drains {
                    self.drained += 1;
                    let applied = self.apply(Command::EndDrained(Box::new(end)))?;
                    applied.map_err(|r| format!("a new end for a drain was rejected: {r}"))?;
                }
                let mut is_stale = false;
                for preemption in plan.preemptions {
                    // A gang may count on what the victims of an earlier one leave.
                    if !is_stale {
                        self.check_preemption_effect(&preemption)?;
                    }
                    self.preemptions.push(preemption.clone());
                    // Bindings and drains of the same plan may have changed what the pools hold.
                    is_stale |= self.apply(Command::Preempt(Box::new(preemption)))?.is_err();
                }
                for credit_grant in plan.credit_grants {
                    let applied = self.apply(Command::GrantCredit(Box::new(credit_grant)))?;
                    applied.map_err(|r| format!("a new credit grant was rejected: {r}"))?;
                }
            }
            _ => {
                if let Some(command) = self.command(op) {
                    let _outcome = self.apply(command)?;
                }
                if matches!(op, Op::Term) {
                    self.memory = self.state.memory.taken_up(UnixMs(self.now), RECLAIM_AFTER_MS);
                }
            }
        }
        Ok(())
    }

    /// Checks that all members are in zones that the workload accepts.
    fn check_zones(
        &self,
        key: &WorkloadKey,
        cluster: &ClusterName,
        placement: &[GroupPlacement],
    ) -> Result<(), String> {
        let (required, nodes) =
            (&self.state.workloads[key].spec.placement.zones, &self.fleet.capacity.clusters[cluster].nodes);
        let is_accepted =
            |name: &NodeName| nodes.iter().any(|node| node.name == *name && required.allow(node.zone.as_ref()));
        let mut placed = placement.iter().flat_map(|group| &group.nodes).map(|share| &share.node);
        placed
            .find(|name| !is_accepted(name))
            .map_or(Ok(()), |name| Err(format!("{key} is on {name} of {cluster}, in a zone that it does not accept")))
    }

    /// Checks that the plan is the same if fewer reasons are requested, and if the cache of the
    /// last plan is reused.
    fn check_plan_variants(&mut self, plan: &Plan, limit: usize) -> Result<(), String> {
        for explained in [0, 2] {
            let bounds = PlanLimits { explained, ..PlanLimits::of(limit) };
            let before = (&self.memory, &mut self.plan_cache);
            let mut variant = plan_again(&self.state, &self.fleet.capacity, before, UnixMs(self.now), bounds);
            variant.waiting = plan.waiting.clone();
            variant.work = plan.work;
            if variant != *plan {
                return Err(format!("with {explained} explanations the plan is {variant:?}\n  and not {plan:?}"));
            }
        }
        Ok(())
    }

    /// Returns the command of an operation, if it has one now.
    pub fn command(&self, op: &Op) -> Option<Command> {
        Some(match op {
            Op::Term => Command::BeginTerm { term: Term(self.state.term.0 + 1) },
            Op::Submit {
                name,
                count,
                gpus,
                priority,
                retries,
                pool,
                non_preemptible,
                duration,
                after,
                ttl,
                reads,
                extra,
            } => {
                let skus: &[&str] = if *gpus > 0 { &["H100"] } else { &[] };
                let group = group("w", *count, 1, 1, *gpus, skus);
                let mut spec = if *extra > 0 { ray(1, vec![elastic(group, *extra)]) } else { batch(vec![group]) };
                (spec.priority, spec.retries.limit) = (*priority, *retries);
                spec.preemptible = (!non_preemptible).into();
                spec.expected_duration = (*duration > 0).then(|| Span(*duration * 20_000));
                // Sometimes this is the workload itself, or completes a cycle. Then it is rejected.
                let after = NAMES.get(*after).filter(|_| *after < FEW_NAMES);
                spec.depends_on = after.map(|n| Dependency::on_success(key(n).name)).into_iter().collect();
                spec.ttl_after_finished = Some(Span(*ttl)).filter(|_| *ttl > 30_000);
                let read =
                    DATA.get(reads / 2).map(|n| DataNeed { data: data_key(n), require: reads.is_multiple_of(2) });
                spec.data = read.into_iter().collect();
                // Every other workload fails over.
                spec.on_cluster_loss = [OnClusterLoss::Failover, OnClusterLoss::Wait][name % 2];
                let zone = (*name == 2 && *priority > 0).then(|| Zone::new(ZONE).unwrap());
                spec.placement.zones.require = zone.into_iter().collect();
                spec.pool = POOLS.get(*pool).map(|p| script::pool(p).into());
                Command::Submit { key: key(NAMES[*name]), uid: uid(NAMES[*name]), spec: spec.into() }
            }
            Op::SetData { name, gib, places } => {
                // Sometimes there is no copy at all. Then it is rejected.
                let (clusters, region) = (CLUSTERS.iter().take(*places), (*places == 4).then_some("eu-west"));
                let spec = DataSpec {
                    size: DataSize(gib * 1024),
                    clusters: clusters.skip(places / 2).map(|c| super::cluster(c)).collect(),
                    regions: region.map(|r| Region::new(r).unwrap()).into_iter().collect(),
                    uri: data_uri(DATA[*name]),
                };
                Command::SetData { name: data_name(DATA[*name]), spec: Box::new(spec), expect: Expect::Any }
            }
            Op::Edit { name, priority, pool } => {
                let record = self.state.find(&key(NAMES[*name]))?;
                let fields = self.state.workload(record.key()).filter(|_| *pool <= POOLS.len()).map(|workload| {
                    let pool = POOLS.get(*pool).map(|pool| script::pool(pool).into());
                    EditableFields { priority: *priority, pool, ..EditableFields::of(&workload.spec) }
                });
                let labels = [("priority".to_owned(), "x".repeat(*pool))].into();
                let metadata = ClientMetadata { labels, ..ClientMetadata::default() }.into();
                let (key, uid, version) = (record.key().clone(), record.uid(), record.version());
                Command::Edit(Box::new(Edit { key, uid, version, fields, metadata }))
            }
            Op::DeleteData { name } => Command::DeleteData { name: data_name(DATA[*name]) },
            Op::GrowAgain { which } => {
                let growth = self.growths.get(which % self.growths.len().max(1))?.clone();
                Command::Grow(Box::new(growth))
            }
            Op::PreemptAgain { which } => {
                let preemption = self.preemptions.get(which % self.preemptions.len().max(1))?.clone();
                Command::Preempt(Box::new(preemption))
            }
            Op::SetPool { name, parent, reservation, limit, share, is_static, within } => {
                let lending = if *is_static { Lending::Static } else { Lending::Elastic };
                let limit = Some(limit * 1000).filter(|l| *l < 6000);
                let quota = Quota { reservation: reservation * 1000, limit, share: *share, lending };
                let resource = if limit.is_some() { Resource::Gpu } else { Resource::Model(Sku::from_driver("H100")) };
                let spec = PoolSpec {
                    parent: POOLS.get(*parent).map(|p| script::pool(p)),
                    resources: Quotas([(resource, quota)].into()),
                    order: if *share == 2 { QueueOrder::LeastServed } else { QueueOrder::Submitted },
                    preemption_within: if *within { WithinPool::ByPriority } else { WithinPool::Never },
                    ..PoolSpec::default()
                };
                Command::SetPool { name: script::pool(POOLS[*name]), spec: Box::new(spec), expect: Expect::Any }
            }
            Op::DeletePool { name } => Command::DeletePool { name: script::pool(POOLS[*name]) },
            Op::GrantCredit { name, gpus } => {
                let to = || Amounts([(Resource::Gpu, gpus * 1000)].into());
                let grant = (*gpus > 0).then(|| CreditGrant { to: to(), until: UnixMs(self.now + gpus * 600_000) });
                let (term, pool) = (self.state.term, script::pool(POOLS[*name]));
                Command::GrantCredit(Box::new(GrantCredit { term, pool, grant }))
            }
            Op::Owner { pool } => {
                let spec = OwnershipSpec { pool: Some(script::pool(POOLS[*pool])), parent: None };
                let owner = Namespace::new("default").unwrap();
                Command::SetOwnershipRule { owner, spec, expect: Expect::Any }
            }
            Op::BindAgain { which, older_term } => self.bind_again(*which, *older_term)?,
            Op::Report { name, cluster, attempt_back, revision_back, state, size } => {
                let w = self.state.workload(&key(NAMES[*name]))?;
                let last = w.attempts.last()?;
                let cluster = CLUSTERS.get(*cluster).map_or_else(|| last.cluster.clone(), |c| super::cluster(c));
                let mut report = report(
                    NAMES[*name],
                    last.number.0.saturating_sub(*attempt_back),
                    (last.revision + 1).saturating_sub(*revision_back),
                    state_of(STATES[*state]),
                );
                report.resized = reported_size(w, last, *size);
                Command::Report { cluster, report }
            }
            Op::Join { cluster, life, took_all, forgets, state } => {
                self.join(CLUSTERS[*cluster], *life, *took_all, *forgets, STATES[*state])
            }
            Op::Lose { cluster } => Command::LoseCluster { cluster: super::cluster(CLUSTERS[*cluster]) },
            Op::Cancel { name } => Command::Cancel { key: key(NAMES[*name]) },
            Op::Delete { name } => Command::Delete { key: key(NAMES[*name]) },
            Op::Expire { name } => Command::Expire { key: key(NAMES[*name]), uid: uid(NAMES[*name]) },
            Op::Forget { name, attempt_back } => {
                let last = self.state.workload(&key(NAMES[*name]))?.attempts.last()?.number.0;
                let number = AttemptNumber(last.saturating_sub(*attempt_back));
                let attempt = AttemptId { workload: uid(NAMES[*name]), number };
                Command::Forget { key: key(NAMES[*name]), attempt, reason: "its node was taken away".into() }
            }
            Op::Fence { name, attempt_back, older_term } => {
                let last = self.state.workload(&key(NAMES[*name]))?.attempts.last()?.number.0;
                Command::Fence(Box::new(Fence {
                    term: Term(self.state.term.0.saturating_sub(u64::from(*older_term))),
                    key: key(NAMES[*name]),
                    uid: uid(NAMES[*name]),
                    attempt: AttemptNumber(last.saturating_sub(*attempt_back)),
                }))
            }
            Op::Cordon { cluster, how } => {
                let reason = Some("its nodes are replaced".to_owned()).filter(|_| how.is_multiple_of(2));
                let to = match how {
                    0..=1 => Cordoning::Lift,
                    2..=3 => Cordoning::Cordon { reason },
                    how => Cordoning::Drain { reason, force: *how == 6, max_at_once: (*how == 5).then_some(1) },
                };
                Command::Cordon { cluster: super::cluster(CLUSTERS[*cluster]), to }
            }
            Op::Remove { cluster, lost_for_good } => Command::RemoveCluster {
                cluster: super::cluster(CLUSTERS[*cluster]),
                reason: "its lease ended".into(),
                lost_for_good: *lost_for_good,
            },
            Op::Plan { .. } | Op::Tick { .. } | Op::CatchUp { .. } => return None,
        })
    }

    /// Returns whether a cluster has copies of all data that a workload requires.
    fn has_data(&self, w: &Workload, cluster: &ClusterName) -> bool {
        let Some(target) = self.state.clusters.get(cluster) else { return false };
        w.spec.data.iter().filter(|need| need.require).all(|need| {
            let copies = location_of(&self.state, &need.data).map(|(_, data)| &data.spec);
            copies.is_some_and(|c| c.clusters.contains(cluster) || c.regions.contains(&target.info.region))
        })
    }

    /// Checks that a workload returns to where it failed only if no other place could hold it, even
    /// when empty, or if it still keeps those nodes.
    fn check_return_to_failure(&self, binding: &Binding, now: UnixMs) -> Result<(), String> {
        let w = &self.state.workloads[&binding.key];
        if binding.decision.despite.is_none() || w.keeps_nodes_until(now).is_some() {
            return Ok(());
        }
        let need = &w.spec.gang().pop().unwrap();
        for (name, frame) in &self.fleet.capacity.clusters {
            let lost = self.state.clusters.get(name).is_none_or(|c| c.lost_since.is_some() || c.cordon.is_some());
            if lost || is_avoided(w, name, None, now) || !self.has_data(w, name) {
                continue;
            }
            let accepted = |n: &&NodeCapacity| w.spec.placement.zones.allow(n.zone.as_ref());
            let open = frame.nodes.iter().filter(accepted).filter(|n| !is_avoided(w, name, Some(&n.name), now));
            let members = |n: &NodeCapacity| {
                let times = |have: u64, each: u64| have.checked_div(each).unwrap_or(u64::MAX);
                times(n.total.gpu_milli, need.each.gpu_milli).min(times(n.total.cpu_milli, need.each.cpu_milli))
            };
            let holds: u64 = open.map(members).sum();
            if holds >= u64::from(need.count) {
                return Err(format!("{} returns to where it failed, although {name} could hold it", w.key));
            }
        }
        Ok(())
    }

    /// Returns an earlier binding again, or a similar one from an earlier leader.
    fn bind_again(&self, which: usize, older_term: bool) -> Option<Command> {
        let mut binding = self.bindings.get(which % self.bindings.len().max(1))?.clone();
        if older_term {
            let w = self.state.workload(&binding.key)?;
            binding.term = Term(self.state.term.0.checked_sub(1)?);
            binding.attempt = AttemptNumber(w.attempts.last().map_or(0, |a| a.number.0) + 1);
        }
        Some(Command::Bind(Box::new(binding)))
    }

    /// Lets an agent join. It reports all its attempts except one (`forgets`), and has received all
    /// commands, or only those that it reported.
    fn join(&self, name: &str, life: u128, took_all: bool, forgets: usize, state: &str) -> Command {
        let open = self.state.workloads().filter_map(|w| Some((w, w.live_attempt()?)));
        let held: Vec<_> = open.filter(|(_, a)| a.cluster.as_str() == name).collect();
        let attempts: Vec<AttemptReport> = held
            .iter()
            .enumerate()
            .filter(|(i, _)| *i != forgets)
            .map(|(_, (w, a))| report(w.key.name.as_str(), a.number.0, a.revision + 1, state_of(state)))
            .collect();
        let last = self.state.clusters.get(&cluster(name)).map_or(0, |c| c.last_command.0);
        let last_command = CommandNumber(if took_all { last } else { 0 });
        Command::Join { info: info(name, "eu-west"), incarnation: Incarnation(life), last_command, attempts }
    }

    fn apply(&mut self, command: Command) -> Result<Result<(), engine::commands::Refusal>, String> {
        if let Some(log) = &mut self.log {
            log.push((UnixMs(self.now), command.clone()));
        }
        let before = self.state.clone();
        let index = LogIndex(before.applied.0 + 1);
        let applied = self.state.apply(index, &command, UnixMs(self.now));
        let mut again = before.clone();
        let same = again.apply(index, &command, UnixMs(self.now)) == applied && again == self.state;
        if !same {
            return Err("the same command on the same state had another result".into());
        }
        if let (Command::Preempt(p), Ok(_)) = (&command, &applied.outcome) {
            self.victims += p.victims.len();
            self.resized.1 += p.shrinks.iter().map(|s| all_members(&s.members)).sum::<u32>();
        }
        if let (Command::Grow(growth), Ok(_)) = (&command, &applied.outcome) {
            self.resized.0 += all_members(&growth.members);
        }
        let with_command = |e: String| format!("{e}\n  after {command:?}");
        check_step(&before, &command, &applied, &self.state).map_err(with_command)?;
        check_nodes(&self.state, &self.fleet).map_err(with_command)?;
        let bytes = encode_record(&self.state).map_err(|e| e.to_string())?;
        if decode_record::<State>(&bytes).map_err(|e| e.to_string())? != self.state {
            return Err("the state changed by being encoded and decoded".into());
        }
        Ok(applied.outcome.map(|_| ()))
    }
}

/// Returns how workloads name the data: `images` by a URI below that of the location.
fn data_key(name: &str) -> DataKey {
    match data_uri(name) {
        Some(uri) => DataKey::Uri(DataUri::new(&format!("{uri}/v7")).unwrap()),
        None => DataKey::Name(data_name(name)),
    }
}

pub(super) fn data_uri(name: &str) -> Option<DataUri> {
    (name == "images").then(|| DataUri::new("s3://images").unwrap())
}

pub(super) fn data_name(name: &str) -> DataName {
    DataName::new(name).unwrap()
}

/// Returns what an agent may report about the latest resize: that it is complete or not, or that a
/// member beyond the minimum is missing. Or it reports on an earlier one.
fn reported_size(w: &Workload, last: &Attempt, size: u8) -> Option<Resized> {
    let resize = last.resize.as_ref().filter(|_| size < 7)?;
    let number = CommandNumber(resize.number.0 - u64::from(size == 6));
    let mut missing = resize.missing.clone();
    let workers = last.placement.last()?;
    let beyond = workers.nodes.iter().map(|s| s.members).sum::<u32>() > w.spec.gang().last()?.count;
    if size == 5 && beyond {
        let one = NodeShare { members: 1, ..workers.nodes.last()?.clone() };
        match missing.first_mut().and_then(|m| m.nodes.iter_mut().find(|s| s.node == one.node)) {
            Some(known) => known.members += 1,
            None => missing.push(GroupPlacement { nodes: vec![one], ..workers.clone() }),
        }
    }
    Some(Resized { number, settled: size != 4, missing, leaving: vec![] })
}

/// Runs a whole history. Returns its final state, or the first violation with the number of the
/// step.
pub fn run(ops: &[Op]) -> Result<History, String> {
    let mut history = History::new();
    history.accepted(Command::RaiseLevel { to: engine::Level::LATEST })?;
    for (i, op) in ops.iter().enumerate() {
        history.step(op).map_err(|e| format!("step {i}: {e}"))?;
    }
    history.settle().map_err(|e| format!("after the faults stopped: {e}"))?;
    Ok(history)
}
