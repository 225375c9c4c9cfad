//! The resources of a member's containers.

use protocol::control::GroupPlacement;
use protocol::kubernetes::{GPU, SLICE};
use protocol::resources::{Gpus, Resources};
use protocol::workload::DEFAULT_REQUESTS_ANNOTATION;
use serde_json::{Value, json};

use super::claims::add_claims;
use crate::runtime::layout::error::ManifestError;
use crate::runtime::layout::input::Layout;
use crate::runtime::objects::fields::{amounts, for_each_container, remove};

impl Layout<'_> {
    /// Returns the resources of a member's main container. Its placement also includes its sidecars.
    pub(crate) fn main_resources(&self, placement: &GroupPlacement) -> Resources {
        let spec = &self.order.spec;
        let own = spec.pod_template.as_ref().and_then(|_| spec.main_resources(&placement.group));
        own.map_or(placement.each, |own| Resources { gpu_milli: placement.each.gpu_milli, ..own })
    }

    /// Returns the `resources` of a member's main container. Requests and limits are the same.
    pub(crate) fn resources(&self, placement: &GroupPlacement) -> Result<Value, ManifestError> {
        let gpu_milli = placement.each.gpu_milli;
        let mut amounts = amounts(&self.main_resources(placement));
        let group = placement.group.to_string();
        let asked = Gpus(gpu_milli).to_string();
        let devices = self.launch.gang_devices.get(&placement.group);
        let resource = devices.map_or(GPU, |devices| &devices.resource);
        let claims = self.container_claims(placement);
        match (gpu_milli, devices.and_then(|devices| devices.parts)) {
            (0, _) => {}
            (whole, None) if whole % 1000 == 0 && claims.is_some() => {}
            (whole, None) if whole % 1000 == 0 => {
                amounts.insert(resource.to_owned(), json!((whole / 1000).to_string()));
            }
            (1..1000, Some(_)) => {
                amounts.insert(resource.to_owned(), json!("1"));
            }
            (1..1000, None) => return Err(ManifestError::Share { group, asked }),
            _ => return Err(ManifestError::Fraction { group, asked }),
        }
        let mut resources = json!({"requests": amounts, "limits": amounts});
        if let Some(claims) = claims {
            resources["claims"] = claims;
        }
        Ok(resources)
    }

    /// Removes Tidewater's default requests for resources that get others from the namespace.
    pub(crate) fn yield_to_limit_range(&self, template: &mut Value) {
        let defaults = template["metadata"]["annotations"][DEFAULT_REQUESTS_ANNOTATION].as_str().unwrap_or_default();
        let replaced = self.rules.defaulted.iter().map(String::as_str);
        let replaced: Vec<&str> = replaced.filter(|resource| defaults.split(',').any(|own| own == *resource)).collect();
        if let Some(requests) = template.pointer_mut("/spec/containers/0/resources/requests") {
            remove(requests, &replaced);
        }
    }

    /// Requests devices under the names that their nodes use, or by claims.
    pub(crate) fn rename_devices(&self, template: &mut Value, placement: &GroupPlacement) {
        let Some(devices) = self.launch.gang_devices.get(&placement.group) else { return };
        let claims = self.container_claims(placement);
        if let Some(claims) = self.pod_claims(placement) {
            add_claims(&mut template["spec"]["resourceClaims"], &claims);
        }
        for_each_container(template, |container| {
            let mut asks = false;
            for part in ["requests", "limits"] {
                let Some(amounts) = container["resources"][part].as_object_mut() else { continue };
                let asked: Vec<String> =
                    amounts.keys().filter(|name| *name == GPU || name.starts_with(SLICE)).cloned().collect();
                for name in asked {
                    asks = true;
                    if let Some(units) = amounts.remove(&name).filter(|_| claims.is_none()) {
                        amounts.insert(devices.resource.clone(), units);
                    }
                }
            }
            // The pod has one claim for all its devices. Each container that requested some may
            // use them.
            if let Some(claims) = claims.as_ref().filter(|_| asks) {
                add_claims(&mut container["resources"]["claims"], claims);
            }
        });
    }
}
