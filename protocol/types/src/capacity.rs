//! A cluster's capacity on the wire: columns with one row for each node. A `Snapshot` has all
//! values, and a `Delta` only the changed ones. A changed value takes little more space than the
//! value itself: adjacent changed rows share one position.
//!
//! A frame tells which of the coordinator's commands it includes (`watermark`). So each placement
//! is counted exactly once: by the coordinator, or in the frame.

use std::fmt;
use std::sync::Arc;

use record::schema::{Field, Shape};
use record::{Fault, Reader, Record, Schema, Writer};
use serde::{Deserialize, Serialize};

use crate::ids::{AttemptId, CommandNumber, NodeName, Zone};
use crate::kubernetes::NodeTraits;
use crate::sku::Sku;
use crate::topology::Domains;

/// The activity value for unknown. Values of 0 to 100 are percent.
pub const ACTIVITY_UNKNOWN: u8 = 255;
/// The memory value for unknown.
pub const MEMORY_UNKNOWN: u32 = u32::MAX;
/// The number of pods on a node that has no limit.
pub const ANY_PODS: u16 = u16::MAX;
/// The largest number of nodes in a cluster.
pub const MAX_NODES: usize = 250_000;
/// Devices whose activity is below this count as idle, in percent.
pub const IDLE_PERCENT: u8 = 5;

/// Returns true if the holder of `gpu_milli` thousandths of a GPU is idle even if all of this activity is its own.
pub fn is_idle_share(activity_percent: u32, gpu_milli: u64) -> bool {
    u64::from(activity_percent) * 1000 < gpu_milli.saturating_mul(IDLE_PERCENT.into())
}

/// The source of a node's device data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Record)]
#[serde(rename_all = "lowercase")]
pub enum Source {
    /// Read from the GPUs.
    Measured,
    /// Declared in `fleet.toml`. The activity is that of the workloads placed there, not of
    /// devices.
    Declared,
    /// Counted by Kubernetes. The model is from the node's label, and the GPUs themselves aren't
    /// read.
    Label,
}

/// Whether a node accepts members.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Record)]
#[serde(rename_all = "lowercase")]
pub enum NodeState {
    /// It accepts members.
    Ready,
    /// It is cordoned or not ready. Frames also have this state for tainted nodes ([`Columns::state_of`]).
    Cordoned,
    /// Its readings are too old. It is shown, but never used for placements.
    Stale,
}

/// The state of a device.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Record)]
#[serde(rename_all = "lowercase")]
pub enum DeviceState {
    /// It can be allocated.
    Free,
    /// An attempt holds it, or shares of it are allocated and others are free.
    Held,
    /// Something that no attempt accounts for uses its memory.
    Ghost,
    /// It is out of service because of a fault.
    Sick,
    /// Kubernetes allocated it to a pod that doesn't belong to one of Tidewater's attempts, or
    /// doesn't offer it.
    Foreign,
}

/// The sharing mode of a node's devices.
///
/// The size of a part is rounded down: with three parts each has 333 thousandths, so that a share
/// of 0.333 fits and one of 0.334 doesn't. A member that requests less than a part gets a whole
/// one, and a pod from outside Tidewater gets one part for each unit that it requests.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Record)]
#[serde(rename_all = "lowercase")]
pub enum Sharing {
    /// Devices are allocated whole or in shares of any size. Processes share the devices that they
    /// see.
    #[default]
    Any,
    /// Devices are allocated whole, as Kubernetes counts them.
    Whole,
    /// Each device has this number of equal parts, and is never allocated whole. This is
    /// time-slicing or MPS in NVIDIA's device plugin (`replicas`).
    Parts(u16),
}

impl Sharing {
    /// The largest number of parts: one for each thousandth of a device.
    pub const MAX_PARTS: u16 = 1000;

    /// Returns the thousandths of a device that a member gets for its request, or `None` if the
    /// node can't allocate such a share.
    #[inline]
    pub fn takes(self, gpu_milli: u64) -> Option<u64> {
        match self {
            Sharing::Any => Some(gpu_milli),
            Sharing::Whole => (gpu_milli == 0 || gpu_milli >= 1000).then_some(gpu_milli),
            Sharing::Parts(_) if gpu_milli == 0 => Some(0),
            Sharing::Parts(_) => Some(u64::from(self.part_milli())).filter(|part| gpu_milli <= *part),
        }
    }

    /// Returns the largest share of a device that can be allocated, in thousandths, or 0 if devices
    /// can't be shared.
    #[inline]
    pub fn part_milli(self) -> u16 {
        match self {
            Sharing::Any => 999,
            Sharing::Whole => 0,
            Sharing::Parts(parts) => 1000 / parts.clamp(1, Self::MAX_PARTS),
        }
    }

    /// Returns the thousandths of a device that remain after its first share of this size.
    pub fn left_after_first(self, share: u16) -> u16 {
        match self {
            Sharing::Parts(parts) => self.part_milli() * parts.clamp(1, Self::MAX_PARTS) - share.min(self.part_milli()),
            Sharing::Any | Sharing::Whole => 1000u16.saturating_sub(share),
        }
    }

    /// Returns how many shares of this size fit on an unused device. The size must be one that
    /// `takes` returned.
    pub fn on_a_device(self, share: u64) -> u64 {
        match self {
            Sharing::Parts(parts) => u64::from(parts.clamp(1, Self::MAX_PARTS)),
            Sharing::Any | Sharing::Whole => 1000u64.checked_div(share).unwrap_or(u64::MAX),
        }
    }
}

impl fmt::Display for Sharing {
    /// Formats it as one word for a table.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Sharing::Any => f.pad("any"),
            Sharing::Whole => f.pad("none"),
            Sharing::Parts(parts) => f.pad(&format!("1/{parts}")),
        }
    }
}

/// The data of all nodes of a cluster. Node columns have one value for each node. Device columns
/// have the devices of the first node, then those of the second, and so on.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, Record)]
#[serde(rename_all = "camelCase")]
pub struct Columns {
    /// The names. All node columns have the same length.
    pub name: Vec<NodeName>,
    /// The distinct models, to which `sku` refers.
    pub skus: Vec<Sku>,
    /// The node's model: 0 for none, else its index in `skus` + 1.
    pub sku: Vec<u16>,
    /// The distinct zones, to which `zone` refers.
    pub zones: Vec<Zone>,
    /// The node's zone: 0 if it is unknown, else its index in `zones` + 1.
    pub zone: Vec<u16>,
    /// The number of the node's devices.
    pub devices: Vec<u16>,
    /// The source of the device data.
    pub source: Vec<Source>,
    /// The sharing mode of the devices.
    pub sharing: Vec<Sharing>,
    /// The allocatable cores in thousandths.
    pub cpu_milli: Vec<u64>,
    /// The allocatable memory in MiB.
    pub memory_mib: Vec<u64>,
    /// Whether the node accepts members.
    pub state: Vec<NodeState>,
    /// The free cores in thousandths.
    pub free_cpu_milli: Vec<u64>,
    /// The free memory in MiB.
    pub free_memory_mib: Vec<u64>,
    /// By device: its state.
    pub device_state: Vec<DeviceState>,
    /// By device: its activity in percent, or [`ACTIVITY_UNKNOWN`].
    pub activity: Vec<u8>,
    /// By device: its used memory in MiB, or [`MEMORY_UNKNOWN`].
    pub memory_used_mib: Vec<u32>,
    /// By device: the thousandths that are left for more shares if some are allocated, else 0.
    pub left_milli: Vec<u16>,
    /// The distinct traits, to which `node_traits` refers.
    #[n(17, default)]
    #[serde(default)]
    pub traits: Vec<Arc<NodeTraits>>,
    /// The node's traits: 0 if they are unknown, else their index in `traits` + 1. This and the next two
    /// columns are empty outside Kubernetes.
    #[n(18, default)]
    #[serde(default)]
    pub node_traits: Vec<u16>,
    /// The most pods, or [`ANY_PODS`].
    #[n(19, default)]
    #[serde(default)]
    pub max_pods: Vec<u16>,
    /// The number of pods that can be added, or [`ANY_PODS`].
    #[n(20, default)]
    #[serde(default)]
    pub free_pods: Vec<u16>,
    /// The attempts whose GPUs on the node are certainly idle. Agents before 0.3.0 don't send this column.
    #[n(21, default)]
    #[serde(default)]
    pub idle_attempts: Vec<Vec<AttemptId>>,
    /// The distinct places in the network, to which `node_domains` refers. They are no part of the traits, because
    /// those would then differ from rack to rack.
    #[n(22, default)]
    #[serde(default)]
    pub domains: Vec<Arc<Domains>>,
    /// The node's domains: 0 if it has none, else their index in `domains` + 1. It is empty if no node has any.
    #[n(23, default)]
    #[serde(default)]
    pub node_domains: Vec<u32>,
}

impl Columns {
    /// Returns the domains of a row's node, if it has any.
    pub fn domains_of(&self, row: usize) -> Option<&Arc<Domains>> {
        self.domains.get(self.node_domains.get(row)?.checked_sub(1)? as usize)
    }

    /// Returns the traits of a row's node, if they are known.
    pub fn traits_of(&self, row: usize) -> Option<&Arc<NodeTraits>> {
        named(&self.traits, *self.node_traits.get(row)?)
    }

    /// Returns the state of a row's node. Agents send a node as cordoned if it has taints, for coordinators
    /// that know nothing of those, and send its taints only if nothing else closes it.
    pub fn state_of(&self, row: usize) -> NodeState {
        match self.state[row] {
            NodeState::Cordoned if self.traits_of(row).is_some_and(|traits| !traits.taints.is_empty()) => {
                NodeState::Ready
            }
            state => state,
        }
    }

    /// Returns the GPU model of a row's node.
    pub fn sku_of(&self, row: usize) -> Option<&Sku> {
        named(&self.skus, self.sku[row])
    }

    /// Returns the zone of a row's node, if it is known.
    pub fn zone_of(&self, row: usize) -> Option<&Zone> {
        named(&self.zones, self.zone[row])
    }
}

/// Returns the value for an index + 1, or `None` for 0.
fn named<T>(all: &[T], place: u16) -> Option<&T> {
    all.get(usize::from(place).checked_sub(1)?)
}

/// The complete capacity of a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Record)]
#[serde(rename_all = "camelCase")]
pub struct Snapshot {
    /// The frame's number in this session, which grows by one.
    pub sequence: u64,
    /// The highest command whose effect is included.
    pub watermark: CommandNumber,
    /// The capacity.
    pub columns: Columns,
}

/// The changed values of one column, in the order of their rows.
///
/// On the wire, a run of adjacent changed rows has one distance and one length, because the devices
/// of a node usually change together.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Changes<T> {
    /// For each change, the number of unchanged rows since the previous one.
    pub gaps: Vec<u32>,
    /// The new value of each change.
    pub values: Vec<T>,
}

impl<T: Record> Record for Changes<T> {
    fn write(&self, to: &mut Writer) {
        // A run is a distance and the number of further adjacent rows. At worst, with no adjacent
        // rows, this takes one more byte for each change.
        let mut runs: Vec<u32> = Vec::with_capacity(2 * self.gaps.len());
        for gap in &self.gaps {
            match runs.last_mut() {
                Some(more) if *gap == 0 => *more += 1,
                _ => runs.extend([*gap, 0]),
            }
        }
        let mut fields = to.fields(2);
        fields.put(to, 0, &self.values);
        fields.put(to, 1, &runs);
        fields.end(to);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Fault> {
        let (mut values, mut runs) = (Vec::<T>::new(), Vec::<u32>::new());
        let mut fields = from.fields(Self::NAME)?;
        while let Some(number) = fields.next(from)? {
            match number {
                0 => values = Record::read(from)?,
                1 => runs = Record::read(from)?,
                _ => fields.skip(from)?,
            }
        }
        let (runs, rest) = runs.as_chunks::<2>();
        // The number of rows is compared with that of the values, so that an invalid run can't
        // allocate memory.
        let rows: u64 = runs.iter().map(|[_, more]| u64::from(*more) + 1).sum();
        if rows != values.len() as u64 || !rest.is_empty() {
            return Err(Fault::refused(format_args!("{rows} changed rows for {} values", values.len())));
        }
        let mut gaps = Vec::with_capacity(values.len());
        for [gap, more] in runs {
            gaps.push(*gap);
            gaps.resize(gaps.len() + *more as usize, 0);
        }
        Ok(Self { gaps, values })
    }

    fn describe(schema: &mut Schema) -> String {
        let value = T::describe(schema);
        schema.define::<Self>(Self::NAME, &[value], |schema| {
            let field = |number, name: &str, kind| Field {
                number,
                name: name.into(),
                kind,
                default: None,
                critical: false,
                level: 0,
                gone: false,
            };
            let runs = Vec::<u32>::describe(schema);
            Shape::Fields(vec![field(0, "values", T::describe_list(schema)), field(1, "runs", runs)])
        })
    }

    fn is_blank(&self) -> bool {
        self.is_empty()
    }

    fn blank() -> Option<Self> {
        Some(Self::default())
    }
}

impl<T> Default for Changes<T> {
    fn default() -> Self {
        Self { gaps: vec![], values: vec![] }
    }
}

impl<T> Changes<T> {
    /// The type's name in the schema.
    const NAME: &'static str = "Changes";

    /// Returns true if nothing changed.
    pub fn is_empty(&self) -> bool {
        self.values.is_empty()
    }
}

/// The changes since the previous frame. If nodes were added or removed, a snapshot is sent
/// instead. An empty delta serves as a heartbeat.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, Record)]
#[serde(rename_all = "camelCase")]
pub struct Delta {
    /// The previous frame's number + 1. If it is another one, a frame is missing, and the receiver
    /// requests a snapshot.
    pub sequence: u64,
    /// The highest command whose effect is included.
    pub watermark: CommandNumber,
    /// By node.
    pub state: Changes<NodeState>,
    /// By node.
    pub free_cpu_milli: Changes<u64>,
    /// By node.
    pub free_memory_mib: Changes<u64>,
    /// By device.
    pub device_state: Changes<DeviceState>,
    /// By device.
    pub activity: Changes<u8>,
    /// By device: the change of the used memory, as the wrapping difference of the two `u32`
    /// values. Small differences need fewer bytes than the values. [`MEMORY_UNKNOWN`] is treated
    /// like any other value.
    pub memory_moved_mib: Changes<i32>,
    /// By device.
    pub left_milli: Changes<u16>,
    /// By node.
    #[n(9, default)]
    #[serde(default)]
    pub free_pods: Changes<u16>,
    /// By node.
    #[n(10, default)]
    #[serde(default)]
    pub idle_attempts: Changes<Vec<AttemptId>>,
}

/// A frame of a cluster's capacity stream.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Record)]
#[serde(rename_all = "camelCase")]
pub enum CapacityFrame {
    /// All values: the first frame, the first after a reconnect, and on request.
    Snapshot(Snapshot),
    /// The changes since the previous frame.
    Delta(Delta),
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::codec::{decode_body, encode_body};

    #[test]
    fn sharing_allocates_whole_parts_within_device() {
        let thirds = Sharing::Parts(3);
        assert_eq!(
            [1, 333, 334, 1000, 8000].map(|requested| thirds.takes(requested)),
            [Some(333), Some(333), None, None, None]
        );
        assert_eq!(
            [0, 1, 999, 1000, 8000].map(|requested| Sharing::Whole.takes(requested)),
            [Some(0), None, None, Some(1000), Some(8000)]
        );
        assert_eq!([0, 1, 1000].map(|requested| Sharing::Any.takes(requested)), [Some(0), Some(1), Some(1000)]);
        for parts in 2..=1100 {
            let sharing = Sharing::Parts(parts);
            let part = sharing.part_milli();
            // Allocates parts until nothing is left.
            let (mut left, mut taken) = (sharing.left_after_first(part), 1);
            while left >= part {
                (left, taken) = (left - part, taken + 1);
            }
            assert_eq!((left, u64::from(taken)), (0, sharing.on_a_device(u64::from(part))), "{parts}");
            assert_eq!(taken, parts.min(1000));
        }
    }

    fn delta(gaps: Vec<u32>, values: Vec<u8>) -> CapacityFrame {
        CapacityFrame::Delta(Delta { activity: Changes { gaps, values }, ..Delta::default() })
    }

    #[test]
    fn adjacent_deltas_compress_and_round_trip() {
        let apart = delta(vec![3, 0, 0, 0, 7, 0, 2], vec![1, 2, 3, 4, 5, 6, 255]);
        let body = encode_body(&apart).unwrap();
        assert_eq!(decode_body::<CapacityFrame>(&body).unwrap(), apart);
        let length = |more: usize| {
            let gaps = std::iter::once(5).chain(std::iter::repeat_n(0, more)).collect();
            encode_body(&delta(gaps, vec![9; 1 + more])).unwrap().len()
        };
        assert_eq!(length(7) - length(0), 7, "a byte for each value, and none for its place");
    }

    #[test]
    fn mismatched_runs_are_rejected_before_allocation() {
        let mut writer = Writer::default();
        let mut fields = writer.fields(2);
        fields.put(&mut writer, 0, &vec![1u8, 2]);
        fields.put(&mut writer, 1, &vec![0u32, u32::MAX]);
        fields.end(&mut writer);
        let bytes = writer.finish().0;
        let refused = Changes::<u8>::read(&mut Reader::new(&bytes, 1024)).unwrap_err();
        assert!(refused.to_string().contains("4294967296 changed rows for 2 values"), "{refused}");
    }
}
