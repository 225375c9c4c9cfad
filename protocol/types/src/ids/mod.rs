//! Identifiers. Each is a separate type, so that the compiler finds mix-ups.

mod text;

use std::cmp::Ordering;
use std::fmt;
use std::str::FromStr;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use record::Record;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use self::text::NameText;

/// An invalid name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid {kind} name {text:?}: {cause} (a name has 1 to {max} characters of a-z, 0-9 and '-'{dots}, and starts and ends with a letter or digit)", dots = if *.dots { " or '.'" } else { "" })]
pub struct BadName {
    /// The kind of object that was named.
    pub kind: &'static str,
    /// The text that was given.
    pub text: String,
    /// The reason why it is invalid.
    pub cause: &'static str,
    /// True if names of this kind may have dots.
    pub dots: bool,
    /// The longest name of this kind.
    pub max: usize,
}

/// The longest name, in bytes: the limit of DNS labels in Kubernetes.
pub const MAX_NAME: usize = 63;
/// The longest name of a node: the limit of DNS names.
const MAX_NODE_NAME: usize = 253;

fn check_name(kind: &'static str, text: &str, dots: bool, max: usize) -> Result<(), BadName> {
    let bad = |cause| Err(BadName { kind, text: text.chars().take(80).collect(), cause, dots, max });
    if text.is_empty() {
        return bad("it is empty");
    }
    if text.len() > max {
        return bad("it is too long");
    }
    let letter = |c: u8| c.is_ascii_lowercase() || c.is_ascii_digit();
    if !text.bytes().all(|c| letter(c) || c == b'-' || (dots && c == b'.')) {
        return bad("it has a character that is not allowed");
    }
    if !letter(text.as_bytes()[0]) || !letter(text.as_bytes()[text.len() - 1]) {
        return bad("it starts or ends with a '-' or '.'");
    }
    Ok(())
}

macro_rules! name {
    ($(#[$doc:meta])* $name:ident, $kind:literal, dots: $dots:literal) => {
        name!($(#[$doc])* $name, $kind, dots: $dots, max: MAX_NAME);
    };
    ($(#[$doc:meta])* $name:ident, $kind:literal, dots: $dots:literal, max: $max:expr) => {
        $(#[$doc])*
        #[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(NameText);

        impl $name {
            /// Checks and converts a text.
            pub fn new(text: impl AsRef<str>) -> Result<Self, BadName> {
                check_name($kind, text.as_ref(), $dots, $max)?;
                Ok(Self(NameText::new(text.as_ref())))
            }

            /// Returns the name as text.
            #[inline]
            pub fn as_str(&self) -> &str {
                self.0.as_str()
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(self.as_str())
            }
        }

        impl FromStr for $name {
            type Err = BadName;
            fn from_str(text: &str) -> Result<Self, BadName> {
                Self::new(text)
            }
        }

        impl Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
                s.serialize_str(self.as_str())
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
                let text = String::deserialize(d)?;
                Self::new(&text).map_err(serde::de::Error::custom)
            }
        }

        // Names from the wire are checked like those that people write.
        impl Record for $name {
            fn write(&self, to: &mut record::Writer) {
                to.utf8(self.0.as_bytes());
            }
            fn read(from: &mut record::Reader<'_>) -> Result<Self, record::Fault> {
                Self::new(from.text()?).map_err(record::Fault::refused)
            }
            fn describe(schema: &mut record::Schema) -> String {
                schema.define::<Self>(stringify!($name), &[], |_| record::schema::Shape::Same("text".into()))
            }
        }
    };
}

name!(
    /// A cluster of the federation, such as `eu-west-1`.
    ClusterName, "cluster", dots: false);
name!(
    /// A node within its cluster.
    NodeName, "node", dots: true, max: MAX_NODE_NAME);
name!(
    /// A group of nodes that can grow, within its cluster.
    NodeGroupName, "node group", dots: false);
name!(
    /// A geographic region, such as `eu-west`.
    Region, "region", dots: false);
name!(
    /// A part of a region that has its own failures and links, such as `eu-west-1a`.
    Zone, "zone", dots: false);
name!(
    /// A tenant's namespace for workload names.
    Namespace, "namespace", dots: false);

impl Namespace {
    /// Returns true if the namespace belongs to Kubernetes' or Tidewater's control plane. A pod there
    /// could use the secrets and service accounts of that.
    pub fn is_of_control_plane(&self) -> bool {
        self.as_str().starts_with("kube-")
            || matches!(self.as_str(), "tidewater" | "tidewater-nodes" | crate::autoscaling::PLACEHOLDERS)
    }
}

name!(
    /// A workload's name within its namespace.
    WorkloadName, "workload", dots: true);
name!(
    /// A group of identical members within a workload, such as `workers`.
    GroupName, "group", dots: false);
name!(
    /// A resource pool.
    PoolName, "pool", dots: true);
name!(
    /// A data location: data that workloads read.
    DataName, "data location", dots: true);
name!(
    /// The definition of a kind, or a training runtime.
    DefinitionName, "definition", dots: true);
name!(
    /// An access binding.
    BindingName, "access binding", dots: true);

macro_rules! number {
    ($(#[$doc:meta])* $name:ident($int:ty)) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Record)]
        #[serde(transparent)]
        pub struct $name(pub $int);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

number!(
    /// A coordinator replica's Raft ID. It is never 0, and never used again after the replica's
    /// disk was wiped.
    ReplicaId(u64));
number!(
    /// A leader's term: the Raft term in which it was elected. An agent rejects commands of a term
    /// below the highest that it has seen.
    Term(u64));
number!(
    /// A position in the Raft log. In the API it also serves as the version of a resource.
    LogIndex(u64));
number!(
    /// The number of a command to a cluster, from 1. The agent executes each at most once.
    CommandNumber(u64));
number!(
    /// The number of an attempt of a workload, from 1.
    AttemptNumber(u32));
number!(
    /// Milliseconds since 1970-01-01T00:00:00Z. For display and records, never for deadlines.
    UnixMs(u64));
number!(
    /// Milliseconds on one process's monotonic clock. For deadlines; it means nothing to other
    /// processes.
    MonotonicMs(u64));

impl CommandNumber {
    /// Returns the number of the following command.
    pub fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

/// The latest time that RFC 3339 can represent: 9999-12-31T23:59:59.999Z.
const LAST_MS: u64 = 253_402_300_799_999;

impl From<SystemTime> for UnixMs {
    fn from(time: SystemTime) -> Self {
        Self(time.duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64))
    }
}

impl UnixMs {
    /// Returns the time `ms` later.
    pub fn plus(self, ms: u64) -> UnixMs {
        UnixMs(self.0.saturating_add(ms))
    }

    /// Converts it to a `SystemTime`, limited to the latest time that RFC 3339 can represent.
    pub fn time(self) -> SystemTime {
        UNIX_EPOCH + Duration::from_millis(self.0.min(LAST_MS))
    }

    /// Formats it for people: RFC 3339 in UTC, to the second.
    pub fn date(self) -> impl fmt::Display {
        humantime::format_rfc3339_seconds(self.time())
    }
}

impl MonotonicMs {
    /// Returns the time since `earlier` in ms, or 0 if `earlier` is later.
    pub fn since(self, earlier: MonotonicMs) -> u64 {
        self.0.saturating_sub(earlier.0)
    }

    /// Returns the time `ms` later.
    pub fn plus(self, ms: u64) -> MonotonicMs {
        MonotonicMs(self.0.saturating_add(ms))
    }
}

/// A workload's unique ID, chosen by the submitter: a request with a known ID is a repetition of
/// the same submission.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Record)]
pub struct Uid(pub u128);

impl fmt::Display for Uid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        uuid::Uuid::from_u128(self.0).fmt(f)
    }
}

impl FromStr for Uid {
    type Err = uuid::Error;
    fn from_str(text: &str) -> Result<Self, uuid::Error> {
        Ok(Self(uuid::Uuid::parse_str(text)?.as_u128()))
    }
}

impl Serialize for Uid {
    fn serialize<S: serde::Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        s.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Uid {
    fn deserialize<D: serde::Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        String::deserialize(d)?.parse().map_err(serde::de::Error::custom)
    }
}

/// The ID of an agent's data directory. An agent whose directory was wiped has a new one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Record)]
pub struct Incarnation(pub u128);

/// The namespace and name of a workload, which identify it in the API.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize, Record)]
pub struct WorkloadKey {
    /// Its namespace.
    pub namespace: Namespace,
    /// Its name there.
    pub name: WorkloadName,
}

impl WorkloadKey {
    /// Returns the key of another workload in its namespace.
    #[must_use]
    pub fn sibling(&self, name: &WorkloadName) -> Self {
        Self { namespace: self.namespace.clone(), name: name.clone() }
    }
}

impl Ord for WorkloadKey {
    /// Orders by namespace, then by name. Most comparisons of a search are within one namespace, and a test for
    /// equality is faster than one for order.
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        if self.namespace == other.namespace {
            self.name.cmp(&other.name)
        } else {
            self.namespace.cmp(&other.namespace)
        }
    }
}

impl PartialOrd for WorkloadKey {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Display for WorkloadKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)
    }
}

/// One attempt to run a workload. At most one attempt of a workload is live in the whole fleet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Record, JsonSchema)]
pub struct AttemptId {
    /// The workload.
    pub workload: Uid,
    /// Its number, from 1.
    pub number: AttemptNumber,
}

impl fmt::Display for AttemptId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.workload, self.number)
    }
}

impl FromStr for AttemptId {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        let (uid, number) = text.rsplit_once('-').ok_or("an attempt ID has the form UID-NUMBER")?;
        Ok(Self {
            workload: uid.parse().map_err(|e| format!("{uid:?} is not a UID: {e}"))?,
            number: AttemptNumber(number.parse().map_err(|e| format!("{number:?} is not a number: {e}"))?),
        })
    }
}
