//! The reasons why a filter keeps a member from a node.

use std::fmt;

use itertools::Itertools;
use protocol::kubernetes::{
    ATTACHABLE_VOLUMES, AffinityTerm, DEVICE_CLASS, Disk, HostPort, LOCAL_VOLUMES, LabelOperator, LabelRequirement,
    Mismatch, NODE_NAME, OWN_VALUE, ObjectUse, SpreadConstraint,
};
use protocol::resources::DataSize;

/// The filter that keeps a member from a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Cause<'a> {
    Resource { name: &'a str, needs: u64, free: u64 },
    Port(&'a HostPort),
    Disk(&'a Disk),
    Overhead,
    NoVolume { class: &'a ObjectUse, mib: u64 },
    AntiAffinity(&'a AffinityTerm),
    Repelled { key: &'a str },
    Affinity(&'a AffinityTerm),
    Spread(&'a SpreadConstraint),
    Shared { object: &'a ObjectUse, key: &'a str },
    InUse { object: &'a ObjectUse, most: u32 },
    NoTopology { key: &'a str },
    Unreachable(&'a ObjectUse, &'a LabelRequirement),
    Label(&'a LabelRequirement),
    Unreported,
}

impl Cause<'_> {
    /// Returns it without the number that differs between nodes.
    pub(super) fn in_general(self) -> Self {
        match self {
            Cause::Resource { name, needs, .. } => Cause::Resource { name, needs, free: 0 },
            other => other,
        }
    }
}

impl fmt::Display for Cause<'_> {
    /// Formats it as the end of a sentence about nodes.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Cause::Resource { name, needs, free } => {
                let special = [
                    (DEVICE_CLASS, "offer too few devices of the class"),
                    (ATTACHABLE_VOLUMES, "can attach too few volumes of"),
                    (LOCAL_VOLUMES, "have too few volumes of the class"),
                ];
                match special.into_iter().find_map(|(prefix, words)| Some((words, name.strip_prefix(prefix)?))) {
                    Some((words, subject)) => write!(f, "{words} {subject}")?,
                    None => Mismatch::Resource(name).fmt(f)?,
                }
                write!(f, ": a member needs {}, and they have at most {} left", amount(name, needs), amount(name, free))
            }
            Cause::Port(port) => {
                write!(f, "have the host port {}/{} in use, or need it for another member", port.port, port.protocol)
            }
            Cause::Disk(disk) => write!(f, "have {} in use", disk.id),
            Cause::NoVolume { class, mib } => write!(f, "can't get a volume of {} from {class}", DataSize(mib)),
            Cause::Overhead => write!(f, "have no room for the overhead of its RuntimeClass"),
            Cause::AntiAffinity(AffinityTerm { topology_key, selector, .. }) => {
                write!(f, "break its pod anti-affinity: their {topology_key} would also have {}", pods(selector))
            }
            Cause::Repelled { key } => write!(f, "share their {key} with a pod whose anti-affinity excludes it"),
            Cause::Affinity(AffinityTerm { topology_key, selector, .. }) => {
                write!(f, "break its pod affinity: their {topology_key} has no {}", pods(selector))
            }
            Cause::Spread(SpreadConstraint { topology_key, selector, max_skew, min_domains, .. }) => {
                let domains = if *min_domains > 1 { format!(", minDomains {min_domains}") } else { String::new() };
                write!(
                    f,
                    "break its topology spread over {topology_key} (maxSkew {max_skew}{domains}) of {}, ",
                    pods(selector)
                )?;
                write!(f, "in which domains without room count too")
            }
            Cause::Shared { object, key: NODE_NAME } => write!(f, "can't use {object}, which only one node can have"),
            Cause::Shared { object, key } => write!(f, "can't use {object}, whose users must be in one {key}"),
            Cause::InUse { object, most } => write!(f, "can't use {object}, whose limit of users ({most}) is reached"),
            Cause::NoTopology { key } => write!(f, "lack the label {key}, which its affinity, spread or volume needs"),
            Cause::Unreachable(object, requirement) => write!(f, "can't use {object}, which needs {requirement}"),
            Cause::Label(requirement) => Mismatch::Label(requirement).fmt(f),
            Cause::Unreported => write!(f, "are new, and their labels have not arrived yet"),
        }
    }
}

fn pods(selector: &Option<Vec<LabelRequirement>>) -> String {
    match selector.as_deref() {
        None => "pods that match its missing labelSelector".to_owned(),
        Some([]) => "other pods".to_owned(),
        Some([only]) if only.operator == LabelOperator::In && only.values == [OWN_VALUE] => {
            "pods of this job".to_owned()
        }
        Some(selector) => format!("pods with {}", selector.iter().join(",")),
    }
}

fn amount(resource: &str, units: u64) -> String {
    let is_size = resource == "ephemeral-storage" || resource.starts_with("hugepages-");
    match units >> 20 {
        mib @ 1.. if is_size => DataSize(mib).to_string(),
        _ => units.to_string(),
    }
}
