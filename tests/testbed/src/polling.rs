//! The pace at which tests poll.

use std::time::Duration;

/// The longest pause, so that a test still notices a change soon.
const LONGEST_PAUSE: Duration = Duration::from_millis(500);

/// Returns the pause after a poll that took this long. A poll that runs `kubectl` or lists many objects would otherwise
/// keep a core busy while its test only waits.
pub fn pause_after(took: Duration, shortest: Duration) -> Duration {
    (3 * took).min(LONGEST_PAUSE).max(shortest)
}
