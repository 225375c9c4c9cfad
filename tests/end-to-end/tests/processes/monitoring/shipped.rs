//! Checks of the shipped dashboards, alerts and reference against a running Prometheus.

use std::collections::BTreeSet;
use std::fs::read_to_string;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::prometheus::Prometheus;
use super::{items, repository};
use crate::api::text;

/// Every variable and query returns data, both for "All" and for one choice of each variable.
pub fn dashboards(prometheus: &Prometheus, choices: &Value) -> Result<()> {
    for file in std::fs::read_dir(repository("deploy/chart/files/dashboards"))? {
        let path = file?.path();
        let json: Value = serde_json::from_str(&read_to_string(&path)?)?;
        for choices in [&Value::Null, choices] {
            dashboard(prometheus, &json, choices).with_context(|| path.display().to_string())?;
        }
    }
    Ok(())
}

fn dashboard(prometheus: &Prometheus, dashboard: &Value, choices: &Value) -> Result<()> {
    let mut variables = vec![("$__rate_interval".to_owned(), "10m".to_owned())];
    for variable in items(&dashboard["templating"]["list"]).filter(|variable| variable["type"] == "query") {
        let name = text(&variable["name"]);
        let query = expand(&variable["query"], &variables);
        let arguments = query.strip_prefix("label_values(").and_then(|rest| rest.strip_suffix(')')?.rsplit_once(", "));
        let (selector, label) = arguments.with_context(|| format!("unsupported variable: {query}"))?;
        let choice = choices.get(&name);
        let is_offered = |found: &Value| found.is_string() && choice.is_none_or(|choice| choice == found);
        prometheus.until(selector, |series| series.iter().any(|one| is_offered(&one["metric"][label])))?;
        variables.push((format!("${name}"), text(choice.unwrap_or(&variable["allValue"]))));
    }
    for panel in dashboard["panels"].as_array().context("no panels")? {
        ensure!(panel["datasource"]["uid"] == "${datasource}", "{} has a fixed data source", panel["title"]);
        for target in panel["targets"].as_array().context("a panel has no queries")? {
            let query = expand(&target["expr"], &variables);
            ensure!(!["vector(", "absent", " or "].iter().any(|word| query.contains(word)), "{query} has a fallback");
            let series = prometheus.data(&query)?;
            for (label, _) in text(&target["legendFormat"]).split("{{").filter_map(|rest| rest.split_once("}}")) {
                ensure!(series.iter().all(|one| one["metric"][label].is_string()), "{query} has no label {label}");
            }
        }
    }
    Ok(())
}

fn expand(query: &Value, variables: &[(String, String)]) -> String {
    variables.iter().fold(text(query), |query, (name, value)| query.replace(name, value))
}

/// Every rule can be evaluated, and each of its selectors matches real series.
pub fn alerts(prometheus: &Prometheus) -> Result<()> {
    let response = prometheus.api.get("/api/v1/rules")?;
    let rules: Vec<_> = items(&response["data"]["groups"]).flat_map(|group| items(&group["rules"])).collect();
    ensure!(!rules.is_empty(), "no rules were loaded");
    for rule in rules {
        let query = text(&rule["query"]);
        prometheus.until(&query, |_| true)?;
        for (name, rest) in metrics_in(&query) {
            // A healthy API has no series for server errors.
            let has_labels = rest.starts_with('{') && name != "tidewater_http_requests_total";
            let labels = rest.split_inclusive('}').next().filter(|_| has_labels).unwrap_or_default();
            prometheus.data(&format!("{name}{labels}"))?;
        }
    }
    Ok(())
}

/// The reference names exactly the metrics that Prometheus has seen.
pub fn reference(prometheus: &Prometheus) -> Result<()> {
    let families = |text: &str| -> BTreeSet<String> {
        let family = |name: &str| {
            ["_bucket", "_sum", "_count"].iter().find_map(|suffix| name.strip_suffix(suffix)).unwrap_or(name).to_owned()
        };
        metrics_in(text).map(|(name, _)| family(name)).collect()
    };
    let documented = families(&read_to_string(repository("docs/reference/metrics.md"))?);
    let seen = families(&prometheus.api.get("/api/v1/label/__name__/values")?.to_string());
    ensure!(documented == seen, "missing: {:?}; undocumented: {:?}", &documented - &seen, &seen - &documented);
    Ok(())
}

/// Returns the names of metrics in a text, each with the text that follows it.
fn metrics_in(text: &str) -> impl Iterator<Item = (&str, &str)> {
    text.match_indices("tidewater_").map(|(start, _)| {
        let rest = &text[start..];
        rest.split_at(rest.find(|c: char| !c.is_ascii_lowercase() && c != '_').unwrap_or(rest.len()))
    })
}
