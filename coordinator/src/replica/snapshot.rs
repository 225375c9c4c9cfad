//! Snapshots of the state: when one is due, and how it is made. The replica only copies the state,
//! which costs nothing. The caller encodes the copy on another thread and returns the bytes, which
//! are then written one chunk at a time.

use engine::state::State;
use protocol::codec::{CodecError, append_record, decode_record};
use protocol::ids::LogIndex;
use record::{Record, Writer};

use super::{Fatal, Output, Replica};
use crate::raft::chunks::ChunkedState;

/// The format of a state snapshot: 15 has numbered fields. 14, of version 0.1.0, was positional and
/// only occurs while a store of that version is upgraded.
const SNAPSHOT_FORMAT: u16 = 15;
const POSITIONAL_FORMAT: u16 = 14;

/// The size up to which a snapshot is taken whenever enough entries were applied, in bytes.
const CHEAP_SNAPSHOT: u64 = 1024 * 1024;
/// The size up to which the log may grow to save snapshots, in bytes.
const LONG_LOG: u64 = 64 * 1024 * 1024;
/// The size at which the log is compacted regardless of its number of entries, in bytes. It exceeds
/// the sum of what may wait for its commit and what stays behind a snapshot.
const LARGE_LOG: u64 = 96 * 1024 * 1024;
/// The shortest time between two snapshots that are not cheap, in ms. A busy replica would otherwise write one every
/// few seconds, for a tenth of its CPU.
const MIN_INTERVAL_MS: u64 = 30_000;
/// The size of the log that ends this time early, in bytes.
const HUGE_LOG: u64 = 2 * LARGE_LOG;

#[derive(Record)]
pub(super) struct StateSnapshot {
    format: u16,
    /// The CRC-32 of the encoded state, so that a replica that installs it has the same state as
    /// the sender.
    hash: u32,
    state: Vec<u8>,
}

protocol::stored! {
    StateSnapshot: usize::MAX,
}

impl StateSnapshot {
    /// Encodes the snapshot of an encoded state in place, because the state may have gigabytes.
    fn of(mut state: Vec<u8>) -> Vec<u8> {
        let mut head = Writer::default();
        let mut fields = head.fields(3);
        fields.put(&mut head, 0, &SNAPSHOT_FORMAT);
        fields.put(&mut head, 1, &crc32fast::hash(&state));
        fields.key(&mut head, 2).begin_bytes(state.len());
        fields.end(&mut head);
        state.splice(..0, head.finish().0);
        state
    }

    /// Returns the encoded state if the snapshot has this format.
    fn state(bytes: &[u8], format: u16) -> Result<Vec<u8>, BadSnapshot> {
        let snapshot: StateSnapshot = decode_record(bytes).map_err(|cause| BadSnapshot::Undecodable(cause.into()))?;
        if snapshot.format != format {
            return Err(BadSnapshot::Format { found: snapshot.format, expected: format });
        }
        if crc32fast::hash(&snapshot.state) != snapshot.hash {
            return Err(BadSnapshot::Checksum);
        }
        Ok(snapshot.state)
    }
}

pub(super) fn read_snapshot(index: LogIndex, bytes: &[u8]) -> Result<State, Fatal> {
    let state = StateSnapshot::state(bytes, SNAPSHOT_FORMAT).map_err(|error| error.to_string());
    let state = state.and_then(|state| decode_record(&state).map_err(|e| e.to_string()));
    state.map_err(|cause| Fatal::Unreadable { index, cause })
}

/// Encodes a snapshot of a state.
pub(crate) fn snapshot_of(state: &State) -> Result<Vec<u8>, CodecError> {
    encode_into(Vec::new(), state)
}

fn encode_into(mut buffer: Vec<u8>, state: &State) -> Result<Vec<u8>, CodecError> {
    append_record(&mut buffer, state)?;
    Ok(StateSnapshot::of(buffer))
}

/// Why a snapshot can't be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BadSnapshot {
    #[error("its format is {found} and not {expected}: start the version that wrote it")]
    Format { found: u16, expected: u16 },
    #[error("the checksum of the snapshot's state is wrong")]
    Checksum,
    #[error(transparent)]
    Undecodable(Box<dyn std::error::Error + Send + Sync>),
}

/// Converts a snapshot of version 0.1.0. `renew` converts the state in it.
pub(crate) fn renew_snapshot(
    bytes: &[u8],
    renew: impl FnOnce(&[u8]) -> Result<Vec<u8>, record::Fault>,
) -> Result<Vec<u8>, BadSnapshot> {
    let state = renew(&StateSnapshot::state(bytes, POSITIONAL_FORMAT)?)
        .map_err(|cause| BadSnapshot::Undecodable(cause.into()))?;
    decode_record::<State>(&state).map_err(|cause| BadSnapshot::Undecodable(cause.into()))?;
    Ok(StateSnapshot::of(state))
}

/// A copy of the state that is to be encoded on another thread.
pub struct Encoding {
    state: State,
    chunk_bytes: usize,
    /// The size of the previous snapshot.
    earlier_bytes: usize,
}

/// An encoded snapshot.
pub struct Encoded {
    index: LogIndex,
    chunks: Result<ChunkedState, CodecError>,
}

impl std::fmt::Debug for Encoding {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Encoding").field("index", &self.state.applied).finish_non_exhaustive()
    }
}

impl std::fmt::Debug for Encoded {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Encoded").field("index", &self.index).finish_non_exhaustive()
    }
}

impl Encoding {
    /// Encodes the state. The replica needs the result as
    /// [`Input::Encoded`](super::Input::Encoded).
    pub fn run(self) -> Encoded {
        let Self { state, chunk_bytes, earlier_bytes } = self;
        #[cfg(feature = "planted")]
        let state = super::planted::state_of_snapshot(state);
        // A buffer that grows is copied, while memory that is never written costs nothing.
        let chunks = encode_into(Vec::with_capacity(2 * earlier_bytes), &state)
            .map(|bytes| ChunkedState::cut(bytes, chunk_bytes));
        Encoded { index: state.applied, chunks }
    }
}

impl Replica {
    /// Writes the next chunk of a snapshot, or starts a new snapshot if one is due. Only one chunk
    /// is written per tick, because log entries wait for the same disk.
    pub(super) fn snapshot_if_due(&mut self) {
        if self.driver.is_writing_snapshot() {
            if std::mem::replace(&mut self.chunk_at, self.ticks) != self.ticks {
                self.driver.go_on_with_snapshot();
            }
        } else if self.encoding.is_none() && self.snapshot_is_due() {
            self.encoding = Some(self.state.applied);
            (self.snapshot_at, self.extra_commands) = (Some(self.ticks), 0);
            let (chunk_bytes, earlier_bytes) = (self.settings.chunk_bytes, self.snapshot_bytes as usize);
            let encoding = Encoding { state: self.state.clone(), chunk_bytes, earlier_bytes };
            self.outputs.push(Output::Encode(Box::new(encoding)));
        }
    }

    /// Takes an encoded snapshot. Once it is written, it replaces the beginning of the log.
    pub(super) fn encoded(&mut self, Encoded { index, chunks }: Encoded) -> Result<(), Fatal> {
        // A snapshot of another replica may have been installed in the meantime.
        if self.encoding.take_if(|awaited| *awaited == index).is_none() {
            return Ok(());
        }
        let chunked = chunks.map_err(|e| Fatal::Unreadable { index, cause: e.to_string() })?;
        self.snapshot_bytes = chunked.contents.bytes;
        self.last_snapshot = index;
        Ok(self.driver.compact(index.0, chunked, self.settings.keep_entries)?)
    }

    fn snapshot_is_due(&self) -> bool {
        let store = self.driver.store();
        if store.is_snapshot_damaged() {
            return true;
        }
        let (log, entries) = (store.log_bytes(), self.state.applied.0 - self.last_snapshot.0);
        // A state is only written again once the log has grown to twice its size, so that snapshots cost
        // less than the log. A restart applies the whole log again, so half the size suffices for a very large one.
        let enough = (2 * self.snapshot_bytes).min(LONG_LOG).max(self.snapshot_bytes / 2);
        let since_ms = self.snapshot_at.map(|at| (self.ticks - at) * self.driver.config().tick_ms);
        let is_early = since_ms.is_some_and(|ms| ms < MIN_INTERVAL_MS) && log < HUGE_LOG;
        let is_worth_it = self.snapshot_bytes <= CHEAP_SNAPSHOT || (log >= enough && !is_early);
        if entries > 0 && protocol::planted::takes("early snapshot", 200) {
            return true;
        }
        let commands = entries + self.extra_commands;
        is_worth_it && entries > 0 && (commands >= self.settings.snapshot_every || log >= LARGE_LOG)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn in_place_encoding_matches_derived_encoding() {
        for length in [1, 23, 24, 256, 70_000] {
            let state = vec![7; length];
            let derived =
                StateSnapshot { format: SNAPSHOT_FORMAT, hash: crc32fast::hash(&state), state: state.clone() };
            assert_eq!(StateSnapshot::of(state), protocol::codec::encode_record(&derived).unwrap());
        }
    }
}
