//! Unpacks uploaded code into an attempt's folder. All members share that copy, and it is deleted with the attempt.

use std::path::PathBuf;

use agent_runtime::code::{AttemptCode, CodeError};
use agent_runtime::guard::record::GuardRecord;
use code_archive::{Access, unpack_code};
use protocol::control::{AttemptState, LaunchOrder};
use protocol::workload::WorkloadSpec;

use super::{Handle, Inner, blocking};

/// Returns the directory of an attempt's code.
pub(super) fn directory(record: &GuardRecord) -> PathBuf {
    record.path("code")
}

/// Returns the directory in which the user's commands run.
pub(super) fn working_dir(record: &GuardRecord, spec: &WorkloadSpec) -> PathBuf {
    match (&spec.code, &spec.working_dir) {
        (Some(_), Some(folder)) => directory(record).join(folder),
        (Some(_), None) => directory(record),
        (None, Some(path)) => path.into(),
        (None, None) => record.path("work"),
    }
}

/// Does nothing for a workload without code.
pub(super) async fn unpack(
    inner: &Inner,
    record: &GuardRecord,
    handle: &Handle,
    order: &LaunchOrder,
) -> Result<(), CodeError> {
    let Some(code) = AttemptCode::of(order, inner.code.get())? else { return Ok(()) };
    let index =
        code.fetch(|waiting_for| inner.emit(order.attempt, handle, AttemptState::Starting { waiting_for })).await?;
    let target = directory(record);
    Ok(blocking(move || unpack_code(index.reader(|chunk| code.read(chunk.digest)), &target, Access::Owner)).await?)
}
