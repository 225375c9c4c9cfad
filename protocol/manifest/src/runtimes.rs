//! The training runtimes in submitted files. For the TrainJobs of these files they take precedence over the fleet's.

use std::collections::BTreeMap;
use std::sync::Arc;

use protocol::kinds::{Catalog, Json, RUNTIME_API, RUNTIME_KIND, RuntimeSpec};
use protocol::workload::SpecError;

use crate::object::Object;
use crate::problem::Problem;
use crate::source::Source;

/// The `kind` of a runtime with a namespace.
const NAMESPACED: &str = "TrainingRuntime";

/// Returns true if an object is a training runtime.
pub fn is_runtime(object: &Object<'_>) -> bool {
    object.text("apiVersion") == Some(RUNTIME_API) && matches!(object.text("kind"), Some(NAMESPACED | RUNTIME_KIND))
}

/// Reads a training runtime, and returns its name and its specification.
pub fn read(object: &Object<'_>) -> Result<(String, RuntimeSpec), Vec<Problem>> {
    let value = object.kubernetes()?;
    let spec = RuntimeSpec(Json::new(&value["spec"]));
    let mut errors = spec.problems();
    let name = value["metadata"]["name"].as_str().unwrap_or_default();
    if !protocol::kubernetes::is_dns_name(name) {
        errors
            .push(SpecError { field: "metadata.name".into(), problem: "write a name of a-z, 0-9, '-' and '.'".into() });
    }
    if errors.is_empty() { Ok((name.to_owned(), spec)) } else { Err(object.locate(errors)) }
}

/// Adds the runtimes of all files to a catalog. A TrainJob may come before its runtime, so this is a pass of its own.
pub(crate) fn add_to(mut catalog: Catalog, sources: &[Source]) -> Result<Catalog, Vec<Problem>> {
    let mut found = BTreeMap::new();
    for source in sources {
        let candidates = source.documents.iter().filter(|document| document.text.contains(NAMESPACED));
        for object in candidates.filter_map(|document| Object::new(&source.name, document).ok()).filter(is_runtime) {
            let (name, spec) = read(&object)?;
            if found.insert(name.clone(), spec.clone()).is_some_and(|other| other != spec) {
                let what = format!("another training runtime is named {name}: give each its own name");
                return Err(vec![object.problem("metadata.name", what)]);
            }
            catalog.add_runtime(name, Arc::new(spec));
        }
    }
    Ok(catalog)
}
