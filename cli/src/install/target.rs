//! The Kubernetes cluster that a command works on, and what it already has of Tidewater.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Context;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::{Json, OURS, find};
use crate::federation::{Record, Site};
use crate::kubectl::{KubeArgs, Kubectl, default_kubeconfigs};
use crate::tool::ToolError;

pub const REPLICA_SECRETS: [&str; 3] = ["coordinator-1", "coordinator-2", "coordinator-3"];
pub const ACCESS_SECRET: &str = "coordinator-access";
pub const AGENT_SECRET: &str = "agent-identity";
/// The time limit of one call of kubectl.
pub const LIMIT: Duration = Duration::from_secs(180);

/// The files of a folder or a Secret.
pub type Files = BTreeMap<String, String>;

/// A cluster, as it was when the command began.
pub struct Target {
    pub site: Site,
    /// kubectl for the whole cluster.
    pub cluster: Kubectl,
    /// kubectl for the release's namespace.
    pub kubectl: Kubectl,
    /// The version of Kubernetes.
    pub version: String,
    /// Tidewater's workloads, Services, claims and Secrets, and the agent's ConfigMap.
    pub objects: Vec<Value>,
}

impl Target {
    /// Reads a cluster. The namespace defaults to the one that Tidewater already uses there.
    pub async fn read(kube: &KubeArgs, namespace: Option<&str>, record: &Record) -> anyhow::Result<Self> {
        let kube = pin(kube).await?;
        let cluster = Kubectl::new(&kube, LIMIT);
        // At the first request, a credential plugin may print a device code and wait for the user.
        let version: Value = cluster.tool().showing_stderr().json(&["get", "--raw=/version"], &[]).await?;
        let system: Value = serde_json::from_str(&cluster.raw("/api/v1/namespaces/kube-system").await?)?;
        let uid = system.text("metadata.uid").to_owned();
        let kinds = "statefulsets.apps,deployments.apps,daemonsets.apps,services,persistentvolumeclaims";
        let mut objects: Vec<Value> = cluster.list(kinds, &[OURS, "--all-namespaces"]).await?;

        let sites = record.coordinators.iter().chain(record.clusters.values().map(|member| &member.site));
        let recorded = sites.filter(|site| site.uid == uid).map(|site| site.namespace.as_str());
        let is_core = |object: &&Value| matches!(object.name(), "coordinator" | "agent") || is_disk(object);
        let found = objects.iter().filter(is_core).map(|object| object.text("metadata.namespace"));
        let used: Vec<&str> = recorded.chain(found).collect();
        let namespace = namespace.or(used.first().copied()).unwrap_or("tidewater").to_owned();
        let site = Site { kube, namespace, uid };
        if let Some(other) = used.iter().find(|other| **other != site.namespace) {
            refuse!(
                "{site} already has Tidewater in the namespace {other}, and this command manages one installation \
                 per cluster: use --namespace {other}, or uninstall that one first"
            );
        }

        let kubectl = cluster.namespace(&site.namespace);
        let secrets = [&REPLICA_SECRETS[..], &[ACCESS_SECRET, AGENT_SECRET]].concat();
        let names: Vec<String> = secrets.iter().map(|name| format!("secret/{name}")).collect();
        let mut args = vec!["get", "--ignore-not-found", "--output=json", "configmap/agent"];
        args.extend(names.iter().map(String::as_str));
        objects.extend(parse_objects(&kubectl.run(&args).await?)?);
        Ok(Self { site, cluster, kubectl, version: version.text("gitVersion").to_owned(), objects })
    }

    /// Returns one of `objects`.
    pub fn object(&self, kind: &str, name: &str) -> Option<&Value> {
        find(&self.objects, kind, name)
    }

    /// Returns the names of the coordinators' claims.
    pub fn disks(&self) -> Vec<&str> {
        self.objects.iter().filter(|object| is_disk(object)).map(Json::name).collect()
    }

    /// Returns true if there are coordinators, or their disks.
    pub fn has_coordinators(&self) -> bool {
        self.object("StatefulSet", "coordinator").is_some() || !self.disks().is_empty()
    }

    /// Returns the files of a Secret.
    pub fn secret(&self, name: &str) -> Option<Files> {
        let data = self.object("Secret", name)?["data"].as_object()?;
        let decode =
            |value: &Value| Some(String::from_utf8_lossy(&STANDARD.decode(value.as_str()?).ok()?).into_owned());
        data.iter().map(|(file, value)| Some((file.clone(), decode(value)?))).collect()
    }

    /// Creates the namespace if necessary. An existing one keeps its labels, since it may have other pods.
    pub async fn create_namespace(&self) -> anyhow::Result<()> {
        if self.cluster.get::<Value>("namespace", &self.site.namespace).await?.is_none() {
            let labels = json!({
                "pod-security.kubernetes.io/enforce": "restricted",
                "pod-security.kubernetes.io/enforce-version": "latest",
            });
            let metadata = json!({"name": self.site.namespace, "labels": labels});
            self.send(&["create"], &[json!({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata})]).await?;
        }
        Ok(())
    }

    /// Gives a Secret exactly these files. `kubectl apply` would copy them into an annotation.
    pub async fn write_secret(&self, name: &str, files: &Files) -> anyhow::Result<()> {
        if self.secret(name).as_ref() == Some(files) {
            return Ok(());
        }
        let metadata = json!({"name": name, "namespace": self.site.namespace});
        let (verb, mut secret) = match self.object("Secret", name) {
            Some(existing) => ("replace", existing.clone()),
            None => ("create", json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata})),
        };
        secret["data"] = files.iter().map(|(file, text)| (file, STANDARD.encode(text))).collect();
        self.send(&[verb], &[secret]).await.map(drop)
    }

    /// Passes objects to a command of kubectl, and returns those that it prints.
    pub async fn send(&self, command: &[&str], objects: &[Value]) -> anyhow::Result<Vec<Value>> {
        if objects.is_empty() {
            return Ok(Vec::new());
        }
        let list = json!({"apiVersion": "v1", "kind": "List", "items": objects}).to_string();
        let args = [command, &["--filename=-", "--output=json"]].concat();
        parse_objects(&self.cluster.tool().run(&args, list.as_bytes()).await?)
    }

    /// Deletes objects of the namespace, if they exist.
    pub async fn delete(&self, kinds: &str, selection: &[&str]) -> Result<(), ToolError> {
        if !selection.is_empty() {
            self.kubectl.run(&[&["delete", kinds, "--ignore-not-found"], selection].concat()).await?;
        }
        Ok(())
    }
}

fn is_disk(object: &Value) -> bool {
    object["kind"] == "PersistentVolumeClaim" && object.name().starts_with("data-coordinator-")
}

/// Parses kubectl's output, which is a list, or any number of objects in a row.
fn parse_objects(output: &str) -> anyhow::Result<Vec<Value>> {
    let mut objects = Vec::new();
    for object in serde_json::Deserializer::from_str(output).into_iter::<Value>() {
        match object.context("can't parse kubectl's output")? {
            list if list["kind"] == "List" => objects.extend_from_slice(list.items("items")),
            object => objects.push(object),
        }
    }
    Ok(objects)
}

/// Resolves the defaults, so that the cluster stays the same in another shell or after a switch of the context.
async fn pin(kube: &KubeArgs) -> anyhow::Result<KubeArgs> {
    let config: Value = Kubectl::new(kube, LIMIT).tool().json(&["config", "view", "--output=json"], &[]).await?;
    let context = kube.context.as_deref().unwrap_or(config.text("current-context"));
    let known: Vec<&str> = config.items("contexts").iter().map(|context| context.text("name")).collect();
    if known.is_empty() {
        refuse!("kubectl has no contexts: name a kubeconfig with --kubeconfig FILE");
    } else if !known.contains(&context) {
        refuse!("there is no context {context:?}: choose one of {known:?} with --context");
    }
    let search_path = if kube.search_path.is_empty() { default_kubeconfigs() } else { kube.search_path.clone() };
    let kubeconfig = kube.kubeconfig.as_ref().map(std::path::absolute).transpose()?;
    Ok(KubeArgs { context: Some(context.to_owned()), kubeconfig, search_path })
}
