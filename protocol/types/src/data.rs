//! Data locations: data that workloads read, its size, and the clusters and regions that have a
//! copy. Tidewater doesn't copy data. Whoever does registers the copies here.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use record::Record;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::api::Metadata;
use crate::ids::{ClusterName, DataName, Region};
use crate::resources::DataSize;
use crate::workload::SpecError;

/// The kind of [`DataObject`].
pub const DATA_KIND: &str = "DataLocation";
/// The largest number of clusters, and of regions, with a copy.
pub const MAX_COPIES: usize = 1_000;
/// The largest number of workloads that a status names.
pub const NAMED_USERS: usize = 10;

/// The longest [`DataUri`], in bytes.
const MAX_URI: usize = 1024;

/// The URI at which programs find data, such as `s3://corpus/v7`. It includes everything below it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Record)]
#[serde(try_from = "String", into = "String")]
pub struct DataUri(String);

impl DataUri {
    /// Checks a URI, and removes slashes at its end.
    ///
    /// # Errors
    /// The text says what is wrong.
    pub fn new(text: &str) -> Result<Self, String> {
        let bad = |cause: &str| Err(format!("{text:.80?} is not a data URI, such as s3://corpus/v7: {cause}"));
        let Some((scheme, rest)) = text.split_once("://") else { return bad("it has no ://") };
        let letter = |c: char| c.is_ascii_alphanumeric() || "+-.".contains(c);
        if scheme.is_empty() || !scheme.chars().all(letter) {
            return bad("the part before :// is not a scheme");
        }
        let rest = rest.trim_end_matches('/');
        if rest.is_empty() && !text.ends_with(":///") {
            return bad("there is nothing after ://");
        }
        if rest.chars().any(|c| c.is_whitespace() || c.is_control()) {
            return bad("it has a space or a control character");
        }
        if text.len() > MAX_URI {
            return bad("it is too long");
        }
        Ok(Self(format!("{scheme}://{rest}")))
    }

    /// Returns the URI, followed by those of its parents up to the root.
    pub fn and_above(&self) -> impl Iterator<Item = &str> {
        let root = self.0.find("://").map_or(0, |at| at + 3);
        std::iter::successors(Some(self.0.as_str()), move |uri| {
            uri.rfind('/').filter(|at| *at >= root).map(|at| &uri[..at])
        })
    }

    /// Returns the URI as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl TryFrom<String> for DataUri {
    type Error = String;
    fn try_from(text: String) -> Result<Self, String> {
        Self::new(&text)
    }
}

impl From<DataUri> for String {
    fn from(uri: DataUri) -> Self {
        uri.0
    }
}

impl fmt::Display for DataUri {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

/// A reference to data in a workload.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Record)]
#[serde(untagged)]
pub enum DataKey {
    /// The name of a data location.
    Name(DataName),
    /// The URI at which programs find the data. It means the data location with this URI, or with
    /// the nearest one above it.
    Uri(DataUri),
}

impl FromStr for DataKey {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        if text.contains("://") {
            return DataUri::new(text).map(DataKey::Uri);
        }
        DataName::new(text).map(DataKey::Name).map_err(|bad| bad.to_string())
    }
}

impl fmt::Display for DataKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            DataKey::Name(name) => name.fmt(f),
            DataKey::Uri(uri) => uri.fmt(f),
        }
    }
}

/// Data, and the places that have a copy.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, Record, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct DataSpec {
    /// The size of one copy.
    pub size: DataSize,
    /// The URI at which programs find the data. Workloads can refer to it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uri: Option<DataUri>,
    /// Clusters with a copy.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub clusters: BTreeSet<ClusterName>,
    /// Regions with a copy that all their clusters can read as if it were local.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub regions: BTreeSet<Region>,
}

impl DataSpec {
    /// Returns all errors, each with its field.
    pub fn problems(&self) -> Vec<SpecError> {
        let mut found = Vec::new();
        let mut bad = |field: &str, problem: String| found.push(SpecError { field: field.into(), problem });
        if self.size == DataSize(0) {
            bad("spec.size", "it is 0: set the size of the data, such as 2Ti".into());
        }
        for (field, copies) in [("spec.clusters", self.clusters.len()), ("spec.regions", self.regions.len())] {
            if copies > MAX_COPIES {
                bad(field, format!("{copies} entries; at most {MAX_COPIES} are allowed"));
            }
        }
        if self.clusters.is_empty() && self.regions.is_empty() {
            bad("spec", "it has no place with a copy: set clusters, regions or both".into());
        }
        found
    }

    /// Returns true if the cluster or its region has a copy.
    pub fn is_in(&self, cluster: &ClusterName, region: &Region) -> bool {
        self.clusters.contains(cluster) || self.regions.contains(region)
    }
}

/// A data location in the API and in manifests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct DataObject {
    /// `tidewater.dev/v1`.
    pub api_version: String,
    /// `DataLocation`.
    pub kind: String,
    /// Its metadata.
    pub metadata: Metadata,
    /// The data, and its copies.
    pub spec: DataSpec,
    /// Its use. Ignored in requests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub status: Option<DataStatus>,
}

/// The use of a data location.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DataStatus {
    /// The number of workloads that use it and haven't ended.
    pub used_by: u64,
    /// The names of the first of them, at most [`NAMED_USERS`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub users: Vec<String>,
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn spec(text: &str) -> Result<DataSpec, serde_json::Error> {
        serde_json::from_str(text)
    }

    #[test]
    fn data_copy_matches_cluster_or_region() {
        let data = spec(r#"{"size": "2Ti", "clusters": ["eu-1"], "regions": ["us-east"]}"#).unwrap();
        let is_in = |cluster: &str, region: &str| data.is_in(&cluster.parse().unwrap(), &region.parse().unwrap());
        assert!(is_in("eu-1", "eu-west") && is_in("us-7", "us-east"));
        assert!(!is_in("eu-2", "eu-west"));
        assert_eq!((data.size.0, data.size.to_string()), (2 * 1024 * 1024, "2Ti".to_owned()));
        assert_eq!(data.problems(), []);
    }

    #[test]
    fn uri_lists_its_ancestors() {
        let above = |uri: &str| DataUri::new(uri).unwrap().and_above().map(str::to_owned).collect::<Vec<_>>();
        assert_eq!(above("s3://corpus/v7/a/"), ["s3://corpus/v7/a", "s3://corpus/v7", "s3://corpus"]);
        assert_eq!(above("file:///mnt/x"), ["file:///mnt/x", "file:///mnt", "file://"]);
        for bad in ["corpus", "://x", "s3://", "s3://a b", "s 3://a", &format!("s3://{}", "x".repeat(MAX_URI))] {
            DataUri::new(bad).unwrap_err();
        }
    }

    #[test]
    fn validation_errors_name_field() {
        let fields = |text: &str| -> Vec<String> {
            spec(text).unwrap().problems().into_iter().map(|problem| problem.field).collect()
        };
        assert_eq!(fields(r#"{"size": "0Gi"}"#), ["spec.size", "spec"]);
        let many: Vec<String> = (0..=MAX_COPIES).map(|i| format!("\"c-{i}\"")).collect();
        assert_eq!(fields(&format!("{{\"size\": \"1Gi\", \"clusters\": [{}]}}", many.join(","))), ["spec.clusters"]);
        assert!(spec(r#"{"clusters": ["eu-1"]}"#).is_err(), "the size is always said");
        assert!(spec(r#"{"size": "2tera", "clusters": ["eu-1"]}"#).unwrap_err().to_string().contains("800Gi or 2Ti"));
        assert!(spec(r#"{"size": "99999999999Pi", "clusters": ["eu-1"]}"#).is_err(), "too much to count");
    }
}
