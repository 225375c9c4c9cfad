//! Keeps strangers out of a Ray cluster, which runs the code of everyone who can connect to it. A NetworkPolicy admits
//! only its clients, and Ray requires a token if its image and KubeRay support that.

use protocol::kinds::KindSpec;
use protocol::kubernetes::ATTEMPT;
use protocol::workload::{Companion, RAY_WITH_TOKENS};
use serde_json::{Value, json};

use crate::runtime::kinds::hook::Dashboard;
use crate::runtime::layout::input::Layout;
use crate::runtime::layout::pod::tokens::KIND_SECRET;
use crate::runtime::objects::kind::Manifest;
use crate::runtime::records::launch_context::LaunchContext;

/// The key of the token in the Secret, as KubeRay expects it.
const TOKEN_KEY: &str = "auth_token";
/// The port of Ray's dashboard, through which KubeRay follows the job.
const DASHBOARD_PORT: u16 = 8265;
/// The default port of Ray Serve's proxies.
const SERVE_PORT: u16 = 8000;
/// The label of KubeRay's own pods.
const COMPONENT: &str = "app.kubernetes.io/component";
const KUBERAY: &str = "kuberay-operator";

/// Returns the ingress rules of a job's cluster: its own pods, and KubeRay.
pub(super) fn job_ingress(layout: &Layout<'_>) -> Option<Vec<Value>> {
    let from_kuberay = json!({"from": kuberay_peers(layout), "ports": [{"port": DASHBOARD_PORT}]});
    Some(vec![layout.ingress_from_own_pods()?, from_kuberay])
}

/// Returns where Ray's dashboard is.
pub(crate) fn dashboard(launch: &LaunchContext) -> Dashboard {
    let token = launch.isolation.as_ref().and_then(|isolation| isolation.ray_token.clone());
    Dashboard { group: "head", port: DASHBOARD_PORT, token }
}

/// A Ray cluster that outlives its jobs has clients in its namespace, and Ray Serve has some everywhere. So have the
/// Services that the platform team has allowed to be open to the outside.
pub(super) fn cluster_ingress(layout: &Layout<'_>) -> Vec<Value> {
    let spec = &layout.order.spec;
    let object = spec.pod_source().unwrap_or_default();
    let is_open = |(field, written): &(String, &str)| {
        field.contains("/headGroupSpec/") && protocol::workload::is_exposed(written)
    };
    if KindSpec::texts(&layout.kind.service_types, &object).iter().any(is_open) {
        return vec![json!({})];
    }
    let own = spec.objects.iter().filter(|one| one.exposed_as().is_some()).filter_map(Companion::object);
    let mut ports = vec![json!({"port": "serve"}), json!({"port": SERVE_PORT})];
    for service in own.chain([object["spec"]["serveService"].clone()]) {
        let target = |port: &Value| json!({"port": port.get("targetPort").unwrap_or(&port["port"])});
        ports.extend(service["spec"]["ports"].as_array().into_iter().flatten().map(target));
    }
    let peers = [vec![json!({"podSelector": {}})], kuberay_peers(layout)].concat();
    vec![json!({"from": peers}), json!({"ports": ports})]
}

fn kuberay_peers(layout: &Layout<'_>) -> Vec<Value> {
    let ranges = layout.settings.kuberay_sources.iter().map(|range| json!({"ipBlock": {"cidr": range}}));
    [kuberay()].into_iter().chain(ranges).collect()
}

/// Returns the Secret with the token of the attempt's Ray cluster, if it has one.
pub(super) fn ray_token_secret(layout: &Layout<'_>) -> Option<Manifest> {
    let token = layout.launch.isolation.as_ref()?.ray_token.as_ref()?;
    let mut secret = layout.empty_secret(KIND_SECRET);
    secret.object["stringData"] = json!({TOKEN_KEY: token});
    Some(secret)
}

/// Lets Ray require the token from every client, in the `rayClusterSpec` of a `RayJob`. KubeRay
/// accepts this only with a version of Ray that supports it, so the manifest has to name one.
pub(super) fn require_ray_token(layout: &Layout<'_>, cluster: &mut Value) {
    if layout.launch.isolation.as_ref().is_some_and(|isolation| isolation.ray_token.is_some()) {
        cluster["authOptions"] = json!({"mode": "token", "secretName": layout.token_secret(KIND_SECRET)});
        if cluster["rayVersion"].is_null() {
            let (major, minor) = layout.order.spec.ray_version().unwrap_or(RAY_WITH_TOKENS);
            cluster["rayVersion"] = json!(format!("{major}.{minor}.0"));
        }
    }
}

/// Selects KubeRay's operator in any namespace. No job's pod can pass for it.
fn kuberay() -> Value {
    let pods = json!({
        "matchLabels": {COMPONENT: KUBERAY},
        "matchExpressions": [{"key": ATTEMPT, "operator": "DoesNotExist"}],
    });
    json!({"namespaceSelector": {}, "podSelector": pods})
}
