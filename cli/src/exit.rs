//! Exit codes, which scripts rely on, and the error messages at the end of a command.

use std::process::ExitCode;

use tidewater_client::{ClientError, ConfigError};

use crate::federation::TunnelError;
use crate::render::Out;

/// The exit codes in the help.
pub const HELP: &str = "\
Exit codes:
    0   success; with --wait or --follow: every workload succeeded
    1   the request was rejected, or the workload failed or was cancelled
    2   invalid usage or input; nothing was sent
    3   no such workload or cluster
    4   the server is unreachable
    5   an agent replica lost its Lease; restart it
  124   the command exceeded --timeout
  130   interrupted; submitted workloads continue";

/// Errors with their own exit code.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// The user's input is invalid, and nothing was sent. There is one line for each problem.
    #[error("{}", .0.join("\n"))]
    Input(Vec<String>),
    /// A workload that the command waited for did not succeed.
    #[error("{0}")]
    Workload(String),
    /// A workload has no such task or log.
    #[error("{0}")]
    NotFound(String),
    /// `doctor` has found this many problems.
    #[error("found {0} {noun}", noun = if *.0 == 1 { "problem" } else { "problems" })]
    Problems(usize),
    /// `doctor` has found no problems, but some of its sources failed.
    #[error("some checks could not run")]
    Incomplete,
    /// The time of `--timeout` has passed.
    #[error("timed out after {0} (--timeout)")]
    TimedOut(protocol::resources::Span),
    /// The command was interrupted by Ctrl-C.
    #[error("{0}")]
    Interrupted(String),
    /// A command in a workload has exited with this code, which is passed on without a message.
    #[error("the command exited with code {0}")]
    Remote(u8),
    /// The reader of the output has exited, like `head` does. This is not an error.
    #[error("the reader of the output is gone")]
    ReaderGone,
}

impl Failure {
    /// Returns the error for a single problem of the input.
    pub fn input(problem: impl Into<String>) -> Self {
        Failure::Input(vec![problem.into()])
    }
}

/// Returns the exit code for an error.
fn code(error: &anyhow::Error) -> u8 {
    if let Some(failure) = error.downcast_ref::<Failure>() {
        return match failure {
            Failure::Input(_) => 2,
            Failure::Workload(_) | Failure::Problems(_) => 1,
            Failure::NotFound(_) => 3,
            Failure::Incomplete => 4,
            Failure::TimedOut(_) => 124,
            Failure::Interrupted(_) => 130,
            Failure::Remote(code) => *code,
            Failure::ReaderGone => 0,
        };
    }
    if let Some(error) = error.downcast_ref::<ConfigError>() {
        return match error {
            ConfigError::NoServer { .. } | ConfigError::UnreadableKubeconfig { .. } => 4,
            _ => 2,
        };
    }
    if error.is::<TunnelError>() {
        return 4;
    }
    match error.downcast_ref::<ClientError>() {
        Some(ClientError::Code(_) | ClientError::BadServer { .. } | ClientError::BadProxy(_)) => 2,
        Some(ClientError::Unreachable { .. } | ClientError::Untrusted { .. } | ClientError::IncompleteLog { .. }) => 4,
        Some(ClientError::Refused { status, .. }) => match (status.code, status.reason.as_str()) {
            (404, _) => 3,
            (400 | 422, _) => 2,
            (503, _) => 4,
            _ => 1,
        },
        _ => 1,
    }
}

/// Prints an error, if there is one, and returns the exit code of the process.
pub fn report(ended: anyhow::Result<()>, out: &Out) -> ExitCode {
    let Err(error) = ended else { return ExitCode::SUCCESS };
    match error.downcast_ref::<Failure>() {
        Some(Failure::ReaderGone | Failure::Remote(_)) => {}
        Some(Failure::Input(problems)) => problems.iter().for_each(|problem| out.error(problem)),
        Some(Failure::Interrupted(hint)) => out.note(hint),
        _ => out.error(&format!("{error:#}")),
    }
    ExitCode::from(code(&error))
}
