//! Commands that a cluster's agent has not confirmed. They are derived from the state, so that any
//! leader can send them again.

use protocol::control::{LaunchOrder, Order, ResizeOrder, StopOrder};
use protocol::ids::{ClusterName, CommandNumber};
use protocol::workload::{NativeManifest, WorkloadSpec};

use super::{Attempt, State, Workload};

impl State {
    /// Returns the commands that a cluster's agent has not confirmed, by number. A new leader sends
    /// them again, and so does a new session.
    ///
    /// - A launch is outstanding until the first report on the attempt. If the attempt was stopped
    ///   before that, only the stop is sent. An agent that never got the launch then records the
    ///   attempt as ended, and starts nothing for a workload that is not wanted any more. If the
    ///   launch is still in transit, it has the lower number and arrives first.
    /// - A resize is outstanding until the agent has completed it, or the attempt is stopped. Until
    ///   then its content is also sent under the numbers of earlier resizes that added members: a
    ///   frame that includes a command between them has to include those members.
    /// - A stop is outstanding until the attempt is gone.
    ///
    /// Attempts of another incarnation of the agent get no commands. The present one could start an
    /// attempt that still runs, or report one as gone that it never knew.
    pub fn outstanding(&self, cluster: &ClusterName) -> Vec<(CommandNumber, Order)> {
        let Some(receiver) = self.clusters.get(cluster) else { return vec![] };
        let mut orders: Vec<(CommandNumber, Order)> = self
            .live_in(cluster)
            .filter(|(_, attempt)| attempt.incarnation == receiver.incarnation)
            .flat_map(|(workload, attempt)| {
                let is_unconfirmed = attempt.revision == 0 && attempt.stop.is_none();
                let launch = is_unconfirmed.then(|| (attempt.launch, launch_order(self, workload, attempt)));
                launch.into_iter().chain(resize_orders(workload, attempt)).chain(stop_order(workload, attempt))
            })
            .collect();
        orders.sort_by_key(|(number, _)| *number);
        orders
    }
}

/// Returns the order that starts an attempt. Its specification names the workload's pool even if an
/// ownership rule chose it, so that the attempt knows in which pool it runs, and has the grace
/// periods that this pool allows.
pub(crate) fn launch_order(state: &State, workload: &Workload, attempt: &Attempt) -> Order {
    let mut spec =
        WorkloadSpec { pool: Some(workload.pool.clone().into()), is_of_task: false, ..(*workload.spec).clone() };
    if let Some(max) = attempt.max_grace_period {
        spec.limit_grace_period(max);
    }
    if let Some(task) = &workload.task
        && let Some(parent) = state.parent_of(&workload.key)
    {
        spec.set_parameters(&parent.parameters_of(task.index, workload.variant));
    }
    spec.objects.extend(attempt.copied_objects.iter().cloned());
    for object in &mut spec.objects {
        object.content = state.contents.get(&workload.key.namespace, &object.digest).cloned();
    }
    Order::Launch(Box::new(LaunchOrder {
        attempt: workload.attempt_id(attempt.number),
        key: workload.key.clone(),
        spec,
        placement: workload.ordered_placement(attempt),
        task: workload.task.as_deref().cloned().map(Box::new),
        progress: workload.progress_for_launch().map(Box::new),
    }))
}

/// Returns the order that gives an attempt its present size, or `None` if that is done.
pub(crate) fn resize_order(workload: &Workload, attempt: &Attempt) -> Option<(CommandNumber, Order)> {
    let resize = attempt.resize.as_ref().filter(|resize| !resize.settled && attempt.stop.is_none())?;
    let order = ResizeOrder {
        attempt: workload.attempt_id(attempt.number),
        placement: workload.ordered_placement(attempt),
        grace_ms: workload.grace_period_of(attempt, attempt.leaving()).0,
        manifest: revised_manifest(workload, attempt),
    };
    Some((resize.number, Order::Resize(Box::new(order))))
}

/// Returns the revised manifest, with the grace periods that the attempt's pool allows.
fn revised_manifest(workload: &Workload, attempt: &Attempt) -> Option<NativeManifest> {
    workload.spec.manifest.as_ref().filter(|manifest| manifest.revision() > 0)?;
    let mut spec = (*workload.spec).clone();
    if let Some(max) = attempt.max_grace_period {
        spec.limit_grace_period(max);
    }
    spec.manifest
}

/// Returns the same order under its own number, and under the numbers of earlier orders that added
/// members. An agent skips the numbers that it has already handled.
fn resize_orders(workload: &Workload, attempt: &Attempt) -> Vec<(CommandNumber, Order)> {
    let Some((last, order)) = resize_order(workload, attempt) else { return vec![] };
    let arrived = attempt.arrivals.iter().map(|arrival| arrival.number);
    let numbers = arrived.filter(|number| attempt.launch < *number && *number < last).chain([last]);
    numbers.map(|number| (number, order.clone())).collect()
}

/// Returns the order that ends an attempt, if it was stopped.
pub(crate) fn stop_order(workload: &Workload, attempt: &Attempt) -> Option<(CommandNumber, Order)> {
    let (number, cause) = attempt.stop?;
    let (attempt, grace_ms) = (workload.attempt_id(attempt.number), workload.grace_period(attempt).0);
    Some((number, Order::Stop(StopOrder { attempt, cause: cause.for_agents(), grace_ms })))
}
