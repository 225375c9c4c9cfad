//! The delay before a failed request to the API server is repeated. It doubles each time, is at
//! least what the server asked for, and stays short enough to notice soon when the server is back.

use std::time::Duration;

const FIRST: Duration = Duration::from_millis(100);
const LAST: Duration = Duration::from_secs(5);
/// The longest delay that a server can ask for.
const LONGEST_ASKED: Duration = Duration::from_secs(60);

/// The delay before the next attempt.
#[derive(Debug)]
pub struct Backoff {
    first: Duration,
    longest: Duration,
    next: Duration,
}

impl Default for Backoff {
    fn default() -> Self {
        Self::new()
    }
}

impl Backoff {
    /// Returns the delay after a first failure.
    pub fn new() -> Self {
        Self::between((FIRST, LAST))
    }

    /// Returns a backoff with another first and longest delay.
    pub fn between((first, longest): (Duration, Duration)) -> Self {
        Self { first, longest, next: first }
    }

    /// Returns the delay after another failure. `asked` is the server's `Retry-After`.
    pub fn next(&mut self, asked: Option<Duration>) -> Duration {
        let wait = self.next;
        self.next = (wait * 2).min(self.longest);
        wait.max(asked.unwrap_or_default().min(LONGEST_ASKED))
    }

    /// Waits after another failure without a `Retry-After`.
    pub async fn wait(&mut self) {
        tokio::time::sleep(self.next(None)).await;
    }

    /// Starts again with the shortest delay, after a success.
    pub fn reset(&mut self) {
        self.next = self.first;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_doubles_and_honours_retry_after() {
        let mut backoff = Backoff::new();
        let waits: Vec<u128> = (0..8).map(|_| backoff.next(None).as_millis()).collect();
        assert_eq!(waits, [100, 200, 400, 800, 1600, 3200, 5000, 5000]);
        assert_eq!(backoff.next(Some(Duration::from_secs(9))).as_secs(), 9);
        assert_eq!(backoff.next(Some(Duration::from_secs(1 << 40))).as_secs(), 60);
        backoff.reset();
        assert_eq!(backoff.next(None), FIRST);
    }
}
