//! Finds ended attempts, and copies their logs until that has succeeded.
//!
//! Agents connect to every replica, so each fills its own disk. A bucket is filled by the leader, and the others only
//! add what is still missing a little later.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coordinator::handle::{Consistency, Handle, View};
use engine::state::{Attempt, Workload};
use protocol::ids::{AttemptId, ClusterName, UnixMs};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::pending::{CollectError, Pending};
use super::{LogStore, LogStoreError};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long agents have a log after its attempt has ended.
const AGENTS_KEEP: Duration = Duration::from_secs(86_400);
const FOLLOWER_DELAY: Duration = Duration::from_secs(30);
/// The pause after the first failure. It doubles up to the longest.
const FIRST_PAUSE: Duration = Duration::from_secs(2);
const LONGEST_PAUSE: Duration = Duration::from_secs(1_800);
const MAX_PENDING: usize = 100_000;
const AT_ONCE: usize = 4;
const SWEEP_INTERVAL: Duration = Duration::from_secs(3_600);
/// The same while the store is full. Each sweep lists all of it.
const FULL_SWEEP_INTERVAL: Duration = Duration::from_secs(30);
/// How often somebody who waits for a cluster's logs asks.
const ASK_INTERVAL: Duration = Duration::from_millis(100);

/// Finds each ended attempt once.
#[derive(Default)]
struct Ends {
    /// The state's time at the last look, and the attempts that ended in that very millisecond.
    seen: Option<(UnixMs, BTreeSet<AttemptId>)>,
}

impl Ends {
    /// Returns the attempts that have ended since the last look, the replica's time, and whether it leads.
    async fn next(&mut self, handle: &Handle) -> Option<(Vec<Pending>, UnixMs, bool)> {
        let look = |view: &View<'_>| (view.state.clone(), view.now, view.status.leads());
        let (state, now, leads) = handle.read(Consistency::Stale, look).await.ok()?;
        let (since, known) =
            self.seen.take().unwrap_or((UnixMs(now.0.saturating_sub(AGENTS_KEEP.as_millis() as u64)), BTreeSet::new()));
        let id = |(workload, attempt): (&Workload, &Attempt)| workload.attempt_id(attempt.number);
        let new = state.ended_since(since).filter(|ended| !known.contains(&id(*ended)));
        let new = new.map(|(workload, attempt)| Pending::of(workload, attempt)).collect();
        self.seen = Some((since.max(state.now), state.ended_since(since.max(state.now)).map(id).collect()));
        Some((new, now, leads))
    }
}

/// Asks how many attempts of a cluster lack their logs.
#[derive(Debug)]
struct Question {
    cluster: ClusterName,
    /// Whether their pauses end now.
    hurries: bool,
    answer: oneshot::Sender<usize>,
}

/// The logs that a running collector has not stored yet. It is cheap to clone.
#[derive(Debug, Clone)]
pub struct Backlog(mpsc::Sender<Question>);

impl Backlog {
    /// Copies the logs of a cluster without further delay. Returns the number of attempts that are left after `patience`.
    pub async fn finish(&self, cluster: &ClusterName, patience: Duration) -> usize {
        let deadline = Instant::now() + patience;
        let mut hurries = true;
        loop {
            let (answer, answered) = oneshot::channel();
            let _ = self.0.send(Question { cluster: cluster.clone(), hurries, answer }).await;
            let left = answered.await.unwrap_or(0);
            if left == 0 || Instant::now() >= deadline {
                return left;
            }
            hurries = false;
            tokio::time::sleep(ASK_INTERVAL).await;
        }
    }
}

struct Collector {
    handle: Handle,
    store: LogStore,
    ends: Ends,
    /// By the time of the next try.
    queue: BTreeMap<(Instant, AttemptId), Pending>,
    /// The clusters of the attempts in `copies`.
    copying: BTreeMap<AttemptId, ClusterName>,
    copies: JoinSet<(Pending, Result<(), CollectError>)>,
    sweeps: JoinSet<Result<(), LogStoreError>>,
    swept_at: Option<Instant>,
}

/// Returns a task that collects logs and sweeps the store for ever, and its backlog.
pub fn collect(handle: Handle, store: LogStore) -> (impl Future<Output = ()>, Backlog) {
    let (backlog, questions) = mpsc::channel(1);
    let collector = Collector {
        handle,
        store,
        ends: Ends::default(),
        queue: BTreeMap::new(),
        copying: BTreeMap::new(),
        copies: JoinSet::new(),
        sweeps: JoinSet::new(),
        swept_at: None,
    };
    (collector.run(questions), Backlog(backlog))
}

impl Collector {
    async fn run(mut self, mut questions: mpsc::Receiver<Question>) {
        let mut polls = tokio::time::interval(POLL_INTERVAL);
        polls.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                _ = polls.tick() => self.poll().await,
                Some(question) = questions.recv() => {
                    self.poll().await;
                    self.answer(question);
                }
                Some(swept) = self.sweeps.join_next() => {
                    if let Ok(Err(error)) = swept {
                        tracing::error!(%error, "old logs can't be deleted");
                    }
                }
                Some(Ok((pending, stored))) = self.copies.join_next() => {
                    self.copying.remove(&pending.attempt);
                    self.queue.extend(stored.err().and_then(|error| retry(pending, &error)));
                }
            }
            self.start_copies();
        }
    }

    async fn poll(&mut self) {
        let Some((new, now, leads)) = self.ends.next(&self.handle).await else { return };
        let store = self.store.clone();
        let due = Instant::now() + if leads || !store.is_shared() { Duration::ZERO } else { FOLLOWER_DELAY };
        for pending in new.into_iter().filter(|_| store.settings.max_bytes > 0) {
            if self.queue.len() < MAX_PENDING {
                self.queue.insert((due, pending.attempt), pending);
            } else {
                tracing::warn!(attempt = %pending.attempt, "too many logs wait for the store, so this one is not kept");
            }
        }
        let interval = if store.is_full() { FULL_SWEEP_INTERVAL } else { SWEEP_INTERVAL };
        let interval = interval.min(Duration::from_millis(store.settings.expiry.0));
        if self.sweeps.is_empty() && self.swept_at.is_none_or(|at| at.elapsed() >= interval) {
            self.swept_at = Some(Instant::now());
            self.sweeps.spawn(async move { store.sweep(now).await });
        }
    }

    fn answer(&mut self, Question { cluster, hurries, answer }: Question) {
        if hurries {
            let now = Instant::now();
            let paused: Vec<_> =
                self.queue.extract_if(.., |(due, _), pending| *due > now && pending.cluster == cluster).collect();
            self.queue.extend(paused.into_iter().map(|((_, attempt), pending)| ((now, attempt), pending)));
        }
        let all = self.queue.values().map(|pending| &pending.cluster).chain(self.copying.values());
        let _ = answer.send(all.filter(|own| **own == cluster).count());
    }

    fn start_copies(&mut self) {
        while self.copies.len() < AT_ONCE
            && let Some(entry) = self.queue.first_entry().filter(|entry| entry.key().0 <= Instant::now())
        {
            let mut pending = entry.remove();
            self.copying.insert(pending.attempt, pending.cluster.clone());
            let (handle, store) = (self.handle.clone(), self.store.clone());
            self.copies.spawn(async move {
                let stored = pending.store(&handle, &store).await;
                (pending, stored)
            });
        }
    }
}

fn retry(mut pending: Pending, error: &CollectError) -> Option<((Instant, AttemptId), Pending)> {
    let pause = FIRST_PAUSE.saturating_mul(2u32.saturating_pow(pending.tries)).min(LONGEST_PAUSE);
    pending.tries += 1;
    if pending.found_at.elapsed() >= AGENTS_KEEP {
        tracing::error!(attempt = %pending.attempt, %error, "the log of an attempt is not kept");
        return None;
    }
    if pending.tries == 1 && matches!(error, CollectError::Store(_)) {
        tracing::warn!(attempt = %pending.attempt, %error, "the log of an attempt is not kept yet");
    }
    Some(((Instant::now() + pause, pending.attempt), pending))
}
