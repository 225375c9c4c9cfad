//! A cluster's description, which the chart takes either as single values or as the text of a fleet file.

use std::str::FromStr;

use anyhow::Context;
use protocol::ids::ClusterName;
use protocol::sku::Sku;
use serde_json::{Value, json};

use super::{Json, find, values};
use crate::dev::fleet::Fleet;

/// The values below `agent` that are also keys of a `[[cluster]]`.
const KEYS: [&str; 3] = ["region", "prices", "frameworks"];

/// The price of a GPU-hour of one model.
#[derive(Debug, Clone)]
pub struct Price {
    pub model: Sku,
    pub amount: f64,
}

impl FromStr for Price {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        const FORMAT: &str = "write a model and the price of a GPU-hour, such as H100=2.50";
        let (model, amount) = text.split_once('=').context(FORMAT)?;
        let amount = amount.parse().ok().filter(|amount| (0.0..=1e9).contains(amount)).context(FORMAT)?;
        Ok(Self { model: Sku::parse(model)?, amount })
    }
}

/// Returns the fleet file in the agent's ConfigMap.
pub fn file_in(objects: &[Value]) -> Option<&str> {
    find(objects, "ConfigMap", "agent")?["data"]["fleet.toml"].as_str()
}

/// Replaces the description by a fleet file.
pub fn use_file(values: &mut Value, text: &str) {
    for key in KEYS.into_iter().chain(["gpuModels"]) {
        values::take(values, &format!("agent.{key}"));
    }
    values::set(values, "agent.fleet", text);
}

/// Keeps what somebody has edited in the ConfigMap, such as prices, which Helm would revert.
pub fn keep_edits(values: &mut Value, applied: &[Value], live: &[Value]) {
    if let Some((_, edited)) = file_in(applied).zip(file_in(live)).filter(|(applied, live)| applied != live) {
        use_file(values, edited);
    }
}

/// Moves single values into the fleet file, if there is one, so that `--price` works with either form.
pub fn fold(values: &mut Value, name: &ClusterName) -> anyhow::Result<()> {
    if values.text("agent.fleet").is_empty() {
        return Ok(());
    }
    let before: Value = toml::from_str(values.text("agent.fleet")).context("the fleet file")?;
    let mut fleet = before.clone();
    let mut clusters = fleet["cluster"].as_array_mut().into_iter().flatten();
    let Some(cluster) = clusters.find(|cluster| cluster["name"] == name.as_str()) else {
        refuse!("the fleet file has no cluster {name}: add it, or choose another name with --name");
    };
    for key in KEYS {
        let is_set = |value: &Value| ![json!(""), json!([]), json!({})].contains(value);
        if let Some(value) = values::take(values, &format!("agent.{key}")).filter(is_set) {
            values::set(cluster, key, value);
        }
    }
    values::drop_nulls(cluster, &Value::Null);
    // Rewriting the file drops its comments.
    if fleet != before {
        values::set(values, "agent.fleet", toml::to_string(&fleet)?);
    }
    Ok(())
}

/// Turns prices into numbers, because Helm's `--set` reads 2.5 as a string.
pub fn parse_prices(values: &mut Value) {
    for (_, price) in values.pointer_mut("/agent/prices").and_then(Value::as_object_mut).into_iter().flatten() {
        if let Some(number) = price.as_str().and_then(|text| text.parse().ok()) {
            *price = Value::Number(number);
        }
    }
}

/// Refuses a rendered fleet file that the agent would not start with.
pub fn check(objects: &[Value]) -> anyhow::Result<()> {
    match Fleet::parse(file_in(objects).unwrap_or_default()) {
        Ok(_) => Ok(()),
        Err(error) => refuse!("the cluster's description is invalid: {error:#}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "# ours\n[[cluster]]\nname = \"a\"\nregion = \"eu\"\nprices = { H100 = 2.5, L4 = 1 }\n";

    fn folded(mut agent: Value) -> Value {
        agent["fleet"] = FILE.into();
        let mut values = json!({"agent": agent});
        fold(&mut values, &"a".parse().unwrap()).unwrap();
        values
    }

    #[test]
    fn prices_merge_into_the_file() {
        let values = folded(json!({"prices": {"T4": 0.5, "L4": null}}));
        let fleet = Fleet::parse(values.text("agent.fleet")).unwrap();
        assert_eq!(json!(fleet.clusters[0].prices), json!({"H100": 2.5, "T4": 0.5}));
    }

    #[test]
    fn unchanged_file_keeps_comments() {
        assert_eq!(folded(json!({"region": "eu"})), json!({"agent": {"fleet": FILE}}));
    }

    #[test]
    fn invalid_prices_are_rejected() {
        for text in ["H100", "H100=-1", "H100=NaN", "H100=1e10", "H10O=1"] {
            assert!(text.parse::<Price>().is_err(), "{text}");
        }
    }
}
