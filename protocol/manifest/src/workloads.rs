//! Reads the workloads of files, each with the objects that belong to it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use protocol::api::{API_VERSION, ClientMetadata, Metadata, WorkloadObject, WorkloadStatus};
use protocol::ids::{Namespace, Uid, WorkloadName};
use protocol::kinds::Catalog;
use protocol::sku::Sku;
use protocol::workload::{ScheduledKind, SpecError, WorkloadSpec, is_native, workload_in};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::check;
use crate::entry::{Entry, NamePrefix, new_uid};
use crate::object::Object;
use crate::others::Others;
use crate::problem::Problem;
use crate::runtimes;
use crate::source::{self, Source};

/// What a reader knows besides the files.
#[derive(Debug, Default, Clone, Copy)]
pub struct Context<'a> {
    /// The namespace of all workloads, and the setting that chose it, such as `--namespace`.
    pub namespace: Option<(&'a Namespace, &'a str)>,
    /// The GPU models of the fleet. Without them, the names of models are not checked.
    pub models: Option<&'a BTreeSet<Sku>>,
    /// The kinds and training runtimes of the fleet. Without them, only the built-in kinds are known.
    pub catalog: Option<&'a Catalog>,
}

/// A workload with `metadata.generateName`.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Unnamed {
    api_version: String,
    kind: String,
    metadata: UnnamedMetadata,
    spec: WorkloadSpec,
    #[serde(rename = "status")]
    _status: Option<WorkloadStatus>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct UnnamedMetadata {
    name: Option<WorkloadName>,
    generate_name: String,
    namespace: Option<Namespace>,
    uid: Option<Uid>,
    #[serde(default)]
    labels: BTreeMap<String, String>,
    #[serde(default)]
    annotations: BTreeMap<String, String>,
}

/// Reads the workloads of all files, or returns the problems of all files.
pub fn read_workloads(sources: &[Source], context: Context<'_>) -> Result<Vec<Entry>, Vec<Problem>> {
    let default = Namespace::new("default").expect("a constant name is valid");
    let default = context.namespace.map_or(&default, |(namespace, _)| namespace);
    let (mut entries, mut places, mut problems) = (vec![], vec![], vec![]);
    let catalog = runtimes::add_to(context.catalog.cloned().unwrap_or_default(), sources)?;
    let (mut others, mut first_uses) = (Others::default(), BTreeMap::new());
    let mut read = |source: &Source, object: Object<'_>| {
        if is_other(&object, &catalog) {
            return others.add(&object, default);
        }
        let mut entry = entry(&object, source.directory.as_deref(), context, &catalog)?;
        let Metadata { name, namespace, .. } = &mut entry.workload.metadata;
        let key = (namespace.get_or_insert_with(|| default.clone()).clone(), name.clone());
        let place = object.problem("", String::new());
        if let Some(first) = entry.prefix.is_none().then(|| first_uses.insert(key, place.place())).flatten() {
            return Err(vec![object.problem("metadata.name", format!("{name} was already used at {first}"))]);
        }
        entry.warnings.extend(object.warnings());
        entries.push(entry);
        places.push(place);
        Ok(())
    };
    for source in sources {
        for document in &source.documents {
            let result = Object::new(&source.name, document).and_then(|object| read(source, object));
            problems.extend(result.err().into_iter().flatten());
        }
    }
    if problems.is_empty() {
        problems = others.attach(&mut entries, &places);
    }
    if problems.is_empty() { Ok(entries) } else { Err(problems) }
}

/// Returns true for a Kubernetes object that is no job.
fn is_other(object: &Object<'_>, catalog: &Catalog) -> bool {
    let (Some(version), Some(kind)) = (object.text("apiVersion"), object.text("kind")) else { return false };
    match kind {
        // Kueue has a kind of this name, too.
        "Workload" => version.starts_with("kueue.x-k8s.io/"),
        _ => version != API_VERSION && !is_job(object, catalog),
    }
}

/// Returns true for a Kubernetes object that is a job, or that is meant to be one and has a wrong `apiVersion`.
fn is_job(object: &Object<'_>, catalog: &Catalog) -> bool {
    let version = object.text("apiVersion").unwrap_or_default();
    let kind = object.text("kind").unwrap_or_default();
    is_native(kind) || catalog.kind(version, kind).is_some()
}

fn entry(
    object: &Object<'_>,
    directory: Option<&Path>,
    context: Context<'_>,
    catalog: &Catalog,
) -> Result<Entry, Vec<Problem>> {
    let is_native = is_job(object, catalog);
    let mut entry = if is_native { native(object, catalog)? } else { own(object)? };
    let WorkloadObject { metadata, spec, .. } = &mut entry.workload;
    spec.resolve_kind(catalog);
    let mut errors = spec.problems();
    if errors.is_empty() {
        errors = check::problems(spec);
    }
    errors.extend(spec.schedule_problems(&metadata.name));
    errors.extend(spec.kind_problems(metadata.name.as_str()));
    errors.extend(metadata.of_client().iter().flat_map(ClientMetadata::problems));
    if let Some(models) = context.models {
        errors.extend(spec.resolve_models(models));
    }
    if let Some((wanted, setting)) = context.namespace
        && let Some(written) = metadata.namespace.as_ref().filter(|written| *written != wanted)
    {
        let problem = format!("it is {written}, but {setting} is {wanted}: leave one of them out");
        errors.push(SpecError { field: "metadata.namespace".into(), problem });
    }
    let (field, path) = match &spec.code {
        None => ("spec.workingDir", Some(&mut spec.working_dir)),
        Some(code) if code.starts_with(protocol::code::DIGEST_PREFIX) => ("spec.code", None),
        Some(_) => ("spec.code", Some(&mut spec.code)),
    };
    if let Some(Err(problem)) = path.zip(directory).map(|(path, directory)| source::make_absolute(path, directory)) {
        errors.push(SpecError { field: field.into(), problem });
    }
    for error in errors.iter_mut().filter(|_| is_native) {
        error.field = match ScheduledKind::of(spec) {
            Some(scheduled) => scheduled.own_field(&error.field),
            None => error.field.strip_prefix("spec.manifest").unwrap_or(&error.field).trim_start_matches('.').into(),
        };
    }
    forget_server(&mut entry.workload);
    if errors.is_empty() { Ok(entry) } else { Err(object.locate(errors)) }
}

/// Reads a Kubernetes manifest as a workload.
fn native(object: &Object<'_>, catalog: &Catalog) -> Result<Entry, Vec<Problem>> {
    let mut manifest = object.kubernetes()?;
    let metadata = &manifest["metadata"];
    let is_unnamed = metadata["name"].is_null() || metadata["name"] == "";
    let prefix =
        metadata["generateName"].as_str().filter(|_| is_unnamed).map(|text| prefix(object, text)).transpose()?;
    if let Some(prefix) = &prefix {
        manifest["metadata"]["name"] = json!(prefix.name(new_uid(), 0));
    }
    let mut workload = workload_in(&manifest, catalog).map_err(|errors| object.locate(errors))?;
    let mut warnings = vec![];
    if workload.spec.schedule.is_some() {
        // The coordinator gets only the template, so it can't warn of these.
        for field in
            ["finalizers", "ownerReferences"].into_iter().filter(|field| !manifest["metadata"][field][0].is_null())
        {
            warnings.push(
                object.problem(&format!("metadata.{field}"), "they are dropped: leave them out".into()).to_string(),
            );
        }
    } else if let (Some(_), Some(stored), Value::Object(metadata)) =
        (&prefix, &mut workload.spec.manifest, &mut manifest["metadata"])
    {
        metadata.remove("name");
        stored.set_object(&manifest);
    }
    Ok(Entry { workload, prefix, warnings })
}

/// Reads one of Tidewater's own workloads.
fn own(object: &Object<'_>) -> Result<Entry, Vec<Problem>> {
    object.check_kind(&["Workload"])?;
    let mut entry = match object.has("metadata", "generateName") {
        true => unnamed(object)?,
        false => Entry::from(object.parse_workload::<WorkloadObject>()?),
    };
    source::reread_kubernetes_parts(object.source_text(), [&mut entry.workload.spec]);
    Ok(entry)
}

fn unnamed(object: &Object<'_>) -> Result<Entry, Vec<Problem>> {
    let Unnamed { api_version, kind, metadata: written, spec, .. } = object.parse_workload()?;
    let uid = written.uid.unwrap_or_else(new_uid);
    let (name, prefix) = match written.name {
        Some(name) => (name, None),
        None => prefix(object, &written.generate_name).map(|prefix| (prefix.name(uid, 0), Some(prefix)))?,
    };
    let UnnamedMetadata { namespace, labels, annotations, .. } = written;
    let metadata = Metadata { uid: written.uid, labels, annotations, ..Metadata::named(name, namespace) };
    Ok(Entry { workload: WorkloadObject { api_version, kind, metadata, spec, status: None }, prefix, warnings: vec![] })
}

fn prefix(object: &Object<'_>, text: &str) -> Result<NamePrefix, Vec<Problem>> {
    let error =
        |bad: protocol::ids::BadName| SpecError { field: "metadata.generateName".into(), problem: bad.to_string() };
    NamePrefix::new(text).map_err(|bad| object.locate([error(bad)]))
}

/// Removes what only the server writes, so that the output of `get -o yaml` can be submitted as a
/// new workload. A uid that its author has chosen stays.
fn forget_server(workload: &mut WorkloadObject) {
    workload.status = None;
    let metadata = &mut workload.metadata;
    if metadata.resource_version.take().is_some() | metadata.creation_timestamp.take().is_some() {
        metadata.uid = None;
    }
    (metadata.deletion_timestamp, metadata.generation) = (None, None);
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    const GOOD: &str = "apiVersion: tidewater.dev/v1\nkind: Workload\nmetadata: {name: good}\nspec:\n  env: {A: b}\n  batch:\n    \
                        command: [echo, 'hi']\n    groups:\n    - {count: 2, cpu: 1, memory: 1Gi, gpus: 1, gpu: [H100]}\n";

    fn check(text: &str) -> Result<WorkloadObject, Vec<String>> {
        let document = crate::Document { text: text.to_owned(), first_line: 0, first_column: 0 };
        let source = Source { name: "m".into(), directory: None, documents: vec![document], has_list: false };
        let read = read_workloads(&[source], Context::default()).map(|mut entries| entries.remove(0).workload);
        read.map_err(|problems| problems.iter().map(Problem::to_string).collect())
    }

    #[test]
    fn typos_yield_single_line_located_errors() {
        let mut problem_at = 0;
        for i in 0..GOOD.len() {
            for slip in ["", "\t", ":", "- ", "{", "]", "'", "&a ", "*a", "!!x ", "\n", "\u{0}", "9", "ß"] {
                let text = format!("{}{slip}{}", &GOOD[..i], &GOOD[i + 1..]);
                let Err(problems) = check(&text) else { continue };
                assert!(!problems.is_empty(), "{text}");
                for problem in problems {
                    problem_at += 1;
                    assert!(!problem.contains('\n'), "{problem:?} for {text}");
                    assert!(problem.starts_with("m:"), "{problem:?} for {text}");
                }
            }
        }
        assert!(problem_at > 1_000, "the slips hardly hurt: {problem_at}");
    }

    #[test]
    fn truncated_manifest_never_yields_partial_workload() {
        for i in 0..GOOD.len() {
            if let Ok(workload) = check(&GOOD[..i]) {
                assert!(workload.spec.problems().is_empty());
            }
        }
    }

    #[test]
    fn only_server_set_fields_are_dropped() {
        let uid = "0190a0b0-0000-7000-8000-000000000001";
        let own = check(&GOOD.replace("name: good", &format!("name: good, uid: {uid}"))).unwrap();
        assert_eq!(own.metadata.uid.unwrap().to_string(), uid);
        let printed =
            check(&GOOD.replace("name: good", &format!("name: good, uid: {uid}, resourceVersion: '7'"))).unwrap();
        assert_eq!((printed.metadata.uid, printed.metadata.resource_version), (None, None));
    }
}
