//! Takes over what earlier runtimes left in the cluster: attempts with records, and objects
//! without. Objects without a record are only deleted if they have the label of this federation.

mod unattended;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use agent_cluster::{KnownAttempt, Outline};
use agent_runtime::{RuntimeError, span};
use pod_guard::messages::Key;
use protocol::control::AttemptState;
use protocol::ids::AttemptId;
use tokio::time::Instant;
use tracing::Instrument;

use self::unattended::UnattendedClusters;
use super::api_client::RequestError;
use super::attempt::{self, Origin};
use super::context::attempt::AttemptContext;
use super::context::shared::{AttemptHandle, Shared};
use super::logs;
use super::objects::departed::DepartedPod;
use super::records::AttemptRecord;
use super::records::encoding::UnreadableRecord;
use super::records::store::LoadedRecords;
use crate::kube::Backoff;
use crate::kube::labels::{Owner, attempt_of, attempt_selector, cluster_selector, deletion_command};
use crate::runtime::records::found::{FoundObjects, missing_pods};

/// How long a start of the agent retries failed requests.
const RETRY_TIME: Duration = Duration::from_secs(60);
/// How long it then waits for the first state of each attempt.
const FIRST_STATE_TIME: Duration = Duration::from_secs(5);
/// The text that stands for the first state of an attempt until it is known.
const NO_STATE: &str = "its state in the API server";

/// Finds all attempts and continues them. Returns how they were launched, and their states.
/// Searches for orphaned objects from now on.
pub(super) async fn recover(
    shared: &Arc<Shared>,
    leading_term: u32,
) -> Result<Vec<(KnownAttempt, AttemptState)>, RuntimeError> {
    let what = "the attempts that run in the cluster can't be found";
    shared.refresh_served_kinds().await;
    let found = find_all(shared, leading_term, Instant::now() + RETRY_TIME).await;
    let (loaded, with_objects) = found.map_err(|error| RuntimeError::Cluster { what, cause: error.to_string() })?;
    let mut attempts: BTreeMap<AttemptId, (KnownAttempt, AttemptHandle)> = BTreeMap::new();
    shared.services.recover(&loaded);
    for record in loaded.records {
        let missing_pods = missing_pods(&record, with_objects.get(&record.attempt));
        attempts.insert(record.attempt, (record.known(), take_over(shared, record, missing_pods)));
    }
    for (attempt, record) in loaded.unreadable {
        let known = KnownAttempt { attempt, launch: None, outline: record.outline };
        attempts.insert(attempt, (known, leave_alone(shared, attempt, record)));
    }
    let mut orphans = 0;
    for (attempt, FoundObjects { owner, .. }) in with_objects {
        if attempts.contains_key(&attempt) {
            continue;
        }
        let handle = match owner {
            Owner::Own | Owner::Unlabelled if loaded.has_unknown_attempts => {
                let record = UnreadableRecord::without_outline("a record does not say of which attempt it is");
                leave_alone(shared, attempt, record)
            }
            Owner::Own => {
                orphans += 1;
                end_orphan(shared, attempt)
            }
            // `end_orphans` warns of them.
            Owner::Unlabelled | Owner::Others => continue,
        };
        let known = KnownAttempt { attempt, launch: None, outline: Outline::default() };
        attempts.insert(attempt, (known, handle));
    }
    if orphans > 0 {
        tracing::warn!(
            namespace = shared.settings.own_namespace,
            orphans,
            "records of attempts are gone, as after a deletion of the agent's namespace: attempts with objects are ended, \
             and their workloads start again. Workloads that stay Unknown have no objects any more: check that nothing of \
             them runs, and then run `tidewater forget NAME --reason TEXT`"
        );
    }
    tokio::spawn({
        let shared = shared.clone();
        async move { shared.end.run_until_cancelled(Box::pin(end_orphans(&shared))).await }
    });
    // One attempt without a state does not hold up the others for long.
    let _ = tokio::time::timeout(FIRST_STATE_TIME, first_states(attempts.values().map(|(_, handle)| handle))).await;
    Ok(attempts.into_values().map(|(known, handle)| with_state(known, &handle)).collect())
}

/// Adds an attempt's state. One that has ended meanwhile needs its final progress too.
fn with_state(mut known: KnownAttempt, handle: &AttemptHandle) -> (KnownAttempt, AttemptState) {
    let state = handle.state.borrow().clone();
    if let Some(launch) = known.launch.as_mut().filter(|_| state.is_final()) {
        launch.job = handle.job.borrow().as_deref().cloned();
    }
    (known, state)
}

async fn first_states(handles: impl Iterator<Item = &AttemptHandle>) {
    let has_state =
        |state: &AttemptState| !matches!(state, AttemptState::Starting { waiting_for } if waiting_for == NO_STATE);
    for handle in handles {
        let mut state = handle.state.subscribe();
        let _ = state.wait_for(has_state).await;
    }
}

/// Loads all records, and returns all attempts that have objects.
async fn find_all(
    shared: &Shared,
    leading_term: u32,
    until: Instant,
) -> Result<(LoadedRecords, BTreeMap<AttemptId, FoundObjects>), RequestError> {
    // Objects come first: a record is created before the objects of its attempt, and deleted after
    // them.
    let mut attempts: BTreeMap<AttemptId, FoundObjects> = BTreeMap::new();
    let labels = &cluster_selector(&shared.settings.cluster);
    for kind in shared.possible_kinds() {
        for object in retry(until, || shared.api.list(kind, None, labels)).await? {
            let Some(attempt) = attempt_of(object.metadata.labels.as_ref()) else { continue };
            attempts.entry(attempt).or_default().add(kind, &object, &shared.settings.federation);
        }
    }
    Ok((retry(until, || shared.records.load(leading_term)).await?, attempts))
}

/// Sends a request until it succeeds, the time is over or a retry is useless.
async fn retry<T, F>(until: Instant, request: impl Fn() -> F) -> Result<T, RequestError>
where
    F: Future<Output = Result<T, RequestError>>,
{
    let mut backoff = Backoff::new();
    loop {
        match request().await {
            Err(error) if Instant::now() < until && !error.is_misconfiguration() => {
                tracing::warn!(%error, "the attempts in the cluster are not found yet");
            }
            response => return response,
        }
        backoff.wait().await;
    }
}

/// Starts the task of an attempt. It ends with the runtime.
pub(super) fn spawn_task(shared: &Arc<Shared>, attempt: AttemptId, handle: AttemptHandle, origin: Origin) {
    let context = AttemptContext::new(shared.clone(), attempt, handle);
    let span = span::of_attempt(attempt, origin.order());
    tokio::spawn(shared.end.clone().run_until_cancelled_owned(attempt::run(context, origin)).instrument(span));
}

/// Continues an attempt that has a record, unless it has a task already.
fn take_over(shared: &Arc<Shared>, record: AttemptRecord, missing_pods: Vec<DepartedPod>) -> AttemptHandle {
    let attempt = record.attempt;
    let state = AttemptState::Starting { waiting_for: NO_STATE.to_owned() };
    let (handle, is_new) = shared.reserve(attempt, || AttemptHandle::new(state));
    if is_new {
        spawn_task(shared, attempt, handle.clone(), Origin::Recorded(Box::new(record), missing_pods));
    }
    handle
}

/// Leaves an attempt alone whose record this version can't read. Only its guards get responses.
fn leave_alone(shared: &Shared, attempt: AttemptId, record: UnreadableRecord) -> AttemptHandle {
    let UnreadableRecord { waits_for, workload, guard_key, .. } = record;
    let state = AttemptState::Starting { waiting_for: waits_for.clone() };
    let new = || AttemptHandle { is_left_alone: true, ..AttemptHandle::new(state) };
    let (handle, is_new) = shared.reserve(attempt, new);
    if is_new {
        let workload = workload.map(|key| key.to_string()).unwrap_or_default();
        tracing::error!(%attempt, workload, "the attempt waits for {waits_for}");
        if let Some(key) = guard_key.as_deref().and_then(Key::read) {
            shared.guard_leases.set_key(attempt, key);
        }
    }
    handle
}

/// Ends an attempt that has objects and no record, unless it has a task already.
fn end_orphan(shared: &Arc<Shared>, attempt: AttemptId) -> AttemptHandle {
    let state = AttemptState::Starting { waiting_for: "its end: it has no record".to_owned() };
    let (handle, is_new) = shared.reserve(attempt, || AttemptHandle::new(state));
    if is_new {
        tracing::warn!(%attempt, "the objects of an attempt without a record are deleted");
        spawn_task(shared, attempt, handle.clone(), Origin::Unknown);
    }
    handle
}

/// Searches for orphaned objects and old logs now and then.
async fn end_orphans(shared: &Arc<Shared>) {
    // Attempts that are not this federation's, or may not be.
    let mut left_alone = BTreeSet::new();
    let mut unattended = UnattendedClusters::default();
    loop {
        tokio::time::sleep(shared.settings.sweep_every).await;
        logs::delete_old(shared).await;
        delete_old_records(shared).await;
        if let Err(error) = shared.services.sweep().await {
            tracing::warn!(%error, "unused Services can't be deleted yet");
        }
        if let Err(error) = unattended.search(shared).await {
            tracing::warn!(%error, "records of clusters without an agent can't be searched");
        }
        for attempt in shared.seen.attempts() {
            // Attempts that were forgotten in the meantime may still be in the list.
            let is_known = left_alone.contains(&attempt) || shared.lock_attempts().contains_key(&attempt);
            if is_known || shared.seen.has_none(attempt) {
                continue;
            }
            match find_orphan(shared, attempt).await {
                Ok(Orphan::Of(Owner::Own)) => drop(end_orphan(shared, attempt)),
                Ok(Orphan::Of(Owner::Unlabelled)) => {
                    tracing::warn!(
                        %attempt,
                        "the objects of an attempt without a record are left alone, because they may belong to another \
                         federation: release 0.1.0 did not label them. If none of its agents uses this Kubernetes \
                         cluster, delete them: {}",
                        deletion_command(&attempt_selector(attempt))
                    );
                    left_alone.insert(attempt);
                }
                Ok(Orphan::Of(Owner::Others)) => drop(left_alone.insert(attempt)),
                Ok(Orphan::Gone) => {}
                Ok(Orphan::Recorded) => {
                    tracing::warn!(%attempt, "another agent has launched an attempt, although this one leads; it is left alone")
                }
                Err(error) => tracing::warn!(%attempt, %error, "it is unknown whether an attempt has a record"),
            }
        }
    }
}

/// Deletes records of ended attempts that could not be deleted earlier.
async fn delete_old_records(shared: &Shared) {
    let mut ended = shared.records.attempts();
    {
        // An attempt gets its task before its record.
        let live = shared.lock_attempts();
        ended.retain(|attempt| !live.contains_key(attempt));
    }
    for attempt in ended {
        if let Err(error) = shared.records.delete(attempt).await {
            tracing::warn!(%attempt, %error, "the record of an ended attempt can't be deleted yet");
        }
    }
}

/// An attempt that has objects, by the watches, and no task.
enum Orphan {
    /// The federation to which its objects belong.
    Of(Owner),
    /// Another agent may have a record of it.
    Recorded,
    /// The watches lag behind: it has no objects any more.
    Gone,
}

async fn find_orphan(shared: &Shared, attempt: AttemptId) -> Result<Orphan, RequestError> {
    if !shared.records.remove_restored(attempt).await? {
        return Ok(Orphan::Recorded);
    }
    let mut owner = None;
    for kind in shared.possible_kinds() {
        let objects = shared.api.list(kind, None, &attempt_selector(attempt)).await?;
        let owners = objects.iter().map(|o| Owner::of(o.metadata.labels.as_ref(), &shared.settings.federation));
        owner = owner.max(owners.max());
    }
    Ok(owner.map_or(Orphan::Gone, Orphan::Of))
}
