//! The events of an attempt's pods, as lines of text. Events outlive their pods by an hour, so the names of the pods are
//! written to a file as an attempt ends.

use std::collections::BTreeSet;
use std::io;

use k8s_openapi::api::core::v1::{Event, Pod};
use kube::Api;
use kube::api::ListParams;
use protocol::ids::{AttemptId, UnixMs};
use protocol::log_lines::format_time;
use serde::{Deserialize, Serialize};

use crate::runtime::context::shared::Shared;
use crate::runtime::log_store::output::{KubernetesLog, LogError};
use crate::runtime::objects::kind::Kind;

/// The pods of an attempt.
#[derive(Serialize, Deserialize)]
struct PodNames {
    namespace: String,
    names: BTreeSet<String>,
}

impl PodNames {
    fn observed(shared: &Shared, attempt: AttemptId) -> Option<Self> {
        let objects = shared.seen.objects(attempt);
        let pods: Vec<&Pod> = objects.pods.values().chain(objects.removed.iter().map(|pod| &**pod)).collect();
        let namespace = pods.iter().find_map(|pod| pod.metadata.namespace.clone())?;
        Some(Self { namespace, names: pods.iter().filter_map(|pod| pod.metadata.name.clone()).collect() })
    }
}

/// Writes the names of an ending attempt's pods to a file.
pub(super) async fn remember_pods(shared: &Shared, attempt: AttemptId) -> io::Result<()> {
    let Some((path, pods)) = shared.logs.pods_path(attempt).zip(PodNames::observed(shared, attempt)) else {
        return Ok(());
    };
    if let Some(folder) = path.parent() {
        tokio::fs::create_dir_all(folder).await?;
    }
    tokio::fs::write(path, serde_json::to_vec(&pods)?).await
}

/// Reads the events of an attempt's pods, the oldest first.
pub(crate) async fn read_events(shared: &Shared, attempt: AttemptId) -> Result<KubernetesLog, LogError> {
    let remembered = async {
        let bytes = tokio::fs::read(shared.logs.pods_path(attempt)?).await.ok()?;
        serde_json::from_slice(&bytes).ok()
    };
    let pods = remembered.await.or_else(|| PodNames::observed(shared, attempt)).ok_or(LogError::Unknown)?;
    let mut fields = format!("involvedObject.kind={}", Kind::Pod);
    if let Some(name) = pods.names.first().filter(|_| pods.names.len() == 1) {
        fields += &format!(",involvedObject.name={name}");
    }
    let events: Api<Event> = Api::namespaced(shared.api.client(), &pods.namespace);
    let listed = shared.api.pages_with(&events, ListParams::default().fields(&fields)).await;
    let (events, _) = listed.map_err(|error| LogError::Cluster(error.to_string()))?;
    let is_own = |event: &&Event| event.involved_object.name.as_ref().is_some_and(|name| pods.names.contains(name));
    let mut lines: Vec<String> = events.iter().filter(is_own).map(line).collect();
    lines.sort_unstable();
    let (chunks, log) = KubernetesLog::channel();
    // The channel is empty, and its receiver is right here.
    let _ = chunks.try_send(Ok(lines.concat().into()));
    Ok(log)
}

/// Formats an event like a line of a log, which begins with its time.
fn line(event: &Event) -> String {
    // The scheduler writes events of the newer API, which count in a series.
    let series = event.series.as_ref();
    let precise = series.and_then(|series| series.last_observed_time.as_ref()).or(event.event_time.as_ref());
    let time = precise.map(|time| time.0).max(event.last_timestamp.as_ref().map(|time| time.0));
    let time = time.or(event.metadata.creation_timestamp.as_ref().map(|time| time.0));
    let time = format_time(UnixMs(time.and_then(|time| time.as_millisecond().try_into().ok()).unwrap_or(0)));
    let [pod, kind, reason, message] = [&event.involved_object.name, &event.type_, &event.reason, &event.message]
        .map(|text| text.as_deref().unwrap_or_default());
    let count = series
        .and_then(|series| series.count)
        .or(event.count)
        .filter(|count| *count > 1)
        .map(|count| format!(" ({count} times)"))
        .unwrap_or_default();
    format!("{time}{pod} | {kind} {reason}: {}{count}\n", message.replace(char::is_control, " "))
}
