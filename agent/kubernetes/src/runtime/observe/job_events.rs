//! Decodes watch events of Kubernetes' own Jobs from protobuf.
//!
//! Writing an event in protobuf costs an API server a small part of what JSON does, and it has done
//! so already where Kubernetes' controllers watch Jobs too. With thousands of small workloads, this
//! is a large part of the load that an agent puts on it.
//!
//! Field numbers are those of `generated.proto` in `k8s.io/apimachinery/pkg/runtime`,
//! `…/pkg/apis/meta/v1` and `k8s.io/api/batch/v1`; fields that are not named here are skipped.
//! Encoding: <https://kubernetes.io/docs/reference/using-api/api-concepts/#protobuf-encoding>.

use prost::Message;
use serde_json::{Value, json};

use super::watched::{StatusMetadata, StatusObject};
use crate::kube::{Failure, WatchEvent};
use crate::runtime::api_client::protobuf::{self, Metadata, read};

#[derive(prost::Message)]
struct WatchEventMessage {
    #[prost(string, tag = "1")]
    kind: String,
    #[prost(message, optional, tag = "2")]
    object: Option<RawExtension>,
}

#[derive(prost::Message)]
struct RawExtension {
    #[prost(bytes = "vec", tag = "1")]
    raw: Vec<u8>,
}

#[derive(prost::Message)]
struct Job {
    #[prost(message, optional, tag = "1")]
    metadata: Option<Metadata>,
    #[prost(message, optional, tag = "3")]
    status: Option<JobStatus>,
}

#[derive(prost::Message)]
pub(crate) struct JobStatus {
    #[prost(message, repeated, tag = "1")]
    conditions: Vec<Condition>,
    #[prost(int32, tag = "5")]
    succeeded: i32,
    #[prost(int32, tag = "6")]
    failed: i32,
    #[prost(string, tag = "7")]
    completed_indexes: String,
    #[prost(message, optional, tag = "8")]
    uncounted: Option<UncountedPods>,
    #[prost(string, tag = "10")]
    failed_indexes: String,
}

#[derive(prost::Message)]
struct UncountedPods {
    #[prost(string, repeated, tag = "1")]
    succeeded: Vec<String>,
    #[prost(string, repeated, tag = "2")]
    failed: Vec<String>,
}

#[derive(prost::Message)]
struct Condition {
    #[prost(string, tag = "1")]
    kind: String,
    #[prost(string, tag = "2")]
    status: String,
    #[prost(string, tag = "5")]
    reason: String,
    #[prost(string, tag = "6")]
    message: String,
}

/// Decodes one event.
pub(super) fn decode_event(event: &[u8]) -> Result<WatchEvent<StatusObject>, Failure> {
    let WatchEventMessage { kind, object } = WatchEventMessage::decode(event).map_err(Failure::broken)?;
    let object = object.unwrap_or_default().raw;
    if kind == "ERROR" {
        let protobuf::Refusal { message, reason, code } = read(&object).map_err(Failure::broken)?;
        return Err(Failure::refused(u16::try_from(code).unwrap_or_default(), &reason, message));
    }
    let job = status_object(read(&object).map_err(Failure::broken)?);
    match &*kind {
        "ADDED" | "MODIFIED" => Ok(WatchEvent::Applied(job)),
        "DELETED" => Ok(WatchEvent::Deleted(job)),
        "BOOKMARK" => Ok(WatchEvent::Bookmark(job.metadata.resource_version.unwrap_or_default())),
        _ => Err(Failure::Broken(format!("a watch event of the unknown type {kind:?}"))),
    }
}

/// Returns the Job as it would be read from JSON.
fn status_object(Job { metadata, status }: Job) -> StatusObject {
    let Metadata { name, namespace, resource_version, labels, uid, .. } = metadata.unwrap_or_default();
    let condition =
        |c: Condition| json!({ "type": c.kind, "status": c.status, "reason": c.reason, "message": c.message });
    let JobStatus { conditions, succeeded, failed, completed_indexes, uncounted, failed_indexes } =
        status.unwrap_or_default();
    let mut status = json!({
        "conditions": conditions.into_iter().map(condition).collect::<Value>(),
        "succeeded": succeeded,
        "failed": failed,
        "completedIndexes": completed_indexes,
        "failedIndexes": failed_indexes,
    });
    if let Some(pods) = uncounted.filter(|pods| !pods.succeeded.is_empty() || !pods.failed.is_empty()) {
        status["uncountedTerminatedPods"] = json!({"succeeded": pods.succeeded, "failed": pods.failed});
    }
    let metadata = StatusMetadata {
        name: Some(name),
        namespace: Some(namespace),
        resource_version: Some(resource_version),
        labels: Some(labels),
        uid: Some(uid).filter(|uid| !uid.is_empty()),
    };
    StatusObject { metadata, status }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::runtime::api_client::protobuf::{Refusal, encoded};

    /// The response of an API server v1.34 to a watch of one Job that exceeded its deadline:
    /// created, failed and deleted, between two bookmarks.
    const WATCHED: &[u8] = include_bytes!("../tests/jobs.bin");

    #[test]
    fn recorded_protobuf_watch_decodes() {
        let mut rest = WATCHED;
        let mut events = vec![];
        while let Some((length, after)) = rest.split_first_chunk::<4>() {
            let (event, next) = after.split_at(u32::from_be_bytes(*length) as usize);
            rest = next;
            events.push(match decode_event(event).unwrap() {
                WatchEvent::Bookmark(version) => format!("at {version}"),
                WatchEvent::Applied(job) => format!("put {}", text(&job)),
                WatchEvent::Deleted(job) => format!("gone {}", text(&job)),
            });
        }
        let failed = "FailureTarget True DeadlineExceeded: Job was active longer than specified deadline";
        assert_eq!(
            events,
            ["at 249", "put one a=b", &format!("put one a=b {failed}"), &format!("gone one a=b {failed}"), "at 265"]
        );
    }

    fn text(job: &StatusObject) -> String {
        let name = job.metadata.name.as_deref().unwrap();
        let labels = job.metadata.labels.as_ref().unwrap();
        let labels = labels.iter().map(|(key, value)| format!(" {key}={value}"));
        let first = job.status.pointer("/conditions/0").map(|c| {
            let of = |field: &str| c[field].as_str().unwrap().to_owned();
            format!(" {} {} {}: {}", of("type"), of("status"), of("reason"), of("message"))
        });
        [name.to_owned()].into_iter().chain(labels).chain(first).collect()
    }

    #[test]
    fn error_and_malformed_watch_events_fail() {
        let refusal = encoded(&Refusal { message: "too old".into(), reason: "Expired".into(), code: 410 });
        let job = encoded(&Job::default());
        let event = |kind: &str, raw: &[u8]| {
            WatchEventMessage { kind: kind.into(), object: Some(RawExtension { raw: raw.into() }) }.encode_to_vec()
        };
        let error = |frame: &[u8]| decode_event(frame).err().unwrap().to_string();
        assert_eq!(error(&event("ERROR", &refusal)), "the API server no longer has that version");
        assert_eq!(error(&event("MOVED", &job)), "a watch event of the unknown type \"MOVED\"");
        assert_eq!(error(&event("ADDED", b"{}")), "not a Kubernetes object in protobuf");
        assert!(decode_event(&event("ADDED", &job)[..9]).is_err());
    }
}
