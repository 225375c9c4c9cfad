//! Derives what the coordinators are told about an object.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{Pod, Service};
use protocol::ids::GroupName;
use protocol::kinds::Json;
use protocol::object_report::{MAX_ADDRESSES, MAX_STATUS};
use serde_json::Value;

use crate::runtime::objects::pods::{group_of, is_live};

/// Fields that operators renew although nothing has changed.
const HEARTBEATS: [&str; 5] =
    ["lastUpdateTime", "lastUpdatedTime", "lastProbeTime", "lastHeartbeatTime", "lastReconcileTime"];

/// Returns a status as it is passed on. Of a large one, only the conditions and the plain values are.
pub(crate) fn status(mut status: Value) -> Option<Json> {
    remove_heartbeats(&mut status);
    let whole = Json::new(&status);
    if whole.size() > MAX_STATUS {
        status.as_object_mut()?.retain(|name, value| name == "conditions" || !(value.is_object() || value.is_array()));
        return Some(Json::new(&status)).filter(|reduced| reduced.size() <= MAX_STATUS);
    }
    status.is_object().then_some(whole)
}

fn remove_heartbeats(value: &mut Value) {
    match value {
        Value::Array(entries) => entries.iter_mut().for_each(remove_heartbeats),
        Value::Object(fields) => fields.retain(|name, field| {
            remove_heartbeats(field);
            !HEARTBEATS.contains(&name.as_str())
        }),
        _ => {}
    }
}

/// Counts the pods that need a member, by group.
pub(crate) fn live_pods<'p>(pods: impl Iterator<Item = &'p Pod>) -> BTreeMap<GroupName, u32> {
    let mut counts = BTreeMap::new();
    for group in pods.filter(|pod| is_live(pod)).filter_map(|pod| GroupName::new(group_of(pod)?).ok()) {
        *counts.entry(group).or_default() += 1;
    }
    counts
}

/// Returns the addresses of the Services that select any of these pods, the external ones first.
pub(crate) fn addresses(services: &[Service], pods: &[&Pod]) -> Vec<String> {
    let selects = |selector: &BTreeMap<String, String>, pod: &Pod| {
        let labels = pod.metadata.labels.as_ref();
        !selector.is_empty() && selector.iter().all(|(key, value)| labels.and_then(|all| all.get(key)) == Some(value))
    };
    let mut found = BTreeSet::new();
    for service in services {
        let Some(spec) = &service.spec else { continue };
        if !spec.selector.as_ref().is_some_and(|selector| pods.iter().any(|pod| selects(selector, pod))) {
            continue;
        }
        let names =
            [&service.metadata.name, &service.metadata.namespace].map(|name| name.as_deref().unwrap_or_default());
        let host = format!("{}.{}.svc", names[0], names[1]);
        let balancers =
            service.status.iter().filter_map(|status| status.load_balancer.as_ref()?.ingress.as_ref()).flatten();
        let external: Vec<&String> =
            balancers.filter_map(|entry| entry.hostname.as_ref().or(entry.ip.as_ref())).collect();
        let ports = spec.ports.as_deref().unwrap_or_default();
        found.extend(ports.is_empty().then(|| (true, host.clone())));
        for port in ports {
            let on_nodes = port.node_port.map(|number| format!(" (port {number} of each node)")).unwrap_or_default();
            found.insert((true, format!("{host}:{}{on_nodes}", port.port)));
            found.extend(external.iter().map(|outer| {
                if outer.contains(':') {
                    (false, format!("[{outer}]:{}", port.port))
                } else {
                    (false, format!("{outer}:{}", port.port))
                }
            }));
        }
    }
    found.into_iter().map(|(_, address)| address).take(MAX_ADDRESSES).collect()
}
