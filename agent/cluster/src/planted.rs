//! Bugs that the simulation has to find, to show that it would find real ones. Only test builds
//! have this file. They change what an agent receives or what it gives out.

use protocol::control::CoordinatorMessage;
use protocol::ids::Term;

use crate::{Input, Output};

pub use protocol::planted::select;

/// The names of the planted bugs, and what each of them breaks.
pub const BUGS: &[(&str, &str)] = &[
    ("launch-twice", "the runtime is told twice to start an attempt"),
    ("ignore-epoch", "commands and leases of earlier leaders are accepted"),
    ("forget-stop", "an attempt that was to be stopped continues after a restart of the agent"),
    ("acknowledge-all", "the confirmation of a report also counts for later reports on the attempt"),
];

/// Makes messages of earlier leaders look like those of the current one, and confirms too much.
pub(crate) fn input(mut input: Input, current: Term) -> Input {
    if protocol::planted::is("ignore-epoch")
        && let Input::FromCoordinator { message, .. } = &mut input
        && let CoordinatorMessage::Lease { term, .. } | CoordinatorMessage::Command { term, .. } = message
    {
        *term = current.max(*term);
    }
    if protocol::planted::is("acknowledge-all")
        && let Input::FromCoordinator { message: CoordinatorMessage::ReportCommitted { revision, .. }, .. } = &mut input
    {
        *revision = u64::MAX;
    }
    input
}

/// Repeats each start.
pub(crate) fn outputs(outputs: Vec<Output>) -> Vec<Output> {
    if !protocol::planted::is("launch-twice") {
        return outputs;
    }
    let starts: Vec<Output> = outputs.iter().filter(|output| matches!(output, Output::Start { .. })).cloned().collect();
    outputs.into_iter().chain(starts).collect()
}

/// Leaves out the stops.
pub(crate) fn outputs_after_restart(mut outputs: Vec<Output>) -> Vec<Output> {
    outputs.retain(|output| !protocol::planted::is("forget-stop") || !matches!(output, Output::Stop { .. }));
    outputs
}
