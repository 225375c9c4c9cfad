//! The form in which a client wants objects: whole, as rows of a table, or only their metadata.

use std::time::SystemTime;

use axum::body::Body;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use protocol::api::ListMetadata;
use protocol::ids::LogIndex;
use serde_json::{Map, Value, json};

use super::kinds::Kind;
use super::object::{metadata_text, name_of, to_text};
use crate::errors::ApiError;
use crate::params::Params;
use crate::watch;

const META: &str = "meta.k8s.io/v1";

/// A column of a table.
pub struct Column {
    pub name: &'static str,
    pub cell: Cell,
    /// True if only `-o wide` shows it.
    pub is_wide: bool,
}

/// The content of a column. Texts are JSON pointers into the object.
pub enum Cell {
    Text(&'static str),
    Integer(&'static str),
    /// The length of a list.
    Count(&'static str),
    /// The number of keys in the maps of these names.
    Keys(&'static [&'static str]),
    Thousandths(&'static str),
    Of(fn(&Value) -> String),
}

/// The form of a response.
#[derive(Clone, Copy)]
pub struct Format {
    api_version: &'static str,
    kind: &'static str,
    shape: Shape,
    has_bookmarks: bool,
}

#[derive(Clone, Copy)]
enum Shape {
    /// Whole objects, without the fields that only Kubernetes clients get.
    Legacy,
    Whole,
    Metadata,
    Table(&'static [Column], RowObject),
}

/// The part of its object that a row includes.
#[derive(Clone, Copy)]
enum RowObject {
    None,
    Metadata,
    Whole,
}

impl Format {
    /// Returns the format of other clients than Kubernetes'.
    pub(super) fn legacy(kind: &Kind) -> Self {
        Self { api_version: kind.api_version, kind: kind.name, shape: Shape::Legacy, has_bookmarks: true }
    }

    /// Chooses the first form in JSON that a request accepts.
    pub(super) fn negotiate(kind: &'static Kind, accept: &str, params: &Params) -> Result<Self, ApiError> {
        let is_json = |range: &&str| range.trim().starts_with("application/json") && !range.contains("v=v1beta1");
        let shape = match accept.split(',').find(is_json).unwrap_or_default() {
            range if range.contains("as=PartialObjectMetadata") => Shape::Metadata,
            range if range.contains("as=Table") => Shape::Table(
                kind.columns,
                match params.text("includeObject") {
                    None | Some("Metadata") => RowObject::Metadata,
                    Some("None") => RowObject::None,
                    Some("Object") => RowObject::Whole,
                    Some(_) => {
                        return Err(ApiError::Malformed(
                            "parameter includeObject: write None, Metadata or Object".into(),
                        ));
                    }
                },
            ),
            _ => Shape::Whole,
        };
        Ok(Self {
            api_version: kind.api_version,
            kind: kind.name,
            shape,
            has_bookmarks: params.switch("allowWatchBookmarks")?,
        })
    }

    pub(super) fn is_legacy(self) -> bool {
        matches!(self.shape, Shape::Legacy)
    }

    pub(super) fn is_whole(self) -> bool {
        matches!(self.shape, Shape::Whole)
    }

    /// Returns an object of which only the metadata is known.
    pub(super) fn without_content(self, metadata: Value) -> Value {
        json!({"apiVersion": self.api_version, "kind": self.kind, "metadata": metadata})
    }

    /// Returns an object as an item of a list.
    pub(super) fn item(self, object: &Value) -> String {
        match self.shape {
            Shape::Legacy | Shape::Whole => to_text(object),
            Shape::Metadata => to_text(&only_metadata(object)),
            Shape::Table(columns, included) => to_text(&row(columns, included, object)),
        }
    }

    /// Returns a list of such items.
    pub(super) fn list(self, metadata: &ListMetadata, items: &[String]) -> Response {
        let start = self.start_of_list(Some(metadata));
        let end = Self::end_of_list(None);
        let items = items.iter().flat_map(|item| [",", item]).skip(1);
        json_response(StatusCode::OK, Vec::from_iter([&*start].into_iter().chain(items).chain([&*end])).concat())
    }

    /// Returns the text of a list up to its first item.
    pub(crate) fn start_of_list(self, metadata: Option<&ListMetadata>) -> String {
        let (head, field) = match self.shape {
            Shape::Legacy | Shape::Whole => {
                (json!({"apiVersion": self.api_version, "kind": format!("{}List", self.kind)}), "items")
            }
            Shape::Metadata => (json!({"apiVersion": META, "kind": "PartialObjectMetadataList"}), "items"),
            Shape::Table(columns, _) => (table(columns), "rows"),
        };
        let mut text = head.to_string();
        text.pop();
        text + &format!(r#"{},"{field}":["#, metadata_field(metadata))
    }

    /// Returns the text of a list after its last item, with the metadata that its start did not have.
    pub(crate) fn end_of_list(metadata: Option<&ListMetadata>) -> String {
        format!("]{}}}", metadata_field(metadata))
    }

    /// Returns a single object.
    pub(super) fn single(self, object: &Value) -> String {
        let Shape::Table(columns, included) = self.shape else { return self.item(object) };
        let mut table = table(columns);
        table["metadata"] = json!({"resourceVersion": metadata_text(object, "resourceVersion")});
        table["rows"] = json!([row(columns, included, object)]);
        table.to_string()
    }

    /// Returns a line of a watch.
    pub(crate) fn line(self, event: &str, object: &Value) -> String {
        format!("{{\"type\":\"{event}\",\"object\":{}}}\n", self.single(object))
    }

    /// Returns a bookmark, or nothing if the client has not asked for them.
    pub(crate) fn bookmark(self, version: LogIndex) -> String {
        if self.has_bookmarks {
            self.bookmark_with(json!({"resourceVersion": version.to_string()}))
        } else {
            String::new()
        }
    }

    /// Returns the bookmark after the objects with which a watch begins.
    pub(super) fn end_of_initial_events(self, version: LogIndex) -> String {
        if self.is_legacy() {
            return self.bookmark(version);
        }
        let annotations = json!({"k8s.io/initial-events-end": "true"});
        self.bookmark_with(json!({"resourceVersion": version.to_string(), "annotations": annotations}))
    }

    fn bookmark_with(self, metadata: Value) -> String {
        let (api_version, kind) = match self.shape {
            Shape::Legacy | Shape::Whole => (self.api_version, self.kind),
            Shape::Metadata => (META, "PartialObjectMetadata"),
            Shape::Table(..) => (META, "Table"),
        };
        watch::line("BOOKMARK", &json!({"apiVersion": api_version, "kind": kind, "metadata": metadata})).to_string()
    }
}

/// Returns a response with JSON text.
pub fn json_response(code: StatusCode, text: impl Into<Body>) -> Response {
    (code, [(header::CONTENT_TYPE, HeaderValue::from_static("application/json"))], text.into()).into_response()
}

fn metadata_field(metadata: Option<&ListMetadata>) -> String {
    metadata.map(|metadata| format!(r#","metadata":{}"#, to_text(metadata))).unwrap_or_default()
}

fn only_metadata(object: &Value) -> Value {
    json!({"apiVersion": META, "kind": "PartialObjectMetadata", "metadata": object["metadata"]})
}

fn table(columns: &[Column]) -> Value {
    let define = |name: &str, kind: &str, format: &str, is_wide: bool| json!({"name": name, "type": kind, "format": format, "description": "", "priority": u8::from(is_wide)});
    let own = columns.iter().map(|column| {
        let kind = match column.cell {
            Cell::Text(_) | Cell::Of(_) => "string",
            Cell::Integer(_) | Cell::Count(_) | Cell::Keys(_) => "integer",
            Cell::Thousandths(_) => "number",
        };
        define(column.name, kind, "", column.is_wide)
    });
    let all =
        [define("Name", "string", "name", false)].into_iter().chain(own).chain([define("Age", "date", "", false)]);
    json!({"apiVersion": META, "kind": "Table", "columnDefinitions": all.collect::<Value>()})
}

fn row(columns: &[Column], included: RowObject, object: &Value) -> Value {
    let at = |pointer| object.pointer(pointer).unwrap_or(&Value::Null);
    let own = columns.iter().map(|column| match column.cell {
        Cell::Text(pointer) => match at(pointer) {
            Value::Array(items) => items.iter().filter_map(Value::as_str).collect::<Vec<_>>().join(",").into(),
            Value::Number(number) => number.to_string().into(),
            other => other.clone(),
        },
        Cell::Integer(pointer) => at(pointer).as_i64().unwrap_or(0).into(),
        Cell::Count(pointer) => at(pointer).as_array().map_or(0, Vec::len).into(),
        Cell::Keys(maps) => maps.iter().filter_map(|map| object[map].as_object()).map(Map::len).sum::<usize>().into(),
        Cell::Thousandths(pointer) => match at(pointer).as_u64().unwrap_or(0) {
            whole if whole % 1000 == 0 => (whole / 1000).into(),
            part => (part as f64 / 1000.0).into(),
        },
        Cell::Of(cell) => cell(object).into(),
    });
    let created = humantime::parse_rfc3339(metadata_text(object, "creationTimestamp"));
    let age = created.map_or_else(
        |_| "<unknown>".into(),
        |at| age(SystemTime::now().duration_since(at).unwrap_or_default().as_secs()),
    );
    let cells: Value = [name_of(object).into()].into_iter().chain(own).chain([age.into()]).collect();
    match included {
        RowObject::None => json!({"cells": cells}),
        RowObject::Metadata => json!({"cells": cells, "object": only_metadata(object)}),
        RowObject::Whole => json!({"cells": cells, "object": object}),
    }
}

/// Formats an age with the precision that kubectl has.
fn age(seconds: u64) -> String {
    let (minutes, hours, days) = (seconds / 60, seconds / 3600, seconds / 86_400);
    let both = |large: u64, unit: &str, small: u64, small_unit: &str| match small {
        0 => format!("{large}{unit}"),
        _ => format!("{large}{unit}{small}{small_unit}"),
    };
    match minutes {
        ..2 => format!("{seconds}s"),
        2..10 => both(minutes, "m", seconds % 60, "s"),
        10..180 => format!("{minutes}m"),
        180..480 => both(hours, "h", minutes % 60, "m"),
        _ if hours < 48 => format!("{hours}h"),
        _ if days < 8 => both(days, "d", hours % 24, "h"),
        _ => format!("{days}d"),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn ages_lose_precision_as_they_grow() {
        let ages = [119, 125, 600, 11_000, 100_000, 200_000, 1_000_000].map(super::age);
        assert_eq!(ages, ["119s", "2m5s", "10m", "3h3m", "27h", "2d7h", "11d"]);
    }
}
