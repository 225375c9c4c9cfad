//! Adds `spec.setup` to the processes of members.
//!
//! A container can be changed freely, but all attempts here share one machine and its Python. So pip installs into a folder
//! of the member, which is deleted with the attempt.

use std::path::PathBuf;

use agent_runtime::guard::plan::Process;
use agent_runtime::guard::record::GuardRecord;
use agent_runtime::setup::command_prefix;
use protocol::workload::WorkloadSpec;

/// Returns the folder with the packages of all members.
pub(super) fn packages(record: &GuardRecord) -> PathBuf {
    record.path("work/packages")
}

/// Does nothing for a workload without a setup.
pub(super) fn add(member: &mut Process, spec: &WorkloadSpec, record: &GuardRecord) {
    let Some(setup) = &spec.setup else { return };
    member.argv.splice(..0, command_prefix(setup));
    member.cwd = super::code::working_dir(record, spec);
    let target = packages(record).join(&member.name).display().to_string();
    for (name, first) in [("PYTHONPATH", target.clone()), ("PATH", format!("{target}/bin"))] {
        let others = member.env.get(name).map(|others| format!(":{others}")).unwrap_or_default();
        member.env.insert(name.to_owned(), first + &others);
    }
    member.env.entry("PIP_TARGET".to_owned()).or_insert(target);
}
