//! Kubernetes objects as JSON.

use serde_json::{Value, json};
use testbed::{FakeNodes, NodeShape};

use crate::api::text;

pub const GPU: &str = "nvidia.com/gpu";
pub const HOST: &str = "kubernetes.io/hostname";
pub const ZONE: &str = "topology.kubernetes.io/zone";
pub const FABRIC: &str = "example.org/fabric";
pub const HUGE_PAGES: &str = "hugepages-2Mi";
pub const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
/// The label of pods that Tidewater did not create.
pub const FOREIGN: &str = "example.org/foreign";

pub fn name_of(object: &Value) -> String {
    text(&object["metadata"]["name"])
}

/// Returns the elements of a list, which may be missing.
pub fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// Returns the taints that keep pods off a node.
pub fn hard_taints(node: &Value) -> impl Iterator<Item = &Value> {
    items(&node["spec"]["taints"]).iter().filter(|taint| taint["effect"] != "PreferNoSchedule")
}

/// Adds the fields of `patch` at all levels.
pub fn merged(mut base: Value, patch: Value) -> Value {
    let Value::Object(fields) = patch else { return patch };
    for (key, value) in fields {
        base[&key] = merged(base[&key].take(), value);
    }
    base
}

pub fn object(api_version: &str, kind: &str, name: &str, fields: Value) -> Value {
    merged(json!({"apiVersion": api_version, "kind": kind, "metadata": {"name": name}}), fields)
}

pub fn labels(labels: Value) -> Value {
    json!({"metadata": {"labels": labels}})
}

/// Returns the fields of a node that has these resources.
pub fn offering(resources: Value) -> Value {
    json!({"status": {"allocatable": resources, "capacity": resources}})
}

/// Makes an untainted node with further fields.
pub fn node(name: &str, gpus: u32, fields: Value) -> Value {
    let node = FakeNodes { gpus, shape: NodeShape::FeatureDiscovery, ..FakeNodes::h100(name, 1) }.node(0);
    let identity = json!({"metadata": {"name": name, "labels": {HOST: name, ZONE: "a"}}});
    merged(merged(json!(node), identity), fields)
}

pub fn node_terms(key: &str, value: &str) -> Value {
    json!({"nodeSelectorTerms": [{"matchExpressions": [{"key": key, "operator": "In", "values": [value]}]}]})
}

/// Makes a CSI volume that all nodes can use.
pub fn volume(name: &str, access_mode: &str) -> Value {
    let csi = json!({"driver": "disk.example.org", "volumeHandle": name});
    let spec = json!({"capacity": {"storage": "1Gi"}, "accessModes": [access_mode], "csi": csi});
    object("v1", "PersistentVolume", name, json!({"spec": spec}))
}

pub fn zonal_volume(name: &str, zone: &str) -> Value {
    merged(volume(name, "ReadWriteMany"), json!({"spec": {"nodeAffinity": {"required": node_terms(ZONE, zone)}}}))
}

pub fn local_volume(name: &str, node: &str) -> Value {
    let spec = json!({"csi": null, "local": {"path": "/data"}, "nodeAffinity": {"required": node_terms(HOST, node)}});
    merged(volume(name, "ReadWriteOnce"), json!({"spec": spec}))
}

/// Identical pods with the label `app=NAME`, which run until they are deleted.
#[derive(Debug, Clone)]
pub struct Gang {
    pub name: String,
    pub members: usize,
    pub template: Value,
}

impl Gang {
    pub fn new(name: &str, members: usize, gpus: u32) -> Self {
        let container =
            json!({"name": "main", "image": "none", "resources": {"limits": {"cpu": "1", "memory": "4Gi"}}});
        let template = json!({
            "metadata": {"labels": {"app": name}, "annotations": {"testbed.tidewater.dev/runs-for": "24h"}},
            "spec": {"restartPolicy": "Never", "containers": [container]},
        });
        let gang = Self { name: name.to_owned(), members, template };
        if gpus == 0 { gang } else { gang.limit(GPU, &gpus.to_string()) }
    }

    pub fn metadata(self, fields: Value) -> Self {
        Self { template: merged(self.template, json!({"metadata": fields})), ..self }
    }

    pub fn spec(self, fields: Value) -> Self {
        Self { template: merged(self.template, json!({"spec": fields})), ..self }
    }

    pub fn container(mut self, fields: Value) -> Self {
        let container = &mut self.template["spec"]["containers"][0];
        *container = merged(container.take(), fields);
        self
    }

    pub fn limit(self, resource: &str, amount: &str) -> Self {
        self.container(json!({"resources": {"limits": {resource: amount}}}))
    }

    pub fn select(self, key: &str, value: &str) -> Self {
        self.spec(json!({"nodeSelector": {key: value}}))
    }

    pub fn tolerate(self, key: &str) -> Self {
        self.spec(json!({"tolerations": [{"key": key, "operator": "Exists"}]}))
    }

    pub fn host_port(self, port: u16, protocol: &str) -> Self {
        self.container(json!({"ports": [{"containerPort": port, "hostPort": port, "protocol": protocol}]}))
    }

    pub fn claim(self, name: &str) -> Self {
        self.spec(json!({"volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": name}}]}))
            .container(json!({"volumeMounts": [{"name": "data", "mountPath": "/data"}]}))
    }

    pub fn affinity(self, topology: &str, labels: Value) -> Self {
        self.term("podAffinity", topology, labels)
    }

    pub fn anti_affinity(self, topology: &str, labels: Value) -> Self {
        self.term("podAntiAffinity", topology, labels)
    }

    fn term(self, kind: &str, topology: &str, labels: Value) -> Self {
        let term = json!({"topologyKey": topology, "labelSelector": {"matchLabels": labels}});
        self.spec(json!({"affinity": {kind: {REQUIRED: [term]}}}))
    }

    /// Spreads the pods of these apps. `fields` override the constraint's defaults.
    pub fn spread(self, topology: &str, apps: &[&str], fields: Value) -> Self {
        let constraint = json!({
            "topologyKey": topology, "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule",
            "labelSelector": {"matchExpressions": [{"key": "app", "operator": "In", "values": apps}]},
        });
        self.spec(json!({"topologySpreadConstraints": [merged(constraint, fields)]}))
    }

    pub fn job(&self) -> Value {
        let spec = json!({
            "completionMode": "Indexed", "completions": self.members, "parallelism": self.members,
            "template": self.template,
        });
        object("batch/v1", "Job", &self.name, json!({"spec": spec}))
    }

    pub fn workload(&self, spec: Value) -> Value {
        let spec = merged(json!({"manifest": self.job()}), spec);
        object("tidewater.dev/v1", "Workload", &self.name, json!({"spec": spec}))
    }

    /// Returns one member as a pod that bypasses Tidewater.
    pub fn foreign_pod(&self) -> Value {
        let pod = object("v1", "Pod", &self.name, self.template.clone());
        merged(pod, labels(json!({FOREIGN: "true", "job-name": self.name})))
    }
}
