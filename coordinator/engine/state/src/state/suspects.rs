//! Nodes on which attempts failed recently, and their quarantines. `quarantine` decides whom they keep away.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use protocol::ids::{Namespace, NodeName, PoolName, Uid, UnixMs, WorkloadKey};
use protocol::incident::{IncidentKind, NodeIncident};
use record::Record;

use super::Workload;

/// The length of a node's first quarantine, in ms. Each further one is twice as long.
pub const QUARANTINE_MS: u64 = 600_000;
/// The length of the longest quarantine, in ms.
pub const MAX_QUARANTINE_MS: u64 = 3_600_000;
/// How long a failure counts against its node, in ms. It outlasts a quarantine, so that one more failure renews it.
pub const FAILURE_MEMORY_MS: u64 = 3 * MAX_QUARANTINE_MS;
/// The most nodes of a cluster whose failures are kept.
pub const MAX_SUSPECTS: usize = 256;
/// The number of different workloads that must have failed on a node.
const WORKLOADS: usize = 2;
/// The most failures that are kept for a node.
const MAX_FAILURES: usize = 8;
/// The longest description of a failure, in characters.
const MAX_DETAILS: usize = 400;

/// Whose workload it is, as far as anybody can tell.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Record)]
pub enum Tenant {
    /// The account of a user who signed in. A user's tokens share it.
    User(String),
    /// The workload's namespace, in a fleet without sign-in.
    Namespace(Namespace),
}

impl Tenant {
    /// Returns the tenant of a workload.
    pub fn of(workload: &Workload) -> Self {
        match &workload.submitter {
            Some(submitter) => Tenant::User(submitter.account.clone()),
            None => Tenant::Namespace(workload.key.namespace.clone()),
        }
    }
}

impl fmt::Display for Tenant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Tenant::User(account) => write!(f, "user {account}"),
            Tenant::Namespace(namespace) => write!(f, "namespace {namespace}"),
        }
    }
}

/// The latest failure of one workload on a node.
#[derive(Debug, Clone, PartialEq, Eq, Record)]
pub struct NodeFailure {
    /// The workload's name.
    pub key: WorkloadKey,
    /// Its UID.
    pub uid: Uid,
    /// Its pool, which decides who may see the failure.
    pub pool: PoolName,
    /// Its tenant.
    pub tenant: Tenant,
    /// What happened.
    pub kind: IncidentKind,
    /// When it was reported.
    pub at: UnixMs,
    /// The agent's words.
    pub details: String,
}

impl NodeFailure {
    /// Returns the failure of a workload, if the incident may be a defect of the node. Evictions, volumes and spot
    /// notices say nothing about it.
    pub(crate) fn of(workload: &Workload, incident: &NodeIncident, details: &str, at: UnixMs) -> Option<Self> {
        matches!(incident.kind, IncidentKind::StartFailure | IncidentKind::Loss).then(|| Self {
            key: workload.key.clone(),
            uid: workload.uid,
            pool: workload.pool.clone(),
            tenant: Tenant::of(workload),
            kind: incident.kind,
            at,
            details: details.chars().take(MAX_DETAILS).collect(),
        })
    }
}

/// The time in which a node is not used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Record)]
pub struct Quarantine {
    /// Its start.
    pub since: UnixMs,
    /// When the node is tried again.
    pub until: UnixMs,
}

/// A node on which attempts failed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Record)]
pub struct Suspect {
    /// Failures of different workloads, oldest first.
    pub failures: Vec<NodeFailure>,
    /// Its latest quarantine, which may be over.
    pub quarantine: Option<Quarantine>,
}

impl Suspect {
    /// Returns its quarantine unless that is over.
    pub fn quarantine_at(&self, now: UnixMs) -> Option<Quarantine> {
        self.quarantine.filter(|quarantine| now < quarantine.until)
    }

    /// Returns the tenants whose workloads failed there.
    pub fn tenants(&self) -> BTreeSet<&Tenant> {
        self.failures.iter().map(|failure| &failure.tenant).collect()
    }

    /// Returns true if no single user can have caused the failures.
    ///
    /// The loss of a node does not count, because a workload that crashes it takes those of others with it. Without
    /// sign-in one person may use several namespaces, so it takes one more.
    pub fn fails_everyone(&self) -> bool {
        let of_starts = self.failures.iter().filter(|failure| failure.kind == IncidentKind::StartFailure);
        let tenants: BTreeSet<&Tenant> = of_starts.map(|failure| &failure.tenant).collect();
        tenants.len() >= 3 || tenants.iter().filter(|tenant| matches!(tenant, Tenant::User(_))).count() >= 2
    }

    fn add(&mut self, failure: NodeFailure) {
        let now = failure.at;
        self.failures.retain(|earlier| earlier.uid != failure.uid);
        // One tenant's failures must not displace those of the others.
        let is_own = |earlier: &NodeFailure| earlier.tenant == failure.tenant;
        if self.failures.iter().filter(|earlier| is_own(earlier)).count() >= WORKLOADS {
            self.failures.remove(self.failures.iter().position(is_own).unwrap_or(0));
        } else if self.failures.len() >= MAX_FAILURES {
            self.failures.remove(0);
        }
        self.failures.push(failure);
        // Attempts that were placed before a quarantine began don't prolong it.
        if self.failures.len() >= WORKLOADS && self.quarantine_at(now).is_none() {
            let doubled = |last: Quarantine| last.until.0.saturating_sub(last.since.0).saturating_mul(2);
            let length = self.quarantine.map_or(QUARANTINE_MS, doubled).min(MAX_QUARANTINE_MS);
            self.quarantine = Some(Quarantine { since: now, until: now.plus(length) });
        }
    }
}

/// The suspect nodes of one cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Record)]
pub struct Suspects {
    /// By name.
    pub nodes: BTreeMap<NodeName, Suspect>,
}

impl Suspects {
    /// Records a failure, and forgets old ones.
    pub(crate) fn add(&mut self, node: NodeName, failure: NodeFailure) {
        let now = failure.at;
        self.nodes.retain(|_, suspect| {
            suspect.failures.retain(|earlier| now < earlier.at.plus(FAILURE_MEMORY_MS));
            !suspect.failures.is_empty()
        });
        if self.nodes.len() >= MAX_SUSPECTS && !self.nodes.contains_key(&node) {
            let weight = |suspect: &Suspect| {
                let is_quarantined = suspect.quarantine_at(now).is_some();
                (is_quarantined && suspect.fails_everyone(), is_quarantined, suspect.failures.last().map(|f| f.at))
            };
            let least = self.nodes.iter().min_by_key(|(_, suspect)| weight(suspect)).map(|(name, _)| name.clone());
            self.nodes.retain(|name, _| Some(name) != least.as_ref());
        }
        self.nodes.entry(node).or_default().add(failure);
    }
}
