//! Resizes an attempt whose controller can't be told a size, such as a Spark driver with dynamic allocation. To grow,
//! the gate admits more pods. To shrink, pods are deleted, and their replacements wait at the gate.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use kube::api::DeleteParams;

use super::delete_pod;
use crate::runtime::api_client::RequestError;
use crate::runtime::context::attempt::AttemptContext;
use crate::runtime::context::member_reports::{report, report_gone};
use crate::runtime::layout::pod::grace::grace_seconds;
use crate::runtime::objects::pods::{is_terminating, node_of};
use crate::runtime::records::size::AttemptSize;

/// Progress towards the size that was ordered last.
#[derive(Default)]
pub(crate) struct Surplus {
    /// The last order until it is recorded.
    pub ordered: Option<Arc<AttemptSize>>,
    /// True if no more pods are admitted than the recorded size allows.
    is_removed: bool,
}

impl Surplus {
    pub(crate) fn has_work(&self) -> bool {
        self.ordered.is_some() || !self.is_removed
    }

    /// Records a new order, and reports that.
    pub(crate) async fn record(&mut self, context: &AttemptContext) -> Result<(), RequestError> {
        let Some(ordered) = self.ordered.as_deref() else { return Ok(()) };
        let size = |before: Option<&AttemptSize>| AttemptSize::after_order(ordered.clone(), before);
        if context.shared.records.resize(context.attempt, size).await?.is_some() {
            report(context, vec![], Some(ordered.number)).await;
        }
        *self = Self::default();
        Ok(())
    }

    /// Deletes the admitted pods beyond the recorded size. Reports each leaving member once its pod is gone.
    pub(crate) async fn remove(
        &mut self,
        context: &AttemptContext,
        pods: &Api<Pod>,
        admitted: BTreeMap<String, Pod>,
    ) -> Result<(), RequestError> {
        let Some(size) = context.shared.records.get(context.attempt).and_then(|record| record.size) else {
            self.is_removed = true;
            return Ok(());
        };
        let targets = size.targets(&admitted, &BTreeSet::new());
        let surplus: BTreeSet<String> = targets.into_values().flat_map(|target| target.to_delete).collect();
        let parameters = DeleteParams::default().grace_period(grace_seconds(size.grace_ms));
        for name in &surplus {
            if !admitted.get(name).is_some_and(is_terminating) {
                delete_pod(context, pods, name, &parameters).await?;
            }
        }
        let is_given_up = |node: &str| size.leaving.iter().any(|member| member.node.as_str() == node);
        let is_leaving = |pod: &Pod| is_terminating(pod) && node_of(pod).is_some_and(is_given_up);
        let remaining = admitted.iter().filter(|(name, pod)| surplus.contains(*name) || is_leaving(pod));
        let remaining: Vec<&Pod> = remaining.map(|(_, pod)| pod).collect();
        let gone = size.departed(remaining.iter().copied());
        report_gone(context, size, gone).await?;
        self.is_removed = remaining.is_empty();
        Ok(())
    }
}
