//! The capacity stream to one coordinator replica: first the whole table, then its changes at a
//! steady pace. Pending changes are marks on rows instead of queued frames, so a slow replica gets
//! the latest values and misses nothing.

use protocol::capacity::{CapacityFrame, Changes, Delta, Snapshot};
use protocol::ids::{CommandNumber, MonotonicMs};

use super::bits::Bits;
use super::table::{ChangedValues, Table};

/// The intervals between frames.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pace {
    /// The minimum time between two frames, in ms.
    pub frame_every_ms: u64,
    /// The maximum time between two frames, in ms. If nothing changed, an empty frame is sent.
    pub heartbeat_ms: u64,
}

impl Default for Pace {
    fn default() -> Self {
        Self { frame_every_ms: 200, heartbeat_ms: 1_000 }
    }
}

/// The capacity stream of one session.
#[derive(Debug)]
pub struct Uplink {
    pace: Pace,
    sequence: u64,
    generation: u64,
    snapshot_wanted: bool,
    changed: ChangedValues,
    /// The memory use that the replica knows, by device. Deltas carry the difference.
    memory_mib: Vec<u32>,
    sent: Option<(MonotonicMs, CommandNumber)>,
}

impl Uplink {
    /// Creates the stream of a new session. Its first frame is a snapshot.
    pub fn new(pace: Pace) -> Self {
        Self {
            pace,
            sequence: 0,
            generation: 0,
            snapshot_wanted: true,
            changed: ChangedValues::default(),
            memory_mib: vec![],
            sent: None,
        }
    }

    /// Makes the next frame a snapshot, because the replica missed a frame.
    pub fn want_snapshot(&mut self) {
        self.snapshot_wanted = true;
    }

    /// Adds the table's changes since the last call. Must be called before the table clears them.
    pub fn note(&mut self, table: &Table) {
        if self.snapshot_wanted || self.generation != table.generation() {
            self.snapshot_wanted = true;
        } else {
            self.changed.join(table.changed());
        }
    }

    /// Returns true if the pace allows a frame now.
    pub(crate) fn may_send(&self, now: MonotonicMs) -> bool {
        self.sent.is_none_or(|(at, _)| now.since(at) >= self.pace.frame_every_ms)
    }

    /// Returns the next frame if one is due. `watermark` is the highest command whose effect the
    /// table includes.
    pub fn poll(&mut self, table: &Table, watermark: CommandNumber, now: MonotonicMs) -> Option<CapacityFrame> {
        if let Some((at, said)) = self.sent {
            let age = now.since(at);
            let news = self.snapshot_wanted || !self.changed.is_empty() || said != watermark;
            if age < if news { self.pace.frame_every_ms } else { self.pace.heartbeat_ms } {
                return None;
            }
        }
        self.sent = Some((now, watermark));
        self.sequence += 1;
        let sequence = self.sequence;
        if self.snapshot_wanted {
            self.snapshot_wanted = false;
            self.generation = table.generation();
            let (nodes, devices) = table.counts();
            self.changed = ChangedValues::new(nodes, devices);
            let columns = table.columns();
            self.memory_mib.clone_from(&columns.memory_used_mib);
            return Some(CapacityFrame::Snapshot(Snapshot { sequence, watermark, columns }));
        }
        let (changed, memory) = (&self.changed, &mut self.memory_mib);
        let delta = Delta {
            sequence,
            watermark,
            state: changes(&changed.state, |row| table.node_values(row).state),
            free_cpu_milli: changes(&changed.free_cpu_milli, |row| table.node_values(row).free_cpu_milli),
            free_memory_mib: changes(&changed.free_memory_mib, |row| table.node_values(row).free_memory_mib),
            free_pods: changes(&changed.free_pods, |row| table.node_values(row).free_pods),
            idle_attempts: changes(&changed.idle_attempts, |row| table.idle_attempts(row).to_vec()),
            device_state: changes(&changed.device_state, |at| table.device_values(at).state),
            activity: changes(&changed.activity, |at| table.device_values(at).activity),
            memory_moved_mib: changes(&changed.memory_used_mib, |at| {
                let known = std::mem::replace(&mut memory[at], table.device_values(at).memory_used_mib);
                memory[at].wrapping_sub(known).cast_signed()
            }),
            left_milli: changes(&changed.left_milli, |at| table.device_values(at).left_milli),
        };
        self.changed.clear();
        Some(CapacityFrame::Delta(delta))
    }
}

fn changes<T>(rows: &Bits, mut value: impl FnMut(usize) -> T) -> Changes<T> {
    let mut changes = Changes::default();
    let mut next = 0;
    for row in rows.rows() {
        changes.gaps.push(u32::try_from(row - next).expect("a table has fewer than 2^32 devices"));
        changes.values.push(value(row));
        next = row + 1;
    }
    changes
}
