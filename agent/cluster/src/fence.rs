//! Permission for fenced attempts to run on. Such an attempt ends itself after the time in its
//! specification unless the coordinator renews its permission with a lease. The time counts from
//! the lease request.

use std::collections::BTreeMap;

use protocol::ids::{AttemptId, MonotonicMs};

use super::attempt::TrackedAttempt;
use super::interface::Output;

/// Extends the permission of live attempts that this agent has on record. A response says nothing
/// about others, because they may belong to an earlier incarnation. The permission ends `speed` times
/// sooner than specifications say.
pub(super) fn extend_permissions(
    records: &BTreeMap<AttemptId, TrackedAttempt>,
    attempts: &[AttemptId],
    requested_at: MonotonicMs,
    speed: u64,
    out: &mut Vec<Output>,
) {
    for &attempt in attempts {
        let live = records.get(&attempt).filter(|record| !record.is_final());
        let after = live.and_then(TrackedAttempt::fence);
        if let Some(after) = after {
            out.push(Output::ExtendPermission { attempt, until: requested_at.plus(after.0 / speed) });
        }
    }
}
