//! Describes commands for the message of a failed test.

use engine::State;
use engine::commands::Command;
use itertools::Itertools;
use protocol::control::GroupPlacement;

/// The most nodes or victims in one line.
const LISTED: usize = 16;

fn nodes(members: &[GroupPlacement]) -> String {
    let shares = members.iter().flat_map(|group| &group.nodes);
    shares.take(LISTED).map(|share| format!("{}*{}", share.node, share.members)).join(" ")
}

pub fn describe(command: &Command, state: &State) -> Option<String> {
    Some(match command {
        Command::Bind(binding) => {
            let bypassed =
                binding.decision.bypassed.iter().map(|gang| format!(", past {}", gang.workload.name)).join("");
            format!("bind {} to {} {}{bypassed}", binding.key.name, binding.cluster, nodes(&binding.placement))
        }
        Command::Grow(growth) => format!("grow {} by {}", growth.key.name, nodes(&growth.members)),
        Command::Preempt(preemption) => {
            let whole = preemption.victims.iter().map(|victim| victim.key.name.to_string());
            let shrunk = preemption.shrinks.iter().map(|part| format!("{} of {}", nodes(&part.members), part.key.name));
            let verb = if preemption.moves { "move" } else { "preempt" };
            format!("{verb} {} for {}", whole.chain(shrunk).take(LISTED).join(", "), preemption.by.name)
        }
        Command::Report { report, .. } if report.state.is_final() || report.resized.is_some() => {
            format!("{} is {:?}", state.by_uid[&report.attempt.workload].name, report.state)
        }
        _ => return None,
    })
}
