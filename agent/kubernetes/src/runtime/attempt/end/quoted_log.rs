//! Adds the end of a failed container's log to the message of its failure. Kubernetes reports only the exit code.

use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use kube::api::LogParams;
use protocol::control::AttemptState;
use protocol::errors::FailureClass;
use protocol::failure::{SEARCHED_BYTES, with_log};

use crate::runtime::context::attempt::{AttemptContext, shorten};
use crate::runtime::objects::failure::{first_failed, message_of, pod_failure};

/// The attempt keeps its GPUs meanwhile, so a kubelet that doesn't answer must not delay its end for long.
const PATIENCE: Duration = Duration::from_secs(2);
const LINES: i64 = 200;
/// Bounds the response for a log with very long lines.
const MAX_BYTES: usize = 32 * SEARCHED_BYTES;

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
    let is_subject = |pod: &&Pod| pod_failure(pod).is_some_and(|failure| message.contains(message_of(&failure)));
    let pod = objects.pods.values().find(is_subject)?;
    let parameters = LogParams {
        container: Some(first_failed(pod)?.0.to_owned()),
        tail_lines: Some(LINES),
        limit_bytes: Some(MAX_BYTES as i64),
        ..LogParams::default()
    };
    let pods: Api<Pod> = Api::namespaced(context.api().client(), pod.metadata.namespace.as_deref()?);
    let log = tokio::time::timeout(PATIENCE, pods.logs(pod.metadata.name.as_deref()?, &parameters)).await.ok()?;
    let log = log.inspect_err(|error| tracing::debug!(%error, "the log of the failed container can't be read")).ok()?;
    // The limit cuts off the end, which has the cause.
    (log.len() < MAX_BYTES).then_some(log)
}
