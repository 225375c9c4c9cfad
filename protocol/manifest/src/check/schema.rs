//! Checks the names and types of fields against Kubernetes' own types.

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::{Errors, VALIDATE_ANNOTATION};
use crate::explain::plain;

/// The error for a number or boolean where Kubernetes wants a string.
pub(super) const NOT_TEXT: &str = "Kubernetes needs text here: put the value in quotes";

/// Checks an object. Errors below its field `inner` are reported below `path`. `is_strict` also
/// reports unknown fields.
pub(super) fn check<T: Serialize + DeserializeOwned>(
    object: &Value,
    inner: &str,
    path: &str,
    is_strict: bool,
    errors: &mut Errors,
) {
    let mut object = object.clone();
    normalise(&mut object, false);
    let place = |field: &str| match field.strip_prefix(inner).unwrap_or(field).trim_start_matches('.') {
        "" => path.to_owned(),
        rest => format!("{path}.{rest}"),
    };
    match serde_path_to_error::deserialize::<_, T>(&object) {
        Err(error) => errors.add(place(&error.path().to_string()), wrong_type(&error.inner().to_string())),
        Ok(read) if is_strict => dropped(&object, &json!(read), "", &mut |field| {
            // These have a warning of their own.
            if field == ".spec.scheduling" || field.ends_with(".spec.schedulingGroup") {
                return;
            }
            let problem = format!(
                "unknown field: check its spelling and indentation. If it is newer than Kubernetes 1.34, set the \
                 annotation {VALIDATE_ANNOTATION}: \"false\""
            );
            errors.add(place(field.trim_start_matches('.')), problem);
        }),
        Ok(_) => {}
    }
}

/// Drops `null`, and turns numbers into text where Kubernetes takes both for a quantity.
fn normalise(value: &mut Value, has_quantities: bool) {
    match value {
        Value::Array(entries) => {
            entries.retain(|entry| !entry.is_null());
            entries.iter_mut().for_each(|entry| normalise(entry, false));
        }
        Value::Object(fields) => {
            fields.retain(|_, value| !value.is_null());
            for (name, value) in fields {
                if value.is_number() && (has_quantities || name == "sizeLimit" || name == "divisor") {
                    *value = json!(value.to_string());
                }
                normalise(value, matches!(name.as_str(), "requests" | "limits" | "overhead"));
            }
        }
        _ => {}
    }
}

/// Calls `report` with each field that was written, and is missing in what was read.
fn dropped(written: &Value, read: &Value, path: &str, report: &mut impl FnMut(&str)) {
    match (written, read) {
        (Value::Object(written), Value::Object(read)) => {
            for (name, value) in written {
                let path = format!("{path}.{name}");
                match read.get(name) {
                    Some(read) => dropped(value, read, &path, report),
                    None => report(&path),
                }
            }
        }
        (Value::Array(written), Value::Array(read)) => {
            for (index, (written, read)) in written.iter().zip(read).enumerate() {
                dropped(written, read, &format!("{path}[{index}]"), report);
            }
        }
        _ => {}
    }
}

/// Translates a message of serde, such as "invalid type: integer `1`, expected a string".
fn wrong_type(message: &str) -> String {
    let Some((found, expected)) = message.rsplit_once(", expected ") else { return message.to_owned() };
    let is_nested = found.ends_with("map") || found.ends_with("sequence");
    match expected {
        "a string" if !is_nested => NOT_TEXT.to_owned(),
        "IntOrString" => "expected a whole number or text".to_owned(),
        "Quantity" => "expected an amount, such as 500m or 2Gi".to_owned(),
        name if name.starts_with(char::is_uppercase) => format!("expected {}", plain("a map")),
        "i32" | "i64" | "a boolean" if found.contains("string") => {
            format!("expected {}, without quotes", plain(expected))
        }
        _ => format!("expected {}", plain(expected)),
    }
}
