//! The connection between the cluster role and the runtime: outputs become calls of the runtime, in
//! order, and the runtime's events become inputs.

use std::sync::Arc;

use protocol::autoscaling::ScaleOrder;
use protocol::control::AttemptState;
use protocol::errors::FailureClass;
use protocol::ids::{AttemptId, NodeName};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::core::CoreEvent;
use crate::cluster::{Input, Output};
use crate::node::NodeSampler;
use crate::runtime::any::AnyRuntime;
use crate::runtime::{Devices, Runtime, RuntimeError};

/// A task for the runtime.
pub enum RuntimeOrder {
    /// An output of the cluster role that needs no connection.
    Output(Box<Output>),
    /// Keeps pods that are not pinned off these nodes.
    Cordon(Vec<NodeName>),
    /// Asks the cluster's autoscaler for these nodes.
    Nodes(Vec<ScaleOrder>),
}

/// Carries out orders one after the other, so that a stop never overtakes its start.
pub async fn carry_out(
    runtime: AnyRuntime,
    mut orders: mpsc::UnboundedReceiver<RuntimeOrder>,
    inbox: mpsc::Sender<CoreEvent>,
    sampler: Option<Arc<NodeSampler>>,
    stop: CancellationToken,
) {
    loop {
        let order = tokio::select! {
            biased;
            () = stop.cancelled() => None,
            order = orders.recv() => order,
        };
        match (order, &runtime) {
            (None, _) => return,
            (Some(RuntimeOrder::Output(output)), _) => {
                carry_out_output(&runtime, *output, &inbox, sampler.as_deref()).await
            }
            (Some(RuntimeOrder::Cordon(nodes)), AnyRuntime::Kubernetes(runtime)) => runtime.set_cordoned(nodes),
            (Some(RuntimeOrder::Nodes(orders)), AnyRuntime::Kubernetes(runtime)) => runtime.set_node_orders(orders),
            // Processes have neither a scheduler nor an autoscaler.
            (Some(RuntimeOrder::Cordon(_) | RuntimeOrder::Nodes(_)), _) => {}
        }
    }
}

async fn carry_out_output(
    runtime: &AnyRuntime,
    output: Output,
    inbox: &mpsc::Sender<CoreEvent>,
    sampler: Option<&NodeSampler>,
) {
    match output {
        Output::Start { number, order, assignment } => {
            tracing::debug!(attempt = %order.attempt, members = assignment.members.len(), "starting an attempt");
            if let Err(error) = runtime.start(number, &order, &Devices::from(&assignment)).await {
                report_failure(inbox, order.attempt, error).await;
            }
        }
        Output::Resize { number, order, assignment, leaving, grace_ms } => {
            let members = &assignment.members;
            tracing::debug!(attempt = %order.attempt, members = members.len(), leaving = leaving.len(), "resizing an attempt");
            if let Err(error) = runtime.resize(number, &order, members, &leaving, grace_ms).await {
                // The order is durable and repeated at the agent's next start.
                tracing::error!(attempt = %order.attempt, %error, "an attempt could not be resized yet");
            }
        }
        Output::Stop { attempt, grace_ms } => {
            tracing::debug!(%attempt, grace_ms, "stopping an attempt");
            if let Err(error) = runtime.stop(attempt, grace_ms).await {
                report_failure(inbox, attempt, error).await;
            }
        }
        Output::ExtendPermission { attempt, until } => runtime.extend_permission(attempt, until),
        Output::Relocate { attempt, assignment } => {
            if let AnyRuntime::Kubernetes(runtime) = runtime {
                tracing::debug!(%attempt, "members have left their planned nodes, so later pods follow them");
                runtime.relocate(attempt, assignment);
            }
        }
        Output::Forget { attempt } => {
            tracing::debug!(%attempt, "forgetting an attempt whose end is committed");
            if let Err(error) = runtime.forget(attempt).await {
                tracing::warn!(%attempt, %error, "the record of an ended attempt could not be deleted");
            }
        }
        // Only those for the node role in this process come here.
        Output::WantFullFrame { .. } => {
            if let Some(sampler) = sampler {
                sampler.request_full();
            }
        }
        // The core has the connections, and sends these itself.
        Output::Send { .. } | Output::EndNode { .. } => {}
    }
}

/// Reports an attempt as failed because the runtime rejected its order and started nothing.
async fn report_failure(inbox: &mpsc::Sender<CoreEvent>, attempt: AttemptId, error: RuntimeError) {
    let state =
        AttemptState::Failed { class: FailureClass::Infrastructure, message: error.to_string(), exit_code: None };
    let _ = inbox.send(CoreEvent::Input(Input::Runtime { attempt, state })).await;
}

/// Forwards the values of a channel to the cluster role, in order, as inputs.
pub async fn forward<T>(
    mut from: mpsc::Receiver<T>,
    inbox: mpsc::Sender<CoreEvent>,
    stop: CancellationToken,
    meaning: impl Fn(T) -> Input,
) {
    loop {
        let next = tokio::select! {
            biased;
            () = stop.cancelled() => None,
            next = from.recv() => next,
        };
        let Some(next) = next else { return };
        if inbox.send(CoreEvent::Input(meaning(next))).await.is_err() {
            return;
        }
    }
}
