//! Asks the Cluster Autoscaler for nodes with ProvisioningRequests, which it fulfils at once or not at all if the cloud
//! allows that.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kube::api::DeleteParams;
use kube::core::DynamicObject;
use protocol::autoscaling::PLACEHOLDERS;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::objects::{Demand, PLACEHOLDER, labels, selector};
use super::{Outcome, Trouble, create_all};
use crate::runtime::api_client::RequestError;
use crate::runtime::context::shared::Shared;
use crate::runtime::objects::kind::{Kind, Manifest};

const CLASS: &str = "best-effort-atomic-scale-up.autoscaling.x-k8s.io";
/// How long requests may lack any answer. The autoscaler takes one up in each of its loops, every 10 s by default.
const ANSWER_PATIENCE: Duration = Duration::from_secs(60);
/// The failure of a group with a class of its own in a cluster where requests can't be used.
pub(super) const UNAVAILABLE: &str = "its provisioning-class needs ProvisioningRequests, which the cluster doesn't serve \
     or the agent may not list: set agent.provisioningRequests=true";

/// Notices that no autoscaler looks at requests: its `--enable-provisioning-requests` is off by default.
#[derive(Default)]
pub(crate) struct Answers {
    /// The time since which no request has had a condition, by the exact name of each demand that waits for one.
    missing_since: BTreeMap<String, Instant>,
}

impl Answers {
    pub(crate) fn forget_others(&mut self, demands: &[Demand<'_>]) {
        let current: BTreeSet<String> = demands.iter().map(Demand::exact_name).collect();
        self.missing_since.retain(|name, _| current.contains(name));
    }

    /// Returns true if placeholders have to ask instead, for the rest of the order.
    pub(crate) fn is_overdue(&self, demand: &Demand<'_>) -> bool {
        let patience = ANSWER_PATIENCE.min(demand.timeout() / 3);
        self.missing_since.get(&demand.exact_name()).is_some_and(|since| since.elapsed() >= patience)
    }

    /// An answer to any request shows that the others only wait for their turn.
    fn note<'a>(&mut self, waiting: impl Iterator<Item = &'a String>, requests: &[DynamicObject]) {
        let is_answered = requests.iter().any(|request| !request.data["status"]["conditions"][0].is_null());
        for name in waiting {
            if is_answered {
                self.missing_since.remove(name);
            } else {
                self.missing_since.entry(name.clone()).or_insert_with(Instant::now);
            }
        }
    }
}

fn condition<'a>(request: &'a DynamicObject, kind: &str, status: &str) -> Option<&'a Value> {
    let mut conditions = request.data["status"]["conditions"].as_array().into_iter().flatten();
    conditions.find(|condition| condition["type"] == kind && condition["status"] == status)
}

/// Returns the autoscaler's words if nodes are not on their way. Without capacity, it would try again for days.
fn trouble(request: &DynamicObject) -> Option<Trouble> {
    let words = |condition: &Value| {
        let text = |field: &str| condition[field].as_str().unwrap_or_default();
        format!("{}: {}", text("reason"), text("message"))
    };
    let failure = |condition| format!("its ProvisioningRequest failed ({})", words(condition));
    if let Some(failed) = condition(request, "Failed", "True") {
        return Some(Trouble::Failed(failure(failed)));
    }
    let pending = condition(request, "Provisioned", "False")?;
    let is_rejected = pending["reason"] == "CapacityIsNotFound";
    Some(if is_rejected { Trouble::Rejected(failure(pending)) } else { Trouble::Delayed(words(pending)) })
}

/// Creates and deletes requests with their templates. Returns `None` if they can't be used in this cluster.
pub(super) async fn reconcile(
    shared: &Shared,
    demands: &[&Demand<'_>],
    answers: &mut Answers,
) -> Result<Option<Outcome>, RequestError> {
    let Shared { api, settings, .. } = shared;
    let own = selector(settings);
    let requests = match api.pages(&api.objects(Kind::ProvisioningRequest, Some(PLACEHOLDERS)), &own).await {
        Err(error) if error.is_not_found() || error.is_forbidden() => return Ok(None),
        listed => listed?.0,
    };
    let templates = api.list(Kind::PodTemplate, Some(PLACEHOLDERS), &own).await?;
    let wanted: BTreeMap<String, &Demand<'_>> = demands.iter().map(|demand| (demand.exact_name(), *demand)).collect();
    answers.note(wanted.keys(), &requests);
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
            let mut spec = json!({"provisioningClassName": CLASS, "podSets": pod_sets});
            if let Some(class) = demand.class(settings) {
                spec["provisioningClassName"] = json!(class.name);
                spec["parameters"] = json!(class.parameters);
            }
            (demand.name.clone(), manifest(Kind::ProvisioningRequest, name, "spec", spec))
        });
    let new = new.collect();
    troubles.extend(create_all(shared, new).await);
    let mut objects = BTreeMap::new();
    for request in &requests {
        let Some(demand) = wanted.get(&name_of(request)) else { continue };
        troubles.extend(trouble(request).map(|trouble| (demand.name.clone(), trouble)));
        objects.extend(request.metadata.uid.clone().map(|uid| (uid, demand.name.clone())));
        // The autoscaler invents a pod for each node of a request, and its events name those pods. This is the first.
        objects.insert(format!("{PLACEHOLDERS}/{}-0-0", name_of(request)), demand.name.clone());
    }
    let is_active = !(wanted.is_empty() && requests.is_empty() && templates.is_empty());
    Ok(Some(Outcome { troubles, objects, is_active }))
}
