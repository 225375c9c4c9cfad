//! The agent's task for one attempt: it prepares the attempt, starts its guard, follows the guard's
//! status, forwards stop orders, and finishes the attempt if the guard was killed.

use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use agent_runtime::guard::durable;
use agent_runtime::guard::record::{Ending, GuardRecord, Stop};
use agent_runtime::guard::socket::Status;
use agent_runtime::tokens::{self, AttemptTokens};
use agent_runtime::{clock, span};
use protocol::control::AttemptState;
use protocol::errors::FailureClass;
use protocol::ids::AttemptId;
use tokio::process::{Child, Command};
use tokio::sync::watch;
use tracing::Instrument;

use crate::link::Link;
use crate::prepare_error::PrepareError;
use crate::settle::{self, SettleError};
use crate::tokens::TokenFiles;
use crate::{AttemptOrder, Handle, Inner, RuntimeError, blocking, code, final_state, prepare, unreadable};

/// Time before another attempt to connect to a guard that doesn't listen yet.
const RETRY: Duration = Duration::from_millis(20);
/// Time before another attempt to end processes that ignored SIGKILL.
const SWEEP_RETRY: Duration = Duration::from_secs(5);
/// Time to wait for the first status from the guard of a recovered attempt.
const FIRST_STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs a new attempt until it is gone.
pub(super) async fn run(inner: Arc<Inner>, record: GuardRecord, handle: Handle, order: AttemptOrder) {
    let attempt = order.launch.attempt;
    let mut stop = handle.stop.subscribe();
    let start = async {
        let failed = |class, message| Ending::Failed { class, message, exit_code: None };
        let unpacked = Box::pin(code::unpack(&inner, &record, &handle, &order.launch)).await;
        unpacked.map_err(|error| failed(error.class(), error.to_string()))?;
        start_guard(&inner, &record, &handle, &order)
            .await
            .map_err(|error| failed(FailureClass::Infrastructure, error.to_string()))
    };
    let started = tokio::select! {
        // An existing stop order has priority over a quick preparation.
        biased;
        stop = wait_for_stop(&mut stop) => Err(stop.why.ending()),
        started = start => started,
    };
    match started {
        Ok((child, tokens)) => follow(inner, attempt, record, handle, Some(child), tokens).await,
        Err(ending) => settle_until_gone(&inner, attempt, &record, &handle, Some(ending)).await,
    }
}

/// Prepares the attempt up to the start of its guard, including its tokens. The error is shown to
/// the user. If this is cancelled, no process is left, because the guard is started last, in a
/// single step.
async fn start_guard(
    inner: &Arc<Inner>,
    record: &GuardRecord,
    handle: &Handle,
    order: &AttemptOrder,
) -> Result<(Child, AttemptTokens), PrepareError> {
    let attempt = order.launch.attempt;
    let mut tokens = AttemptTokens::of(&order.launch, inner.tokens.get().cloned(), tokens::random);
    let files = TokenFiles::of(record);
    files
        .make(order.launch.spec.tokens.len())
        .map_err(|e| PrepareError::io("can't create the folder of its tokens", e))?;
    let waits = |waiting_for| async move {
        let state = AttemptState::Starting { waiting_for };
        if *handle.state.borrow() != state {
            inner.emit(attempt, handle, state).await;
        }
    };
    tokens.fill(&files, waits).await;
    let (final_state, mut telling) = watch::channel(String::new());
    let progress = Arc::new(move |text: &str| {
        final_state.send_replace(text.to_owned());
    });
    let preparing = prepare::plan(inner, record, order, progress);
    tokio::pin!(preparing);
    let plan = loop {
        tokio::select! {
            plan = &mut preparing => break plan?,
            Ok(()) = telling.changed() => {
                let waiting_for = telling.borrow_and_update().clone();
                inner.emit(attempt, handle, AttemptState::Starting { waiting_for }).await;
            }
            // Installing a framework may take a while.
            never = tokens.refresh(&files) => match never {},
        }
    };
    let planned = record.clone();
    blocking(move || durable::write_json(&planned.path("plan.json"), &plan))
        .await
        .map_err(|e| PrepareError::io("cannot write the attempt's plan", e))?;
    inner.emit(attempt, handle, AttemptState::Starting { waiting_for: "processes to start".into() }).await;
    let own_log = |e| PrepareError::io("cannot open the guard's log", e);
    let log = std::fs::File::create(record.path("logs/guard.log")).map_err(own_log)?;
    let (program, arguments) = inner.config.guard.split_first().ok_or(PrepareError::NoGuard)?;
    Command::new(program)
        .args(arguments)
        .arg(record.dir())
        .stdin(Stdio::null())
        .stdout(log.try_clone().map_err(own_log)?)
        .stderr(log)
        .spawn()
        .map(|child| (child, tokens))
        .map_err(|e| PrepareError::io(format!("cannot start the guard {}", program.display()), e))
}

async fn wait_for_stop(stop: &mut watch::Receiver<Option<Stop>>) -> Stop {
    match stop.wait_for(Option::is_some).await.map(|stop| *stop) {
        Ok(Some(stop)) => stop,
        // The handle is gone, so nobody can request a stop any more.
        _ => std::future::pending().await,
    }
}

/// Recovers an attempt that has a record. Returns its final state, or its current state while a
/// task watches it.
pub(super) async fn adopt(
    inner: &Arc<Inner>,
    attempt: AttemptId,
    record: GuardRecord,
    handle: Handle,
) -> Result<AttemptState, RuntimeError> {
    let read = record.clone();
    let found = blocking(move || {
        let stop = read.stop()?;
        let gone = read.outcome()?.filter(|outcome| outcome.gone);
        std::io::Result::Ok((stop, gone, read_order(attempt, &read)))
    });
    let (stop, gone, order) = match found.await {
        Ok(found) => found,
        Err(cause) if unreadable::is_unreadable_file(&cause) => {
            let state = inner.mark_unreadable(attempt, &handle, &cause);
            let span = span::of_attempt(attempt, None);
            tokio::spawn(follow(inner.clone(), attempt, record, handle, None, AttemptTokens::none()).instrument(span));
            return Ok(state);
        }
        Err(cause) => return Err(inner.failed(attempt, cause)),
    };
    handle.stop.send_replace(stop);
    if let Some(outcome) = gone {
        remove_tokens(attempt, &record).await;
        let state = final_state(&outcome);
        handle.state.send_replace(state.clone());
        return Ok(state);
    }
    handle.state.send_replace(AttemptState::Starting { waiting_for: "the state of its processes".into() });
    let mut state = handle.state.subscribe();
    let span = span::of_attempt(attempt, order.as_ref().map(|order| &order.launch));
    // The age of the existing tokens is unknown, so they are requested again.
    let source = inner.tokens.get().cloned();
    let tokens =
        order.map_or_else(AttemptTokens::none, |order| AttemptTokens::of(&order.launch, source, tokens::random));
    tokio::spawn(follow(inner.clone(), attempt, record, handle.clone(), None, tokens).instrument(span));
    // A guard that doesn't respond must not delay the recovery of others.
    let _ = tokio::time::timeout(FIRST_STATUS_TIMEOUT, state.changed()).await;
    let state = state.borrow().clone();
    Ok(state)
}

/// Watches a guard until the attempt is gone, and keeps the attempt's tokens fresh.
async fn follow(
    inner: Arc<Inner>,
    attempt: AttemptId,
    record: GuardRecord,
    handle: Handle,
    child: Option<Child>,
    mut tokens: AttemptTokens,
) {
    let files = TokenFiles::of(&record);
    tokio::select! {
        () = watch_guard(&inner, attempt, &record, &handle, child) => {}
        never = tokens.refresh(&files) => match never {},
    }
    if !handle.is_unreadable() {
        settle_until_gone(&inner, attempt, &record, &handle, None).await;
    }
}

/// Returns once no guard is alive.
async fn watch_guard(
    inner: &Inner,
    attempt: AttemptId,
    record: &GuardRecord,
    handle: &Handle,
    mut child: Option<Child>,
) {
    loop {
        if let Ok(link) = Link::open(record.dir()).await {
            forward_status(inner, attempt, handle, link).await;
        }
        if let Some(guard) = &mut child {
            // A new guard may not hold its lock yet. Only its end shows that it will never take it.
            match tokio::time::timeout(RETRY, guard.wait()).await {
                Err(_) => continue,
                Ok(_) => child = None,
            }
        }
        if guard_is_dead(attempt, record).await {
            return;
        }
        tokio::time::sleep(RETRY).await;
    }
}

/// Reports the guard's status as states and forwards orders to the guard, until the connection
/// ends.
async fn forward_status(inner: &Inner, attempt: AttemptId, handle: &Handle, mut link: Link) {
    let mut stop = handle.stop.subscribe();
    stop.mark_changed();
    let mut resize = handle.resize.subscribe();
    resize.mark_changed();
    let mut until = handle.until.subscribe();
    // The guard's last request for permission, if it is still open.
    let mut asks = None;
    loop {
        let ttl_ms = until.borrow_and_update().since(clock::monotonic());
        if let Some(asked) = asks.filter(|_| ttl_ms > 0) {
            if link.extend_permission(asked, ttl_ms).await.is_err() {
                return;
            }
            asks = None;
        }
        let status = tokio::select! {
            status = link.next() => match status {
                Some(status) => status,
                None => return,
            },
            Ok(()) = stop.changed() => {
                let order = *stop.borrow_and_update();
                if let Some(order) = order && link.stop(order).await.is_err() {
                    return;
                }
                continue;
            }
            Ok(()) = until.changed() => continue,
            Ok(()) = resize.changed() => {
                let ordered = *resize.borrow_and_update() > 0;
                if ordered && link.resize().await.is_err() {
                    return;
                }
                continue;
            }
        };
        let state = match status {
            Status::Starting { waiting_for } => AttemptState::Starting { waiting_for },
            Status::Running => AttemptState::Running,
            // The attempt keeps its last state until it is gone.
            Status::Ending | Status::Gone => continue,
            Status::Asks { asked } => {
                asks = Some(asked);
                continue;
            }
            Status::Members { gone } => {
                let gone = gone.iter().filter_map(|name| agent_runtime::members::of_name(name)).collect();
                inner.report_gone(attempt, handle, gone).await;
                continue;
            }
        };
        // The state of an unreadable attempt must stay visible.
        if *handle.state.borrow() != state && !handle.is_unreadable() {
            inner.emit(attempt, handle, state).await;
        }
    }
}

/// Returns true if no guard is alive.
async fn guard_is_dead(attempt: AttemptId, record: &GuardRecord) -> bool {
    let locked = record.clone();
    match blocking(move || locked.try_lock()).await {
        Ok(None) => return false,
        // The lock is released at once. From now on only this task and a late guard could take it,
        // and `settle` handles both.
        Ok(Some(lock)) => drop(lock),
        Err(e) => tracing::error!(%attempt, "can't check the guard's lock: {e}"),
    }
    true
}

async fn settle_until_gone(
    inner: &Inner,
    attempt: AttemptId,
    record: &GuardRecord,
    handle: &Handle,
    ending: Option<Ending>,
) {
    loop {
        let (held, ending) = (record.clone(), ending.clone());
        match blocking(move || settle::settle(&held, &attempt.to_string(), ending)).await {
            Ok(outcome) => {
                remove_tokens(attempt, record).await;
                return inner.emit(attempt, handle, final_state(&outcome)).await;
            }
            Err(SettleError::Record(cause)) if unreadable::is_unreadable_file(&cause) => {
                let state = inner.mark_unreadable(attempt, handle, &cause);
                return inner.emit(attempt, handle, state).await;
            }
            Err(e) => tracing::error!(%attempt, "can't finish the attempt yet: {e}"),
        }
        tokio::time::sleep(SWEEP_RETRY).await;
    }
}

/// Removes the tokens of an attempt that is gone.
async fn remove_tokens(attempt: AttemptId, record: &GuardRecord) {
    let files = TokenFiles::of(record);
    if let Err(error) = blocking(move || files.remove()).await {
        tracing::error!(%attempt, %error, "the tokens of an ended attempt can't be removed");
    }
}

/// Reads the order, which is only needed for the tokens. An unreadable one must not block anything
/// else.
fn read_order(attempt: AttemptId, record: &GuardRecord) -> Option<AttemptOrder> {
    AttemptOrder::read(record).unwrap_or_else(|error| {
        tracing::error!(%attempt, %error, "the tokens of an attempt are not refreshed");
        None
    })
}
