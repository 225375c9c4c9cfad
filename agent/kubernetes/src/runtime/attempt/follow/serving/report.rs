//! Reports the status of an object, and for a serving one its pods and addresses.

use std::convert::Infallible;
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use protocol::control::LaunchOrder;
use protocol::kinds::Predicate;
use protocol::object_report::ObjectReport;
use protocol::workload::NativeManifest;
use tokio::time::{Instant, sleep, timeout};

use super::summary;
use crate::runtime::attempt::follow::own_pods::own_objects;
use crate::runtime::attempt::launch::services;
use crate::runtime::context::attempt::AttemptContext;
use crate::runtime::judge::observation::observed_root;
use crate::runtime::layout::definition::Defined;
use crate::runtime::layout::manifests::Manifests;
use crate::runtime::objects::pods::{is_live, true_condition};

/// The shortest time between two reports on a serving object, whose surge pods wait for them.
const SERVING_INTERVAL: Duration = Duration::from_millis(500);
/// The same for other objects. Each report is an entry of the coordinators' log.
const INTERVAL: Duration = Duration::from_secs(3);
/// The shortest time between two lists of Services.
const ADDRESS_INTERVAL: Duration = Duration::from_secs(2);
/// The longest time between them. No watch shows when a load balancer gets its address.
const MAX_ADDRESS_AGE: Duration = Duration::from_secs(30);

/// Reports the changes of one object.
pub(crate) struct Reporter<'a> {
    context: &'a AttemptContext,
    manifests: &'a Manifests,
    defined: &'a Defined,
    /// The revision of an object that is never changed.
    launched_revision: u32,
    last: ObjectReport,
    listed_at: Option<Instant>,
}

impl<'a> Reporter<'a> {
    /// Returns `None` for a Job, a RayJob or a SparkApplication.
    pub(crate) fn for_attempt(
        context: &'a AttemptContext,
        order: &LaunchOrder,
        manifests: &'a Manifests,
    ) -> Option<Self> {
        let launched_revision = order.spec.manifest.as_ref().map_or(0, NativeManifest::revision);
        let defined = manifests.defined.as_deref()?;
        Some(Self { context, manifests, defined, launched_revision, last: ObjectReport::default(), listed_at: None })
    }

    /// Runs for as long as the attempt lives.
    pub(crate) async fn run(&mut self) -> Infallible {
        let mut changes = self.context.shared.seen.changes(self.context.attempt);
        let mut rollouts = self.context.rollout.subscribe();
        let is_serving = self.defined.is_serving();
        loop {
            changes.borrow_and_update();
            rollouts.borrow_and_update();
            let is_complete = self.send().await;
            sleep(if is_serving { SERVING_INTERVAL } else { INTERVAL }).await;
            let pause = match (is_complete, is_serving) {
                (false, _) => ADDRESS_INTERVAL,
                (true, true) => MAX_ADDRESS_AGE,
                (true, false) => Duration::MAX,
            };
            let changed = async {
                tokio::select! {
                    _ = changes.changed() => {}
                    _ = rollouts.changed() => {}
                }
            };
            let _ = timeout(pause, changed).await;
        }
    }

    /// Reports the object if it has changed. Returns false if something has to be looked at again soon.
    pub(crate) async fn send(&mut self) -> bool {
        let Ok(objects) = own_objects(self.context, self.manifests).await else { return false };
        let root = observed_root(self.manifests, &objects);
        let mut new = ObjectReport {
            status: summary::status(root["status"].clone()),
            revision: self.launched_revision,
            is_observed: true,
            ..ObjectReport::default()
        };
        let mut is_complete = true;
        if self.defined.is_serving() {
            let rollout = self.context.rollout.borrow().clone();
            let Some(revision) = rollout.revision else { return false };
            let live: Vec<&Pod> = objects.pods.values().filter(|pod| is_live(pod)).collect();
            new.pods = summary::live_pods(live.iter().copied());
            for (group, count) in &rollout.stranded {
                new.pods.entry(group.clone()).and_modify(|pods| *pods += count);
            }
            new.ready_pods = live.iter().filter(|pod| true_condition(pod, "Ready").is_some()).count() as u32;
            new.is_ready = match &self.defined.kind.status.ready[..] {
                [] => new.ready_pods > 0 && new.ready_pods as usize == live.len(),
                ready => Predicate::any(ready, &root),
            };
            new.revision = revision;
            new.is_observed =
                root["status"]["observedGeneration"].as_i64().is_none_or(|seen| seen >= rollout.generation);
            (new.problem, new.spare, new.sized_by) = (rollout.problem, rollout.spare, rollout.sized_by);
            let listed = self.addresses(&live).await;
            is_complete = listed.is_some();
            new.addresses = listed.unwrap_or_else(|| self.last.addresses.clone());
        }
        if new != self.last {
            self.context.shared.report_object(self.context.attempt, &self.context.handle, new.clone()).await;
            self.last = new;
        }
        is_complete
    }

    /// Returns `None` if they were read a moment ago, or can't be read.
    async fn addresses(&mut self, pods: &[&Pod]) -> Option<Vec<String>> {
        if self.listed_at.is_some_and(|at| at.elapsed() < ADDRESS_INTERVAL) {
            return None;
        }
        self.listed_at = Some(Instant::now());
        let services = services::list(self.context, &self.manifests.namespace).await.ok()?;
        Some(summary::addresses(&services, pods))
    }
}
