//! DeviceTaintRules, with which admins take devices out of service without a change of their slices.

use std::borrow::Cow;

use kube::Client;
use serde::Deserialize;
use tokio::sync::mpsc::Sender;

use crate::kube::follow::{Encoding, Followed, Selection, UpdateOf, follow_if_available};
use crate::kube::objects::{Metadata, Taint};

/// The kind is alpha in Kubernetes 1.33 to 1.35, beta in 1.36, and stable since 1.37.
const VERSIONS: [&str; 3] = ["v1", "v1beta2", "v1alpha3"];

/// The fields of a DeviceTaintRule that matter.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(in crate::kube) struct TaintRuleObject {
    metadata: Metadata,
    spec: Spec,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Spec {
    /// Without one, the rule selects no device.
    device_selector: Option<Selector>,
    taint: Taint,
}

/// Selects the devices that match all of its fields. Until 1.34 it could also have a class and expressions, which are
/// ignored: a device that stays unused costs less than a gang that is planned on one which it can't get.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
struct Selector {
    driver: Option<String>,
    pool: Option<String>,
    device: Option<String>,
}

/// A rule that keeps devices from being allocated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::kube) struct TaintRule {
    selector: Selector,
    /// In kubectl's notation.
    pub taint: Box<str>,
}

impl TaintRule {
    /// Returns the only pool that the rule applies to, if it names one.
    pub fn pool(&self) -> Option<&str> {
        self.selector.pool.as_deref()
    }

    pub fn selects(&self, driver: &str, pool: &str, device: &str) -> bool {
        let own = &self.selector;
        let fields = [(&own.driver, driver), (&own.pool, pool), (&own.device, device)];
        fields.into_iter().all(|(wanted, actual)| wanted.as_ref().is_none_or(|wanted| wanted == actual))
    }
}

/// Returns a device's taint in kubectl's notation, if the taint keeps the device from being allocated.
pub(in crate::kube) fn excluding_taint(taint: &Taint) -> Option<Box<str>> {
    matches!(&*taint.effect, "NoSchedule" | "NoExecute").then(|| {
        let value = taint.value.as_ref().map_or_else(String::new, |value| format!("={value}"));
        format!("{}{value}:{}", taint.key, taint.effect).into()
    })
}

impl Followed for TaintRuleObject {
    type Key = Box<str>;
    type Summary = TaintRule;

    fn resource_version(&self) -> Option<&str> {
        self.metadata.resource_version.as_deref()
    }

    fn key(&self) -> Option<Box<str>> {
        self.metadata.name.as_deref().map(Box::from)
    }

    fn summary(self) -> Option<TaintRule> {
        Some(TaintRule { selector: self.spec.device_selector?, taint: excluding_taint(&self.spec.taint)? })
    }
}

/// Follows the rules, if the cluster has that kind, until the receiver is dropped.
pub(super) async fn follow_taint_rules(client: Client, updates: Sender<UpdateOf<TaintRuleObject>>) {
    let selection = |version| Selection::<TaintRuleObject> {
        name: "devicetaintrules",
        path: Cow::Owned(format!("/apis/resource.k8s.io/{version}/devicetaintrules")),
        fields: None,
        labels: None,
        optional: true,
        encoding: Encoding::Json,
    };
    follow_if_available(client, || VERSIONS.map(selection), updates).await;
}
