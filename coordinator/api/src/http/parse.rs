//! Parses JSON, YAML and JSON values into the API's types. Errors name the field and the position.
//!
//! Serde compiles a parser for each pair of type and format, and once more to track the path of a
//! field. These parsers would be half of this crate's machine code. So all formats go through one
//! type-erased deserializer, and each type has a single parser.

use serde::Deserializer;
use serde::de::DeserializeOwned;
use serde_json::Value;
use serde_path_to_error::{Path, Track};

use crate::errors::ApiError;

/// Reads a value of any type from a deserializer of any format, and keeps that value.
type Reader<'a> = dyn FnMut(&mut dyn erased_serde::Deserializer<'_>) -> Result<(), erased_serde::Error> + 'a;

/// A value that doesn't match its type.
#[derive(Debug)]
pub(crate) struct FieldError {
    pub path: Path,
    pub problem: String,
}

impl FieldError {
    fn in_body(self, format: &str) -> ApiError {
        let path = self.path.to_string();
        let field = if path == "." { String::new() } else { format!("{path}: ") };
        ApiError::Malformed(format!("{format}: {field}{}", self.problem))
    }
}

pub(crate) fn json<T: DeserializeOwned>(body: &[u8]) -> Result<T, ApiError> {
    typed(|reader| read_json(body, reader))
}

pub(crate) fn yaml<T: DeserializeOwned>(body: &[u8]) -> Result<T, ApiError> {
    typed(|reader| read_yaml(body, reader))
}

pub(crate) fn value<T: DeserializeOwned>(value: &Value) -> Result<T, FieldError> {
    typed(|reader| read_tracked(value, reader))
}

fn typed<T: DeserializeOwned, E>(read: impl FnOnce(&mut Reader<'_>) -> Result<(), E>) -> Result<T, E> {
    let mut parsed = None;
    read(&mut |deserializer| erased_serde::deserialize(deserializer).map(|value| parsed = Some(value)))?;
    Ok(parsed.expect("each format calls the reader unless it fails"))
}

fn read_tracked<'de>(deserializer: impl Deserializer<'de>, reader: &mut Reader<'_>) -> Result<(), FieldError> {
    let mut track = Track::new();
    let tracked = serde_path_to_error::Deserializer::new(deserializer, &mut track);
    let result = reader(&mut <dyn erased_serde::Deserializer>::erase(tracked));
    result.map_err(|error| FieldError { path: track.path(), problem: error.to_string() })
}

fn read_json(body: &[u8], reader: &mut Reader<'_>) -> Result<(), ApiError> {
    let mut deserializer = serde_json::Deserializer::from_slice(body);
    read_tracked(&mut deserializer, reader).map_err(|error| error.in_body("JSON"))?;
    deserializer.end().map_err(|e| ApiError::Malformed(format!("JSON: {e}")))
}

fn read_yaml(body: &[u8], reader: &mut Reader<'_>) -> Result<(), ApiError> {
    let text = std::str::from_utf8(body)
        .map_err(|e| ApiError::Malformed(format!("YAML: invalid UTF-8 at byte {}", e.valid_up_to())))?;
    // The parser's own limits are too low for long lists. Only aliases make more nodes than half the bytes.
    let nodes = (text.len() / 2).max(250_000);
    let options = serde_saphyr::options! { budget: serde_saphyr::budget! { max_nodes: nodes, max_events: 4 * nodes } };
    let mut field = None;
    let parsed = serde_saphyr::with_deserializer_from_str_with_options(text, options, |deserializer| {
        read_tracked(deserializer, reader).map_err(|error| {
            field = Some(error.path);
            serde::de::Error::custom(error.problem)
        })
    });
    parsed.map_err(|error| {
        let problem = without_outer_positions(&error.without_snippet().to_string());
        FieldError { path: field.unwrap_or_else(|| Track::new().path()), problem }.in_body("YAML")
    })
}

/// Removes the positions that the YAML parser adds for each enclosing value. It takes an erased error, which is only
/// text, for one without a position.
fn without_outer_positions(message: &str) -> String {
    let mut rest = message;
    let mut innermost = message;
    while let Some(shorter) = before_position(rest) {
        innermost = rest;
        rest = shorter;
    }
    // An error within an alias ends with the positions of the anchor and of the alias.
    match rest.rsplit_once(" (defined at line ") {
        Some((problem, alias)) => format!("{} (defined at line {alias}", before_position(problem).unwrap_or(problem)),
        None => innermost.to_owned(),
    }
}

/// Returns the rest of a message that ends with a position.
fn before_position(message: &str) -> Option<&str> {
    let (rest, position) = message.rsplit_once(" at line ")?;
    let (line, column) = position.split_once(", column ")?;
    (line.parse::<u64>().is_ok() && column.parse::<u64>().is_ok()).then_some(rest)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    type Nested = BTreeMap<String, BTreeMap<String, Vec<u32>>>;

    /// Returns the message of the parser that is compiled for the type.
    fn typed_message(text: &str) -> String {
        let error = serde_saphyr::from_str::<Nested>(text).expect_err("the text is invalid");
        error.without_snippet().to_string()
    }

    #[test]
    fn yaml_errors_match_those_of_the_typed_parser() {
        for text in ["a:\n  b: [1, x]\n", "a:\n  b: [1\n", "a:\n  b: []\n  b: []\n", "a:\n  &k b: []\n  c: [*k]\n", "7"]
        {
            let message = yaml::<Nested>(text.as_bytes()).expect_err("the text is invalid").to_string();
            assert!(message.ends_with(&format!(": {}", typed_message(text))), "{message}\n{}", typed_message(text));
        }
    }
}
