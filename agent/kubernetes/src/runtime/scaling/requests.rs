//! Asks the Cluster Autoscaler for nodes with ProvisioningRequests, which it fulfils at once or not at all if the cloud
//! allows that.

use std::collections::{BTreeMap, BTreeSet};

use kube::api::DeleteParams;
use kube::core::DynamicObject;
use protocol::autoscaling::PLACEHOLDERS;
use serde_json::{Value, json};

use super::super::api_client::RequestError;
use super::super::kinds::{Kind, Manifest};
use super::super::shared::Shared;
use super::objects::{Demand, PLACEHOLDER, labels, selector};
use super::{Outcome, Trouble, create_all};

const CLASS: &str = "best-effort-atomic-scale-up.autoscaling.x-k8s.io";

fn condition<'a>(request: &'a DynamicObject, kind: &str, status: &str) -> Option<&'a Value> {
    let mut conditions = request.data["status"]["conditions"].as_array().into_iter().flatten();
    conditions.find(|condition| condition["type"] == kind && condition["status"] == status)
}

/// Returns the autoscaler's words if it has given up, or has found no capacity. It would try again for days.
fn trouble(request: &DynamicObject) -> Option<Trouble> {
    let words = |condition: &Value| {
        let text = |field: &str| condition[field].as_str().unwrap_or_default();
        format!("its ProvisioningRequest failed ({}: {})", text("reason"), text("message"))
    };
    if let Some(failed) = condition(request, "Failed", "True") {
        return Some(Trouble::Failed(words(failed)));
    }
    let pending = condition(request, "Provisioned", "False")?;
    (pending["reason"] == "CapacityIsNotFound").then(|| Trouble::Rejected(words(pending)))
}

/// Creates and deletes requests with their templates. Returns `None` if they can't be used in this cluster.
pub(super) async fn reconcile(shared: &Shared, demands: &[Demand<'_>]) -> Result<Option<Outcome>, RequestError> {
    let Shared { api, settings, .. } = shared;
    let own = selector(settings);
    let requests = match api.pages(&api.objects(Kind::ProvisioningRequest, Some(PLACEHOLDERS)), &own).await {
        Err(error) if error.is_not_found() || error.is_forbidden() => return Ok(None),
        listed => listed?.0,
    };
    let templates = api.list(Kind::PodTemplate, Some(PLACEHOLDERS), &own).await?;
    let wanted: BTreeMap<String, &Demand<'_>> = demands.iter().map(|demand| (demand.exact_name(), demand)).collect();
    let name_of = |object: &DynamicObject| object.metadata.name.clone().unwrap_or_default();
    // A request fails if its template is missing, so it is the first to go and the last to come.
    for (kind, found) in [(Kind::ProvisioningRequest, &requests), (Kind::PodTemplate, &templates)] {
        // Nodes are booked for ten minutes. The next comparison books them again.
        let is_over = |object: &&DynamicObject| {
            !wanted.contains_key(&name_of(object)) || condition(object, "BookingExpired", "True").is_some()
        };
        for object in found.iter().filter(is_over) {
            api.delete_exact(kind, &object.metadata, DeleteParams::default()).await?;
        }
    }
    let manifest = |kind: Kind, name: &str, field: &str, content: Value| {
        let metadata = json!({"name": name, "labels": labels(settings, PLACEHOLDER)});
        let object =
            json!({"apiVersion": kind.api_version(), "kind": kind.name(), "metadata": metadata, field: content});
        Manifest { kind, name: name.to_owned(), object }
    };
    let names = |objects: &[DynamicObject]| objects.iter().map(name_of).collect::<BTreeSet<_>>();
    let mut known = names(&templates);
    let new: Vec<_> = wanted
        .iter()
        .filter(|(name, _)| !known.contains(*name))
        .map(|(name, demand)| {
            (demand.name.clone(), manifest(Kind::PodTemplate, name, "template", demand.template(settings)))
        })
        .collect();
    let has_new_templates = !new.is_empty();
    let mut troubles = create_all(shared, new).await;
    if has_new_templates {
        known = names(&api.list(Kind::PodTemplate, Some(PLACEHOLDERS), &own).await?);
    }
    let requested = names(&requests);
    let new =
        wanted.iter().filter(|(name, _)| known.contains(*name) && !requested.contains(*name)).map(|(name, demand)| {
            let pod_sets = json!([{"podTemplateRef": {"name": name}, "count": demand.nodes()}]);
            let spec = json!({"provisioningClassName": CLASS, "podSets": pod_sets});
            (demand.name.clone(), manifest(Kind::ProvisioningRequest, name, "spec", spec))
        });
    let new = new.collect();
    troubles.extend(create_all(shared, new).await);
    for request in &requests {
        if let Some((demand, trouble)) = wanted.get(&name_of(request)).zip(trouble(request)) {
            troubles.insert(demand.name.clone(), trouble);
        }
    }
    Ok(Some(Outcome { troubles, is_active: !(wanted.is_empty() && requests.is_empty() && templates.is_empty()) }))
}
