//! Moves an installation made with kustomize into the release.
//!
//! [`settings`] turns common customisations into chart values. [`changes`] independently finds whatever would still be
//! lost. Both tell the user's changes from those between releases by comparing with an unchanged 0.2.0.

mod changes;
mod settings;

use std::sync::LazyLock;

use anyhow::Context;
use serde_json::{Value, json};

pub use settings::{coordinators, customisations, member, replicas, summary};

use super::helm::RELEASE;
use super::target::Target;
use super::{Json, find, values};

const RELEASE_NAME: &str = "meta.helm.sh/release-name";
const RELEASE_NAMESPACE: &str = "meta.helm.sh/release-namespace";
/// Labels and annotations of tools that would revert or prune adopted objects.
const GITOPS: [&str; 2] = ["kustomize.toolkit.fluxcd.io/name", "argocd.argoproj.io/tracking-id"];

/// The objects of `deploy/` in 0.2.0, with the defaults that an API server adds.
static STOCK: LazyLock<Vec<Value>> = LazyLock::new(|| {
    let parse = |line| serde_json::from_str(line).expect("the embedded objects are valid");
    include_str!("0.2.0.jsonl").lines().map(parse).collect()
});

/// Returns true if an object is marked as the release's.
pub fn is_managed(object: &Value) -> bool {
    object.at("metadata.annotations")[RELEASE_NAME] == RELEASE
}

/// Returns the user's changes that the rendered objects would undo.
pub async fn losses(target: &Target, rendered: &[Value]) -> anyhow::Result<Vec<String>> {
    let existing = existing(target, rendered).await?;
    let (live, replacements) = replacements(target, &existing, rendered)?;
    // The API server adds its defaults, and rejects changes of immutable fields before anything is touched.
    let results = replace(target, "--dry-run=server", &replacements)
        .await
        .context("the existing objects can't be adopted with these values")?;
    anyhow::ensure!(results.len() == live.len(), "kubectl returned {} of {} objects", results.len(), live.len());
    let mut losses = Vec::new();
    for (live, result) in live.iter().zip(&results) {
        let kind = live.text("kind");
        let name = live.name();
        let mut found = changes::undone(live, find(&STOCK, kind, name), result);
        if matches!(kind, "StatefulSet" | "Deployment" | "DaemonSet") {
            let marks = values::merged(&[live.at("metadata.labels"), live.at("metadata.annotations")]);
            let tools = GITOPS.iter().filter(|key| marks.get(key).is_some());
            found.extend(tools.map(|key| format!("is managed by GitOps ({key}): see docs/tasks/helm.md")));
            if find(rendered, "NetworkPolicy", name).is_some() && find(&existing, "NetworkPolicy", name).is_none() {
                found.push("has no NetworkPolicy".into());
            }
        }
        if kind == "Namespace" && loses_pod_security(live) {
            found.push("would admit everybody's privileged pods: choose a new node.namespace".into());
        }
        losses.extend(found.iter().map(|loss| format!("{kind}/{name} {loss}")));
    }
    Ok(losses)
}

/// Returns true if making this the node role's namespace would lift the restrictions of its other users.
fn loses_pod_security(namespace: &Value) -> bool {
    match namespace.at("metadata.labels").get("pod-security.kubernetes.io/enforce") {
        Some(level) => level != "privileged",
        // Users create the default one in advance, for a pull Secret.
        None => namespace.name() != "tidewater-nodes",
    }
}

/// Updates existing objects in place and marks them as the release's. Helm's `--take-ownership` would merge them
/// instead, and leave fields behind that no value controls.
pub async fn take_over(target: &Target, rendered: &[Value]) -> anyhow::Result<()> {
    let existing = existing(target, rendered).await?;
    replace(target, "--dry-run=none", &replacements(target, &existing, rendered)?.1).await.map(drop)
}

/// Replaces objects, again if a controller has updated one between kubectl's read and its write.
async fn replace(target: &Target, mode: &str, objects: &[Value]) -> anyhow::Result<Vec<Value>> {
    let mut retries = 0..5;
    loop {
        match target.send(&["replace", mode], objects).await {
            Err(error) if error.to_string().contains("(Conflict)") && retries.next().is_some() => {}
            result => return result,
        }
    }
}

async fn existing(target: &Target, rendered: &[Value]) -> anyhow::Result<Vec<Value>> {
    target.send(&["get", "--ignore-not-found"], rendered).await
}

/// Returns the objects that are not the release's yet, and what each becomes.
fn replacements<'a>(
    target: &Target,
    existing: &'a [Value],
    rendered: &[Value],
) -> anyhow::Result<(Vec<&'a Value>, Vec<Value>)> {
    let mut pairs = Vec::new();
    for new in rendered {
        let is_same =
            |live: &&Value| ["kind", "metadata.name", "metadata.namespace"].iter().all(|at| live.at(at) == new.at(at));
        let Some(live) = existing.iter().find(is_same) else { continue };
        let annotations = live.at("metadata.annotations");
        match annotations[RELEASE_NAME].as_str() {
            Some(RELEASE) if annotations[RELEASE_NAMESPACE] == target.site.namespace => {}
            // An uninstalled release leaves some objects behind, and its successor may have another namespace.
            Some(RELEASE) | None => pairs.push((live, replacement(live, new, &target.site.namespace))),
            Some(other) => {
                refuse!(
                    "{}/{} belongs to the Helm release {other:?}: keep using Helm for it",
                    live.text("kind"),
                    live.name()
                )
            }
        }
    }
    Ok(pairs.into_iter().unzip())
}

/// Returns the new content with the live metadata, where controllers keep their finalizers and annotations.
fn replacement(live: &Value, new: &Value, namespace: &str) -> Value {
    let ownership = json!({
        "labels": {"app.kubernetes.io/managed-by": "Helm"},
        "annotations": {RELEASE_NAME: RELEASE, RELEASE_NAMESPACE: namespace},
    });
    let mut result = live.clone();
    for (key, value) in new.as_object().into_iter().flatten() {
        result[key] = value.clone();
    }
    let mut metadata = new["metadata"].clone();
    values::drop_nulls(&mut metadata, &Value::Null);
    result["metadata"] = values::merged(&[&live["metadata"], &metadata, &ownership]);
    // Updates of the status would make this conflict.
    values::take(&mut result, "metadata.resourceVersion");
    result
}

/// Returns true for pod annotations that only serve to restart pods.
fn is_restart_marker(key: &str) -> bool {
    key.contains("checksum") || key == "kubectl.kubernetes.io/restartedAt"
}

/// Joins each `--flag value` to `--flag=value`.
fn join_flags(args: &[String]) -> Vec<String> {
    let mut joined: Vec<String> = Vec::new();
    for arg in args {
        match joined.last_mut() {
            Some(flag) if flag.starts_with("--") && !flag.contains('=') && !arg.starts_with('-') => {
                *flag = format!("{flag}={arg}");
            }
            _ => joined.push(arg.clone()),
        }
    }
    joined
}
