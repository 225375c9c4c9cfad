//! The data that a workload reads.

use record::Record;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::is_default;
use crate::data::{DataKey, DataUri};
use crate::ids::DataName;

/// Data that a workload reads, written as `{name: imagenet}` or `{uri: "s3://corpus/v7"}`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Record, JsonSchema)]
#[serde(try_from = "DataNeedFields", into = "DataNeedFields")]
pub struct DataNeed {
    /// The data.
    pub data: DataKey,
    /// True if the cluster must have a copy. Otherwise clusters with a copy are preferred.
    pub require: bool,
}

/// A [`DataNeed`] as it is written in YAML and JSON.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct DataNeedFields {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    name: Option<DataName>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    uri: Option<DataUri>,
    #[serde(default, skip_serializing_if = "is_default")]
    require: bool,
}

impl TryFrom<DataNeedFields> for DataNeed {
    type Error = &'static str;

    fn try_from(written: DataNeedFields) -> Result<Self, Self::Error> {
        let data = match (written.name, written.uri) {
            (Some(name), None) => DataKey::Name(name),
            (None, Some(uri)) => DataKey::Uri(uri),
            _ => return Err("set either the `name` of a data location or a `uri`"),
        };
        Ok(Self { data, require: written.require })
    }
}

impl From<DataNeed> for DataNeedFields {
    fn from(need: DataNeed) -> Self {
        let (name, uri) = match need.data {
            DataKey::Name(name) => (Some(name), None),
            DataKey::Uri(uri) => (None, Some(uri)),
        };
        Self { name, uri, require: need.require }
    }
}
