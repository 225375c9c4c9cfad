//! Data locations: which data there is, how large it is, and where its copies are.
//!
//! This module has the data locations of the state ([`DataLocations`]) and checks their changes;
//! only `commands` makes them. `placement::requirements` applies them to placements. A location may
//! be deleted while workloads use it: those that require it wait until it exists again.

use std::collections::BTreeMap;

use protocol::data::{DataKey, DataSpec};
use protocol::ids::{DataName, LogIndex, UnixMs};
use protocol::workload::SpecError;
use record::Record;
use serde::{Deserialize, Serialize};

/// The most data locations.
pub const MOST: usize = 10_000;

/// A data location.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Record)]
#[serde(rename_all = "camelCase")]
pub struct DataLocation {
    /// Where the data is.
    pub spec: DataSpec,
    /// When it was created.
    pub created_at: UnixMs,
    /// The log entry that last changed it.
    pub version: LogIndex,
}

/// Every data location.
#[derive(Debug, Clone, Default, PartialEq, Eq, Record)]
pub struct DataLocations {
    all: BTreeMap<DataName, DataLocation>,
    /// The names of locations that have a URI.
    by_uri: BTreeMap<String, DataName>,
    /// The log entry that last changed any of them.
    pub version: LogIndex,
}

/// Why a change of a data location is rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum DataFault {
    /// Its specification is invalid.
    #[error("{}", .0.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "))]
    Invalid(Vec<SpecError>),
    /// It does not exist.
    #[error("there is no data location {name}")]
    NoData {
        /// The requested name.
        name: DataName,
    },
    /// Another location has the same URI.
    #[error("spec.uri: data location {name} already has this URI: change one of them")]
    UriTaken {
        /// The name of that location.
        name: DataName,
    },
    /// There are too many.
    #[error("the limit of {MOST} data locations is reached: delete some")]
    TooMany,
}

impl DataLocations {
    /// Returns a data location by name.
    pub fn get(&self, name: &DataName) -> Option<&DataLocation> {
        self.all.get(name)
    }

    /// Returns the data location that a workload refers to. A URI may also lie below that of the
    /// location.
    pub fn find(&self, data: &DataKey) -> Option<(&DataName, &DataLocation)> {
        match data {
            DataKey::Name(name) => self.all.get_key_value(name),
            DataKey::Uri(uri) => self.all.get_key_value(uri.and_above().find_map(|uri| self.by_uri.get(uri))?),
        }
    }

    /// Returns all data locations by name.
    pub fn all(&self) -> &BTreeMap<DataName, DataLocation> {
        &self.all
    }

    /// Checks whether a data location can have this specification.
    ///
    /// # Errors It is invalid, its URI is in use, or there are too many locations.
    pub fn check_set(&self, name: &DataName, spec: &DataSpec) -> Result<(), DataFault> {
        let problems = spec.problems();
        if !problems.is_empty() {
            return Err(DataFault::Invalid(problems));
        }
        let other = spec.uri.as_ref().and_then(|uri| self.by_uri.get(uri.as_str())).filter(|other| *other != name);
        if let Some(other) = other {
            return Err(DataFault::UriTaken { name: other.clone() });
        }
        let full = self.all.len() >= MOST && !self.all.contains_key(name);
        if full { Err(DataFault::TooMany) } else { Ok(()) }
    }

    pub(crate) fn set(&mut self, name: &DataName, spec: DataSpec, now: UnixMs, index: LogIndex) {
        let created_at = self.all.get(name).map_or(now, |data| data.created_at);
        self.remove(name, index);
        self.version = index;
        self.by_uri.extend(spec.uri.as_ref().map(|uri| (uri.to_string(), name.clone())));
        self.all.insert(name.clone(), DataLocation { spec, created_at, version: index });
    }

    /// Returns whether it existed.
    pub(crate) fn remove(&mut self, name: &DataName, index: LogIndex) -> bool {
        let Some(there) = self.all.remove(name) else { return false };
        if let Some(uri) = &there.spec.uri {
            self.by_uri.remove(uri.as_str());
        }
        self.version = index;
        true
    }
}
