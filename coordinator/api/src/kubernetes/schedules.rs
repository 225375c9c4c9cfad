//! Changes schedules. Unlike other workloads, they can be changed completely, which affects their later runs.

use std::sync::Arc;

use engine::commands::{Command, Reschedule};
use engine::state::Workload;
use protocol::api::{ClientMetadata, WorkloadObject};
use protocol::ids::LogIndex;
use protocol::workload::{Controls, WorkloadSpec};

use super::call::Call;
use super::views::Projection;
use super::workloads::pick;
use crate::errors::ApiError;
use crate::workloads::admit;

/// Admits the new form of a schedule, and returns the command that stores it. `before` is its current object as a workload.
pub(super) async fn replacement(
    call: &Call,
    projection: Projection,
    (stored, version): (&Workload, LogIndex),
    (before, mut after): (WorkloadSpec, WorkloadObject),
    metadata: ClientMetadata,
    warnings: &mut Vec<String>,
) -> Result<Command, ApiError> {
    if projection != Projection::Workload {
        after.spec = with_other_fields(&stored.spec, before, after.spec);
    }
    let (mut entry, key, _) = admit(&call.api, Box::new(after.into()), stored.key.namespace.clone()).await?;
    warnings.append(&mut entry.warnings);
    let spec = Arc::new(entry.workload.spec);
    Ok(Command::Reschedule(Box::new(Reschedule { key, uid: stored.uid, version, spec, metadata: Arc::new(metadata) })))
}

/// Adds the stored fields that a native object can't express. Those that came from its old template are derived anew.
fn with_other_fields(stored: &WorkloadSpec, before: WorkloadSpec, after: WorkloadSpec) -> WorkloadSpec {
    let old = stored.manifest.as_ref().map(Controls::of_manifest).unwrap_or_default();
    WorkloadSpec {
        manifest: after.manifest,
        schedule: after.schedule,
        hold: pick(before.hold, after.hold, stored.hold),
        pool: if old.is_for_kueue { after.pool } else { pick(before.pool, after.pool, stored.pool.clone()) },
        priority: match old.priority_class {
            Some(_) => after.priority,
            None => pick(before.priority, after.priority, stored.priority),
        },
        ttl_after_finished: stored.ttl_after_finished.filter(|ttl| Some(*ttl) != old.ttl),
        time_limit: stored.time_limit.filter(|limit| Some(*limit) != old.time_limit),
        ..stored.clone()
    }
}
