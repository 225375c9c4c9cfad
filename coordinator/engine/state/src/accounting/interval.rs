//! A time during which an attempt held the same GPUs at the same prices.

use protocol::control::{AttemptState, Price, StopCause};
use protocol::ids::{AttemptNumber, ClusterName, Namespace, PoolName, UnixMs};
use protocol::sku::Sku;
use record::Record;
use smol_str::SmolStr;

use crate::state::{Attempt, Workload};

/// The GPUs of one model that an attempt holds.
#[derive(Debug, Clone, PartialEq, Eq, Record)]
pub struct Holding {
    /// The model.
    pub model: Sku,
    /// Thousandths of a GPU.
    pub gpu_milli: u64,
    /// The price of a GPU-hour in thousandths, if the cluster has one.
    pub price_milli: Option<u64>,
}

/// The way in which an interval ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Record)]
pub enum End {
    /// Its attempt went on.
    Continues,
    /// Its attempt succeeded or was cancelled.
    Finished,
    /// Its attempt was preempted, drained or put on hold.
    Preempted,
    /// Its attempt failed, for whatever cause.
    Failed,
}

impl End {
    /// Returns the end of a workload's attempt that is not live any more.
    pub(super) fn of(workload: &Workload, number: AttemptNumber) -> Self {
        let Some(attempt) = workload.attempts.iter().rfind(|attempt| attempt.number == number) else {
            return Self::Failed;
        };
        let was_cancelled = workload.cancel_requested || matches!(attempt.stop, Some((_, StopCause::Cancelled)));
        if attempt.reported == Some(AttemptState::Succeeded) || workload.phase == crate::Phase::Succeeded {
            Self::Finished
        } else if attempt.is_preempted() {
            Self::Preempted
        } else if was_cancelled {
            Self::Finished
        } else {
            Self::Failed
        }
    }
}

/// A time during which an attempt held the same GPUs at the same prices.
#[derive(Debug, Clone, PartialEq, Eq, Record)]
pub struct Interval {
    /// Identifies the attempt within the accounts.
    pub attempt: u64,
    /// The attempt's number within its workload.
    pub number: AttemptNumber,
    /// The workload's namespace.
    pub namespace: Namespace,
    /// Its user ([`user_of`]).
    pub user: SmolStr,
    /// Its pool.
    pub pool: PoolName,
    /// The attempt's cluster.
    pub cluster: ClusterName,
    /// Its GPUs by model. `None` if it was found after a restore, and its size is unknown.
    pub holdings: Option<Vec<Holding>>,
    /// The start of the attempt's first interval.
    pub began_at: UnixMs,
    /// Its own start.
    pub since: UnixMs,
    /// Its end, once it is closed.
    pub until: UnixMs,
    /// The wait in the queue, if it begins with the attempt's binding.
    pub waited_ms: Option<u64>,
    /// How it ended.
    pub end: End,
}

/// Returns the name under which a workload is charged: its user's account, or its namespace without sign-in.
pub fn user_of(workload: &Workload) -> &str {
    workload.submitter.as_ref().map_or(workload.key.namespace.as_str(), |submitter| &submitter.account)
}

/// Returns what a live attempt holds, including members that are leaving.
pub(super) fn holdings(attempt: &Attempt, prices: &[Price]) -> Option<Vec<Holding>> {
    if attempt.full_placement().is_empty() {
        return None;
    }
    let mut all: Vec<Holding> = vec![];
    for group in attempt.held() {
        let gpu_milli = group.each.gpu_milli.saturating_mul(group.members().into());
        let Some(model) = group.sku.as_ref().filter(|_| gpu_milli > 0) else { continue };
        match all.iter_mut().find(|holding| holding.model == *model) {
            Some(holding) => holding.gpu_milli = holding.gpu_milli.saturating_add(gpu_milli),
            None => {
                let price_milli = prices.iter().find(|price| price.sku == *model).map(|price| price.milli_per_gpu_hour);
                all.push(Holding { model: model.clone(), gpu_milli, price_milli });
            }
        }
    }
    Some(all)
}

impl Interval {
    /// Returns the first interval of an attempt.
    pub(super) fn first(
        id: u64,
        workload: &Workload,
        attempt: &Attempt,
        holdings: Option<Vec<Holding>>,
        now: UnixMs,
    ) -> Self {
        let ready_at = workload.queued_since().max(workload.hold_changed_at().unwrap_or_default());
        Self {
            attempt: id,
            number: attempt.number,
            namespace: workload.key.namespace.clone(),
            user: user_of(workload).into(),
            pool: workload.pool.clone(),
            cluster: attempt.cluster.clone(),
            began_at: now,
            since: now,
            until: now,
            waited_ms: (attempt.bound_at == now && holdings.is_some()).then(|| now.0.saturating_sub(ready_at.0)),
            holdings,
            end: End::Continues,
        }
    }

    /// Returns the next interval of the same attempt.
    pub(super) fn successor(&self, pool: PoolName, holdings: Option<Vec<Holding>>, now: UnixMs) -> Self {
        Self { pool, holdings, since: now, until: now, waited_ms: None, ..self.clone() }
    }
}
