//! Pools and ownership rules as objects of the HTTP API.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Lending, OwnershipSpec, PoolSpec, Resource};
use crate::api::Metadata;
use crate::ids::PoolName;

/// The kind of [`PoolObject`].
pub const POOL_KIND: &str = "ResourcePool";
/// The kind of [`OwnershipObject`].
pub const OWNERSHIP_KIND: &str = "OwnershipRule";

/// A pool in the API and in manifests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct PoolObject {
    /// `tidewater.dev/v1`.
    pub api_version: String,
    /// `ResourcePool`.
    pub kind: String,
    /// Its metadata.
    pub metadata: Metadata,
    /// Its specification.
    #[serde(default)]
    pub spec: PoolSpec,
    /// Its current use. Ignored in requests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub status: Option<PoolStatus>,
}

/// The current use of a pool. For a pool with children it is their sum.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PoolStatus {
    /// Its depth in the tree: 1 at the top.
    pub depth: u32,
    /// True if it accepts workloads.
    pub leaf: bool,
    /// The number of queued workloads.
    pub queued: u64,
    /// The number of workloads with a live attempt.
    pub running: u64,
    /// Its part of each resource that the fleet has, the pool lists or its workloads need.
    pub resources: BTreeMap<Resource, PoolPart>,
    /// A warning for each resource that it reserves and of which all pools together reserve more than the fleet has.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// With `order: fairShare`, the GPU-hours by which each user has fallen behind an equal part of the pool.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub user_balances: BTreeMap<String, String>,
}

/// A pool's quota and use of one resource. Amounts are written for people.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PoolPart {
    /// The amount that it gets before others get more than theirs.
    pub reservation: String,
    /// The amount that it never exceeds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limit: Option<String>,
    /// Its weight when the rest is divided.
    pub share: u32,
    /// Whether other pools may use the reservation while the pool doesn't need it.
    #[serde(rename = "type")]
    pub lending: Lending,
    /// The current entitlement.
    pub entitlement: String,
    /// A temporary increase of the entitlement that a release before 0.4.0 has granted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub raised: Option<Raised>,
    /// The amount that its attempts hold in usable clusters.
    pub allocated: String,
    /// The amount that its queued workloads need.
    pub pending: String,
    /// The amount that is held but idle, if it is measured.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub idle: Option<String>,
    /// The amount times hours by which it has fallen behind its entitlement, with decay. It is negative for a pool that
    /// is ahead. Only pools without children have a balance, and only of divided resources.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub balance: Option<String>,
}

/// A temporary increase of an entitlement.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Raised {
    /// The increased amount.
    pub to: String,
    /// The time (RFC 3339) at which the pool has made up for what it missed.
    pub until: String,
}

/// An ownership rule in the API and in manifests. Its name is that of the owner, a namespace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct OwnershipObject {
    /// `tidewater.dev/v1`.
    pub api_version: String,
    /// `OwnershipRule`.
    pub kind: String,
    /// Its metadata.
    pub metadata: Metadata,
    /// Its specification.
    #[serde(default)]
    pub spec: OwnershipSpec,
    /// The resulting pool. Ignored in requests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub status: Option<OwnershipStatus>,
}

/// The result of an ownership rule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct OwnershipStatus {
    /// The pool for workloads of this owner that don't name one.
    pub pool: PoolName,
}
