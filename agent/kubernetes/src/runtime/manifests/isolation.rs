//! Keeps the pods of other attempts out of a Ray cluster or Spark application: both run the code of
//! everyone who can connect to them. A NetworkPolicy admits the attempt's own pods, and Ray requires a
//! token if its image and KubeRay support that. Spark's processes share a secret (`spark`).

use protocol::kinds::{Hook, KindSpec};
use protocol::workload::{Companion, Framework, RAY_WITH_TOKENS};
use serde_json::{Value, json};

use super::super::kinds::{Kind, Manifest};
use super::super::labels::ATTEMPT;
use super::layout::Layout;
use super::names::name;
use super::tokens::RAY_TOKEN;

/// The key of the token in the Secret, as KubeRay expects it.
const TOKEN_KEY: &str = "auth_token";
/// The port of Ray's dashboard, through which KubeRay follows the job.
const DASHBOARD_PORT: u16 = 8265;
/// The default port of Ray Serve's proxies.
const SERVE_PORT: u16 = 8000;
/// The label of KubeRay's own pods.
const COMPONENT: &str = "app.kubernetes.io/component";
const KUBERAY: &str = "kuberay-operator";

impl Layout<'_> {
    /// Returns the NetworkPolicy of an attempt that is isolated.
    pub(super) fn network_policy(&self, framework: Framework) -> Option<Manifest> {
        if let Some(kind) = self.order.spec.defined_kind().filter(|kind| kind.hook == Some(Hook::RayCluster)) {
            return Some(self.policy_of_ray_cluster(kind));
        }
        self.isolation?;
        let mut ingress = vec![json!({"from": [{"podSelector": self.own_pods()}]})];
        if framework == Framework::Ray {
            // Pods of jobs have the label of an attempt, so none of them can pretend to be KubeRay.
            ingress.push(json!({"from": self.kuberay_peers(), "ports": [{"port": DASHBOARD_PORT}]}));
        }
        Some(self.policy(&ingress))
    }

    /// A Ray cluster that outlives its jobs has clients in its namespace, and Ray Serve has some everywhere. So have the
    /// Services that the platform team has allowed to be open to the outside.
    fn policy_of_ray_cluster(&self, kind: &KindSpec) -> Manifest {
        let spec = &self.order.spec;
        let object = spec.pod_source().unwrap_or_default();
        let is_open = |(field, written): &(String, &str)| {
            field.contains("/headGroupSpec/") && protocol::workload::is_exposed(written)
        };
        if KindSpec::texts(&kind.service_types, &object).iter().any(is_open) {
            return self.policy(&[json!({})]);
        }
        let own = spec.objects.iter().filter(|one| one.exposed_as().is_some()).filter_map(Companion::object);
        let mut ports = vec![json!({"port": "serve"}), json!({"port": SERVE_PORT})];
        for service in own.chain([object["spec"]["serveService"].clone()]) {
            let target = |port: &Value| json!({"port": port.get("targetPort").unwrap_or(&port["port"])});
            ports.extend(service["spec"]["ports"].as_array().into_iter().flatten().map(target));
        }
        let peers = [vec![json!({"podSelector": {}})], self.kuberay_peers()].concat();
        self.policy(&[json!({"from": peers}), json!({"ports": ports})])
    }

    fn kuberay_peers(&self) -> Vec<Value> {
        let ranges = self.settings.kuberay_sources.iter().map(|range| json!({"ipBlock": {"cidr": range}}));
        [kuberay()].into_iter().chain(ranges).collect()
    }

    fn policy(&self, ingress: &[Value]) -> Manifest {
        let name = name(self.order, "network", 63);
        let object = json!({
            "apiVersion": "networking.k8s.io/v1",
            "kind": "NetworkPolicy",
            "metadata": self.metadata(&name, self.labels()),
            "spec": {"podSelector": self.own_pods(), "policyTypes": ["Ingress"], "ingress": ingress},
        });
        Manifest { kind: Kind::NetworkPolicy, name, object }
    }

    fn own_pods(&self) -> Value {
        json!({"matchLabels": {ATTEMPT: self.order.attempt.to_string()}})
    }

    /// Returns the Secret with the token of the attempt's Ray cluster, if it has one.
    pub(super) fn ray_token_secret(&self) -> Option<Manifest> {
        let token = self.isolation?.ray_token.as_ref()?;
        let mut secret = self.empty_secret(RAY_TOKEN);
        secret.object["stringData"] = json!({TOKEN_KEY: token});
        Some(secret)
    }

    /// Lets Ray require the token from every client, in the `rayClusterSpec` of a `RayJob`. KubeRay
    /// accepts this only with a version of Ray that supports it, so the manifest has to name one.
    pub(super) fn require_ray_token(&self, cluster: &mut Value) {
        if self.isolation.is_some_and(|isolation| isolation.ray_token.is_some()) {
            cluster["authOptions"] = json!({"mode": "token", "secretName": self.token_secret(RAY_TOKEN)});
            if cluster["rayVersion"].is_null() {
                let (major, minor) = self.order.spec.ray_version().unwrap_or(RAY_WITH_TOKENS);
                cluster["rayVersion"] = json!(format!("{major}.{minor}.0"));
            }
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
