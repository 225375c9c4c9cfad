//! Lays out the objects of an attempt with the agent's settings and the context of its launch.

use std::net::{Ipv4Addr, SocketAddr};

use pod_guard::messages::Key;
use protocol::control::{AttemptState, LaunchOrder};
use protocol::errors::FailureClass;
use protocol::quic::Address;
use tokio::time::Instant;

use super::attempt::{AttemptContext, START_TIME};
use crate::kube::Backoff;
use crate::runtime::layout::hook::LayoutHook;
use crate::runtime::layout::input::{Guard, LayoutInput, NamespaceRules};
use crate::runtime::layout::manifests::Manifests;
use crate::runtime::layout::steps;
use crate::runtime::objects::failure::{failed, infrastructure};
use crate::runtime::records::launch_context::LaunchContext;

/// Lays out objects that are about to be created.
pub(crate) async fn lay_out(
    hook: &dyn LayoutHook,
    context: &AttemptContext,
    order: &LaunchOrder,
    launch_context: &LaunchContext,
    rules: NamespaceRules,
) -> Result<Manifests, AttemptState> {
    let address = match (&launch_context.guard_key, &context.shared.settings.guards) {
        (Some(_), Some(guards)) => resolve(context, &guards.address).await?,
        _ => UNRESOLVED,
    };
    build(hook, context, order, launch_context, address, rules)
}

/// Lays out objects of a launched attempt again, for their names and the affinity of pods. It needs
/// no name service.
pub(crate) fn lay_out_again(
    hook: &dyn LayoutHook,
    context: &AttemptContext,
    order: &LaunchOrder,
    launch_context: &LaunchContext,
) -> Result<Manifests, AttemptState> {
    build(hook, context, order, launch_context, UNRESOLVED, NamespaceRules::default())
}

/// Stands for the address of the agent where no guard will use it.
const UNRESOLVED: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);

fn build(
    hook: &dyn LayoutHook,
    context: &AttemptContext,
    order: &LaunchOrder,
    launch_context: &LaunchContext,
    agent: SocketAddr,
    rules: NamespaceRules,
) -> Result<Manifests, AttemptState> {
    let settings = &context.shared.settings;
    let guard = launch_context.guard_key.as_ref().zip(settings.guards.as_ref());
    let guard = guard.map(|(key, guards)| Guard { image: guards.image.clone(), address: agent, key: key.clone() });
    let manifests = steps::lay_out(
        hook,
        LayoutInput { order, settings, launch: launch_context, guard: guard.as_ref(), rules: &rules },
    );
    manifests.map_err(|error| failed(FailureClass::User, error.to_string()))
}

/// Resolves the address at which guards reach the agent.
async fn resolve(context: &AttemptContext, address: &Address) -> Result<SocketAddr, AttemptState> {
    let began = Instant::now();
    let mut backoff = Backoff::new();
    loop {
        let cause = match address.look_up(|_| true).await {
            Ok(found) => return Ok(found),
            Err(cause) => cause,
        };
        let message = format!("the agent's address for guards (--guard-address) can't be resolved: {cause}");
        if began.elapsed() > START_TIME {
            return Err(infrastructure(message));
        }
        context.report_waiting(message).await;
        backoff.wait().await;
    }
}

/// Creates a key for the attempt's guards, if the workload fails over or has code.
pub(crate) fn new_guard_key(order: &LaunchOrder) -> Result<Option<String>, AttemptState> {
    let key = (order.spec.fence().is_some() || order.spec.code.is_some()).then(Key::new_text).transpose();
    key.map_err(|cause| infrastructure(format!("no key for its guards could be generated: {cause}")))
}
