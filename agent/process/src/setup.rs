//! Adds `spec.setup` to the processes of members.
//!
//! A container can be changed freely, but all attempts here share one machine and its Python. So each member gets a
//! virtual environment, which is deleted with the attempt.

use std::path::PathBuf;

use agent_runtime::guard::plan::Process;
use agent_runtime::guard::record::GuardRecord;
use agent_runtime::setup::command_prefix;
use protocol::workload::{WorkloadSpec, shell_line};

/// Returns the folder with the packages of all members.
pub(super) fn packages(record: &GuardRecord) -> PathBuf {
    record.path("work/packages")
}

/// Does nothing for a workload without a setup.
pub(super) fn add(member: &mut Process, spec: &WorkloadSpec, record: &GuardRecord) {
    let Some(setup) = &spec.setup else { return };
    let folder = packages(record).join(&member.name).display().to_string();
    let create =
        shell_line(&["python3", "-I", "-c", include_str!("member_environment.py"), &folder].map(str::to_owned));
    // Ray, Spark and installed scripts such as torchrun name their own interpreter, so they need PYTHONPATH.
    let script = format!(
        r#"if command -v python3 >/dev/null; then
tidewater_packages=$({create})
export PYTHONPATH="$tidewater_packages${{PYTHONPATH:+:$PYTHONPATH}}" PATH="${{tidewater_packages%/lib/*}}/bin:$PATH"
fi
{setup}"#
    );
    member.argv.splice(..0, command_prefix(&script));
    member.cwd = super::code::working_dir(record, spec);
}
