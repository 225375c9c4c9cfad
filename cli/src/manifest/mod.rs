//! Reads manifests from files and standard input. All files are checked before anything is sent.

pub mod config;

use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use manifest::{Context, MAX_BYTES, Object, Problem, Source};
pub use manifest::{Digests, Entry, make_absolute};
use protocol::kinds::{Catalog, KindSpec};
use tidewater_client::ClientError;

use crate::args::Global;
use crate::exit::Failure;
use crate::server::{PATIENCE_TO_READ, connect};

/// Reads the workloads of all files (`-` is standard input), or returns the problems of all files.
/// It asks the server only about kinds, training runtimes and GPU models that it doesn't know.
pub async fn read(files: &[String], global: &Global) -> anyhow::Result<Vec<Entry>> {
    read_with(files, None, global).await
}

/// Does the same with one definition in place of the fleet's.
pub async fn read_with(files: &[String], kind: Option<&KindSpec>, global: &Global) -> anyhow::Result<Vec<Entry>> {
    let (sources, problems) = sources(files);
    let namespace = global.namespace.as_ref().map(|name| (name, "--namespace"));
    let read = |catalog: &Catalog, models: Option<&_>| {
        workloads(&sources, problems.clone(), Context { namespace, models, catalog: Some(catalog) })
    };
    let mut catalog = Catalog::new(Vec::from_iter(kind.cloned().map(Arc::new)), Default::default());
    let mut entries = read(&catalog, None);
    if catalog.has_missed() && kind.is_none() {
        match fleet_catalog(global).await {
            Ok(of_fleet) => catalog = of_fleet,
            // Without the definitions, a job of an added kind would be left out as an object that is no job.
            Err(error) if entries.is_ok() => return Err(error),
            Err(_) => return Ok(entries?),
        }
        entries = read(&catalog, None);
    }
    let entries = entries?;
    if !entries.iter().any(|entry| entry.workload.spec.names_unlisted_model()) {
        return Ok(entries);
    }
    let models = crate::models::of_fleet(global).await;
    Ok(read(&catalog, Some(&models))?)
}

async fn fleet_catalog(global: &Global) -> anyhow::Result<Catalog> {
    match connect(global, PATIENCE_TO_READ)?.catalog().await {
        // Coordinators before 0.3.0 have no definitions.
        Err(ClientError::Refused { status, .. }) if status.code == 404 => Ok(Catalog::default()),
        result => Ok(result?),
    }
}

/// Reads the workloads of a file without a server.
#[cfg(feature = "server")]
pub fn read_offline(file: &str) -> Result<Vec<Entry>, Failure> {
    let (sources, problems) = sources(&[file.to_owned()]);
    workloads(&sources, problems, Context::default())
}

fn workloads(sources: &[Source], mut problems: Vec<Problem>, context: Context<'_>) -> Result<Vec<Entry>, Failure> {
    match manifest::read_workloads(sources, context) {
        Ok(entries) if problems.is_empty() => return Ok(entries),
        Ok(_) => {}
        Err(found) => problems.extend(found),
    }
    Err(Failure::Input(manifest::first_of(&problems)))
}

/// Reads the objects of all files, or returns the problems of all files.
fn read_each<T>(files: &[String], read: impl Fn(&Object<'_>) -> Result<T, Vec<Problem>>) -> Result<Vec<T>, Failure> {
    let ((sources, mut problems), mut objects) = (sources(files), vec![]);
    for source in &sources {
        for document in &source.documents {
            match Object::new(&source.name, document).and_then(|object| read(&object)) {
                Ok(object) => objects.push(object),
                Err(found) => problems.extend(found),
            }
        }
    }
    if problems.is_empty() { Ok(objects) } else { Err(Failure::Input(manifest::first_of(&problems))) }
}

/// Returns the files that can be read, and the problems of the others.
fn sources(files: &[String]) -> (Vec<Source>, Vec<Problem>) {
    let (mut sources, mut problems) = (vec![], vec![]);
    for file in files {
        match open(file) {
            Ok(source) => sources.push(source),
            Err(problem) => problems.push(problem),
        }
    }
    (sources, problems)
}

fn open(file: &str) -> Result<Source, Problem> {
    let here = std::env::current_dir()
        .map_err(|e| Problem::of_file(file, format!("can't determine the current directory: {e}")))?;
    if file == "-" {
        return take("standard input", here, std::io::stdin().lock());
    }
    let cant = |e: std::io::Error| match e.kind() {
        std::io::ErrorKind::NotFound => Problem::of_file(file, "no such file"),
        std::io::ErrorKind::PermissionDenied => Problem::of_file(file, "permission denied"),
        _ => Problem::of_file(file, format!("can't read it: {e}")),
    };
    let opened = std::fs::File::open(file).map_err(cant)?;
    if opened.metadata().map_err(cant)?.is_dir() {
        return Err(Problem::of_file(file, "it is a directory: name its files, each with -f"));
    }
    take(file, here.join(file).parent().map(Path::to_path_buf).unwrap_or_default(), opened)
}

fn take(name: &str, directory: PathBuf, from: impl Read) -> Result<Source, Problem> {
    let mut bytes = Vec::new();
    let read = from.take(MAX_BYTES as u64 + 1).read_to_end(&mut bytes);
    read.map_err(|e| Problem::of_file(name, format!("can't read it: {e}")))?;
    Source::new(name, Some(directory), bytes)
}
