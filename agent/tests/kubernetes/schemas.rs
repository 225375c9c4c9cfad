//! Compares the tables of `manifest::fields` with the schemas of the API server and the operators, so that a new
//! version of any of them can't bring a field that nobody has thought about.

use std::collections::BTreeSet;
use std::sync::Arc;

use anyhow::{Context, ensure};
use manifest::fields::{KINDS, Row};
use serde_json::Value;
use testbed::Binaries;

use super::runtime_world::plane;

pub async fn are_classified(binaries: Arc<Binaries>) -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    let plane = plane(&binaries, dir.path(), 1).await?;
    let batch: Value = plane.client().request(http::Request::get("/openapi/v3/apis/batch/v1").body(vec![])?).await?;
    plane.stop();
    let definitions = binaries.operators_resources()?;
    let mut comparison = Comparison::default();
    for table in KINDS {
        let schema = match table.title {
            "Job" => batch.pointer("/components/schemas/io.k8s.api.batch.v1.Job"),
            kind => stored_version(&definitions, kind),
        };
        comparison.visit(&batch, schema.context(table.title)?, table.title, table.rows);
    }
    let Comparison { unclassified, classified, mut real } = comparison;
    // kubernetes/api has these in releases that are newer than the test bed.
    real.extend(["scheduling", "schedulingGroup"].map(Into::into));
    ensure!(unclassified.is_empty(), "classify these in protocol/manifest/src/fields: {unclassified:#?}");
    let obsolete: Vec<_> = classified.difference(&real).collect();
    ensure!(obsolete.is_empty(), "no schema has these fields: {obsolete:?}");
    for nested in ["onExitCodes", "workingDir", "workersToDelete", "jmxExporterJar", "ownerReferences"] {
        ensure!(real.contains(nested), "the comparison did not reach {nested}");
    }
    Ok(())
}

fn stored_version<'d>(definitions: &'d [Value], kind: &str) -> Option<&'d Value> {
    let definition = definitions.iter().find(|definition| definition["spec"]["names"]["kind"] == kind)?;
    let version = definition["spec"]["versions"].as_array()?.iter().find(|version| version["storage"] == true)?;
    version.pointer("/schema/openAPIV3Schema")
}

#[derive(Default)]
struct Comparison {
    /// The paths of fields without a row.
    unclassified: Vec<String>,
    /// The names in the tables.
    classified: BTreeSet<String>,
    /// The names in the schemas.
    real: BTreeSet<String>,
}

impl Comparison {
    /// `document` has the schemas that others refer to.
    fn visit(&mut self, document: &Value, schema: &Value, path: &str, rows: &'static [Row]) {
        let referred = schema["$ref"].as_str().and_then(|target| document.pointer(target.strip_prefix('#')?));
        if let Some(inner) = referred.or(schema.pointer("/allOf/0")).or(schema.get("items")) {
            return self.visit(document, inner, path, rows);
        }
        // Maps have no fixed fields. Where a CRD leaves a type of Kubernetes open, the Job's schema covers it.
        let Some(properties) = schema["properties"].as_object() else { return };
        self.classified.extend(rows.iter().flat_map(Row::names).map(str::to_owned));
        for (name, schema) in properties {
            let path = format!("{path}.{name}");
            self.real.insert(name.clone());
            match Row::find(rows, name).map(Row::inner) {
                Some(Some(inner)) => self.visit(document, schema, &path, inner),
                Some(None) => {}
                None => self.unclassified.push(path),
            }
        }
    }
}
