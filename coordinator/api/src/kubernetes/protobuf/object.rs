//! Converts an object from protobuf to the JSON that its client would have sent.
//!
//! Each line of `fields.txt` has a message and its fields, as `NUMBER:NAME:TYPE`. A field without a name is
//! inlined. The type's prefix is `[]` for a list, `{}` for a map, and `*` if its zero value differs from its
//! absence. Go encodes all other fields even if they are not set.

use std::collections::HashMap;
use std::sync::LazyLock;

use base64::prelude::{BASE64_STANDARD, Engine};
use manifest::Budget;
use prost::encoding::{WireType, decode_key, decode_varint};
use protocol::ids::UnixMs;
use serde_json::{Map, Value};

use super::super::kinds::Kind;
use super::super::object::in_seconds;
use super::{Envelope, malformed};
use crate::errors::ApiError;
use crate::format;

/// The last second that a timestamp can express, in the year 9999.
const MAX_SECONDS: u64 = 253_402_300_799;

/// The name and the type of a field.
type Field = (&'static str, &'static str);

/// The fields by message and number.
static FIELDS: LazyLock<HashMap<(&str, u32), Field>> = LazyLock::new(|| {
    let lines = include_str!("fields.txt").lines().skip(1).filter_map(|line| line.split_once(' '));
    let parse = |message, field: &'static str| {
        let (number, rest) = field.split_once(':')?;
        Some(((message, number.parse().ok()?), rest.split_once(':')?))
    };
    lines.flat_map(|(message, fields)| fields.split(' ').filter_map(move |field| parse(message, field))).collect()
});

/// The value of a field, as far as it can be read without its type.
#[derive(Clone, Copy)]
enum Wire<'a> {
    Number(u64),
    Bytes(&'a [u8]),
}

/// Returns true if objects of a kind can be parsed.
pub fn is_known(kind: &Kind) -> bool {
    kind.is_built_in() && FIELDS.contains_key(&(kind.name, 1))
}

/// Parses a body that has an object of this kind.
pub fn parse(kind: &str, body: &[u8]) -> Result<Value, ApiError> {
    let Envelope { type_meta, raw } =
        Envelope::of(body).ok_or_else(|| malformed("the body does not begin with \"k8s\""))??;
    let mut object = message(kind, &raw).map_err(malformed)?;
    object.extend([("apiVersion".into(), type_meta.api_version.into()), ("kind".into(), type_meta.kind.into())]);
    let object = object.into();
    Budget::OBJECT.check_value(&object)?;
    Ok(object)
}

/// Splits a message into its numbered fields.
fn split(mut bytes: &[u8]) -> Result<Vec<(u32, Wire<'_>)>, String> {
    let mut fields = vec![];
    while !bytes.is_empty() {
        let (number, wire_type) = decode_key(&mut bytes).map_err(|error| error.to_string())?;
        let head = decode_varint(&mut bytes).map_err(|error| error.to_string())?;
        let content = usize::try_from(head).ok().and_then(|length| bytes.split_at_checked(length));
        match (wire_type, content) {
            (WireType::Varint, _) => fields.push((number, Wire::Number(head))),
            (WireType::LengthDelimited, Some((content, rest))) => {
                fields.push((number, Wire::Bytes(content)));
                bytes = rest;
            }
            _ => return Err(format!("field {number} is cut short, or has a type that Kubernetes does not use")),
        }
    }
    Ok(fields)
}

fn message(name: &str, bytes: &[u8]) -> Result<Map<String, Value>, String> {
    let mut object = Map::new();
    for (number, wire) in split(bytes)? {
        match (FIELDS.get(&(name, number)), wire) {
            (Some((field, of)), _) => add(&mut object, field, of, wire).map_err(|cause| format!("{field}: {cause}"))?,
            // Later clients also encode the new texts that they don't set.
            (None, Wire::Bytes([])) => {}
            (None, _) => return Err(format!("field {number} of {name} is newer than Kubernetes 1.34: send JSON")),
        }
    }
    Ok(object)
}

fn add(object: &mut Map<String, Value>, field: &str, of: &str, wire: Wire<'_>) -> Result<(), String> {
    if let Some(item) = of.strip_prefix("[]") {
        let list = object.entry(field).or_insert_with(|| Value::Array(vec![]));
        list.as_array_mut().expect("only lists have this name").push(value(item, wire)?);
    } else if let (Some(item), Wire::Bytes(entry)) = (of.strip_prefix("{}"), wire) {
        let entry = split(entry)?;
        let key = text(part(&entry, 1).unwrap_or(Wire::Bytes(&[])))?;
        object.entry(field).or_insert(Value::Null)[key] = value(item, part(&entry, 2).unwrap_or(Wire::Bytes(&[])))?;
    } else {
        match value(of.trim_start_matches('*'), wire)? {
            Value::Object(inlined) if field.is_empty() => object.extend(inlined),
            zero if !of.starts_with('*') && is_zero(&zero) => {}
            set => drop(object.insert(field.to_owned(), set)),
        }
    }
    Ok(())
}

fn is_zero(value: &Value) -> bool {
    value.is_null() || value == "" || value == 0 || value == false || value.as_object().is_some_and(Map::is_empty)
}

fn part<'a>(fields: &[(u32, Wire<'a>)], wanted: u32) -> Option<Wire<'a>> {
    fields.iter().rfind(|(number, _)| *number == wanted).map(|(_, wire)| *wire)
}

fn text(wire: Wire<'_>) -> Result<&str, String> {
    let Wire::Bytes(bytes) = wire else { return Err("expected text, not a number".into()) };
    std::str::from_utf8(bytes).map_err(|error| error.to_string())
}

fn value(of: &str, wire: Wire<'_>) -> Result<Value, String> {
    match (of, wire) {
        ("string", _) => text(wire).map(Value::from),
        ("bytes", Wire::Bytes(bytes)) => Ok(BASE64_STANDARD.encode(bytes).into()),
        ("int", Wire::Number(number)) => Ok(number.cast_signed().into()),
        ("bool", Wire::Number(number)) => Ok((number != 0).into()),
        ("int" | "bool", Wire::Bytes(_)) | (_, Wire::Number(_)) => Err(format!("this is no {of}")),
        ("FieldsV1" | "IntOrString" | "Quantity" | "Time", Wire::Bytes(bytes)) => scalar(of, &split(bytes)?),
        (_, Wire::Bytes(bytes)) => message(of, bytes).map(Value::from),
    }
}

/// Converts a message that is a single value in JSON.
fn scalar(of: &str, fields: &[(u32, Wire<'_>)]) -> Result<Value, String> {
    match (of, part(fields, 1)) {
        (_, None) => Ok(Value::Null),
        ("Quantity", Some(wire)) => value("string", wire),
        ("FieldsV1", Some(wire)) => serde_json::from_str(text(wire)?).map_err(|error| error.to_string()),
        ("IntOrString", Some(Wire::Number(0))) => value("int", part(fields, 2).unwrap_or(Wire::Number(0))),
        ("IntOrString", _) => value("string", part(fields, 3).unwrap_or(Wire::Bytes(&[]))),
        (_, Some(Wire::Number(seconds @ ..=MAX_SECONDS))) => {
            Ok(in_seconds(&format::timestamp(UnixMs(seconds * 1000))).into())
        }
        _ => Err("this is no time from 1970 to 9999".into()),
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use serde_json::json;

    use super::*;

    fn nested(number: u8, content: &[u8]) -> Vec<u8> {
        [&[number << 3 | 2, content.len() as u8], content].concat()
    }

    fn spec(fields: &[u8]) -> Result<Value, String> {
        message("Job", &nested(2, fields)).map(|job| Value::from(job)["spec"].take())
    }

    #[test]
    fn zero_is_kept_only_if_not_default() {
        let (no_retries, no_host_network) = ([7 << 3, 0], nested(6, &nested(2, &[11 << 3, 0])));
        assert_eq!(spec(&[&no_retries[..], &no_host_network].concat()).unwrap(), json!({"backoffLimit": 0}));
    }

    #[test]
    fn nonempty_unknown_field_is_rejected() {
        assert!(spec(&[0xf8, 0x07, 0]).unwrap_err().contains("spec: field 127 of JobSpec"));
        assert_eq!(spec(&[0xfa, 0x07, 0]).unwrap(), Value::Null);
    }

    #[test]
    fn mutated_bytes_never_panic() {
        let labels = nested(11, &[nested(1, b"a"), nested(2, b"b")].concat());
        let metadata = nested(1, &[labels, nested(8, &[1 << 3, 60])].concat());
        let job = [metadata, nested(2, &nested(6, &nested(2, &nested(2, &nested(3, b"true")))))].concat();
        let expected = json!({
            "metadata": {"labels": {"a": "b"}, "creationTimestamp": "1970-01-01T00:01:00Z"},
            "spec": {"template": {"spec": {"containers": [{"command": ["true"]}]}}},
        });
        assert_eq!(Value::from(message("Job", &job).unwrap()), expected);
        for (at, byte) in (0..job.len()).flat_map(|at| (0..=u8::MAX).map(move |byte| (at, byte))) {
            let mut changed = job.clone();
            changed[at] = byte;
            assert!(!message("Job", &changed).is_err_and(|error| error.is_empty()));
        }
    }
}
