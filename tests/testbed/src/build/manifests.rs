//! The objects that install an operator. Their files are copied once from the operator's Go module
//! into the folder of its program.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::Value;

use super::{BuildError, Tool, kustomize, unusable, write_module};

/// What the API server needs for a program. Most programs need nothing.
#[derive(Debug, Default)]
pub(crate) struct Manifests {
    /// Custom resource definitions.
    pub definitions: Vec<Value>,
    /// Configurations of mutating and validating webhooks.
    pub webhooks: Vec<Value>,
}

/// Returns the files and folders in a program's module that have its manifests.
fn sources(tool: Tool) -> &'static [&'static str] {
    match tool {
        Tool::KubeRay | Tool::SparkOperator => &["config/crd/bases"],
        // Its other definitions include an MPIJob, which conflicts with that of the MPI operator.
        Tool::TrainingOperator => &["manifests/base/crds/kubeflow.org_pytorchjobs.yaml", "manifests/base/webhook"],
        Tool::JobSet => &["config/components/crd/bases", "config/components/webhook"],
        Tool::LeaderWorkerSet => &["config/crd/bases", "config/webhook"],
        Tool::MpiOperator => &["manifests/base/kubeflow.org_mpijobs.yaml"],
        Tool::Trainer => &["manifests/base/crds", "manifests/base/webhook"],
        // This is the first of Volcano's programs to start.
        Tool::VolcanoWebhooks => &["installer/volcano-development.yaml"],
        Tool::Karpenter => &["pkg/apis/crds", "kwok/apis/crds"],
        Tool::Kueue => &["config/components/crd/bases", "config/components/webhook/manifests.yaml"],
        _ => &[],
    }
}

pub(super) fn provide(cache: &Path, tool: Tool) -> Result<Manifests, BuildError> {
    let mut manifests = Manifests::default();
    for source in sources(tool) {
        for object in read(cache, tool, source)? {
            match object["kind"].as_str().unwrap_or_default() {
                "CustomResourceDefinition" => manifests.definitions.push(object),
                "MutatingWebhookConfiguration" | "ValidatingWebhookConfiguration" => manifests.webhooks.push(object),
                _ => {}
            }
        }
    }
    Ok(manifests)
}

pub(super) fn training_runtimes(cache: &Path) -> Result<Vec<Value>, BuildError> {
    read(cache, Tool::Trainer, "manifests/base/runtimes")
}

fn read(cache: &Path, tool: Tool, source: &str) -> Result<Vec<Value>, BuildError> {
    let folder = cache.join(tool.module().key());
    let copied = folder.join(format!("{}.manifests", tool.name())).join(source);
    if !copied.exists() {
        let original = download(tool, &folder)?.join(source);
        copy_atomically(&original, &copied).map_err(unusable(&copied))?;
    }
    kustomize::objects(&copied)
}

/// Returns the folder of a program's module in Go's cache. `go` downloads it first if necessary.
fn download(tool: Tool, folder: &Path) -> Result<PathBuf, BuildError> {
    write_module(folder, tool.module())?;
    let (path, version) = tool.origin();
    let mut go = Command::new("go");
    go.args(["mod", "download", "-json"]).arg(format!("{path}@{version}"));
    go.current_dir(folder.join("module")).env("GO111MODULE", "on").env("GOWORK", "off").stdin(Stdio::null());
    let output = go.output().map_err(unusable(folder))?;
    let module_info: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    let Some(place) = module_info["Dir"].as_str().filter(|_| output.status.success()) else {
        let end =
            format!("{}{}", module_info["Error"].as_str().unwrap_or_default(), String::from_utf8_lossy(&output.stderr));
        return Err(BuildError::Network { program: tool.name(), end });
    };
    Ok(place.into())
}

fn copy_atomically(from: &Path, to: &Path) -> io::Result<()> {
    let half = to.with_extension(format!("{}.half", uuid::Uuid::new_v4().simple()));
    fs::create_dir_all(to.parent().unwrap_or(to))?;
    copy(from, &half)?;
    match fs::rename(&half, to) {
        // Another test was faster. Its files are the same.
        Err(_) if to.is_dir() => fs::remove_dir_all(&half),
        renamed => renamed,
    }
}

fn copy(from: &Path, to: &Path) -> io::Result<()> {
    if !from.is_dir() {
        // The files in the module cache are read-only, so their content is copied.
        return fs::write(to, fs::read(from)?);
    }
    fs::create_dir(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        copy(&entry.path(), &to.join(entry.file_name()))?;
    }
    Ok(())
}
