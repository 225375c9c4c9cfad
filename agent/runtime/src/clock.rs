//! The monotonic clock that all deadlines use.

use protocol::ids::MonotonicMs;

/// Returns the milliseconds since the machine started, including the time that it was suspended.
pub fn monotonic() -> MonotonicMs {
    #[cfg(feature = "planted")]
    if let Some(now) = SIMULATED.get() {
        return now;
    }
    MonotonicMs(pod_guard::clock::since_boot_ms())
}

#[cfg(feature = "planted")]
thread_local! {
    static SIMULATED: std::cell::Cell<Option<MonotonicMs>> = const { std::cell::Cell::new(None) };
}

/// Sets the time that this thread reads, or lets it read the real one. Only test builds can.
#[cfg(feature = "planted")]
pub fn simulate(now: Option<MonotonicMs>) {
    SIMULATED.set(now);
}
