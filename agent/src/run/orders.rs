//! The connection between the cluster role and the runtime: outputs become calls of the runtime, in
//! order, and the runtime's events become inputs.

use std::sync::Arc;

use protocol::autoscaling::ScaleOrder;
use protocol::control::{AttemptState, LaunchOrder};
use protocol::errors::FailureClass;
use protocol::ids::{AttemptId, CommandNumber, MonotonicMs, NodeName};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::core::CoreEvent;
use crate::cluster::{Assignment, Input, MemberAssignment};
use crate::node::NodeSampler;
use crate::runtime::any::AnyRuntime;
use crate::runtime::{Devices, Runtime, RuntimeError};

/// An order of the cluster role.
pub enum RuntimeOrder {
    /// Starts an attempt.
    Start {
        /// The command.
        number: CommandNumber,
        /// The order.
        order: Box<LaunchOrder>,
        /// The nodes and devices of its members.
        assignment: Assignment,
    },
    /// Changes the members of an attempt.
    Resize {
        /// The command.
        number: CommandNumber,
        /// The order, with the latest placement.
        order: Box<LaunchOrder>,
        /// The members that should run.
        assignment: Assignment,
        /// The members to remove.
        leaving: Vec<MemberAssignment>,
        /// Time that these get to end before they are killed, in ms.
        grace_ms: u64,
    },
    /// Stops an attempt.
    Stop {
        /// The attempt.
        attempt: AttemptId,
        /// Time that it gets to end before it is killed, in ms.
        grace_ms: u64,
    },
    /// Permits an attempt to run on.
    ExtendPermission {
        /// The attempt.
        attempt: AttemptId,
        /// The end of the permission.
        until: MonotonicMs,
    },
    /// Gives later pods of an attempt the nodes to which its members have moved.
    Relocate(AttemptId, Assignment),
    /// Keeps pods that are not pinned off these nodes.
    Cordon(Vec<NodeName>),
    /// Asks the cluster's autoscaler for these nodes.
    Nodes(Vec<ScaleOrder>),
    /// Deletes the record of an attempt.
    Forget(AttemptId),
    /// Requests a full frame from the node role in this process.
    FullFrame,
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
        let (attempt, result) = match order {
            None => return,
            Some(RuntimeOrder::Start { number, order, assignment }) => {
                (order.attempt, runtime.start(number, &order, &Devices::from(&assignment)).await)
            }
            Some(RuntimeOrder::Resize { number, order, assignment, leaving, grace_ms }) => {
                let resized = runtime.resize(number, &order, &assignment.members, &leaving, grace_ms).await;
                if let Err(error) = resized {
                    // The order is durable and repeated at the agent's next start.
                    tracing::error!(attempt = %order.attempt, %error, "an attempt could not be resized yet");
                }
                continue;
            }
            Some(RuntimeOrder::Stop { attempt, grace_ms }) => (attempt, runtime.stop(attempt, grace_ms).await),
            Some(RuntimeOrder::ExtendPermission { attempt, until }) => {
                runtime.extend_permission(attempt, until);
                continue;
            }
            Some(RuntimeOrder::Relocate(attempt, assignment)) => {
                if let AnyRuntime::Kubernetes(runtime) = &runtime {
                    runtime.relocate(attempt, assignment);
                }
                continue;
            }
            Some(RuntimeOrder::Cordon(nodes)) => {
                if let AnyRuntime::Kubernetes(runtime) = &runtime {
                    runtime.set_cordoned(nodes);
                }
                continue;
            }
            Some(RuntimeOrder::Nodes(orders)) => {
                if let AnyRuntime::Kubernetes(runtime) = &runtime {
                    runtime.set_node_orders(orders);
                }
                continue;
            }
            Some(RuntimeOrder::Forget(attempt)) => {
                if let Err(error) = runtime.forget(attempt).await {
                    tracing::warn!(%attempt, %error, "the record of an ended attempt could not be deleted");
                }
                continue;
            }
            Some(RuntimeOrder::FullFrame) => {
                if let Some(sampler) = &sampler {
                    sampler.request_full();
                }
                continue;
            }
        };
        if let Err(error) = result {
            report_failure(&inbox, attempt, error).await;
        }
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
