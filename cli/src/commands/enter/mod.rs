//! The commands that lead into a running workload.

pub mod copy;
pub mod exec;
pub mod port_forward;
pub mod shell;
pub mod ssh;
mod terminal;

use std::str::FromStr;

use protocol::ids::{BadName, Namespace, WorkloadKey, WorkloadName};

use super::key;
use crate::args::Global;
use crate::exit::Failure;

/// The options that select a container.
#[derive(Debug, Default, clap::Args)]
pub struct Member {
    /// The worker, from 0, as for `logs` [default: Ray's head, Spark's driver or the first member]
    #[arg(long, value_name = "N")]
    worker: Option<u32>,
    /// The container [default: the main one]
    #[arg(long, short, value_name = "NAME")]
    container: Option<String>,
}

/// A workload, with an optional namespace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WorkloadArg {
    namespace: Option<Namespace>,
    name: WorkloadName,
}

impl FromStr for WorkloadArg {
    type Err = BadName;
    fn from_str(text: &str) -> Result<Self, BadName> {
        let (namespace, name) = match text.split_once('/') {
            Some((namespace, name)) => (Some(namespace.parse()?), name),
            None => (None, text),
        };
        Ok(Self { namespace, name: name.parse()? })
    }
}

impl WorkloadArg {
    pub fn key(&self, global: &Global) -> Result<WorkloadKey, Failure> {
        match (&self.namespace, &global.namespace) {
            (Some(namespace), Some(other)) if namespace != other => Err(Failure::input(format!(
                "{namespace}/{} is in namespace {namespace}, but --namespace is {other}: leave one of them out",
                self.name
            ))),
            (Some(namespace), _) => Ok(WorkloadKey { namespace: namespace.clone(), name: self.name.clone() }),
            (None, _) => Ok(key(&self.name, global)),
        }
    }
}
