//! Ends an attempt because its cluster or a node is drained. That is no failure: the workload keeps its
//! position in the queue and its retries, and is placed elsewhere once the attempt is gone.
//!
//! The leader's planner proposes this for each attempt (`plan::drains`), so a drain continues under
//! any leader. The state may have changed between proposal and commit, so everything is checked
//! again: the drain still exists, the attempt is still there and may be ended, and not
//! too many are ending at the same time.

use protocol::control::StopCause;
use protocol::ids::{AttemptNumber, ClusterName, NodeName, Term, Uid, WorkloadKey};
use record::Record;

use super::context::CommandContext;
use super::{Outcome, Refusal};
use crate::lifecycle::LifecycleEvent;
use crate::state::{Attempt, DrainEffect, State, TimelineEvent, Workload};

/// An attempt that ends because its cluster or a node is drained.
#[derive(Debug, Clone, PartialEq, Eq, Record)]
pub struct DrainEnd {
    /// The term in which this was planned, which must be the current one.
    pub term: Term,
    /// The workload.
    pub key: WorkloadKey,
    /// Its UID.
    pub uid: Uid,
    /// Its live attempt.
    pub attempt: AttemptNumber,
    /// The cluster of that attempt.
    pub cluster: ClusterName,
    /// The drained node; `None` for the whole cluster.
    #[n(5, default, level = 7)]
    pub node: Option<NodeName>,
}

impl CommandContext<'_> {
    pub(super) fn end_drained(&mut self, end: &DrainEnd) -> Result<Outcome, Refusal> {
        let stale = |why: String| Refusal::NotDrained { key: end.key.clone(), why };
        let reason = check(self.state, end).map_err(stale)?;
        let drained = TimelineEvent::Drained {
            attempt: end.attempt,
            cluster: end.cluster.clone(),
            reason,
            node: end.node.clone(),
        };
        match self.request_end(&end.key, StopCause::Drained, LifecycleEvent::Preempt, drained) {
            true => Ok(Outcome::Done),
            false => Err(Refusal::NoWorkload { key: end.key.clone() }),
        }
    }
}

/// Returns the reason for the drain if the attempt may be ended.
fn check(state: &State, end: &DrainEnd) -> Result<String, String> {
    let cluster = &end.cluster;
    state.check_planned_in(end.term).map_err(|error| error.to_string())?;
    let joined = state.clusters.get(cluster).ok_or_else(|| format!("cluster {cluster} has not joined"))?;
    let node = end.node.as_ref();
    let kind = if node.is_some() { "node" } else { "cluster" };
    let place = node.map_or_else(|| cluster.to_string(), |node| format!("{cluster}/{node}"));
    let drained = joined.cordon_of(node).and_then(|cordon| Some((cordon.drain?, &cordon.reason)));
    let (drain, reason) = drained.ok_or_else(|| format!("{kind} {place} is no longer being drained"))?;
    let is_there = |attempt: &Attempt| node.is_none_or(|node| attempt.nodes().any(|own| own == node));
    if joined.lost_since.is_some() {
        return Err(format!("cluster {cluster} is lost"));
    }
    let workload = state.workload(&end.key).filter(|w| w.uid == end.uid).ok_or("the workload no longer exists")?;
    let live = workload.live_attempt().filter(|a| a.number == end.attempt && a.cluster == *cluster && is_there(a));
    let live = live.ok_or_else(|| format!("attempt {} is no longer live in {place}", end.attempt))?;
    match drain.effect_at(node, workload, live) {
        DrainEffect::MustEnd => {}
        DrainEffect::RunsToCompletion => return Err("it is non-preemptible, and the drain is not forced".into()),
        DrainEffect::Ending | DrainEffect::Unobservable => return Err(format!("it is {}", workload.phase)),
    }
    if let Some(most) = drain.max_at_once {
        let ends = |(workload, attempt): &(&Workload, &Attempt)| {
            is_there(attempt) && drain.effect_at(node, workload, attempt) == DrainEffect::Ending
        };
        let ending = state.live_in(cluster).filter(ends).count();
        if ending >= most as usize {
            return Err(format!("{ending} attempts are ending in {place} already, and the limit is {most}"));
        }
    }
    Ok(reason.clone())
}
