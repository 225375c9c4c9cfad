//! Looks after the disk of the agent's data directory: keeps logs within their limits, and tells how full it is.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use agent_runtime::logs::{LogLimits, LogSpace};
use protocol::control::DiskState;
use tokio::sync::{mpsc, watch};

use super::core::CoreEvent;
use crate::cluster::Input;
use crate::runtime::any::AnyRuntime;

/// The least time between two rounds.
const INTERVAL: Duration = Duration::from_secs(1);
/// With very many logs, the pause is this many times as long as a round.
const PAUSE_PER_WORK: u32 = 20;
/// The time between two searches for logs that have expired.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(3_600);

/// The disk of a runtime that stores logs.
pub struct DiskKeeper {
    runtime: AnyRuntime,
    space: LogSpace,
    state: watch::Sender<DiskState>,
}

impl DiskKeeper {
    /// Returns `None` if the runtime has no folder. The first round runs at once, because it sets the limit of the first
    /// attempts.
    pub fn new(runtime: &AnyRuntime, limits: LogLimits, state: watch::Sender<DiskState>) -> Option<Self> {
        let space = LogSpace::new(runtime.log_root()?, limits);
        let mut keeper = Self { runtime: runtime.clone(), space, state };
        keeper.round();
        Some(keeper)
    }

    /// Runs for ever.
    pub async fn run(mut self, inbox: mpsc::Sender<CoreEvent>) -> Infallible {
        let mut was_full = false;
        let mut expired_at = Instant::now();
        let mut pause = INTERVAL;
        loop {
            // Pods don't use this disk, so they can still start.
            let is_full = *self.state.borrow() == DiskState::Full && matches!(self.runtime, AnyRuntime::Process(_));
            if std::mem::replace(&mut was_full, is_full) != is_full {
                let _ = inbox.send(CoreEvent::Input(Input::Disk { is_full })).await;
            }
            if let AnyRuntime::Process(runtime) = &self.runtime
                && expired_at.elapsed() >= EXPIRY_INTERVAL
            {
                expired_at = Instant::now();
                runtime.delete_expired().await;
            }
            tokio::time::sleep(pause).await;
            let began = Instant::now();
            let round = tokio::task::spawn_blocking(move || {
                self.round();
                self
            });
            self = round.await.expect("file operations do not panic");
            pause = INTERVAL.max(began.elapsed() * PAUSE_PER_WORK);
        }
    }

    fn round(&mut self) {
        let state = self.space.disk_state();
        if self.state.send_replace(state) != state {
            tracing::warn!(?state, "the free space of the data directory's disk has changed");
        }
        if let Err(error) = self.runtime.attempt_logs().and_then(|all| self.space.keep_limits(&all)) {
            tracing::debug!(%error, "the limits on logs can't be applied");
        }
    }
}
