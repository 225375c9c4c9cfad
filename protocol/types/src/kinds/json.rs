//! A JSON value that can be stored.

use record::Record;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;

/// Any JSON value, kept as text.
#[derive(Debug, Clone, PartialEq, Eq, Record)]
#[n(name = "JsonText")]
pub struct Json(String);

impl Json {
    /// Converts a value.
    pub fn new(value: &Value) -> Self {
        Self(value.to_string())
    }

    /// Returns the value.
    pub fn value(&self) -> Value {
        serde_json::from_str(&self.0).unwrap_or_default()
    }

    /// Returns the size of its text in bytes.
    pub fn size(&self) -> usize {
        self.0.len()
    }
}

impl Serialize for Json {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.value().serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Json {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Value::deserialize(deserializer).map(|value| Self::new(&value))
    }
}
