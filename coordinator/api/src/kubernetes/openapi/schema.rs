//! The schemas of kinds, made from their Rust types and comments.

use schemars::JsonSchema;
use schemars::generate::SchemaSettings;
use serde_json::{Map, Value, json};

use crate::kubernetes::kinds::Kind;
use crate::kubernetes::views::Condition;

const PRESERVES: &str = "x-kubernetes-preserve-unknown-fields";

/// The schemas of a kind's `spec` and `status`. `None` if it has no such field.
pub type Schemas = [Option<Value>; 2];

pub fn schemas_of<Spec: JsonSchema, Status: JsonSchema>() -> Schemas {
    [schema::<Spec>(), schema::<Status>()].map(|schema| Some(schema).filter(|schema| schema["type"] == "object"))
}

/// Returns the schemas of a kind that another project defines.
pub fn any_schemas() -> Schemas {
    ["Its specification.", "Its state."]
        .map(|text| Some(json!({"type": "object", "description": text, PRESERVES: true})))
}

pub fn schema<T: JsonSchema>() -> Value {
    let generator = SchemaSettings::draft07().with(|settings| settings.inline_subschemas = true).into_generator();
    structural(generator.into_root_schema_for::<T>().as_value())
}

/// Reduces a JSON schema to the keywords that Kubernetes allows in those of custom resources.
fn structural(schema: &Value) -> Value {
    let mut result = Map::new();
    for (keyword, value) in schema.as_object().into_iter().flatten() {
        let value = match (keyword.as_str(), value) {
            ("type", Value::Array(types)) => types.iter().find(|name| *name != "null").cloned().unwrap_or_default(),
            ("description", Value::String(text)) => text.split_whitespace().collect::<Vec<_>>().join(" ").into(),
            ("properties", Value::Object(fields)) => {
                fields.iter().map(|(name, field)| (name.clone(), structural(field))).collect()
            }
            ("items" | "additionalProperties", Value::Object(_)) => structural(value),
            ("type" | "required" | "enum", _) => value.clone(),
            _ if keyword.starts_with("x-kubernetes-") => value.clone(),
            _ => continue,
        };
        result.insert(keyword.clone(), value);
    }
    // An optional value is an alternative to null.
    if let Some(Value::Object(inner)) = schema["anyOf"].get(0).map(structural) {
        result = inner.into_iter().chain(result).collect();
    }
    // An enumeration whose values have comments is a list of alternatives.
    if let Some(variants) = schema["oneOf"].as_array() {
        result.insert("type".into(), "string".into());
        result.insert("enum".into(), variants.iter().map(|variant| variant["const"].clone()).collect());
    }
    result.into()
}

/// Returns the schema of a kind's objects.
pub fn of_kind(kind: &Kind, is_v2: bool) -> Value {
    let text = |description: &str| json!({"type": "string", "description": description});
    let map = |description: &str| json!({"type": "object", "description": description, "additionalProperties": {"type": "string"}});
    let list = |description: &str| json!({"type": "array", "description": description, "items": {"type": "object", PRESERVES: true}});
    let metadata = json!({
        "name": text("The name, which is unique in its namespace."),
        "generateName": text("The prefix of a name that the server completes."),
        "namespace": text("The namespace, if the kind has them."),
        "labels": map("Labels, by which lists and watches select."),
        "annotations": map("Annotations."),
        "uid": text("An ID that no other object has. Set by the server."),
        "resourceVersion": text("The version, which an update must name. Set by the server."),
        "generation": {"type": "integer", "description": "The number of specifications that it has had. Set by the server."},
        "creationTimestamp": text("The time of its creation. Set by the server."),
        "deletionTimestamp": text("The time at which its deletion was requested. Set by the server."),
        "finalizers": {"type": "array", "description": "They keep the record of a deleted job, but not its GPUs.", "items": {"type": "string"}},
        "ownerReferences": list("Its owners. A ConfigMap or Service is deleted with the job that owns it."),
        "managedFields": list("The managers of its fields, for server-side apply."),
    });
    let [spec, mut status] = (kind.schemas)();
    if let Some(status) = status.as_mut().filter(|_| kind.name == "Workload") {
        let fields = &mut status["properties"];
        fields["conditions"] =
            json!({"type": "array", "description": "Its conditions.", "items": schema::<Condition>()});
        fields["observedGeneration"] =
            json!({"type": "integer", "description": "The generation to which this status applies."});
    }
    let mut fields = json!({
        "apiVersion": text(&format!("`{}`.", kind.api_version)),
        "kind": text(&format!("`{}`.", kind.name)),
        "metadata": {"type": "object", "description": "Its name, labels and other metadata.", "properties": metadata},
        "spec": spec,
        "status": status,
    });
    protocol::kubernetes::remove_nulls(&mut fields);
    let mut schema = json!({"type": "object", "description": kind.description, "properties": fields});
    // Version 2 can't say that other fields are allowed, and old clients would reject those of an Event.
    if kind.api_version == "v1" && is_v2 {
        schema = json!({"type": "object", "description": kind.description});
    } else if kind.api_version == "v1" {
        schema[PRESERVES] = json!(true);
    }
    schema
}
