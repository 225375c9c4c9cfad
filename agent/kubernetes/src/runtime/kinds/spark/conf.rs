//! Handles the Spark properties of an application without the Spark operator: some apply to the
//! driver's pod, some are not supported, and a file has the rest for the driver.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::runtime::objects::fields::{push, variable};

/// Prefixes of properties that `spark-submit` would apply to the driver's pod and the agent does
/// not, each with what to do instead.
const UNSUPPORTED: [(&str, &str); 9] = [
    ("spark.kubernetes.driver.volumes.", "use spec.volumes or spec.secrets"),
    ("spark.kubernetes.driver.secrets.", "use spec.secrets"),
    ("spark.kubernetes.driver.secretKeyRef.", "use spec.secrets"),
    ("spark.kubernetes.driver.podTemplate", "use spec.podTemplate"),
    ("spark.kubernetes.driver.pod.featureSteps", "the pod is Tidewater's"),
    ("spark.kubernetes.driver.service.", "the service is Tidewater's"),
    ("spark.kubernetes.driver.scheduler.name", "leave the scheduler to the cluster"),
    ("spark.kubernetes.scheduler.name", "leave the scheduler to the cluster"),
    ("spark.driver.resource.", "a driver has no GPUs; executors have"),
];

const DRIVER_ENV: &str = "spark.kubernetes.driverEnv.";
const LABEL: &str = "spark.kubernetes.driver.label.";
const ANNOTATION: &str = "spark.kubernetes.driver.annotation.";
/// The first applies to the driver and to executors, the second to the driver alone.
const NODE_SELECTORS: [&str; 2] = ["spark.kubernetes.node.selector.", "spark.kubernetes.driver.node.selector."];
const PULL_SECRETS: &str = "spark.kubernetes.container.image.pullSecrets";

/// A property that only `spark-submit` supports.
#[derive(Debug, thiserror::Error)]
#[error(
    "spec.spark.conf: {key} shapes the driver's pod, which this cluster's agent makes itself, for it has no Spark \
     operator; {instead}"
)]
pub(crate) struct UnsupportedProperty {
    key: String,
    /// The remedy.
    instead: &'static str,
}

/// Rejects properties that would be ignored.
pub(crate) fn check(conf: &BTreeMap<String, String>) -> Result<(), UnsupportedProperty> {
    for key in conf.keys() {
        if let Some((_, instead)) = UNSUPPORTED.iter().find(|(prefix, _)| key.starts_with(prefix)) {
            return Err(UnsupportedProperty { key: key.clone(), instead });
        }
    }
    Ok(())
}

/// Applies properties to the driver's pod as `spark-submit` would. Existing values stay.
pub(crate) fn apply(conf: &BTreeMap<String, String>, pod: &mut Value) {
    let with_prefix =
        |prefix: &'static str| conf.iter().filter_map(move |(k, v)| Some((k.strip_prefix(prefix)?, v.as_str())));
    for (prefix, field) in [(LABEL, "labels"), (ANNOTATION, "annotations")] {
        for (name, value) in with_prefix(prefix).filter(|(name, _)| !name.is_empty()) {
            let existing = &mut pod["metadata"][field][name];
            if existing.is_null() {
                *existing = json!(value);
            }
        }
    }
    for (name, value) in NODE_SELECTORS.into_iter().flat_map(with_prefix).filter(|(name, _)| !name.is_empty()) {
        pod["spec"]["nodeSelector"][name] = json!(value);
    }
    let secrets = conf.get(PULL_SECRETS).into_iter().flat_map(|names| names.split(',')).map(str::trim);
    let secrets: Vec<Value> = secrets.filter(|name| !name.is_empty()).map(|name| json!({"name": name})).collect();
    if !secrets.is_empty() {
        push(&mut pod["spec"]["imagePullSecrets"], secrets);
    }
    let Some(env) = pod["spec"]["containers"][0]["env"].as_array_mut() else { return };
    let given =
        with_prefix(DRIVER_ENV).filter(|(name, _)| !name.is_empty() && env.iter().all(|own| own["name"] != *name));
    let given: Vec<Value> = given.map(|(name, value)| variable(name, value)).collect();
    drop(env.splice(..0, given));
}

/// Returns a file of Java properties in UTF-8, as Spark reads it.
pub(super) fn to_file<'a>(properties: impl Iterator<Item = (&'a str, &'a str)>) -> String {
    properties.map(|(key, value)| format!("{}={}\n", escaped(key, true), escaped(value, false))).collect()
}

/// Escapes a key or value. White space, `=` and `:` would end a key, white space before a value
/// would be lost, and `#` and `!` would begin a comment.
fn escaped(text: &str, is_key: bool) -> String {
    let mut out = String::with_capacity(text.len());
    for (index, c) in text.chars().enumerate() {
        match c {
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            '\x0c' => out.push_str("\\f"),
            '\\' => out.push_str("\\\\"),
            ' ' if is_key || index == 0 => out.push_str("\\ "),
            '=' | ':' | '#' | '!' if is_key => out.extend(['\\', c]),
            c => out.push(c),
        }
    }
    out
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn conf(entries: &[(&str, &str)]) -> BTreeMap<String, String> {
        entries.iter().map(|(k, v)| (k.to_string(), v.to_string())).collect()
    }

    #[test]
    fn properties_file_escapes_special_characters() {
        let text = to_file([("a.b", "x=y: z\\n"), ("k #=", " two\nlines"), ("u", "ü$(X)")].into_iter());
        assert_eq!(text, "a.b=x=y: z\\\\n\nk\\ \\#\\==\\ two\\nlines\nu=ü$(X)\n");
    }

    #[test]
    fn driver_properties_apply_without_overriding_reserved_labels() {
        let mut pod = json!({
            "metadata": {"labels": {"tidewater.dev/attempt": "ours"}},
            "spec": {"containers": [{"env": [{"name": "OURS", "value": "1"}]}]},
        });
        let conf = conf(&[
            ("spark.kubernetes.driver.label.tidewater.dev/attempt", "theirs"),
            ("spark.kubernetes.driver.label.team", "vision"),
            ("spark.kubernetes.driver.annotation.note", "n"),
            ("spark.kubernetes.node.selector.zone", "a"),
            ("spark.kubernetes.driver.node.selector.zone", "b"),
            ("spark.kubernetes.container.image.pullSecrets", "one, two"),
            ("spark.kubernetes.driverEnv.OURS", "2"),
            ("spark.kubernetes.driverEnv.MORE", "$(OURS)"),
        ]);
        check(&conf).unwrap();
        apply(&conf, &mut pod);
        assert_eq!(pod["metadata"]["labels"], json!({"tidewater.dev/attempt": "ours", "team": "vision"}));
        assert_eq!(pod["metadata"]["annotations"], json!({"note": "n"}));
        assert_eq!(pod["spec"]["nodeSelector"], json!({"zone": "b"}));
        assert_eq!(pod["spec"]["imagePullSecrets"], json!([{"name": "one"}, {"name": "two"}]));
        let env = json!([{"name": "MORE", "value": "$$(OURS)"}, {"name": "OURS", "value": "1"}]);
        assert_eq!(pod["spec"]["containers"][0]["env"], env);
    }

    #[test]
    fn unsupported_properties_are_rejected() {
        let refused = check(&conf(&[("spark.kubernetes.driver.secrets.token", "/etc/token")])).unwrap_err().to_string();
        assert!(
            refused.contains("spark.kubernetes.driver.secrets.token") && refused.contains("spec.secrets"),
            "{refused}"
        );
    }
}
