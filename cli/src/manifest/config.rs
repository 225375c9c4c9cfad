//! Manifests of pools, ownership rules, data locations and definitions. As with workloads, all files are read
//! and checked before anything is sent.

use std::collections::{BTreeMap, BTreeSet};

use manifest::{Object, Problem};
use protocol::access::{BINDING_KIND, BindingObject};
use protocol::api::Metadata;
use protocol::data::{DATA_KIND, DataObject};
use protocol::ids::{BadName, WorkloadName};
use protocol::kinds::{KindObject, RUNTIME_API, RUNTIME_KIND, RuntimeObject, WORKLOAD_KIND};
use protocol::pool::objects::{OWNERSHIP_KIND, OwnershipObject, POOL_KIND, PoolObject};
use protocol::workload::SpecError;
use tidewater_client::ConfigObject;

use crate::exit::Failure;

/// Identifies a pool or a rule by kind and name.
type Id<'a> = (&'static str, &'a str);

/// The most ancestors that are followed: more than the server allows. The limit ends the search in
/// cycles.
const MAX_DEPTH: usize = 64;

/// A pool or an ownership rule.
#[derive(Debug, Clone)]
pub enum PoolConfig {
    /// A pool.
    Pool(Box<PoolObject>),
    /// An ownership rule.
    Rule(Box<OwnershipObject>),
}

impl PoolConfig {
    fn id(&self) -> Id<'_> {
        match self {
            PoolConfig::Pool(pool) => (POOL_KIND, pool.metadata.name.as_str()),
            PoolConfig::Rule(rule) => (OWNERSHIP_KIND, rule.metadata.name.as_str()),
        }
    }

    /// Returns the objects that must exist before this one.
    fn dependencies(&self) -> Vec<Id<'_>> {
        match self {
            PoolConfig::Pool(pool) => pool.spec.parent.iter().map(|parent| (POOL_KIND, parent.as_str())).collect(),
            PoolConfig::Rule(rule) => {
                let pool = rule.spec.pool.iter().map(|pool| (POOL_KIND, pool.as_str()));
                pool.chain(rule.spec.parent.iter().map(|parent| (OWNERSHIP_KIND, parent.as_str()))).collect()
            }
        }
    }
}

/// Returns true if an object comes before one that it depends on.
pub fn out_of_order(objects: &[PoolConfig]) -> bool {
    let mut later: BTreeSet<Id<'_>> = objects.iter().map(PoolConfig::id).collect();
    objects.iter().any(|object| {
        later.remove(&object.id());
        object.dependencies().iter().any(|needed| later.contains(needed))
    })
}

/// Puts new objects behind those that they depend on. Pools that `exist` keep their order: whoever
/// lowers the quota of both a pool and its parent has to list the pool first. Cycles are left for
/// the server to report.
pub fn parents_first(objects: &mut Vec<PoolConfig>, exist: &BTreeSet<String>) {
    let is_new = |(kind, name): &Id<'_>| *kind != POOL_KIND || !exist.contains(*name);
    let new: BTreeMap<Id<'_>, Vec<Id<'_>>> =
        objects.iter().map(|object| (object.id(), object.dependencies())).filter(|(id, _)| is_new(id)).collect();
    let depths: Vec<usize> = objects.iter().map(|object| depth(&object.dependencies(), &new, MAX_DEPTH)).collect();
    let mut sorted: Vec<(usize, PoolConfig)> = depths.into_iter().zip(std::mem::take(objects)).collect();
    sorted.sort_by_key(|(depth, _)| *depth);
    objects.extend(sorted.into_iter().map(|(_, object)| object));
}

/// Returns the length of the longest chain of new objects that ends with these dependencies.
fn depth(dependencies: &[Id<'_>], new: &BTreeMap<Id<'_>, Vec<Id<'_>>>, limit: usize) -> usize {
    if limit == 0 {
        return 0;
    }
    let chains = dependencies.iter().filter_map(|id| new.get(id)).map(|further| 1 + depth(further, new, limit - 1));
    chains.max().unwrap_or(0)
}

/// Reads all pools and ownership rules of some files (`-` is standard input), or returns the
/// problems of all files.
pub fn read_pools(files: &[String]) -> Result<Vec<PoolConfig>, Failure> {
    super::read_each(files, |written| {
        written.check_kind(&[POOL_KIND, OWNERSHIP_KIND])?;
        Ok(match written.text("kind") {
            Some(OWNERSHIP_KIND) => PoolConfig::Rule(Box::new(object(written)?)),
            _ => PoolConfig::Pool(Box::new(object(written)?)),
        })
    })
}

/// Reads all data locations of some files (`-` is standard input), or returns the problems of all
/// files.
pub fn read_data(files: &[String]) -> Result<Vec<DataObject>, Failure> {
    super::read_each(files, |written| written.check_kind(&[DATA_KIND]).and_then(|()| object(written)))
}

/// Reads all access bindings of some files (`-` is standard input), or returns the problems of all files.
pub fn read_bindings(files: &[String]) -> Result<Vec<BindingObject>, Failure> {
    super::read_each(files, |written| written.check_kind(&[BINDING_KIND]).and_then(|()| object(written)))
}

/// The definition of a kind, or a training runtime.
#[derive(Debug, Clone)]
pub enum Definition {
    /// The definition of a kind.
    Kind(Box<KindObject>),
    /// A training runtime.
    Runtime(Box<RuntimeObject>),
}

/// Reads all definitions and training runtimes of some files (`-` is standard input), or returns the problems of all files.
pub fn read_definitions(files: &[String]) -> Result<Vec<Definition>, Failure> {
    super::read_each(files, |written| {
        if written.text("kind") == Some(RUNTIME_KIND) && manifest::runtimes::is_runtime(written) {
            return runtime(written).map(|runtime| Definition::Runtime(Box::new(runtime)));
        }
        written.check_kind(&[WORKLOAD_KIND, RUNTIME_KIND])?;
        let kind: KindObject = written.parse()?;
        let errors = kind.spec.problems(kind.metadata.name.as_str());
        if errors.is_empty() { Ok(Definition::Kind(Box::new(object(written)?))) } else { Err(written.locate(errors)) }
    })
}

/// Reads a training runtime as kubectl would, without the metadata that a cluster has added.
fn runtime(written: &Object<'_>) -> Result<RuntimeObject, Vec<Problem>> {
    let (name, spec) = manifest::runtimes::read(written)?;
    let invalid =
        |error: BadName| written.locate([SpecError { field: "metadata.name".into(), problem: error.to_string() }]);
    let metadata = Metadata::named(WorkloadName::new(name).map_err(invalid)?, None);
    Ok(RuntimeObject { api_version: RUNTIME_API.into(), kind: RUNTIME_KIND.into(), metadata, spec, status: None })
}

fn object<T: ConfigObject>(written: &Object<'_>) -> Result<T, Vec<Problem>> {
    // All objects share the type of their metadata, whose own error speaks of a workload.
    if let Some(Err(error)) = written.text("metadata.name").map(WorkloadName::new) {
        let problem = BadName { kind: T::KIND, ..error }.to_string();
        return Err(written.locate([SpecError { field: "metadata.name".into(), problem }]));
    }
    let mut object: T = written.parse()?;
    let mut errors = object.problems();
    if object.metadata().namespace.is_some() {
        let problem = format!("a {} has no namespace: leave it out", T::KIND);
        errors.push(SpecError { field: "metadata.namespace".into(), problem });
    }
    // The output of `-o yaml` can be applied again.
    object.clear_server_fields();
    if errors.is_empty() { Ok(object) } else { Err(written.locate(errors)) }
}
