//! The NetworkPolicy that keeps other pods out of an attempt.

use serde_json::{Value, json};

use super::input::Layout;
use super::names::name;
use crate::kube::labels::ATTEMPT;
use crate::runtime::objects::kind::{Kind, Manifest};

impl Layout<'_> {
    /// Returns the rule that admits the attempt's own pods. `None` if it was launched without isolation.
    pub(crate) fn ingress_from_own_pods(&self) -> Option<Value> {
        self.launch.isolation.as_ref()?;
        Some(json!({"from": [{"podSelector": self.own_pods()}]}))
    }

    pub(crate) fn network_policy(&self, ingress: &[Value]) -> Manifest {
        let name = name(self.order, "network", 63);
        let object = json!({
            "apiVersion": "networking.k8s.io/v1",
            "kind": "NetworkPolicy",
            "metadata": self.metadata(&name, self.labels()),
            "spec": {"podSelector": self.own_pods(), "policyTypes": ["Ingress"], "ingress": ingress},
        });
        Manifest { kind: Kind::NetworkPolicy, name, object }
    }

    fn own_pods(&self) -> Value {
        json!({"matchLabels": {ATTEMPT: self.order.attempt.to_string()}})
    }
}
