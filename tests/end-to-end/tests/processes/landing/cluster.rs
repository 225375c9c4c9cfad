//! Blocking requests to the API server. There are too many to start kubectl for each.

use anyhow::Context;
use kube::Client;
use kube::api::{Api, DeleteParams, ListParams, Patch};
use kube::core::{ApiResource, DynamicObject, GroupVersionKind};
use serde_json::{Value, json};
use tokio::runtime::Handle;

use super::objects::{items, name_of, object};
use crate::api::text;
use crate::environment::{TIMEOUT, wait_for};

/// The administrator's client. Pods and claims are in the namespace `default`.
pub struct Cluster {
    pub client: Client,
    pub runtime: Handle,
}

impl Cluster {
    fn api(&self, api_version: &str, kind: &str) -> Api<DynamicObject> {
        let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
        let resource = ApiResource::from_gvk(&GroupVersionKind::gvk(group, version, kind));
        match kind {
            "Pod" | "PersistentVolumeClaim" | "ComputeDomain" | "ResourceClaimTemplate" => {
                Api::namespaced_with(self.client.clone(), "default", &resource)
            }
            _ => Api::all_with(self.client.clone(), &resource),
        }
    }

    pub fn create(&self, object: &Value) -> anyhow::Result<()> {
        let api = self.api(&text(&object["apiVersion"]), &text(&object["kind"]));
        let created = self.runtime.block_on(api.create(&Default::default(), &serde_json::from_value(object.clone())?));
        created.map(drop).with_context(|| object.to_string())
    }

    /// Lists the objects of a core kind that match a label selector.
    pub fn list(&self, kind: &str, selector: &str) -> anyhow::Result<Vec<Value>> {
        self.list_of("v1", kind, selector)
    }

    pub fn list_of(&self, api_version: &str, kind: &str, selector: &str) -> anyhow::Result<Vec<Value>> {
        let list = self.runtime.block_on(self.api(api_version, kind).list(&ListParams::default().labels(selector)))?;
        Ok(list.items.iter().map(|item| json!(item)).collect())
    }

    pub fn patch(&self, kind: &str, name: &str, fields: Value) -> anyhow::Result<()> {
        self.runtime.block_on(self.api("v1", kind).patch(name, &Default::default(), &Patch::Merge(fields)))?;
        Ok(())
    }

    /// Deletes an object without a grace period.
    pub fn delete(&self, kind: &str, name: &str) -> anyhow::Result<()> {
        self.runtime.block_on(self.api("v1", kind).delete(name, &DeleteParams::default().grace_period(0)))?;
        Ok(())
    }

    pub fn delete_all(&self, kind: &str, selector: &str) -> anyhow::Result<()> {
        self.list(kind, selector)?.iter().try_for_each(|object| self.delete(kind, &name_of(object)))
    }

    /// Creates nodes, and waits until they take pods.
    pub fn add_nodes(&self, nodes: &[Value]) -> anyhow::Result<()> {
        nodes.iter().try_for_each(|node| self.create(node))?;
        let is_ready = |node| serde_json::from_value(node).is_ok_and(|node| testbed::fake::is_ready(&node));
        wait_for("ready nodes", TIMEOUT, || Ok(self.list("Node", "")?.into_iter().all(is_ready).then_some(())))
    }

    /// Creates a volume, and binds a claim of the same name to it.
    pub fn add_volume(&self, volume: &Value) -> anyhow::Result<()> {
        let name = name_of(volume);
        self.create(volume)?;
        // A claim whose volume the controller has not seen yet would wait for its next resync.
        self.until_phase("PersistentVolume", &name, "Available")?;
        let spec = json!({
            "volumeName": name, "storageClassName": "", "accessModes": volume["spec"]["accessModes"],
            "resources": {"requests": volume["spec"]["capacity"]},
        });
        self.create(&object("v1", "PersistentVolumeClaim", &name, json!({"spec": spec})))?;
        self.until_phase("PersistentVolumeClaim", &name, "Bound")
    }

    fn get(&self, kind: &str, name: &str) -> anyhow::Result<Value> {
        Ok(json!(self.runtime.block_on(self.api("v1", kind).get(name))?))
    }

    fn until_phase(&self, kind: &str, name: &str, phase: &str) -> anyhow::Result<()> {
        wait_for(&format!("{kind} {name} as {phase}"), TIMEOUT, || {
            Ok((self.get(kind, name)?["status"]["phase"] == phase).then_some(()))
        })
    }

    /// Gives pods to the scheduler. Returns those that it has placed, and deletes the others.
    pub fn schedule(&self, pods: &[Value]) -> anyhow::Result<Vec<Value>> {
        pods.iter().try_for_each(|pod| self.create(pod))?;
        let mut placed = vec![];
        for name in pods.iter().map(name_of) {
            let pod = wait_for(&format!("the scheduler's verdict on {name}"), TIMEOUT, || {
                Ok(Some(self.get("Pod", &name)?).filter(|pod| pod["spec"]["nodeName"].is_string() || is_refused(pod)))
            })?;
            if is_refused(&pod) {
                self.delete("Pod", &name)?;
            } else {
                placed.push(pod);
            }
        }
        Ok(placed)
    }
}

/// Returns true if the scheduler found no node for a pod.
pub fn is_refused(pod: &Value) -> bool {
    items(&pod["status"]["conditions"]).iter().any(|condition| condition["reason"] == "Unschedulable")
}

pub fn is_terminating(pod: &Value) -> bool {
    pod["metadata"]["deletionTimestamp"].is_string()
}
