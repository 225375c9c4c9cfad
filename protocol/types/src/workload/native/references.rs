//! The ConfigMaps and Services that a manifest uses without bringing them along.

use std::collections::{BTreeMap, BTreeSet};

use record::Record;
use serde_json::Value;

use super::hooks::spark_properties;
use super::{NativeGang, NativeManifest, pod_templates, visit_config_maps};
use crate::ids::WorkloadName;
use crate::kubernetes::{LabelSet, OWN_NAME};
use crate::workload::{Companion, CompanionKind, WorkloadSpec};

/// The names of such objects.
#[derive(Debug, Clone, Default, PartialEq, Eq, Record)]
pub struct References {
    /// The ConfigMaps that it names, and the Services of its subdomains.
    pub names: BTreeSet<Reference>,
    /// The ConfigMap with its properties, if it is the Pod of a driver that `spark-submit` has made.
    pub spark_properties: Option<String>,
}

/// The kind and name of an object in a workload's namespace.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Record)]
pub struct Reference {
    /// Its kind.
    pub kind: CompanionKind,
    /// Its name.
    pub name: String,
}

impl References {
    /// Returns `None` if the manifest uses no other objects than its `own`.
    pub(super) fn of(mut object: Value, own: &[Companion]) -> Option<Box<Self>> {
        let mut names = BTreeSet::new();
        let mut add = |kind, name: &str| {
            if !name.is_empty() && !own.iter().any(|object| object.kind == kind && object.name == name) {
                names.insert(Reference { kind, name: name.to_owned() });
            }
        };
        visit_config_maps(&mut object, &mut |name| add(CompanionKind::ConfigMap, name));
        for template in pod_templates(&object) {
            let subdomain = object.pointer(&template).and_then(|template| template["spec"]["subdomain"].as_str());
            add(CompanionKind::Service, subdomain.unwrap_or_default());
        }
        let spark_properties = spark_properties(&object).filter(|name| names.iter().any(|known| known.name == *name));
        let spark_properties = spark_properties.map(str::to_owned);
        (!names.is_empty()).then(|| Box::new(Self { names, spark_properties }))
    }
}

impl WorkloadSpec {
    pub(super) fn native_gang(&self) -> Option<&NativeGang> {
        self.manifest.as_ref().and_then(NativeManifest::gang)
    }

    /// Returns the objects that its manifest names, but that don't come with it.
    pub fn references(&self) -> impl Iterator<Item = &Reference> {
        self.native_gang().and_then(|gang| gang.references.as_ref()).into_iter().flat_map(|all| &all.names)
    }

    /// Returns true if a Service with this selector is meant for pods of its manifest. `name` is the workload's.
    pub fn is_selected_by(&self, selector: &BTreeMap<String, String>, name: &WorkloadName) -> bool {
        let Some(gang) = self.native_gang().filter(|_| !selector.is_empty()) else { return false };
        // The other labels of such a selector are the operator's too, which are unknown.
        let mut name_labels = self.defined_kind().into_iter().flat_map(|kind| &kind.name_labels);
        let is_named = name_labels.any(|label| selector.get(label).is_some_and(|value| value == name.as_str()));
        let matches = |labels: &LabelSet| {
            selector.iter().all(|(key, wanted)| {
                labels.get(key).is_some_and(|own| own == wanted || (own == OWN_NAME && wanted == name.as_str()))
            })
        };
        let groups = gang.groups.iter().chain(&gang.empty_groups);
        is_named || groups.filter_map(|group| self.labels_of(&group.name)).any(|labels| matches(&labels))
    }
}
