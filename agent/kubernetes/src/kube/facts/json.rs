//! Reads fields of objects that the API server has validated. A missing field has its empty value, as in Go.

use protocol::kubernetes::{LabelSet, Quantity, Round};
use serde_json::Value;

pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(super) fn optional_text(value: &Value) -> Option<String> {
    value.as_str().filter(|text| !text.is_empty()).map(str::to_owned)
}

pub(super) fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

pub(super) fn texts(value: &Value) -> Vec<String> {
    items(value).map(|item| text(item).to_owned()).collect()
}

/// Returns the entries of a map of strings.
pub(super) fn pairs(value: &Value) -> impl Iterator<Item = (&str, &str)> {
    value.as_object().into_iter().flatten().map(|(key, value)| (key.as_str(), text(value)))
}

pub(super) fn labels(object: &Value) -> LabelSet {
    pairs(&object["metadata"]["labels"]).collect()
}

pub(super) fn is_being_deleted(object: &Value) -> bool {
    !object["metadata"]["deletionTimestamp"].is_null()
}

/// Returns a quantity in units or bytes. Above 1 TiB, the limit of whole units, it is rounded to MiB.
pub(super) fn amount(value: &Value, round: Round) -> u64 {
    let Ok(Some(quantity)) = Quantity::of_json(Some(value)) else { return 0 };
    quantity.whole(round).or_else(|_| quantity.mib(round).map(|mib| mib << 20)).unwrap_or(u64::MAX)
}
