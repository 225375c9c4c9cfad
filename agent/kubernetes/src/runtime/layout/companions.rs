//! Lays out the ConfigMaps, Services, ResourceClaimTemplates and ComputeDomains that come with a workload.
//!
//! ConfigMaps and claim templates get names of their attempt, because jobs often use one name for different contents.
//! Services keep theirs, which programs look up, and attempts with a run policy share them.

use protocol::workload::{CHANNEL_TEMPLATE, Companion, CompanionKind, visit_claim_templates, visit_config_maps};
use serde_json::{Value, json};

use super::input::Layout;
use super::names::{hash, name};
use super::object_name::JOB_NAME;
use crate::kube::labels::{ATTEMPT, SHARED, WORKLOAD};
use crate::runtime::objects::fields::{map, merge, remove};
use crate::runtime::objects::kind::{Kind, Manifest};

impl Layout<'_> {
    fn config_map_name(&self, written: &str) -> String {
        name(self.order, &written.replace('.', "-"), 59)
    }

    /// Makes a manifest refer to the attempt's own ConfigMaps.
    pub(crate) fn use_own_config_maps(&self, object: &mut Value) {
        let own = || self.order.spec.objects.iter().filter(|own| own.kind == CompanionKind::ConfigMap);
        visit_config_maps(object, &mut |name| {
            if own().any(|own| own.name == *name) {
                *name = self.config_map_name(name);
            }
        });
    }

    /// Returns the attempt's name for a claim template, if that came with the workload.
    fn claim_template_name(&self, written: &str) -> Option<String> {
        let index = self.order.spec.objects.iter().position(|own| own.template_name().as_deref() == Some(written))?;
        Some(name(self.order, &format!("claim-{index}"), 63))
    }

    /// Makes a manifest or a pod template refer to the attempt's own claim templates.
    pub(crate) fn use_own_claim_templates(&self, object: &mut Value) {
        visit_claim_templates(object, &mut |name| {
            if let Some(own) = self.claim_template_name(name) {
                *name = own;
            }
        });
    }

    /// Returns the objects that come with the manifest.
    pub(crate) fn companions(&self) -> Vec<Manifest> {
        self.order.spec.objects.iter().filter_map(|companion| self.companion(companion)).collect()
    }

    fn companion(&self, companion: &Companion) -> Option<Manifest> {
        let mut object = companion.object()?;
        let (kind, name) = match companion.kind {
            CompanionKind::ConfigMap => (Kind::ConfigMap, self.config_map_name(&companion.name)),
            // The layout of the TrainJob makes one of its own from it.
            CompanionKind::TrainingRuntime => return None,
            CompanionKind::Service => (Kind::Service, companion.name.clone()),
            CompanionKind::ResourceClaimTemplate => {
                // The labels of a claim show that the attempt holds its devices.
                let metadata = map(&mut object["spec"]).entry("metadata").or_insert(Value::Null);
                merge(map(metadata).entry("labels").or_insert(Value::Null), self.labels());
                (Kind::ResourceClaimTemplate, self.claim_template_name(&companion.name)?)
            }
            CompanionKind::ComputeDomain => {
                let name = self.claim_template_name(&companion.template_name()?)?;
                *object.pointer_mut(CHANNEL_TEMPLATE)? = json!(name);
                (Kind::ComputeDomain, name)
            }
        };
        object["metadata"] = self.adopted_metadata(&object, &name);
        if kind == Kind::Service && self.launch.object_name.is_some() {
            self.share(&mut object);
        } else if let Some(Value::Object(selector)) = object.pointer_mut("/spec/selector") {
            selector
                .iter_mut()
                .filter(|(label, _)| JOB_NAME.contains(&label.as_str()))
                .for_each(|(_, job)| *job = json!(self.object_name()));
            selector.insert(ATTEMPT.to_owned(), json!(self.order.attempt.to_string()));
        }
        Some(Manifest { kind, name, object })
    }

    /// Makes a Service independent of the attempt.
    fn share(&self, service: &mut Value) {
        if let Some(selector) = service.pointer_mut("/spec/selector") {
            // A manifest within a workload may have another name than that.
            let manifest = self.order.spec.manifest.as_ref().map(|manifest| manifest.object()).unwrap_or_default();
            for written in manifest["metadata"]["name"].as_str().into_iter().chain([self.written_name()]) {
                self.rename_in_labels(selector, written);
            }
        }
        service["spec"].sort_all_objects();
        service["metadata"]["labels"][SHARED] = json!(hash(&service["spec"].to_string()));
        remove(&mut service["metadata"]["labels"], &[ATTEMPT, WORKLOAD]);
    }
}
