//! The reasons why a command was rejected: one sentence each, with a remedy if a user may have sent
//! it.

use protocol::ids::{AttemptId, ClusterName, Namespace, PoolName, ReplicaId, Term, Uid, UnixMs, WorkloadKey};
use protocol::workload::SpecError;
use serde::{Deserialize, Serialize};

use crate::data::DataFault;
use crate::level::Level;
use crate::state::pools::PoolError;

/// The reason why a command was rejected and changed nothing.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum Refusal {
    /// Another workload has the name.
    #[error("workload {key} already exists (uid {uid}): delete it first, or choose another name")]
    NameTaken {
        /// The name.
        key: WorkloadKey,
        /// The UID of that workload.
        uid: Uid,
    },
    /// A workload of an atomic list was rejected.
    #[error("items[{index}]: {cause}; nothing of the list was submitted")]
    InList {
        /// Its position in the list, from 0.
        index: usize,
        /// The reason.
        cause: Box<Refusal>,
    },
    /// The UID was used for another name.
    #[error("uid {uid} belongs to workload {key}")]
    UidTaken {
        /// The name that has it.
        key: WorkloadKey,
        /// The uid.
        uid: Uid,
    },
    /// The user lacks a role.
    #[error("{why}")]
    Forbidden {
        /// The action, and the binding that would allow it.
        why: String,
    },
    /// The user has too many workloads in queues.
    #[error("{user} has {limit} queued workloads, which is the limit: wait until some have started, or cancel some")]
    TooManyQueued {
        /// The user.
        user: String,
        /// The limit.
        limit: u64,
    },
    /// There are too many bindings or tokens.
    #[error("{why}")]
    AccessLimit {
        /// The limit, and what to do.
        why: String,
    },
    /// No such binding or token.
    #[error("there is no {what}")]
    Missing {
        /// Its kind and name.
        what: String,
    },
    /// No such workload.
    #[error("there is no workload {key}")]
    NoWorkload {
        /// The name.
        key: WorkloadKey,
    },
    /// No such cluster.
    #[error("cluster {cluster} has not joined")]
    NoCluster {
        /// The name.
        cluster: ClusterName,
    },
    /// The specification has faults.
    #[error("{}", .0.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "))]
    Invalid(Vec<SpecError>),
    /// The binding is outdated.
    #[error("binding of {key} rejected: {why}")]
    StaleBinding {
        /// The workload.
        key: WorkloadKey,
        /// The change that made it outdated.
        why: String,
    },
    /// The term is not newer.
    #[error("term {term} is not newer than {current}")]
    OldTerm {
        /// The term offered.
        term: Term,
        /// The term in force.
        current: Term,
    },
    /// The report is about an attempt that this cluster does not have.
    #[error("cluster {cluster} reported on attempt {attempt}, which it does not have")]
    StrayReport {
        /// The cluster.
        cluster: ClusterName,
        /// The attempt.
        attempt: AttemptId,
    },
    /// An agent still observes the attempt, or there is none.
    #[error("workload {key}: {why}")]
    NotAbandoned {
        /// The workload.
        key: WorkloadKey,
        /// Why its attempt can't be forgotten, and what to do.
        why: String,
    },
    /// The preemption is outdated.
    #[error("preemption for {by} rejected: {why}")]
    StalePreemption {
        /// The workload that was to get the capacity.
        by: WorkloadKey,
        /// The change that made it outdated.
        why: String,
    },
    /// The growth is outdated.
    #[error("growth of {key} rejected: {why}")]
    StaleGrowth {
        /// The workload.
        key: WorkloadKey,
        /// The change that made it outdated.
        why: String,
    },
    /// The entitlement credit is outdated.
    #[error("entitlement credit of pool {pool} rejected: {why}")]
    StaleGrant {
        /// The pool.
        pool: PoolName,
        /// The change that made it outdated.
        why: String,
    },
    /// The workload must not be ended as idle.
    #[error("{key} is not ended as idle: {why}")]
    NotIdle {
        /// The workload.
        key: WorkloadKey,
        /// Why not.
        why: String,
    },
    /// The workload has time left, is on hold, or is already ending.
    #[error("{key} has not run out of time")]
    NotOutOfTime {
        /// The workload.
        key: WorkloadKey,
    },
    /// The record must not expire yet.
    #[error("the record of {key} does not expire now: {}", .due.map_or_else(
        || "the workload has not ended, or has no spec.ttlAfterFinished".to_owned(),
        |at| format!("it expires at {at}, and it is {now} now"),
    ))]
    NotDue {
        /// The workload.
        key: WorkloadKey,
        /// When it expires; `None` if never.
        due: Option<UnixMs>,
        /// The time now.
        now: UnixMs,
    },
    /// A pool or rule already exists.
    #[error("{what} already exists: change it, or choose another name")]
    Exists {
        /// Which.
        what: String,
    },
    /// The change would break a rule of the pools.
    #[error(transparent)]
    Pool(Box<PoolError>),
    /// The data location is invalid or does not exist.
    #[error(transparent)]
    Data(Box<DataFault>),
    /// No such cluster; a user may have mistyped.
    #[error("there is no cluster {cluster}; {}", known_clusters(.known))]
    UnknownCluster {
        /// The name.
        cluster: ClusterName,
        /// The first few clusters that exist.
        known: Vec<ClusterName>,
    },
    /// The cluster was removed.
    #[error("cluster {cluster} was removed{}: `tidewater cluster uncordon {cluster}` lets it join again", in_parentheses(.reason))]
    ClusterRemoved {
        /// The name.
        cluster: ClusterName,
        /// The operator and the reason; may be empty.
        reason: String,
    },
    /// The cluster can't be removed.
    #[error("cluster {cluster} is not removed: {why}")]
    ClusterStays {
        /// The name.
        cluster: ClusterName,
        /// The obstacle, and the remedy.
        why: String,
    },
    /// The attempt may not have ended itself yet.
    #[error("{key} is not considered gone: {why}")]
    NotFenced {
        /// The workload.
        key: WorkloadKey,
        /// Why not.
        why: String,
    },
    /// The attempt must not be ended by a drain.
    #[error("{key} is not ended by a drain: {why}")]
    NotDrained {
        /// The workload.
        key: WorkloadKey,
        /// Why not.
        why: String,
    },
    /// A replica can't sign workload tokens with this key.
    #[error("replica {replica} does not sign workload tokens with its new key: {why}")]
    TokenKeyRefused {
        /// The replica.
        replica: ReplicaId,
        /// Why not.
        why: String,
    },
    /// Some replicas may not support this command yet.
    #[error(
        "this needs feature level {needs}, and the coordinators are at level {level}: when all of them run a release that supports it, \
         `tidewater upgrade finish` raises the level"
    )]
    NeedsLevel {
        /// The level that it needs.
        needs: Level,
        /// The level in force.
        level: Level,
    },
    /// The feature level can't be raised.
    #[error("the feature level is not raised: {why}")]
    LevelStays {
        /// The obstacle, and the remedy.
        why: String,
    },
    /// The stored specifications have reached their limit.
    #[error(
        "{} stores {} MiB of workload specifications, and the limit is {} MiB: delete workloads that have ended, or give them \
         spec.ttlAfterFinished; `tidewater coordinator --max-stored` and `--max-stored-of-namespace` allow more",
        .namespace.as_ref().map_or_else(|| "the federation".to_owned(), |namespace| format!("namespace {namespace}")),
        .stored >> 20,
        .most >> 20
    )]
    Full {
        /// The namespace whose limit is reached; `None` for the limit of the whole federation.
        namespace: Option<Namespace>,
        /// The stored bytes.
        stored: u64,
        /// The limit in bytes.
        most: u64,
    },
    /// Another workload has the name now.
    #[error("workload {key} was replaced by another one (uid {uid}): check it before you delete it")]
    OtherUid {
        /// The name.
        key: WorkloadKey,
        /// The UID of that workload.
        uid: Uid,
    },
    /// The workload may have run since the backup that was restored.
    #[error("workload {key}: {why}")]
    StaysInDoubt {
        /// The name.
        key: WorkloadKey,
        /// Why, and what to do.
        why: String,
    },
    /// There are too many revocations.
    #[error(
        "{limit} identities are revoked, which is the limit: create a new CA instead (`tidewater identity --ca NEW-DIR`)"
    )]
    TooManyRevocations {
        /// The limit.
        limit: usize,
    },
    /// A cluster has too many cordoned nodes.
    #[error(
        "{limit} nodes of cluster {cluster} are cordoned, which is the limit: uncordon some, or close the whole cluster \
         with `tidewater cluster cordon {cluster}`"
    )]
    TooManyCordons {
        /// The cluster.
        cluster: ClusterName,
        /// The limit.
        limit: usize,
    },
    /// The request for nodes is outdated.
    #[error("request for nodes rejected: {why}")]
    StaleScaleUp {
        /// The change that made it outdated.
        why: String,
    },
}

fn known_clusters(known: &[ClusterName]) -> String {
    match known {
        [] => "none has joined".into(),
        known => format!("known clusters: {}", known.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")),
    }
}

/// Formats a reason that a user gave.
fn in_parentheses(reason: &str) -> String {
    if reason.is_empty() { String::new() } else { format!(" ({reason})") }
}

impl From<DataFault> for Refusal {
    fn from(fault: DataFault) -> Self {
        Refusal::Data(Box::new(fault))
    }
}

impl From<PoolError> for Refusal {
    fn from(fault: PoolError) -> Self {
        Refusal::Pool(Box::new(fault))
    }
}
