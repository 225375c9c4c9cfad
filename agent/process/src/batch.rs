//! Batch attempts: one process per member, with its rank, the number of members, and an address for
//! rank 0 in its environment.

use std::collections::BTreeMap;

use agent_runtime::guard::plan::{Plan, Process, Ready, Role};
use agent_runtime::members::Member;
use agent_runtime::task;
use protocol::workload::{Rendezvous, RendezvousValue};

use crate::ports::free_ports;
use crate::prepare::Layout;
use crate::prepare_error::PrepareError;

/// Time that the other members get to end before they are killed, once one member failed, in ms.
const END_GRACE_MS: u64 = 5_000;

/// Creates the plan.
pub(super) fn plan(layout: &Layout<'_>) -> Result<Plan, PrepareError> {
    let spec = layout.order.launch.spec.batch.as_ref().ok_or(PrepareError::NoSection("batch"))?;
    let [port] = free_ports().map_err(|e| PrepareError::io("no free port on 127.0.0.1", e))?;
    let processes = layout
        .members
        .iter()
        .map(|member| Process {
            name: member.name(),
            argv: spec.command.iter().map(|word| task::expand(&layout.order.launch, word)).collect(),
            env: environment(layout, member, port),
            cwd: layout.working_dir.clone(),
            log: layout.log(&member.name()),
            role: Role::Decides,
        })
        .collect();
    Ok(Plan {
        attempt: layout.order.launch.attempt.to_string(),
        fence_ms: layout.fence_ms(),
        user: None,
        processes,
        ready: Ready::Started,
        end_grace_ms: END_GRACE_MS,
        verdict: None,
        scratch: vec![],
    })
}

fn environment(layout: &Layout<'_>, member: &Member, port: u16) -> BTreeMap<String, String> {
    let spec = &layout.order.launch.spec;
    let mut env = layout.base.of_member(member, []);
    env.retain(|name, _| !spec.is_rendezvous_variable(name));
    let place = Rendezvous {
        members: layout.members.len() as u32,
        host: "127.0.0.1",
        port,
        gpu_milli: member.each.gpu_milli,
        index_on_machine: member.local_rank,
    };
    env.extend(spec.rendezvous_variables(place).into_iter().map(|(name, value)| match value {
        RendezvousValue::MemberIndex => (name.to_owned(), member.rank.to_string()),
        RendezvousValue::Text(text) => (name.to_owned(), text),
    }));
    if spec.launcher().is_some() {
        // All members are on this machine, whose host name may have no address, or a public one.
        env.entry("GLOO_SOCKET_IFNAME".to_owned()).or_insert_with(|| "lo".to_owned());
    }
    env
}
