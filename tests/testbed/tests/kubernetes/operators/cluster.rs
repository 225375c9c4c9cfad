//! A control plane with operators, and checks of what they make.

use std::collections::BTreeSet;
use std::fs;

use anyhow::{Context, bail, ensure};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::{ApiResource, DeleteParams, DynamicObject, ListParams, PostParams, TypeMeta};
use kube::{Api, ResourceExt};
use serde_json::Value;
use tempfile::TempDir;
use testbed::{Component, ControlPlane, FakeNodes, Settings};

use crate::environment::{TestEnvironment, no_process_in, until};

pub struct Cluster {
    pub plane: ControlPlane,
    operators: &'static [Component],
    dir: TempDir,
}

impl Cluster {
    /// Starts the test's operators, with its real node or else with two fake nodes.
    pub async fn start(env: &TestEnvironment) -> anyhow::Result<Self> {
        let dir = tempfile::tempdir()?;
        let plane = if env.node.is_some() {
            env.start(env.with_real_node(dir.path())?).await?
        } else {
            let plane = env.start(Settings::with_fake_nodes(dir.path()).and(env.operators)).await?;
            FakeNodes::h100("gpu", 2).make(&plane.client()).await?;
            plane
        };
        Ok(Self { plane, operators: env.operators, dir })
    }

    /// Starts a cluster with fake nodes again, with the same data and other ports.
    pub async fn restart(self, env: &TestEnvironment) -> anyhow::Result<Self> {
        self.plane.end()?;
        let plane = env.start(Settings::with_fake_nodes(self.dir.path()).and(self.operators)).await?;
        Ok(Self { plane, ..self })
    }

    /// Checks that the operators still run and listen only on loopback, and ends them.
    pub fn end(self) -> anyhow::Result<()> {
        if let Some(crash) = self.plane.crash() {
            bail!(crash);
        }
        for operator in self.operators {
            let pid = self.plane.process(*operator).and_then(|process| process.pid()).context("no process")?;
            let addresses = listeners(pid)?;
            ensure!(addresses.iter().all(|address| address.starts_with("0100007F:")), "{operator:?}: {addresses:?}");
        }
        self.plane.end()?;
        no_process_in(self.dir.path())
    }

    pub async fn create(&self, object: &Value) -> anyhow::Result<DynamicObject> {
        let object: DynamicObject = serde_json::from_value(object.clone())?;
        let api = self.api(object.types.clone().unwrap_or_default(), object.metadata.namespace.as_deref())?;
        Ok(api.create(&PostParams::default(), &object).await?)
    }

    pub async fn webhook_refuses(&self, object: &Value) -> anyhow::Result<()> {
        let error = self.create(object).await.err().context("the object was admitted")?.to_string();
        ensure!(error.contains("admission webhook") && error.contains("denied the request"), "{error}");
        Ok(())
    }

    /// Creates an object, waits until its pods run, and deletes it. `expected` has an entry for each
    /// pod in the order of their names: the start of its name, and the kinds of its owners.
    pub async fn runs(&self, object: &Value, expected: &[(&str, &str)]) -> anyhow::Result<Vec<Pod>> {
        let created = self.create(object).await?;
        let api: Api<Pod> = Api::namespaced(self.plane.client(), "default");
        let mut pods = vec![];
        let ran = until("the pods run", async || {
            pods = api.list(&ListParams::default()).await?.items;
            Ok((pods.len() == expected.len() && pods.iter().all(has_started)).then_some(()))
        });
        ran.await.with_context(|| {
            let states = pods.iter().map(|pod| format!("{}: {}", pod.name_any(), serde_json::json!(pod.status)));
            format!("{:?}; {:?}", states.collect::<Vec<_>>(), self.plane.crash())
        })?;
        for (pod, (name, kinds)) in pods.iter().zip(expected) {
            let owners = self.owners(&pod.metadata).await?;
            eprintln!("    {} of {owners}: {:?}", pod.name_any(), pod.labels());
            ensure!(pod.name_any().starts_with(name) && owners == *kinds, "expected {name} of {kinds}");
        }
        let kind = self.api(created.types.clone().unwrap_or_default(), Some("default"))?;
        kind.delete(&created.name_any(), &DeleteParams::background()).await?;
        let gone = async || Ok(api.list(&ListParams::default()).await?.items.is_empty().then_some(()));
        until("the garbage collector has deleted the pods", gone).await?;
        Ok(pods)
    }

    async fn owners(&self, metadata: &ObjectMeta) -> anyhow::Result<String> {
        let mut kinds = vec![];
        let mut references = metadata.owner_references.clone();
        while let Some(owner) = references.into_iter().flatten().find(|owner| owner.controller == Some(true)) {
            let api =
                self.api(TypeMeta { api_version: owner.api_version, kind: owner.kind.clone() }, Some("default"))?;
            references = api.get(&owner.name).await?.metadata.owner_references;
            kinds.push(owner.kind);
        }
        Ok(kinds.join(" < "))
    }

    fn api(&self, kind: TypeMeta, namespace: Option<&str>) -> anyhow::Result<Api<DynamicObject>> {
        let resource = ApiResource::from_gvk(&kind.try_into()?);
        Ok(match namespace {
            Some(namespace) => Api::namespaced_with(self.plane.client(), namespace, &resource),
            None => Api::all_with(self.plane.client(), &resource),
        })
    }
}

/// On fake nodes, the pods of a Job succeed at once unless their template says otherwise.
fn has_started(pod: &Pod) -> bool {
    matches!(pod.status.as_ref().and_then(|status| status.phase.as_deref()), Some("Running" | "Succeeded"))
}

/// Returns the TCP addresses on which a process listens, in the kernel's hexadecimal notation.
fn listeners(pid: i32) -> anyhow::Result<Vec<String>> {
    const LISTENING: &str = "0A";
    let files = fs::read_dir(format!("/proc/{pid}/fd"))?.flatten().filter_map(|fd| fs::read_link(fd.path()).ok());
    let files: BTreeSet<String> = files.map(|file| file.display().to_string()).collect();
    let mut addresses = vec![];
    // A kernel without IPv6 has no second table.
    for table in ["tcp", "tcp6"].iter().filter_map(|name| fs::read_to_string(format!("/proc/{pid}/net/{name}")).ok()) {
        for line in table.lines() {
            if let [_, address, _, LISTENING, _, _, _, _, _, inode, ..] =
                line.split_whitespace().collect::<Vec<_>>()[..]
                && files.contains(&format!("socket:[{inode}]"))
            {
                addresses.push(address.to_owned());
            }
        }
    }
    Ok(addresses)
}
