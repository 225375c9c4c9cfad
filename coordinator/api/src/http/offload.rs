//! Reads that compute much. The core's thread, which also sends Raft's heartbeats, only copies the state
//! for them.

use crate::Api;
use crate::errors::ApiError;
use crate::shares::Work;
use coordinator::handle::{Consistency, View};

impl Api {
    /// Reads the state like [`Api::read`], but on another thread, where `look` may take long. It sees no
    /// single devices.
    ///
    /// # Errors
    /// The state can't be read.
    pub async fn read_aside<T: Send + 'static>(
        &self,
        consistency: Consistency,
        look: impl FnOnce(&View<'_>) -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        let copy = self.read(consistency, |view| view.copy()).await?;
        self.compute(move || look(&copy.view())).await
    }

    /// Runs a computation on a thread of its own.
    ///
    /// # Errors
    /// [`ApiError::Unavailable`] if this process is shutting down.
    pub async fn compute<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Result<T, ApiError> {
        run_blocking(self.turn(Work::Computation).await?, work).await
    }
}

/// Handles a large request on a thread of its own, so that other requests and probes don't wait for it.
pub(crate) async fn handle<T: Send + 'static>(
    api: Api,
    request: impl Future<Output = Result<T, ApiError>> + Send + 'static,
) -> Result<T, ApiError> {
    let runtime = tokio::runtime::Handle::current();
    // Large requests have a queue of their own, because they wait for computations.
    run_blocking(api.turn(Work::LargeRequest).await?, move || runtime.block_on(request)).await?
}

pub(crate) async fn run_blocking<T: Send + 'static>(
    turn: impl Send + 'static,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, ApiError> {
    let shutting_down = || ApiError::Unavailable("this coordinator is shutting down".into());
    // The work goes on if its client leaves, and must count until it is done.
    let done = spawn(move || {
        let _turn = turn;
        work()
    });
    done.await.map_err(|error| if error.is_panic() { ApiError::Internal } else { shutting_down() })
}

/// Starts blocking work within the caller's span.
pub(crate) fn spawn<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> tokio::task::JoinHandle<T> {
    // With a box, Tokio's task is compiled once for each type of result, instead of once for each caller.
    spawn_boxed(Box::new(work))
}

fn spawn_boxed<T: Send + 'static>(work: Box<dyn FnOnce() -> T + Send>) -> tokio::task::JoinHandle<T> {
    let span = tracing::Span::current();
    tokio::task::spawn_blocking(move || span.in_scope(work))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_panic_is_an_internal_error() {
        assert_eq!(run_blocking::<()>((), || panic!("on purpose")).await, Err(ApiError::Internal));
    }
}
