//! Names and metadata of an attempt's objects.

use protocol::control::LaunchOrder;
use protocol::ids::{AttemptId, WorkloadKey};
use serde_json::{Value, json};

use super::input::Layout;
use crate::kube::federation::FEDERATION;
use crate::kube::labels::{ATTEMPT, CLUSTER, GROUP, MANAGED_BY, MANAGER, WORKLOAD};
use crate::runtime::objects::kind::{Kind, Manifest};

/// The number of hexadecimal digits of the hash in a name: 40 bits, to distinguish the attempts of
/// one workload.
const HASH_DIGITS: usize = 10;

/// Returns the [`object_name`] for a part of an ordered attempt.
pub(crate) fn name(order: &LaunchOrder, part: &str, limit: usize) -> String {
    object_name(&order.key, order.attempt, part, limit)
}

/// Returns a name of at most `limit` characters that is unique to this part of the attempt:
/// workload and part as far as they fit, the attempt's number, and a hash of all three. It is a DNS
/// label that begins with a letter, as services require.
pub(crate) fn object_name(key: &WorkloadKey, attempt: AttemptId, part: &str, limit: usize) -> String {
    let tail = format!("-{}-{}", attempt.number, hash(&format!("{key}/{attempt}/{part}")));
    let mut head = key.name.as_str().replace('.', "-");
    if !part.is_empty() {
        head = format!("{head}-{part}");
    }
    if !head.starts_with(|c: char| c.is_ascii_lowercase()) {
        head.insert(0, 'w');
    }
    head.truncate(limit - tail.len());
    format!("{}{tail}", head.trim_end_matches('-'))
}

pub(crate) fn hash(text: &str) -> String {
    let digest = ring::digest::digest(&ring::digest::SHA256, text.as_bytes());
    let mut hex: String = digest.as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
    hex.truncate(HASH_DIGITS);
    hex
}

impl Layout<'_> {
    /// Returns the labels of all objects.
    pub(crate) fn labels(&self) -> Value {
        json!({
            MANAGED_BY: MANAGER,
            CLUSTER: self.settings.cluster,
            FEDERATION: self.settings.federation,
            WORKLOAD: self.order.key.name,
            ATTEMPT: self.order.attempt.to_string(),
        })
    }

    /// Returns the labels of a group's objects.
    pub(crate) fn labels_of(&self, group: &str) -> Value {
        let mut labels = self.labels();
        labels[GROUP] = json!(group);
        labels
    }

    /// Returns a ConfigMap of the attempt that never changes.
    pub(crate) fn config_map(&self, name: &str, data: Value) -> Manifest {
        let metadata = self.metadata(name, self.labels());
        let object =
            json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "immutable": true, "data": data});
        Manifest { kind: Kind::ConfigMap, name: name.to_owned(), object }
    }

    /// Returns an object's metadata.
    pub(crate) fn metadata(&self, name: &str, labels: Value) -> Value {
        json!({"name": name, "namespace": self.namespace(), "labels": labels})
    }
}
