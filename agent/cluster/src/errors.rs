//! The errors of the cluster role.

use super::journal::JournalError;

/// An error while opening an agent.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The journal failed.
    #[error(transparent)]
    Journal(#[from] JournalError),
}

/// An error of a step. The process must end: only the journal's content counts, and the next start
/// reads it again.
#[derive(Debug, thiserror::Error)]
pub enum StepError {
    /// The journal failed. The outputs of this step must not be used.
    #[error(transparent)]
    Journal(#[from] JournalError),
    /// An earlier step failed.
    #[error("the agent's journal has failed: restart the process")]
    Dead,
}
