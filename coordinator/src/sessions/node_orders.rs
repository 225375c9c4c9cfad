//! Tells agents which nodes to ask their autoscalers for. Each message has all orders, so none can be missed or repeated.

use engine::commands::{Command, ScaleStep};
use engine::state::State;
use protocol::autoscaling::{FailedOrder, ORDERS_REPEAT_MS, ScaleOrder};
use protocol::control::CoordinatorMessage;
use protocol::ids::MonotonicMs;

use super::{SessionAction, Sessions};

/// The time between two comparisons of a cluster's orders with those that its agent was told, in ms.
const COMPARE_MS: u64 = 100;

/// The orders last sent to an agent in its session.
#[derive(Debug)]
pub(super) struct AnnouncedOrders {
    orders: Vec<ScaleOrder>,
    sent_at: MonotonicMs,
    compared_at: MonotonicMs,
}

impl Sessions {
    /// Returns the messages for the agents whose orders have changed, or are due to be repeated.
    pub(super) fn announce_node_orders(&mut self, state: &State, now: MonotonicMs) -> Vec<SessionAction> {
        let Some(term) = self.leading_term else { return vec![] };
        let mut actions = vec![];
        for (id, session) in self.sessions.iter_mut().filter(|(_, session)| session.joined) {
            let can_grow = session.hello.as_ref().is_some_and(|hello| hello.info.autoscaling.is_some());
            if !can_grow || session.node_orders.as_ref().is_some_and(|last| now.since(last.compared_at) < COMPARE_MS) {
                continue;
            }
            let orders = state.node_orders(&session.cluster);
            match &mut session.node_orders {
                Some(last) if last.orders == orders && now.since(last.sent_at) < ORDERS_REPEAT_MS => {
                    last.compared_at = now
                }
                last => {
                    *last = Some(AnnouncedOrders { orders: orders.clone(), sent_at: now, compared_at: now });
                    actions.push(SessionAction::Send(*id, CoordinatorMessage::NodeOrders { term, orders }));
                }
            }
        }
        actions
    }

    /// Adds the autoscaler's last words to a plan's command that ends an overdue scale-up.
    pub fn quote_autoscaler(&self, state: &State, command: &mut Command) {
        if let Command::Scale(scale) = command
            && let Some(comment) = state.autoscaler_comment(scale.uid, &self.setups)
            && let ScaleStep::Fail { reason, .. } = &mut scale.step
        {
            *reason += &format!("; {comment}");
        }
    }
}

/// Returns the proposals that end failed scale-ups. If one is lost, its scale-up ends at its deadline.
pub(super) fn failures(
    state: &State,
    cluster: &protocol::ids::ClusterName,
    failed: &[FailedOrder],
) -> Vec<SessionAction> {
    failed.iter().filter_map(|order| state.fail_order(cluster, order)).map(SessionAction::Propose).collect()
}
