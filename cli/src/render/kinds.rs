//! The table of kinds, with the clusters that run each.

use std::collections::BTreeMap;

use protocol::api::{API_VERSION, ClusterObject, Metadata};
use protocol::ids::WorkloadName;
use protocol::kinds::{KindObject, RuntimeObject, WORKLOAD_KIND, built_in};
use serde::Serialize;

use super::Out;
use super::data::first_names;
use super::table::{Table, cell, known};

/// All definitions of a fleet.
#[derive(Serialize)]
pub struct Listing {
    /// The built-in kinds come first.
    kinds: Vec<KindObject>,
    runtimes: Vec<RuntimeObject>,
    /// The clusters that run each kind, by the name of its definition.
    clusters: BTreeMap<String, Vec<String>>,
}

impl Listing {
    /// Adds the built-in kinds to a fleet's.
    pub fn new(added: Vec<KindObject>, runtimes: Vec<RuntimeObject>, clusters: &[ClusterObject]) -> Self {
        let own = built_in().iter().map(|spec| KindObject {
            api_version: API_VERSION.into(),
            kind: WORKLOAD_KIND.into(),
            metadata: Metadata::named(WorkloadName::new(spec.name()).expect("built-in names are valid"), None),
            spec: (**spec).clone(),
            status: None,
        });
        let kinds: Vec<KindObject> = own.chain(added).collect();
        let running = |kind: &KindObject| {
            let running = clusters.iter().filter(|cluster| cluster.status.kinds.contains(&kind.spec.resource()));
            (kind.spec.name(), running.map(|cluster| cluster.metadata.name.to_string()).collect())
        };
        Self { clusters: kinds.iter().map(running).collect(), kinds, runtimes }
    }

    /// Formats it for people.
    pub fn text(&self, out: &Out) -> String {
        let mut table = Table::new(&["NAME", "KIND", "API VERSION", "RUNS", "DEFINED", "CLUSTERS"]);
        for (position, KindObject { spec, .. }) in self.kinds.iter().enumerate() {
            let clusters = &self.clusters[&spec.name()];
            table.row(vec![
                cell(spec.name()),
                cell(&spec.kind),
                cell(&spec.api_version),
                cell(if spec.serving.is_some() { "until deleted" } else { "to completion" }),
                cell(if position < built_in().len() { "built in" } else { "added" }),
                known((!clusters.is_empty()).then(|| first_names(clusters, clusters.len(), out))),
            ]);
        }
        let runtimes: Vec<&str> = self.runtimes.iter().map(|runtime| runtime.metadata.name.as_str()).collect();
        match runtimes.is_empty() {
            true => table.text(out),
            false => format!("{}\nTraining runtimes: {}\n", table.text(out), runtimes.join(", ")),
        }
    }
}
