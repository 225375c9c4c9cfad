//! A ring buffer of recent events of all workloads, for watches.
//!
//! One task fills it. The core announces changes on a channel. For each batch the task makes one
//! read, which drains that channel. The core announces a change before it serves a read that
//! includes it, so after the read the batch has exactly the changes up to the state's `applied`.
//! The read only copies the changed workloads, because it runs on the core's thread. Events are
//! ordered by the versions of their objects. So a watch can continue from any version that it has
//! seen without missing an event.

mod event;

use std::cmp::Reverse;
use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use engine::state::Workload;
use protocol::ids::{LogIndex, Uid, WorkloadKey};
use tokio::sync::{broadcast, watch};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::Settings;
use super::archive::{self, FoundWorkload};
use super::objects::WorkloadCopy;
use super::reasons::Reasons;
use coordinator::handle::{Change, Changes, Consistency, DeletedWorkload, Handle, View};
use event::EventKind;
pub use event::WorkloadEvent;

/// The time within which changes are collected into one batch, so that the core does not have to
/// serve a read for each.
const BATCH: Duration = Duration::from_millis(5);

/// The most events by which the buffer grows for lists of submissions.
const MAX_EXTRA: usize = 4 * protocol::api::MAX_LIST_ITEMS;

/// The start of a watch is older than the oldest event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Expired {
    /// The oldest version from which a watch can start.
    pub oldest: LogIndex,
}

/// Recent events, oldest first.
#[derive(Debug)]
pub struct Ring {
    buffer: Mutex<EventBuffer>,
    head: watch::Sender<Option<LogIndex>>,
    limit: usize,
    _task: DropGuard,
}

#[derive(Debug, Default)]
struct EventBuffer {
    /// All events after this version are in the buffer.
    floor: LogIndex,
    /// All events up to this version are known.
    head: LogIndex,
    events: VecDeque<Arc<WorkloadEvent>>,
    /// By how many events it may exceed its limit, since lists were submitted.
    extra: usize,
}

impl Ring {
    /// Starts the task that fills the buffer. It ends with the buffer or with `settings.stopping`.
    pub fn follow(handle: Handle, settings: &Settings, reasons: Arc<Reasons>) -> Arc<Ring> {
        let stop = settings.stopping.child_token();
        let ring = Arc::new(Ring {
            buffer: Mutex::default(),
            head: watch::Sender::new(None),
            limit: settings.ring.max(1),
            _task: stop.clone().drop_guard(),
        });
        let changes = handle.watch();
        let weak = Arc::downgrade(&ring);
        tokio::spawn(async move {
            let publish = move |update: Update| weak.upgrade().map(|ring| ring.publish(update));
            follow(handle, changes, reasons, stop, publish).await;
        });
        ring
    }

    /// Returns the events after `since`, and the version up to which they are complete. With
    /// `repeat_last`, events at `since` itself are included if that log entry caused several: the
    /// watch may have seen only some of them.
    pub fn since(&self, since: LogIndex, repeat_last: bool) -> Result<(Vec<Arc<WorkloadEvent>>, LogIndex), Expired> {
        let buffer = self.buffer.lock().unwrap_or_else(PoisonError::into_inner);
        if since < buffer.floor {
            return Err(Expired { oldest: buffer.floor });
        }
        let mut start = buffer.events.partition_point(|e| e.position <= since);
        if repeat_last {
            let first = buffer.events.partition_point(|e| e.position < since);
            if start - first > 1 {
                start = first;
            }
        }
        Ok((buffer.events.range(start..).cloned().collect(), buffer.head.max(since)))
    }

    /// Returns the last event of each workload up to a version, as far as they are kept.
    pub fn latest_up_to(&self, version: LogIndex) -> HashMap<Uid, Arc<WorkloadEvent>> {
        let buffer = self.buffer.lock().unwrap_or_else(PoisonError::into_inner);
        let earlier = buffer.events.iter().take_while(|event| event.position <= version);
        earlier.map(|event| (event.uid, event.clone())).collect()
    }

    /// Notifies about new versions; `None` until the first read.
    pub fn heads(&self) -> watch::Receiver<Option<LogIndex>> {
        self.head.subscribe()
    }

    /// Adds events. Returns true if anybody watches.
    fn publish(&self, update: Update) -> bool {
        let mut buffer = self.buffer.lock().unwrap_or_else(PoisonError::into_inner);
        match update {
            Update::Begin(at) => *buffer = EventBuffer { floor: at, head: at, ..EventBuffer::default() },
            Update::Batch(events, head) => {
                // A list of submissions can have more events than the limit, and must not end all watches.
                if events.len() > self.limit / 2 && events.windows(2).any(are_of_one_list) {
                    buffer.extra = buffer.extra.max(4 * events.len()).min(MAX_EXTRA);
                }
                buffer.events.extend(events);
                buffer.head = buffer.head.max(head);
                while buffer.events.len() > self.limit + buffer.extra {
                    buffer.drop_oldest();
                }
            }
        }
        self.head.send_replace(Some(buffer.head));
        self.head.receiver_count() > 0
    }
}

fn are_of_one_list(events: &[Arc<WorkloadEvent>]) -> bool {
    events.iter().all(|event| matches!(event.kind, EventKind::Added(_)) && event.position == events[0].position)
}

impl EventBuffer {
    /// Removes the events of the oldest log entry.
    fn drop_oldest(&mut self) {
        let Some(oldest) = self.events.front().map(|e| e.position) else { return };
        let count = self.events.iter().take_while(|e| e.position == oldest).count();
        self.events.drain(..count);
        // If an entry caused several events, a watch that saw only some of them can't continue from
        // it.
        self.floor = LogIndex(oldest.0 + u64::from(count > 1));
    }
}

enum Update {
    Begin(LogIndex),
    Batch(Vec<Arc<WorkloadEvent>>, LogIndex),
}

/// The changes of one batch.
#[derive(Default)]
struct ChangeBatch(Vec<Changes>);

impl ChangeBatch {
    fn after(&self, head: LogIndex) -> impl Iterator<Item = &Change> {
        self.0.iter().flat_map(|changes| changes.iter()).filter(move |change| change.index > head)
    }

    /// Returns the workloads that changed after `head`, each with the last log entry that changed it.
    fn workloads(&self, head: LogIndex) -> Vec<(&WorkloadKey, LogIndex)> {
        let changes = self.after(head);
        let mut all: Vec<_> =
            changes.flat_map(|change| change.changed.workloads.iter().map(|key| (key, change.index))).collect();
        all.sort_unstable_by_key(|(key, index)| (*key, Reverse(*index)));
        all.dedup_by_key(|(key, _)| *key);
        all
    }

    /// Returns the workloads that were deleted after `head`, each with the log entry that deleted it.
    fn gone(&self, head: LogIndex) -> impl Iterator<Item = (LogIndex, DeletedWorkload)> {
        self.after(head).flat_map(|change| change.gone.iter().map(|gone| (change.index, gone.clone())))
    }
}

/// A changed workload in its current state.
struct ChangedWorkload {
    changed_at: LogIndex,
    found: FoundWorkload,
}

async fn follow(
    handle: Handle,
    mut changes: broadcast::Receiver<Changes>,
    reasons: Arc<Reasons>,
    stop: CancellationToken,
    publish: impl Fn(Update) -> Option<bool>,
) {
    'begin: loop {
        let begun = handle.read(Consistency::Stale, move |view| {
            let mut changes = changes;
            let _ = drain(&mut changes, &mut ChangeBatch::default());
            (changes, view.state.applied)
        });
        let Ok((receiver, mut head)) = begun.await else { return };
        changes = receiver;
        if publish(Update::Begin(head)).is_none() {
            return;
        }
        loop {
            let mut changed = ChangeBatch::default();
            tokio::select! {
                () = stop.cancelled() => return,
                first = changes.recv() => match first {
                    Ok(first) => changed.0.push(first),
                    Err(broadcast::error::RecvError::Lagged(_)) => continue 'begin,
                    Err(broadcast::error::RecvError::Closed) => return,
                },
            }
            tokio::time::sleep(BATCH).await;
            let own_reasons = reasons.clone();
            let read = handle.read(Consistency::Stale, move |view| {
                let mut changes = changes;
                let complete = drain(&mut changes, &mut changed);
                let now = look_up(view, &own_reasons, &changed, head);
                (changes, complete, changed, now, view.state.applied, view.plan.is_none())
            });
            let Ok((receiver, complete, changed, now, applied, has_no_plan)) = read.await else { return };
            changes = receiver;
            if !complete {
                continue 'begin;
            }
            let (changed_at, found): (Vec<_>, Vec<_>) = now.into_iter().map(|now| (now.changed_at, now.found)).unzip();
            // If archived workloads can't be loaded, watches can't be told about them and have to
            // list again.
            let Ok(copy) = archive::load(&handle, found).await else { continue 'begin };
            let events = events(changed.gone(head), changed_at.into_iter().zip(copy), head);
            head = applied;
            let Some(is_watched) = publish(Update::Batch(events, head)) else { return };
            if is_watched && has_no_plan {
                reasons.renew_for_later(&handle);
            }
        }
    }
}

/// Empties the channel. Returns false if changes were lost.
fn drain(changes: &mut broadcast::Receiver<Changes>, changed: &mut ChangeBatch) -> bool {
    loop {
        match changes.try_recv() {
            Ok(more) => changed.0.push(more),
            Err(broadcast::error::TryRecvError::Lagged(_)) => return false,
            Err(_) => return true,
        }
    }
}

/// Copies the changed workloads that still exist. Changes up to `head` were handled before.
fn look_up(view: &View<'_>, reasons: &Reasons, changed: &ChangeBatch, head: LogIndex) -> Vec<ChangedWorkload> {
    let changed = changed.workloads(head).into_iter();
    reasons.with(view, |waiting| {
        let now = |(key, changed_at): (&WorkloadKey, LogIndex)| {
            let there = view.state.find(key)?;
            Some(ChangedWorkload { changed_at, found: FoundWorkload::of(view, there, waiting) })
        };
        changed.filter_map(now).collect()
    })
}

/// Returns the events of a batch in log order. Events up to `head` are in an earlier batch.
fn events(
    gone: impl Iterator<Item = (LogIndex, DeletedWorkload)>,
    now: impl Iterator<Item = (LogIndex, Option<WorkloadCopy>)>,
    head: LogIndex,
) -> Vec<Arc<WorkloadEvent>> {
    // Deletions are reported even for workloads that were created in the same batch: another read
    // may have seen them.
    let gone = gone
        .map(|(index, left)| WorkloadEvent::new(index, left.key, left.uid, EventKind::deleted(left.last, left.pool)));
    let now = now.filter_map(|(changed_at, copy)| Some((changed_at, Box::new(copy?))));
    let now = now.map(|(changed_at, copy)| {
        let (position, key, uid) = (position(&copy.workload, changed_at), copy.workload.key.clone(), copy.workload.uid);
        let is_new = copy.workload.created > head;
        WorkloadEvent::new(position, key, uid, if is_new { EventKind::Added(copy) } else { EventKind::Modified(copy) })
    });
    let mut events: Vec<_> = gone.chain(now).map(Arc::new).collect();
    // The sort is stable, so a deletion stays before the creation of a workload with the same name.
    events.sort_by(|a, b| (a.position, &a.key).cmp(&(b.position, &b.key)));
    events
}

fn position(workload: &Workload, changed_at: LogIndex) -> LogIndex {
    workload.version.max(changed_at)
}
