//! Derives chart values from the objects of roles that the release does not have yet.

use serde_json::{Value, json};

use super::{STOCK, is_restart_marker, join_flags};
use crate::install::cloud::NodeRole;
use crate::install::options::Image;
use crate::install::target::Target;
use crate::install::values::{self, set};
use crate::install::{Json, addresses, find, fleet, storage};

/// A role's name, which is also that of its workload and its values, and the workload's kind.
type Role = (&'static str, &'static str);
const COORDINATOR: Role = ("coordinator", "StatefulSet");
const AGENT: Role = ("agent", "Deployment");
const NODE: Role = ("node", "DaemonSet");

fn unmanaged<'a>(objects: &'a [Value], earlier: &Value, (name, kind): Role) -> Option<&'a Value> {
    find(objects, kind, name).filter(|_| earlier[name]["enabled"] != true)
}

/// Returns the number of replicas that a coordinator's arguments name.
pub fn replicas(args: &[String]) -> usize {
    if join_flags(args).iter().any(|arg| arg.starts_with("--peer=2=")) { 3 } else { 1 }
}

/// Returns the values that describe unmanaged coordinators, or null.
pub fn coordinators(target: &Target, earlier: &Value) -> anyhow::Result<Value> {
    let Some(live) = unmanaged(&target.objects, earlier, COORDINATOR) else { return Ok(Value::Null) };
    let mut values = image(live, earlier)?;
    let (class, size) = storage::of(live);
    let replicas = replicas(&live.texts("spec.template.spec.containers.0.args"));
    set(&mut values, "coordinator", json!({"replicas": replicas, "storage": {"className": class, "size": size}}));
    set(&mut values, "coordinator.outside", outside(&addresses::services(&target.objects)));
    Ok(values)
}

/// Returns the values that keep the addresses of these Services. Annotations stay on the objects themselves.
fn outside(services: &[&Value]) -> Value {
    let Some(first) = services.first() else { return json!({"enabled": false}) };
    let pick = |service: &Value, keys: &[&str]| -> Value {
        keys.iter().filter_map(|key| Some((*key, service["spec"].get(key)?.clone()))).collect()
    };
    let mut outside = pick(first, &["type", "loadBalancerClass", "loadBalancerSourceRanges", "externalTrafficPolicy"]);
    outside["port"] = first.at("spec.ports.0.port").clone();
    let per_replica = services.iter().map(|service| {
        let mut own = pick(service, &["loadBalancerIP", "externalIPs"]);
        if service.at("spec.type") == "NodePort" {
            own["nodePort"] = service.at("spec.ports.0.nodePort").clone();
        }
        own
    });
    if per_replica.clone().any(|own| own != json!({})) {
        outside["perReplica"] = per_replica.collect();
    }
    outside
}

/// Returns the values that describe an unmanaged agent and node role, or null.
pub fn member(target: &Target, earlier: &Value) -> anyhow::Result<Value> {
    let mut values = Value::Null;
    if let Some(live) = unmanaged(&target.objects, earlier, AGENT) {
        values = image(live, earlier)?;
        if let Some(text) = fleet::file_in(&target.objects) {
            fleet::use_file(&mut values, text);
        }
        let settings = target.object("ConfigMap", "agent").unwrap_or(&Value::Null);
        let addresses = (1..=3).map_while(|id| settings["data"][format!("coordinator-{id}")].as_str());
        set(&mut values, "agent.coordinators", Value::from_iter(addresses));
        if let Some(replicas @ 1..) = live.at("spec.replicas").as_u64() {
            set(&mut values, "agent.replicas", replicas);
        }
        // The chart's policies name this account too, so it can't be an extra argument.
        let args = join_flags(&live.texts("spec.template.spec.containers.0.args"));
        if let Some(account) = args.iter().find_map(|arg| arg.strip_prefix("--spark-service-account=")) {
            set(&mut values, "spark.serviceAccount", account);
        }
        set(&mut values, "node.enabled", false);
    }
    if let Some(live) = unmanaged(&target.objects, earlier, NODE) {
        set(&mut values, "node", node(live));
    }
    Ok(values)
}

fn node(live: &Value) -> Value {
    let pod = live.at("spec.template.spec");
    let volumes = pod.items("volumes");
    let mut node = if volumes.iter().any(|volume| volume.text("hostPath.path").starts_with("/home/kubernetes")) {
        NodeRole::Gke.values()
    } else if pod.at("containers.0.securityContext.privileged") == true {
        NodeRole::Bottlerocket.values()
    } else if let Some(class) = pod.get("runtimeClassName") {
        values::merged(&[&NodeRole::RuntimeClass.values(), &json!({"runtimeClassName": class})])
    } else {
        NodeRole::Default.values()
    };
    let socket = volumes.iter().find(|volume| volume["name"] == "pod-resources");
    node["podResourcesPath"] = socket.map_or("", |volume| volume.text("hostPath.path")).into();
    node["namespace"] = live.at("metadata.namespace").clone();
    node
}

/// Keeps the repository, unless the release has one. The tag becomes that of this version.
fn image(live: &Value, earlier: &Value) -> anyhow::Result<Value> {
    let image: Image = live.text("spec.template.spec.containers.0.image").parse()?;
    if image.tag == "0.1.0" {
        refuse!("0.1.0 can't be upgraded while it runs: first follow docs/reference/upgrade-notes.md with kustomize");
    }
    // The default was nobody's choice, so such a member follows the coordinators to their registry.
    let is_kept = earlier.is_null() && image.repository != "localhost/tidewater";
    Ok(if is_kept { json!({"image": {"repository": image.repository}}) } else { json!({}) })
}

/// Returns values for the settings of unmanaged pods that come from neither 0.2.0 nor the chart.
pub fn customisations(objects: &[Value], earlier: &Value, rendered: &[Value]) -> Value {
    let mut values = json!({});
    for role @ (name, kind) in [COORDINATOR, AGENT, NODE] {
        let versions = [unmanaged(objects, earlier, role), find(&STOCK, kind, name), find(rendered, kind, name)];
        if let [Some(live), Some(stock), Some(new)] = versions.map(|version| Some(version?.at("spec.template"))) {
            Templates { live, known: [stock, new] }.carry(name, &mut values);
        }
    }
    values
}

/// Names the keys of such values. The values themselves may be confidential.
pub fn summary(values: &Value) -> String {
    let sections = values.as_object().into_iter().flatten();
    let keys = sections.flat_map(|(section, inner)| match inner.as_object() {
        Some(inner) => inner.keys().map(|key| format!("{section}.{key}")).collect(),
        None => vec![section.clone()],
    });
    keys.collect::<Vec<_>>().join(", ")
}

/// A role's pod template as it is, and as 0.2.0 and the chart have it.
struct Templates<'a> {
    live: &'a Value,
    known: [&'a Value; 2],
}

impl Templates<'_> {
    fn carry(&self, role: &str, values: &mut Value) {
        let own = [
            ("resources", self.changed("spec.containers.0.resources")),
            ("nodeSelector", self.changed("spec.nodeSelector")),
            ("tolerations", self.changed("spec.tolerations")),
            ("affinity", self.changed("spec.affinity")),
            ("priorityClassName", self.changed("spec.priorityClassName")),
            ("podLabels", self.added_keys("metadata.labels")),
            ("podAnnotations", self.added_keys("metadata.annotations")),
            ("extraEnv", self.added_items("spec.containers.0.env")),
            ("extraVolumes", self.added_items("spec.volumes")),
            ("extraVolumeMounts", self.added_items("spec.containers.0.volumeMounts")),
            ("extraArgs", self.added_args()),
        ];
        let pull_secrets = self.live.items("spec.imagePullSecrets").iter().map(|secret| secret["name"].clone());
        let log_level = self.live.items("spec.containers.0.env").iter().find(|variable| variable["name"] == "RUST_LOG");
        let shared = [
            ("image.pullPolicy", self.changed("spec.containers.0.imagePullPolicy")),
            ("image.pullSecrets", pull_secrets.collect()),
            ("logLevel", log_level.map(|variable| variable["value"].clone()).filter(|level| level != "info").into()),
        ];
        let own = own.map(|(key, value)| (format!("{role}.{key}"), value));
        for (path, value) in own.into_iter().chain(shared.map(|(path, value)| (path.to_owned(), value))) {
            if ![Value::Null, json!([]), json!({})].contains(&value) {
                set(values, &path, value);
            }
        }
    }

    fn changed(&self, path: &str) -> Value {
        let value = self.live.at(path);
        if self.known.iter().any(|known| known.at(path) == value) { Value::Null } else { value.clone() }
    }

    fn added_keys(&self, path: &str) -> Value {
        let is_added =
            |key: &str| !is_restart_marker(key) && self.known.iter().all(|known| known.at(path)[key].is_null());
        let entries = self.live.at(path).as_object().into_iter().flatten();
        entries.filter(|(key, _)| is_added(key)).map(|(key, value)| (key, value.clone())).collect()
    }

    fn added_items(&self, path: &str) -> Value {
        let known = || self.known.iter().flat_map(|known| known.items(path));
        self.live
            .items(path)
            .iter()
            .filter(|item| known().all(|other| other["name"] != item["name"]))
            .cloned()
            .collect()
    }

    /// Leaves out changed values of the chart's own flags, because most flags can't be given twice.
    fn added_args(&self) -> Value {
        let args = |template: &Value| join_flags(&template.texts("spec.containers.0.args"));
        let known: Vec<String> = self.known.into_iter().flat_map(args).collect();
        let is_added = |arg: &String| known.iter().all(|other| other.split('=').next() != arg.split('=').next());
        args(self.live).into_iter().filter(is_added).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn added_settings_become_values() {
        assert_eq!(customisations(&STOCK, &Value::Null, &STOCK), json!({}));
        let mut agent = find(&STOCK, "Deployment", "agent").unwrap().clone();
        set(&mut agent, "spec.template.spec.nodeSelector", json!({"pool": "system"}));
        let args = agent.pointer_mut("/spec/template/spec/containers/0/args").unwrap().as_array_mut().unwrap();
        args.extend(["--pin", "preferred", "--data-dir", "/other"].map(Value::from));
        let expected = json!({"agent": {"extraArgs": ["--pin=preferred"], "nodeSelector": {"pool": "system"}}});
        assert_eq!(customisations(&[agent], &Value::Null, &STOCK), expected);
    }

    #[test]
    fn old_node_role_keeps_its_runtime_class() {
        assert_eq!(node(find(&STOCK, "DaemonSet", "node").unwrap())["flavor"], "runtime-class");
    }
}
