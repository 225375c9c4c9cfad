//! The agent's copies of the logs of pods.

pub(super) mod copy;
pub(super) mod folder;
pub(super) mod output;
pub(super) mod source;
pub(super) mod streams;

/// Runs file operations outside the async threads.
pub(super) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match tokio::task::spawn_blocking(work).await {
        Ok(result) => result,
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        // The runtime is shutting down.
        Err(_) => std::future::pending().await,
    }
}
