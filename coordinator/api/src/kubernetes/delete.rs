//! Deletes objects, one by one or by selectors.

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use engine::commands::{Command, DeletionTarget};
use futures_util::{StreamExt, TryStreamExt, stream};
use prost::Message;
use protocol::api::ListMetadata;
use serde::Deserialize;
use serde_json::{Value, json};

use super::call::Call;
use super::document::parse_json;
use super::format::json_response;
use super::kinds::Store;
use super::object::{metadata_text, name_of, version_of};
use super::protobuf::from_protobuf;
use super::{read, workloads};
use crate::body::RequestBody;
use crate::dry_run::{Deletion, DryRun};
use crate::errors::ApiError;
use crate::objects::WorkloadCopy;
use crate::workloads::{commit_end, ignore_state, submit, warning_headers};

/// The number of deletions of one request that wait for their commit at the same time.
const CONCURRENCY: usize = 256;

/// Kubernetes' `DeleteOptions`. Typed clients send them as protobuf.
#[derive(Message, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Options {
    #[prost(int64, optional, tag = 1)]
    grace_period_seconds: Option<i64>,
    #[prost(message, optional, tag = 2)]
    preconditions: Option<Preconditions>,
    #[prost(bool, optional, tag = 3)]
    orphan_dependents: Option<bool>,
    #[prost(string, optional, tag = 4)]
    propagation_policy: Option<String>,
    #[prost(string, repeated, tag = 5)]
    dry_run: Vec<String>,
}

#[derive(Message, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Preconditions {
    #[prost(string, optional, tag = 1)]
    uid: Option<String>,
    #[prost(string, optional, tag = 2)]
    resource_version: Option<String>,
}

impl Options {
    /// Reads the options of the body and the query. A dry run is noted in the call.
    fn of(call: &mut Call, body: &RequestBody) -> Result<Self, ApiError> {
        let mut options: Self = match body.bytes()?.trim_ascii() {
            [] => Self::default(),
            _ => from_protobuf(body.bytes()?).unwrap_or_else(|| parse_json(body.bytes()?))?,
        };
        options.grace_period_seconds = options.grace_period_seconds.or(call.params.parsed("gracePeriodSeconds")?);
        call.dry_run = DryRun::read(options.dry_run.iter().map(String::as_str).chain(call.params.given("dryRun")))?;
        let orphans = options.orphan_dependents == Some(true) || call.params.switch("orphanDependents")?;
        match options.propagation_policy.as_deref().or(call.params.text("propagationPolicy")) {
            policy if (orphans || policy == Some("Orphan")) && is_of_workloads(call) => Err(ApiError::Malformed(
                "propagationPolicy: a workload's members always end with it: write Background or Foreground".into(),
            )),
            None | Some("Background" | "Foreground" | "Orphan") => Ok(options),
            Some(_) => Err(call.kind.invalid_field(&call.name, "propagationPolicy", "write Background or Foreground")),
        }
    }

    fn warnings(&self, call: &Call) -> Vec<String> {
        let warning = "gracePeriodSeconds is ignored: shorten spec.gracePeriod first, or use `tidewater cancel --now`";
        Vec::from_iter((self.grace_period_seconds.is_some() && is_of_workloads(call)).then(|| warning.to_owned()))
    }
}

fn is_of_workloads(call: &Call) -> bool {
    matches!(call.kind.store, Store::Workloads(_))
}

/// Deletes an object. A workload stays until its attempt has ended.
pub async fn one(mut call: Call, body: &RequestBody) -> Result<Response, ApiError> {
    let options = Options::of(&mut call, body)?;
    let (object, copy) = read::existing(&call).await?;
    if let Some(copy) = copy
        && let Err(refusal) = workloads::check_writable(&call, &copy)
    {
        // Clients delete a Job, and then its pods.
        let goes_anyway = copy.workload.delete_requested;
        return if goes_anyway { Ok(json_response(StatusCode::OK, object.to_string())) } else { Err(refusal) };
    }
    let ending = commit(&call, check(&call, &object, options.preconditions.as_ref())?).await?;
    let ending = match (call.kind.store, ending.filter(|_| !call.dry_run.is_on())) {
        (Store::Workloads(projection), Some(copy)) => workloads::object(projection, &copy, &call.name),
        _ => None,
    };
    let (kind, uid) = (call.kind, metadata_text(&object, "uid"));
    let text = match ending.filter(|ending| metadata_text(ending, "uid") == uid) {
        Some(ending) => ending.to_string(),
        None => {
            let details = json!({"name": call.name, "group": kind.group(), "kind": kind.plural, "uid": uid});
            json!({"apiVersion": "v1", "kind": "Status", "metadata": {}, "status": "Success", "details": details})
                .to_string()
        }
    };
    Ok((warning_headers(&options.warnings(&call)), json_response(StatusCode::OK, text)).into_response())
}

/// Deletes the selected objects, and returns them.
pub async fn collection(mut call: Call, body: &RequestBody) -> Result<Response, ApiError> {
    let options = Options::of(&mut call, body)?;
    let (call, preconditions) = (&call, options.preconditions.as_ref());
    let (mut batches, version) = read::all(call).await?;
    let scope = call.namespace.as_ref().map(|namespace| format!("{namespace}/")).unwrap_or_default();
    let mut items = vec![];
    while let Some(mut objects) = batches.try_next().await? {
        // The pool `default` is shown, but not stored.
        objects.retain(|object| version_of(object).0 > 0);
        call.api.note_more_objects(objects.iter().map(|object| format!("{scope}{}", name_of(object))));
        let deletions = stream::iter(objects).map(|object| async move {
            let command = command(call, name_of(&object), check(call, &object, preconditions)?)?;
            match submit(&call.api, call.dry_run, &command, ignore_state).await {
                Ok(()) | Err(ApiError::NotFound(_)) => Ok(call.format.item(&object)),
                Err(error) => Err(error),
            }
        });
        items.extend(deletions.buffered(CONCURRENCY).try_collect::<Vec<_>>().await?);
    }
    let list =
        call.format.list(&ListMetadata { resource_version: version.to_string(), ..ListMetadata::default() }, &items);
    Ok((warning_headers(&options.warnings(call)), list).into_response())
}

/// Checks preconditions against an object, and returns those that the engine must check again.
fn check(call: &Call, object: &Value, preconditions: Option<&Preconditions>) -> Result<Deletion, ApiError> {
    let (kind, name) = (call.kind, name_of(object));
    let (uid, version) =
        preconditions.map_or((None, None), |given| (given.uid.as_deref(), given.resource_version.as_deref()));
    for (field, expected) in [("uid", uid), ("resourceVersion", version)] {
        let actual = metadata_text(object, field);
        if let Some(expected) = expected.filter(|expected| *expected != actual) {
            return Err(kind.conflict(name, &format!("Precondition failed: its {field} is {actual}, not {expected}")));
        }
    }
    let (uid, is_exact) = match kind.store {
        Store::Workloads(_) => (Deserialize::deserialize(&object["metadata"]["uid"]).ok(), version.is_some()),
        // The engine knows no UIDs of these, but another object would have another version.
        _ => (None, version.or(uid).is_some()),
    };
    Ok(Deletion { dry_run: call.dry_run, uid, version: is_exact.then(|| version_of(object)) })
}

/// Deletes the object in the request's path. Returns its workload if that is still ending.
pub async fn commit(call: &Call, deletion: Deletion) -> Result<Option<WorkloadCopy>, ApiError> {
    let command = command(call, &call.name, deletion)?;
    match workloads::key(call, &call.name).filter(|_| is_of_workloads(call)) {
        Some(key) => commit_end(&call.api, deletion.dry_run, &command, &key).await,
        None => submit(&call.api, deletion.dry_run, &command, |_, _| None).await,
    }
}

fn command(call: &Call, name: &str, deletion: Deletion) -> Result<Command, ApiError> {
    let target = match call.kind.store {
        Store::Workloads(_) => workloads::key(call, name)
            .map(|key| (DeletionTarget::Workload { key: key.clone(), uid: None }, Command::Delete { key })),
        Store::Objects(kind) => call.namespace.clone().map(|namespace| {
            let what = DeletionTarget::Object { kind, namespace, name: name.to_owned() };
            (what.clone(), Command::DeleteExactly { what, version: None })
        }),
        Store::Secrets => None,
        Store::Configuration(store) => (store.target)(name),
    };
    let (target, unconditional) = target.ok_or_else(|| call.kind.not_found(name))?;
    deletion.command(target, unconditional)
}
