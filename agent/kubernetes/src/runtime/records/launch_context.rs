//! The context of an attempt's launch, which shapes its objects together with the order. It is
//! determined once, as the attempt is launched, and recorded, because the cluster may change later.

use std::collections::BTreeMap;

use protocol::ids::{GroupName, NodeName};
use protocol::kubernetes::LabelRequirement;
use serde::Deserialize;

/// Facts about the cluster as the attempt was launched, and what was chosen then.
#[derive(Debug, Clone, Default)]
pub(crate) struct LaunchContext {
    /// The submitter of a Spark application.
    pub spark_by: SparkSubmitter,
    /// Devices of groups that don't use the device plugin's whole GPUs.
    pub gang_devices: GangDevices,
    /// The nodes that the groups may use. Empty for attempts that an earlier version launched.
    pub gang_nodes: GangNodes,
    /// The key with which the attempt's guards authenticate. `None` if it has no guards.
    pub guard_key: Option<String>,
    /// How other pods are kept out. `None` for batch workloads, and for attempts that an earlier version
    /// launched.
    pub isolation: Option<Isolation>,
    /// True if each pod gets its planned node. Otherwise the scheduler chooses.
    pub follows_plan: bool,
    /// The name of the submitted object, if its manifest has a run policy. Other names follow from the order.
    pub object_name: Option<String>,
}

/// How pods of other attempts are kept out of a Ray cluster or Spark application. A NetworkPolicy always
/// does that where the cluster's network supports it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, ::record::Record)]
#[serde(rename_all = "camelCase")]
#[n(name = "AttemptIsolation")]
pub struct Isolation {
    /// The token that Ray requires of every client. `None` if it is not Ray, or can't require one.
    pub ray_token: Option<String>,
}

/// The submitter of a Spark application.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, ::record::Record)]
#[serde(rename_all = "camelCase")]
#[n(name = "SparkBy")]
pub enum SparkSubmitter {
    /// The Spark operator, from a `SparkApplication`.
    #[default]
    Operator,
    /// The agent, which creates the driver's pod itself.
    Agent,
}

/// The nodes that each group may use.
pub type GangNodes = BTreeMap<GroupName, GroupNodes>;

/// The labels of a group's nodes, as they were when the attempt was launched.
#[derive(Debug, Clone, Default, PartialEq, Eq, ::record::Record)]
pub struct GroupNodes {
    /// A node that meets all conditions of one of these is like one of the placement. Empty if labels can't tell.
    pub selectors: Vec<Vec<LabelRequirement>>,
    /// Their zones.
    pub zones: Vec<String>,
    /// True if any of them is an Arm machine.
    pub has_arm: bool,
    /// Nodes that the selectors may match, although their GPUs are not like those of the placement.
    #[n(3, default)]
    pub excluded: Vec<String>,
    /// True if it is known that none of them is tainted for GPUs.
    #[n(4, default)]
    pub lacks_gpu_taint: bool,
    /// Other nodes that were cordoned in Tidewater, if a template has to exclude them.
    #[n(5, default)]
    pub cordoned: Vec<NodeName>,
}

/// Devices by group. A group that is not in the map has whole GPUs of the device plugin, or none.
pub type GangDevices = BTreeMap<GroupName, GroupDevices>;

/// How the pods of a group request their devices.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, ::record::Record)]
#[serde(rename_all = "camelCase")]
pub struct GroupDevices {
    /// The name of the extended resource, or of the device class if resource claims allocate the
    /// devices.
    pub resource: String,
    /// The number of shares of each device, if one unit of the resource is a share.
    pub parts: Option<u16>,
    /// The contents of the resource claims, if claims allocate the devices.
    pub claim: Option<GroupClaim>,
}

/// The devices of a class that a group's resource claims select.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, ::record::Record)]
#[serde(rename_all = "camelCase")]
pub struct GroupClaim {
    /// Accepted product names, as the driver reports them.
    pub products: Vec<String>,
    /// The MIG profile, if the devices are MIG slices.
    pub profile: Option<String>,
}
