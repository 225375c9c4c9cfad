//! Checks whether a namespace's quotas leave capacity for another pod of a group. Needed for the
//! executors of Spark drivers, which report a rejected pod in their own log only.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::ResourceQuota;
use kube::Api;
use kube::api::ListParams;
use protocol::errors::FailureClass;
use protocol::kubernetes::{Quantity, Round};
use serde_json::Value;

use crate::kube::labels::GROUP;
use crate::runtime::context::attempt::AttemptContext;
use crate::runtime::layout::manifests::Manifests;
use crate::runtime::objects::failure::PodObstacle;

/// Returns why a group gets no more pods, in the API server's own words. `None` if quotas allow
/// more or can't be read.
pub(crate) async fn obstacle(context: &AttemptContext, manifests: &Manifests, group: &str) -> Option<PodObstacle> {
    let pod = manifests.samples.iter().find(|pod| pod.object["metadata"]["labels"][GROUP] == group)?;
    let api = context.api();
    let quotas: Api<ResourceQuota> = Api::namespaced(api.client(), &manifests.namespace);
    let listed = api.send(quotas.list(&ListParams::default())).await.ok()?;
    let usage = usage(&pod.object["spec"]);
    let message = listed.items.iter().find_map(|quota| exceeded(quota, &usage))?;
    Some(PodObstacle { class: FailureClass::Capacity, message })
}

/// A pod's usage by the names that quotas have for it: memory in MiB, all else in thousandths.
type Usage = BTreeMap<String, u64>;

fn usage(pod: &Value) -> Usage {
    let mut all = Usage::from([("pods".to_owned(), 1_000), ("count/pods".to_owned(), 1_000)]);
    for container in pod["containers"].as_array().into_iter().flatten() {
        for kind in ["requests", "limits"] {
            for (name, amount) in container["resources"][kind].as_object().into_iter().flatten() {
                let Ok(Some(quantity)) = Quantity::of_json(Some(amount)) else { continue };
                let Some(units) = units(name, quantity, Round::Down) else { continue };
                let mut add = |name: String| *all.entry(name).or_default() += units;
                add(format!("{kind}.{name}"));
                // Requests also count under the plain name of the resource.
                if kind == "requests" {
                    add(name.clone());
                }
            }
        }
    }
    all
}

fn units(name: &str, quantity: Quantity, round: Round) -> Option<u64> {
    let units = if name.ends_with("memory") { quantity.mib(round) } else { quantity.milli(round) };
    units.ok()
}

/// Returns an error like the API server's if another pod would certainly exceed the quota: rounding
/// is in the pod's favour. Quotas with a scope are skipped, because it is not checked whether they
/// apply to the pod.
fn exceeded(quota: &ResourceQuota, usage: &Usage) -> Option<String> {
    let spec = quota.spec.as_ref()?;
    let status = quota.status.as_ref()?;
    if spec.scopes.as_ref().is_some_and(|scopes| !scopes.is_empty()) || spec.scope_selector.is_some() {
        return None;
    }
    let hard = status.hard.as_ref()?;
    let used = status.used.as_ref()?;
    let is_exceeded = |name: &String, limit: &str| {
        let parse = |text: &str, round| units(name, text.parse().ok()?, round);
        let used = parse(&used.get(name)?.0, Round::Down)?;
        Some(used.saturating_add(*usage.get(name)?) > parse(limit, Round::Up)?)
    };
    let (name, limit) = hard.iter().find(|(name, limit)| is_exceeded(name, &limit.0).unwrap_or(false))?;
    let used = used.get(name).map_or("", |used| used.0.as_str());
    let quota = quota.metadata.name.as_deref().unwrap_or_default();
    Some(format!("exceeded quota: {quota}, used: {name}={used}, limited: {name}={}", limit.0))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use serde_json::json;

    use super::*;

    fn quota(hard: Value, used: Value) -> ResourceQuota {
        let spec = json!({"hard": hard});
        serde_json::from_value(
            json!({"metadata": {"name": "few"}, "spec": spec, "status": {"hard": hard, "used": used}}),
        )
        .unwrap()
    }

    fn executor() -> Usage {
        let amounts = json!({"cpu": "1500m", "memory": "2Gi", "nvidia.com/gpu": "1"});
        usage(&json!({"containers": [{"resources": {"requests": amounts, "limits": amounts}}]}))
    }

    #[test]
    fn exceeded_quota_is_detected_for_each_resource() {
        let over = [
            (json!({"pods": "3"}), json!({"pods": "3"}), "pods=3"),
            (json!({"count/pods": "1"}), json!({"count/pods": "1"}), "count/pods=1"),
            (json!({"cpu": "4"}), json!({"cpu": "2600m"}), "cpu=2600m, limited: cpu=4"),
            (json!({"requests.cpu": "4"}), json!({"requests.cpu": "3"}), "requests.cpu=3"),
            (json!({"limits.memory": "4Gi"}), json!({"limits.memory": "2049Mi"}), "limits.memory=2049Mi"),
            (json!({"requests.nvidia.com/gpu": "8"}), json!({"requests.nvidia.com/gpu": "8"}), "gpu=8"),
        ];
        for (hard, used, says) in over {
            let said = exceeded(&quota(hard, used), &executor()).unwrap();
            assert!(said.starts_with("exceeded quota: few, used: ") && said.contains(says), "{said}");
        }
    }

    #[test]
    fn pod_within_quota_is_accepted() {
        for (hard, used) in [
            (json!({"pods": "4"}), json!({"pods": "3"})),
            (json!({"cpu": "4"}), json!({"cpu": "2500m"})),
            (json!({"limits.memory": "4Gi"}), json!({"limits.memory": "2Gi"})),
            (json!({"services": "0"}), json!({"services": "0"})),
        ] {
            assert_eq!(exceeded(&quota(hard, used), &executor()), None);
        }
        let mut some = quota(json!({"pods": "0"}), json!({"pods": "0"}));
        some.spec.as_mut().unwrap().scopes = Some(vec!["BestEffort".to_owned()]);
        assert_eq!(exceeded(&some, &executor()), None, "it is for some pods only");
    }
}
