//! The metadata of objects, and the part of it that clients write.

use std::collections::BTreeMap;

use record::Record;
use serde::{Deserialize, Serialize};

use crate::ids::{Namespace, Uid, WorkloadName};
use crate::kubernetes::{is_label_key, is_label_value};
use crate::workload::SpecError;

/// The largest size of an object's labels, of its annotations, and of its other metadata, in bytes.
pub const MAX_METADATA: usize = 256 * 1024;

/// Metadata of every object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Metadata {
    /// The name.
    pub name: WorkloadName,
    /// The namespace. By default `default`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<Namespace>,
    /// Chosen by the submitter to make the request idempotent, else by the API.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uid: Option<Uid>,
    /// The log index of the last change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resource_version: Option<String>,
    /// The number of specifications that it has had. Only Kubernetes clients get it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub generation: Option<u64>,
    /// RFC 3339.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub creation_timestamp: Option<String>,
    /// RFC 3339. Set once the deletion was requested.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deletion_timestamp: Option<String>,
    /// Labels, by which lists and watches select.
    #[serde(default, deserialize_with = "crate::text::map_or_null", skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// Annotations.
    #[serde(default, deserialize_with = "crate::text::map_or_null", skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
}

impl Metadata {
    /// Makes metadata with only a name.
    pub fn named(name: WorkloadName, namespace: Option<Namespace>) -> Self {
        Self {
            name,
            namespace,
            uid: None,
            resource_version: None,
            generation: None,
            creation_timestamp: None,
            deletion_timestamp: None,
            labels: BTreeMap::new(),
            annotations: BTreeMap::new(),
        }
    }

    /// Returns the labels and annotations for storing, or `None` if there are none.
    pub fn of_client(&self) -> Option<ClientMetadata> {
        (!self.labels.is_empty() || !self.annotations.is_empty()).then(|| ClientMetadata {
            labels: self.labels.clone(),
            annotations: self.annotations.clone(),
            ..ClientMetadata::default()
        })
    }

    /// Adds stored labels and annotations.
    pub fn with(mut self, stored: Option<&ClientMetadata>) -> Self {
        if let Some(stored) = stored {
            (self.labels, self.annotations) = (stored.labels.clone(), stored.annotations.clone());
        }
        self
    }
}

/// The metadata that clients set on an object. Unset strings are empty.
#[derive(Debug, Clone, Default, PartialEq, Eq, Record)]
pub struct ClientMetadata {
    /// Its labels.
    pub labels: BTreeMap<String, String>,
    /// Its annotations.
    pub annotations: BTreeMap<String, String>,
    /// The prefix of its name, if that was generated.
    pub generate_name: String,
    /// Its `managedFields`, as JSON.
    pub managed_fields: String,
    /// Its `ownerReferences`, as JSON.
    pub owner_references: String,
    /// Its specification as a Kubernetes client wrote it, as JSON. Such clients compare that with their files,
    /// so they would take `1Gi` for a change of `1024Mi`.
    pub written_spec: String,
    /// The kind to which `written_spec` belongs.
    pub written_kind: String,
    /// Its finalizers. The record of a deleted workload stays until they are removed, but its attempt does not.
    #[n(7, default, level = 7)]
    pub finalizers: Vec<String>,
}

impl ClientMetadata {
    /// Returns its size in bytes.
    pub fn bytes(&self) -> u64 {
        (size(&self.labels) + size(&self.annotations) + self.other_bytes() + self.written_spec.len()) as u64
    }

    fn other_bytes(&self) -> usize {
        let finalizers: usize = self.finalizers.iter().map(String::len).sum();
        self.generate_name.len() + self.managed_fields.len() + self.owner_references.len() + finalizers
    }

    /// Returns the violations of Kubernetes' rules and of the size limits.
    pub fn problems(&self) -> Vec<SpecError> {
        const NAME: &str = "at most 63 letters, digits, '-', '_' and '.', with a letter or digit at both ends";
        let mut found = vec![];
        let mut bad = |field: &str, problem| found.push(SpecError { field: format!("metadata.{field}"), problem });
        for (field, map) in [("labels", &self.labels), ("annotations", &self.annotations)] {
            // Only the domains of annotations may have capital letters.
            let is_valid = |key: &String| is_label_key(key) || (field != "labels" && is_label_key(&key.to_lowercase()));
            if let Some(key) = map.keys().find(|key| !is_valid(key)) {
                bad(field, format!("the key {key:?} is invalid: write {NAME}, optionally after DOMAIN/"));
            }
        }
        if let Some(value) = self.labels.values().find(|value| !is_label_value(value)) {
            bad("labels", format!("the value {value:?} is invalid: write {NAME}"));
        }
        if let Some(name) = self.finalizers.iter().find(|name| !is_label_key(name)) {
            bad("finalizers", format!("{name:?} is invalid: write {NAME}, optionally after DOMAIN/"));
        }
        let sizes = [
            ("labels", size(&self.labels)),
            ("annotations", size(&self.annotations)),
            ("managedFields", self.other_bytes()),
        ];
        for (field, bytes) in sizes.into_iter().filter(|(_, bytes)| *bytes > MAX_METADATA) {
            bad(field, format!("they have {bytes} bytes, and may have {MAX_METADATA}: remove some"));
        }
        found
    }
}

fn size(map: &BTreeMap<String, String>) -> usize {
    map.iter().map(|(key, value)| key.len() + value.len()).sum()
}
