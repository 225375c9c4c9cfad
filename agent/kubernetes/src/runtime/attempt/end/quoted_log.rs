//! Adds the end of a failed container's log to the message of its failure. Kubernetes reports only the exit code.

use std::io;
use std::pin::pin;
use std::time::Duration;

use futures_util::io::{AsyncRead, AsyncReadExt};
use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use kube::api::LogParams;
use protocol::control::AttemptState;
use protocol::errors::FailureClass;
use protocol::failure::{SEARCHED_BYTES, with_log};

use crate::runtime::context::attempt::{AttemptContext, shorten};
use crate::runtime::objects::failure::{first_failed, member_failure, message_of};

/// The attempt keeps its GPUs meanwhile, so a kubelet that doesn't answer must not delay its end for long. A busy one
/// takes several seconds.
const PATIENCE: Duration = Duration::from_secs(10);
const LINES: i64 = 200;

/// Returns a final state with a message of limited length.
pub(crate) async fn add(context: &AttemptContext, state: AttemptState) -> AttemptState {
    let AttemptState::Failed { class: class @ FailureClass::User, message, exit_code: exit_code @ Some(_) } = state
    else {
        return shorten(state);
    };
    // An operator or a termination message may have quoted the log already.
    let (ending, log) = match message.split_once('\n') {
        Some((ending, log)) => (ending.trim_end_matches(':'), Some(log.to_owned())),
        None => (message.as_str(), read_log(context, &message).await),
    };
    let message = log.filter(|log| !log.is_empty()).map_or_else(|| ending.to_owned(), |log| with_log(ending, &log));
    shorten(AttemptState::Failed { class, message, exit_code })
}

/// Reads the end of the log of the container that a message is about.
async fn read_log(context: &AttemptContext, message: &str) -> Option<String> {
    let objects = context.shared.seen.objects(context.attempt);
    let is_subject = |pod: &&Pod| member_failure(pod).is_some_and(|failure| message.contains(message_of(&failure)));
    let pod = objects.pods.values().find(is_subject)?;
    let parameters =
        LogParams { container: Some(first_failed(pod)?.0.to_owned()), tail_lines: Some(LINES), ..LogParams::default() };
    let pods: Api<Pod> = Api::namespaced(context.api().client(), pod.metadata.namespace.as_deref()?);
    let name = pod.metadata.name.as_deref()?;
    let read = async { read_end(pods.log_stream(name, &parameters).await.map_err(io::Error::other)?).await };
    let log = tokio::time::timeout(PATIENCE, read).await.unwrap_or_else(|elapsed| Err(elapsed.into()));
    log.inspect_err(|error| tracing::debug!(%error, "the log of the failed container can't be read")).ok()
}

/// Returns the last [`SEARCHED_BYTES`] of a log. A progress bar makes a single line of megabytes.
async fn read_end(log: impl AsyncRead) -> io::Result<String> {
    let mut log = pin!(log);
    let mut end = vec![];
    while (&mut log).take(SEARCHED_BYTES as u64).read_to_end(&mut end).await? > 0 {
        end.drain(..end.len().saturating_sub(SEARCHED_BYTES));
    }
    Ok(String::from_utf8_lossy(&end).into_owned())
}

#[cfg(test)]
mod tests {
    use protocol::failure::MAX_QUOTED_BYTES;

    use super::*;

    #[tokio::test]
    async fn cause_survives_long_and_binary_output() -> io::Result<()> {
        let log = [&b"10%\r".repeat(1 << 20)[..], b"\xff\nKeyError: 'DATA'\n"].concat();
        let end = read_end(&log[..]).await?;
        assert!(end.ends_with("\nKeyError: 'DATA'\n"));
        assert_eq!(end.chars().count(), SEARCHED_BYTES);
        Ok(())
    }

    #[test]
    fn long_quote_of_an_operator_is_shortened() {
        let failure = |message| AttemptState::Failed { class: FailureClass::Infrastructure, message, exit_code: None };
        let quote = "x".repeat(MAX_QUOTED_BYTES);
        assert_eq!(shorten(failure(format!("lost\n{quote}y"))), failure(format!("lost\n{quote}…")));
    }
}
