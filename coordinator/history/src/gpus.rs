//! The activity and memory of each GPU of an attempt. A series covers the attempt's whole life with a bounded number of
//! steps: when it is full, pairs of steps are merged.

use std::collections::BTreeMap;

use coordinator::handle::Readings;
use engine::State;
use engine::accounting::user_of;
use engine::state::Workload;
use protocol::api::history::{GpuHistory, GpuHolder, GpuSeries};
use protocol::budget::DAY_MS;
use protocol::codec::{decode_record, encode_record};
use protocol::ids::{AttemptId, NodeName, UnixMs};
use protocol::readings::{GpuReading, INTERVAL_MS};
use record::Record;
use redb::{Database, ReadableDatabase, ReadableTable, TableDefinition, WriteTransaction};

use crate::samples::{held, is_idle};
use crate::series::MINUTE_MS;
use crate::{HistoryError, Samples, guarded};

const MAX_STEPS: usize = 120;
/// The first length of a step. It holds at least one reading, although samples come late.
const FIRST_STEP_MS: u64 = 2 * INTERVAL_MS;
/// How long a series is kept after its last reading.
const KEPT_MS: u64 = 14 * DAY_MS;
/// How often the series of a running attempt is written.
const WRITE_EVERY_MS: u64 = 10 * MINUTE_MS;
/// The activity of a step without readings.
const UNKNOWN: u8 = u8::MAX;

/// By the UID of the workload and the number of the attempt.
const SERIES: TableDefinition<'_, (u128, u32), &[u8]> = TableDefinition::new("gpus");
/// The same keys, after the day of the last reading.
const BY_DAY: TableDefinition<'_, (u64, u128, u32), ()> = TableDefinition::new("gpus-by-day");

#[derive(Debug, Clone, Default, PartialEq, Eq, Record)]
pub(crate) struct AttemptSeries {
    since: UnixMs,
    step_ms: u64,
    read_at: UnixMs,
    devices: BTreeMap<(NodeName, u16), DeviceSeries>,
}

protocol::stored! { AttemptSeries: usize::MAX }

#[derive(Debug, Clone, Default, PartialEq, Eq, Record)]
struct DeviceSeries {
    activity: Vec<u8>,
    /// The most used MiB plus 1, or 0 if that is unknown.
    memory: Vec<u32>,
    /// The sum and the number of the activities in the last step.
    last: (u32, u32),
}

impl DeviceSeries {
    fn add(&mut self, step: usize, gpu: &GpuReading) {
        if step >= self.activity.len() {
            self.activity.resize(step + 1, UNKNOWN);
            self.memory.resize(step + 1, 0);
            self.last = (0, 0);
        }
        self.last = (self.last.0 + u32::from(gpu.activity_percent), self.last.1 + 1);
        if let Some((activity, memory)) = self.activity.last_mut().zip(self.memory.last_mut()) {
            *activity = ((self.last.0 + self.last.1 / 2) / self.last.1) as u8;
            *memory = gpu.memory_used_mib.map_or(0, |mib| mib.saturating_add(1)).max(*memory);
        }
    }

    fn halve(&mut self) {
        let mean = |pair: &[u8]| match *pair {
            [UNKNOWN, known] | [known, UNKNOWN] => known,
            [one, other] => one.midpoint(other),
            _ => pair[0],
        };
        self.activity = self.activity.chunks(2).map(mean).collect();
        self.memory = self.memory.chunks(2).map(|pair| pair.iter().copied().max().unwrap_or(0)).collect();
    }
}

/// The series of an attempt that had readings lately.
pub(crate) struct LiveSeries {
    series: AttemptSeries,
    written_at: UnixMs,
    /// When one of its GPUs was last seen active, or else first seen.
    active_at: UnixMs,
}

impl LiveSeries {
    /// Continues the stored series of an attempt, or begins one.
    pub(crate) fn resume(db: &Database, attempt: AttemptId, now: UnixMs) -> Self {
        let new = || AttemptSeries { since: now, step_ms: FIRST_STEP_MS, ..AttemptSeries::default() };
        Self { series: read(db, attempt).ok().flatten().unwrap_or_else(new), written_at: now, active_at: now }
    }

    pub(crate) fn add(&mut self, at: UnixMs, node: &NodeName, gpu: &GpuReading) {
        let series = &mut self.series;
        let age_ms = at.0.saturating_sub(series.since.0);
        while age_ms / series.step_ms.max(1) >= MAX_STEPS as u64 {
            series.step_ms = series.step_ms.max(1) * 2;
            series.devices.values_mut().for_each(DeviceSeries::halve);
        }
        series.read_at = at;
        let step = (age_ms / series.step_ms.max(1)) as usize;
        series.devices.entry((node.clone(), gpu.device)).or_default().add(step, gpu);
        if !is_idle(gpu) {
            self.active_at = at;
        }
    }
}

fn key(attempt: AttemptId) -> (u128, u32) {
    (attempt.workload.0, attempt.number.0)
}

fn read(db: &Database, attempt: AttemptId) -> Result<Option<AttemptSeries>, HistoryError> {
    let stored = guarded(|| Ok(db.begin_read()?.open_table(SERIES)?.get(key(attempt))?))?;
    Ok(stored.map(|bytes| decode_record(bytes.value())).transpose()?)
}

/// Returns the series that have to be written. Those without readings for a minute leave memory.
pub(crate) fn take_due(
    live: &mut BTreeMap<AttemptId, LiveSeries>,
    now: UnixMs,
    all: bool,
) -> Vec<(AttemptId, AttemptSeries)> {
    let mut due = vec![];
    live.retain(|attempt, live| {
        let goes_on = live.series.read_at.plus(MINUTE_MS) > now;
        if all || !goes_on || live.written_at.plus(WRITE_EVERY_MS) <= now {
            live.written_at = now;
            due.push((*attempt, live.series.clone()));
        }
        goes_on
    });
    due
}

/// Writes series, and deletes those that have expired.
pub(crate) fn write(
    to: &WriteTransaction,
    due: &[(AttemptId, AttemptSeries)],
    now: UnixMs,
) -> Result<(), HistoryError> {
    let mut table = to.open_table(SERIES)?;
    let mut by_day = to.open_table(BY_DAY)?;
    for (attempt, series) in due {
        let (uid, number) = key(*attempt);
        table.insert((uid, number), &encode_record(series)?[..])?;
        by_day.insert((series.read_at.0 / DAY_MS, uid, number), ())?;
    }
    let first_day = now.0.saturating_sub(KEPT_MS) / DAY_MS;
    for entry in by_day.extract_from_if(..(first_day, 0, 0), |_, ()| true)? {
        let (_, uid, number) = entry?.0.value();
        let stored = table.get((uid, number))?.and_then(|bytes| decode_record::<AttemptSeries>(bytes.value()).ok());
        if stored.is_none_or(|series| series.read_at.0 / DAY_MS < first_day) {
            table.remove((uid, number))?;
        }
    }
    Ok(())
}

impl Samples {
    /// Returns the series of an attempt's GPUs. It has none if they were not measured.
    ///
    /// # Errors
    /// The file has failed.
    pub fn gpus(&self, attempt: AttemptId) -> Result<GpuHistory, HistoryError> {
        let live = self.lock().attempts.get(&attempt).map(|live| live.series.clone());
        let series = if live.is_some() { live } else { read(self.db(), attempt)? }.unwrap_or_default();
        let steps = series.devices.values().map(|device| device.activity.len()).max().unwrap_or(0);
        let gpus = series.devices.into_iter().map(|((node, device), values)| GpuSeries {
            node,
            device,
            activity_percent: (0..steps)
                .map(|step| values.activity.get(step).copied().filter(|known| *known != UNKNOWN))
                .collect(),
            memory_used_mib: (0..steps).map(|step| values.memory.get(step)?.checked_sub(1)).collect(),
        });
        Ok(GpuHistory { attempt: attempt.number, since: series.since, step_ms: series.step_ms, gpus: gpus.collect() })
    }

    /// Returns the workloads that hold GPUs now, those with the most idle ones first.
    pub fn holders(
        &self,
        state: &State,
        readings: &Readings,
        now: UnixMs,
        is_visible: impl Fn(&Workload) -> bool,
    ) -> Vec<GpuHolder> {
        let mut by_attempt: BTreeMap<AttemptId, Vec<&GpuReading>> = BTreeMap::new();
        held(state, readings).for_each(|(_, _, gpu, _)| by_attempt.entry(gpu.attempt).or_default().push(gpu));
        let active_at: BTreeMap<AttemptId, UnixMs> =
            self.lock().attempts.iter().map(|(id, live)| (*id, live.active_at)).collect();
        let holders = state.live().filter(|workload| is_visible(workload)).filter_map(|workload| {
            let attempt = workload.live_attempt()?;
            let held_milli: u64 = attempt.held().map(|group| group.each.gpu_milli * u64::from(group.members())).sum();
            let id = workload.attempt_id(attempt.number);
            let gpus = by_attempt.get(&id).map_or(&[][..], Vec::as_slice);
            let sum = |of: fn(&GpuReading) -> u64| gpus.iter().map(|gpu| u64::from(gpu.milli) * of(gpu)).sum::<u64>();
            let measured = sum(|_| 1);
            let idle = sum(|gpu| is_idle(gpu).into());
            (held_milli > 0).then(|| GpuHolder {
                workload: workload.key.clone(),
                pool: workload.pool.clone(),
                user: user_of(workload).to_owned(),
                cluster: attempt.cluster.clone(),
                gpus: held_milli as f64 / 1000.0,
                measured_gpus: measured as f64 / 1000.0,
                idle_gpus: (measured > 0).then_some(idle as f64 / 1000.0),
                activity_percent: sum(|gpu| gpu.activity_percent.into()).checked_div(measured).map(|mean| mean as u8),
                memory_used_mib: gpus.iter().filter_map(|gpu| gpu.memory_used_mib).max(),
                idle_ms: active_at.get(&id).filter(|_| idle >= held_milli).map(|at| now.0.saturating_sub(at.0)),
            })
        });
        let mut holders: Vec<GpuHolder> = holders.collect();
        let rank = |holder: &GpuHolder| (holder.idle_gpus.unwrap_or(-1.0), holder.gpus);
        holders.sort_by(|one, other| rank(other).partial_cmp(&rank(one)).unwrap_or(std::cmp::Ordering::Equal));
        holders
    }
}
