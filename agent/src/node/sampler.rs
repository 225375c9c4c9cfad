//! The two threads of the node role: one makes all NVML calls and reopens the driver when it is
//! gone, the other detects blocked calls.

use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use agent_runtime::backoff::Backoff;
use protocol::node::{DriverState, Holders, NodeFrame};
use tokio::sync::mpsc;

use super::changes::Changes;
use super::known::KnownDevices;
use super::publish::Publisher;
use super::session::{self, SessionEnd};
use super::watch::CallWatch;
use super::{NodeConfig, nvml};

/// Enough for NVML's own frames and GPM's request of 8 KiB.
const STACK_BYTES: usize = 512 * 1024;

/// Time that `stop` waits for a call before it abandons the thread.
const STOP_WAIT: Duration = Duration::from_secs(1);

/// An error while starting the node role.
#[derive(Debug, thiserror::Error)]
#[error("cannot start a thread for NVML: {0}; is the process at its limit of threads?")]
pub struct StartError(#[from] std::io::Error);

/// The state that both threads share.
#[derive(Debug)]
pub struct Shared {
    /// The configuration.
    pub config: NodeConfig,
    /// The current call.
    pub watch: CallWatch,
    /// The publisher of frames.
    pub publisher: Publisher,
    stop: Mutex<bool>,
    stopping: Condvar,
}

impl Shared {
    /// Waits until `deadline`. Returns true if the sampler was stopped before.
    pub fn stopped_before(&self, deadline: Instant) -> bool {
        let mut stop = self.stop.lock().unwrap_or_else(PoisonError::into_inner);
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            if *stop || left.is_zero() {
                return *stop;
            }
            stop = self.stopping.wait_timeout(stop, left).unwrap_or_else(PoisonError::into_inner).0;
        }
    }
}

/// The running node role. It stops when dropped.
#[derive(Debug)]
pub struct NodeSampler {
    shared: Arc<Shared>,
    reader: Option<JoinHandle<()>>,
    watcher: Option<JoinHandle<()>>,
}

impl NodeSampler {
    /// Starts reading. A missing driver is no error: frames report it, and it is opened again
    /// later.
    ///
    /// The receiver needs no async runtime (`blocking_recv`). A slow receiver gets fewer frames
    /// with more changes each.
    pub fn start(config: NodeConfig) -> Result<(Self, mpsc::Receiver<NodeFrame>), StartError> {
        let changes = Changes::new(config.node.clone(), config.heartbeat.as_millis() as u64);
        let (publisher, frames) = Publisher::new(changes);
        let shared = Arc::new(Shared {
            config,
            watch: CallWatch::default(),
            publisher,
            stop: Mutex::new(false),
            stopping: Condvar::new(),
        });
        let mut sampler = Self { shared, reader: None, watcher: None };
        sampler.reader = Some(sampler.spawn("nvml", read)?);
        sampler.watcher = Some(sampler.spawn("nvml-watch", watch)?);
        Ok((sampler, frames))
    }

    fn spawn(&self, name: &str, body: fn(&Shared)) -> std::io::Result<JoinHandle<()>> {
        let shared = self.shared.clone();
        std::thread::Builder::new().name(name.into()).stack_size(STACK_BYTES).spawn(move || body(&shared))
    }

    /// Returns the current state as a full frame with the number of the last sent one. `None`
    /// before the first reading.
    pub fn latest(&self) -> Option<NodeFrame> {
        self.shared.publisher.latest()
    }

    /// Sends a full frame at once, for a receiver that missed a frame or starts anew.
    pub fn request_full(&self) {
        self.shared.publisher.request_full();
    }

    /// Adds the pods that have the devices to the frames.
    pub fn publish_holders(&self, holders: Holders) {
        self.shared.publisher.publish_holders(holders);
    }

    /// Stops both threads. A thread that is blocked in a call is abandoned after a second, because
    /// nothing can end such a call.
    pub fn stop(self) {
        drop(self);
    }
}

impl Drop for NodeSampler {
    fn drop(&mut self) {
        *self.shared.stop.lock().unwrap_or_else(PoisonError::into_inner) = true;
        self.shared.stopping.notify_all();
        let give_up = Instant::now() + STOP_WAIT;
        for thread in [self.watcher.take(), self.reader.take()].into_iter().flatten() {
            while !thread.is_finished() && Instant::now() < give_up {
                std::thread::sleep(Duration::from_millis(1));
            }
            if thread.is_finished() {
                // If the thread panicked, it has already written an error to stderr.
                let _ = thread.join();
            }
        }
    }
}

/// Runs the NVML thread.
fn read(shared: &Shared) {
    let mut known = KnownDevices::default();
    let mut missing = Backoff::between(shared.config.driver_retry);
    let mut lost = Backoff::between(shared.config.lost_retry);
    loop {
        let opened = shared.watch.during("nvmlInit_v2", || nvml::open(shared.config.nvml_lib.as_deref()));
        let cause = match opened {
            Ok(nvml) => {
                let opened = Instant::now();
                let end = session::run(&nvml, shared, &mut known, &mut lost);
                // A shorter session ended before its first reading, so the driver counts as
                // missing.
                if opened.elapsed() >= shared.config.interval {
                    missing.reset();
                }
                shared.watch.during("nvmlShutdown", || drop(nvml));
                match end {
                    SessionEnd::Stopped => return,
                    SessionEnd::Reopen => continue,
                    SessionEnd::Driver(cause) => cause,
                }
            }
            Err(error) => error.to_string(),
        };
        tracing::warn!(%cause, "no NVML");
        known.driver_gone(&format!("driver missing: {cause}"));
        shared.publisher.publish(DriverState::Missing { cause }, known.reports());
        if shared.stopped_before(Instant::now() + missing.next(None)) {
            return;
        }
    }
}

/// Runs the thread that detects blocked calls.
fn watch(shared: &Shared) {
    let limit = shared.config.stall_after;
    while !shared.stopped_before(Instant::now() + limit / 2) {
        if let Some((call, lasted)) = shared.watch.stalled(limit) {
            shared.publisher.publish_stall(call, lasted.as_millis() as u64);
        }
    }
}

/// Reads everything once and returns a full frame with the activity over one interval. A missing
/// driver or a blocked call is reported in the frame, not as an error.
pub fn run_once(config: NodeConfig) -> Result<NodeFrame, StartError> {
    let (sampler, mut frames) = NodeSampler::start(config)?;
    let frame = frames.blocking_recv();
    sampler.stop();
    frame.ok_or_else(|| StartError(std::io::Error::other("the NVML thread ended")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_doubles_to_limit_and_resets() {
        let seconds = Duration::from_secs;
        let mut backoff = Backoff::between((seconds(1), seconds(5)));
        let waits: Vec<_> = (0..5).map(|_| backoff.next(None).as_secs()).collect();
        assert_eq!(waits, [1, 2, 4, 5, 5]);
        backoff.reset();
        assert_eq!(backoff.next(None), seconds(1));
    }
}
