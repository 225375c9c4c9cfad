//! The capacity of all clusters as their agents report it. It is kept in columns in memory and is
//! not part of the log. Each replica has its own copy, which the planner and the API read.

mod columns;
mod facts;
mod freshness;
mod health;
mod intake;
mod query;
#[cfg(test)]
pub(crate) mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use engine::capacity::{Capacity, ClusterCapacity, Nodes};
use engine::facts::ClusterFacts;
use protocol::capacity::CapacityFrame;
use protocol::ids::{ClusterName, MonotonicMs};
use protocol::kubernetes::FactsFrame;
use protocol::readings::{self, NodeReadings};

use columns::CapacityTable;
use facts::FactsIntake;
use freshness::Freshness;
pub use health::{Onsets, Symptoms};
pub use intake::IntakeError;

/// How long readings count, in ms. One message may be late.
const READINGS_FRESH_MS: u64 = readings::INTERVAL_MS * 5 / 2;

/// The capacity stream of a cluster.
#[derive(Debug)]
struct Stream {
    /// The session whose frames are accepted.
    session: u64,
    /// True if that session is still open.
    open: bool,
    /// The number of the last frame. `None` before the session's snapshot.
    sequence: Option<u64>,
    /// The capacity. It outlives its session: it ages, but is shown until a new snapshot replaces
    /// it.
    table: Option<CapacityTable>,
    /// The scheduling facts of the table's session.
    facts: Option<Arc<ClusterFacts>>,
    incoming_facts: FactsIntake,
    freshness: Freshness,
}

/// The capacity of all clusters.
#[derive(Debug, Default)]
pub struct Fleet {
    streams: BTreeMap<ClusterName, Stream>,
    /// The planner's view, which [`Fleet::capacity`] updates.
    view: Capacity,
    /// The latest readings of held GPUs, and when they arrived.
    readings: BTreeMap<ClusterName, (MonotonicMs, Arc<[NodeReadings]>)>,
    onsets: Arc<Onsets>,
    /// When `onsets` is next updated.
    health_due_at: MonotonicMs,
}

impl Fleet {
    /// Takes in a frame from a session. Later sessions of a cluster have higher numbers, and each
    /// begins with a snapshot. A frame with an error has no effect.
    pub fn intake(
        &mut self,
        cluster: &ClusterName,
        session: u64,
        frame: CapacityFrame,
        now: MonotonicMs,
    ) -> Result<(), IntakeError> {
        let stream = match self.streams.get_mut(cluster) {
            Some(stream) => stream,
            None => self.streams.entry(cluster.clone()).or_insert_with(|| Stream::new(session)),
        };
        stream.intake(session, frame, now)
    }

    /// Takes in scheduling facts from a session. After an error, all its frames are rejected.
    pub fn intake_facts(&mut self, cluster: &ClusterName, session: u64, frame: FactsFrame) -> Result<(), IntakeError> {
        self.streams.entry(cluster.clone()).or_insert_with(|| Stream::new(session)).intake_facts(session, frame)
    }

    /// Takes in the readings of a cluster's held GPUs.
    pub fn intake_readings(&mut self, cluster: ClusterName, nodes: Vec<NodeReadings>, now: MonotonicMs) {
        self.readings.insert(cluster, (now, nodes.into()));
    }

    /// Handles the end of a session. Its capacity ages until the snapshot of a new session replaces
    /// it.
    pub fn forget_session(&mut self, cluster: &ClusterName, session: u64) {
        if let Some(stream) = self.streams.get_mut(cluster)
            && stream.session == session
        {
            stream.open = false;
            stream.sequence = None;
        }
    }

    /// Removes a cluster.
    pub fn remove(&mut self, cluster: &ClusterName) {
        self.streams.remove(cluster);
        self.view.clusters.remove(cluster);
    }

    /// Updates and returns the planner's view. Only rows that changed since the last call are
    /// recomputed.
    pub fn capacity(&mut self, now: MonotonicMs) -> &Capacity {
        self.readings.retain(|_, (at, _)| now.since(*at) <= READINGS_FRESH_MS);
        for (name, stream) in &mut self.streams {
            let Some(table) = &mut stream.table else { continue };
            let view = match self.view.clusters.get_mut(name) {
                Some(view) => view,
                None => self.view.clusters.entry(name.clone()).or_insert_with(|| ClusterCapacity {
                    sequence: 0,
                    watermark: table.watermark,
                    age_ms: 0,
                    fresh: false,
                    nodes: Nodes::default(),
                }),
            };
            table.refresh(&mut view.nodes);
            view.nodes.facts.clone_from(&stream.facts);
            view.sequence = table.sequence;
            view.watermark = table.watermark;
            view.age_ms = stream.freshness.age_ms(now);
            view.fresh = stream.freshness.is_fresh(now);
        }
        &self.view
    }

    /// Returns the planner's view as of the last call of [`Fleet::capacity`].
    pub fn last_capacity(&self) -> &Capacity {
        &self.view
    }
}
