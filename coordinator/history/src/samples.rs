//! The measurements that one replica has taken. They are summed in memory, and written once a minute.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use coordinator::handle::Readings;
use engine::State;
use engine::accounting::{KEPT_MS, user_of};
use engine::state::Workload;
use protocol::budget::DAY_MS;
use protocol::capacity::is_idle_share;
use protocol::ids::{AttemptId, ClusterName, UnixMs};
use protocol::readings::{GpuReading, NodeReadings};
use redb::{Database, ReadableDatabase, TableDefinition};

use crate::capacity::{self, CAPACITY, CapacitySample};
use crate::gpus::{self, LiveSeries};
use crate::series::{HOUR_MS, MINUTE_MS, Reader, Series, Sums};
use crate::{HistoryError, guarded};

/// The file in a replica's data directory. Its name has the version of its format.
pub const FILE: &str = "history-1.redb";
const CACHE_BYTES: usize = 8 << 20;

/// Active and idle GPU time, by pool, namespace, user, cluster and model.
pub(crate) const ACTIVITY: Series<5, 2> =
    Series { table: TableDefinition::new("activity"), kept_ms: [6 * HOUR_MS, 35 * DAY_MS, KEPT_MS] };

/// The samples of a replica. It is cheap to clone, and all its methods block.
#[derive(Clone)]
pub struct Samples(Arc<Inner>);

struct Inner {
    db: Database,
    unwritten: Mutex<Unwritten>,
}

#[derive(Default)]
pub(crate) struct Unwritten {
    /// Why the file could not be opened.
    unreported: Option<HistoryError>,
    minute: UnixMs,
    capacity: Sums<2, 8>,
    activity: Sums<5, 2>,
    /// The last known size of each cluster by model, in thousandths of a GPU.
    sizes: capacity::Sizes,
    pub(crate) attempts: BTreeMap<AttemptId, LiveSeries>,
}

impl std::fmt::Debug for Samples {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Samples")
    }
}

impl Samples {
    /// Opens the file in a data directory. Nothing else depends on samples, so a damaged file is set aside. After any
    /// other error they are kept in memory, and the first [`Samples::record`] returns that error.
    pub fn open(data_dir: &Path) -> Self {
        let file = data_dir.join(FILE);
        let open = || guarded(|| Self::with(Database::builder().set_cache_size(CACHE_BYTES).create(&file)?));
        let opened = open().or_else(|error| {
            if !error.is_damage() {
                return Err(error);
            }
            let aside = file.with_extension("damaged");
            tracing::error!(%error, file = %aside.display(), "the history of capacity and activity begins anew");
            let _ = std::fs::rename(&file, aside);
            open()
        });
        opened.unwrap_or_else(|error| {
            let samples = Self::in_memory();
            samples.lock().unreported = Some(error);
            samples
        })
    }

    /// Creates samples that end with the process.
    pub fn in_memory() -> Self {
        let db = Database::builder().create_with_backend(redb::backends::InMemoryBackend::new());
        db.map_err(HistoryError::from).and_then(Self::with).expect("memory does not fail")
    }

    fn with(db: Database) -> Result<Self, HistoryError> {
        let samples = Self(Arc::new(Inner { db, unwritten: Mutex::default() }));
        // This creates the tables.
        samples.write(&mut samples.lock(), UnixMs(0), true)?;
        let last = CAPACITY.last(&samples.0.db.begin_read()?, MINUTE_MS)?;
        samples.lock().sizes = last.as_ref().map(capacity::sizes).unwrap_or_default();
        Ok(samples)
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Unwritten> {
        self.0.unwritten.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn db(&self) -> &Database {
        &self.0.db
    }

    /// Adds a sample that stands for `ms` of time. Readings count only for attempts that the state has in their cluster.
    ///
    /// # Errors
    /// The last minute could not be written and is lost, or the file could not be opened.
    pub fn record(
        &self,
        (at, ms): (UnixMs, u64),
        mut capacity: CapacitySample,
        state: &State,
        readings: &Readings,
    ) -> Result<(), HistoryError> {
        let mut unwritten = self.lock();
        let minute = UnixMs(at.0 - at.0 % MINUTE_MS);
        let written = if minute == unwritten.minute { Ok(()) } else { self.write(&mut unwritten, at, false) };
        unwritten.minute = minute;
        let mut activity: BTreeMap<[&str; 5], [u64; 2]> = BTreeMap::new();
        for (cluster, node, gpu, workload) in held(state, readings) {
            let model = node.model.as_ref().map_or("", |model| model.as_str());
            let is_idle = is_idle(gpu);
            let key =
                [workload.pool.as_str(), workload.key.namespace.as_str(), user_of(workload), cluster.as_str(), model];
            activity.entry(key).or_default()[usize::from(is_idle)] += u64::from(gpu.milli);
            let series =
                unwritten.attempts.entry(gpu.attempt).or_insert_with(|| LiveSeries::resume(self.db(), gpu.attempt, at));
            series.add(at, &node.node, gpu);
        }
        for (key @ [.., cluster, model], [active, idle]) in activity {
            unwritten.activity.add(key, [active * ms, idle * ms]);
            let states = capacity.gpus.entry((cluster.to_owned(), model.to_owned())).or_default();
            states.idle_milli += idle;
            states.measured_milli += active + idle;
        }
        unwritten.activity.covered_ms += ms;
        let Unwritten { capacity: sums, sizes, .. } = &mut *unwritten;
        capacity.add_to(sums, sizes, ms);
        unwritten.unreported.take().map_or(written, Err)
    }

    /// Writes everything that is in memory.
    ///
    /// # Errors
    /// The file has failed.
    pub fn flush(&self) -> Result<(), HistoryError> {
        let mut unwritten = self.lock();
        let minute = unwritten.minute;
        if unwritten.capacity.covered_ms == 0 { Ok(()) } else { self.write(&mut unwritten, minute, true) }
    }

    fn write(&self, unwritten: &mut Unwritten, now: UnixMs, is_last: bool) -> Result<(), HistoryError> {
        let capacity = std::mem::take(&mut unwritten.capacity);
        let activity = std::mem::take(&mut unwritten.activity);
        let due = gpus::take_due(&mut unwritten.attempts, now, is_last);
        guarded(|| {
            let mut transaction = self.0.db.begin_write()?;
            // Otherwise the first start after a crash reads the whole file.
            transaction.set_quick_repair(true);
            CAPACITY.write(&transaction, unwritten.minute, &capacity)?;
            ACTIVITY.write(&transaction, unwritten.minute, &activity)?;
            gpus::write(&transaction, &due, now)?;
            Ok(transaction.commit()?)
        })
    }

    pub(crate) fn capacity_reader(&self) -> Result<Reader, HistoryError> {
        let unwritten = self.lock();
        let table = self.0.db.begin_read()?.open_table(CAPACITY.table)?;
        Ok(Reader { table, unwritten: (unwritten.minute, unwritten.capacity.bucket()) })
    }

    pub(crate) fn activity_reader(&self) -> Result<Reader, HistoryError> {
        let unwritten = self.lock();
        let table = self.0.db.begin_read()?.open_table(ACTIVITY.table)?;
        Ok(Reader { table, unwritten: (unwritten.minute, unwritten.activity.bucket()) })
    }
}

pub(crate) fn is_idle(gpu: &GpuReading) -> bool {
    is_idle_share(gpu.activity_percent.into(), gpu.milli.into())
}

/// Returns the readings of live attempts. An agent can only speak of those in its own cluster.
pub(crate) fn held<'a>(
    state: &'a State,
    readings: &'a Readings,
) -> impl Iterator<Item = (&'a ClusterName, &'a NodeReadings, &'a GpuReading, &'a Workload)> {
    let nodes = readings.iter().flat_map(|(cluster, nodes)| nodes.iter().map(move |node| (cluster, node)));
    let gpus = nodes.flat_map(|(cluster, node)| node.gpus.iter().map(move |gpu| (cluster, node, gpu)));
    gpus.filter(|(.., gpu)| gpu.activity_percent <= 100).filter_map(|(cluster, node, gpu)| {
        let workload = state.workload(state.by_uid.get(&gpu.attempt.workload)?)?;
        workload.live_attempt().filter(|live| live.number == gpu.attempt.number && live.cluster == *cluster)?;
        Some((cluster, node, gpu, workload))
    })
}
