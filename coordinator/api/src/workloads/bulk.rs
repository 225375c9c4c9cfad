//! Submissions of many workloads in one request, which becomes one entry of the log. Everything that
//! grows with the length of the list runs on another thread, except for applying that entry.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::extract::Query;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use coordinator::handle::{View, ViewCopy};
use engine::commands::{Command, Outcome, Refusal, Submission};
use engine::plan;
use manifest::Entry;
use protocol::api::{API_VERSION, MAX_LIST_ITEMS, SubmissionResult, SubmissionResults, WorkloadObject};
use protocol::ids::{Namespace, WorkloadKey};
use protocol::workload::WorkloadSpec;

use crate::archive::{self, FoundWorkload};
use crate::body::{JsonResponse, RequestBody};
use crate::dry_run::DryRun;
use crate::errors::ApiError;
use crate::params::Params;
use crate::workloads::admission::Admission;
use crate::workloads::submission::{self, Submitted};
use crate::{Api, objects, workloads};

/// How long the clusters are searched for the warnings of one list.
const WARNINGS_TIME: Duration = Duration::from_secs(1);

/// `POST …/submissions`: a list with workloads of any namespaces.
pub async fn create(
    api: Api,
    Query(params): Query<Params>,
    dry_run: DryRun,
    body: RequestBody,
) -> Result<Response, ApiError> {
    match submission::read(&api, body, None).await? {
        Submitted::List(list) => submit_list(&api, None, &params, dry_run, list).await,
        Submitted::Single(_) => {
            let text = "this path takes kind List: post a single workload to …/namespaces/NAMESPACE/workloads";
            Err(ApiError::MethodNotAllowed(text.into()))
        }
    }
}

/// Submits a list. `namespace` is that of the request's path.
pub async fn submit_list(
    api: &Api,
    namespace: Option<Namespace>,
    params: &Params,
    dry_run: DryRun,
    list: Vec<Entry>,
) -> Result<Response, ApiError> {
    let atomic = params.given("atomic").is_none() || params.switch("atomic")?;
    let with_objects = params.switch("objects")?;
    let admission = Admission::of(api, &list).await?;
    let (mut results, items) = api.compute(move || check(admission, namespace, list, atomic)).await??;
    if !items.is_empty() {
        let items = Arc::new(items);
        let command = Command::SubmitList { items: items.clone(), atomic };
        let look = |outcome: &Outcome, view: &View<'_>| (outcome.clone(), view.copy());
        api.note_objects(items.iter().map(|item| (&item.key, None)));
        let (Outcome::Listed(outcomes), seen) = workloads::submit(api, dry_run, &command, look).await? else {
            return Err(ApiError::Unavailable("unexpected result of a list".into()));
        };
        let objects = if with_objects { load_objects(api, &seen, &items, dry_run).await? } else { vec![] };
        results = api.compute(move || complete(results, &items, outcomes, objects, &seen)).await?;
    }
    api.note_objects(results.iter().map(|result| (format!("{}/{}", result.namespace, result.name), Some(result.code))));
    let code = match results.iter().map(|result| result.code).max() {
        None | Some(200) => StatusCode::OK,
        Some(201) => StatusCode::CREATED,
        Some(_) => StatusCode::MULTI_STATUS,
    };
    let results =
        SubmissionResults { api_version: API_VERSION.into(), kind: "SubmissionResults".into(), items: results };
    api.compute(move || (code, JsonResponse(&results)).into_response()).await
}

/// Admits the workloads. Returns a result for each, and those without an error.
fn check(
    mut admission: Admission,
    namespace: Option<Namespace>,
    list: Vec<Entry>,
    atomic: bool,
) -> Result<(Vec<SubmissionResult>, Vec<Submission>), ApiError> {
    let count = list.len();
    if count > MAX_LIST_ITEMS {
        let text = format!("the list has {count} items, and may have {MAX_LIST_ITEMS}: send several lists");
        return Err(ApiError::TooLarge(text));
    }
    let default = Namespace::new("default")?;
    let (mut results, mut items) = (Vec::with_capacity(count), Vec::with_capacity(count));
    for (index, mut entry) in list.into_iter().enumerate() {
        let namespace = namespace.as_ref().or(entry.workload.metadata.namespace.as_ref()).unwrap_or(&default).clone();
        let checked = admission.admit(&mut entry, namespace.clone());
        let metadata = entry.workload.metadata.of_client().map(Arc::new);
        let (name, warnings) = (entry.workload.metadata.name, entry.warnings);
        let mut result = SubmissionResult { namespace, name, code: 0, uid: None, error: None, warnings, object: None };
        match checked {
            Ok((key, uid)) => items.push(Submission { key, uid, spec: Arc::new(entry.workload.spec), metadata }),
            Err(error) if atomic => return Err(error.in_list(index)),
            Err(error) => reject(&mut result, &error),
        }
        results.push(result);
    }
    Ok((results, items))
}

fn reject(result: &mut SubmissionResult, error: &ApiError) {
    let status = error.status();
    (result.code, result.error) = (status.code, Some(Box::new(status)));
}

/// Fills in the results of the workloads that were proposed. `objects` is empty if none are wanted.
fn complete(
    mut results: Vec<SubmissionResult>,
    items: &[Submission],
    outcomes: Vec<Result<Outcome, Refusal>>,
    objects: Vec<WorkloadObject>,
    seen: &ViewCopy,
) -> Vec<SubmissionResult> {
    let (until, mut objects) = (Instant::now() + WARNINGS_TIME, objects.into_iter());
    let proposed = results.iter_mut().filter(|result| result.error.is_none());
    for ((result, item), outcome) in proposed.zip(items).zip(outcomes) {
        let object = objects.next();
        match outcome {
            Ok(outcome) => {
                result.code = if matches!(outcome, Outcome::Submitted { existed: true, .. }) { 200 } else { 201 };
                result.warnings.extend(workloads::state_warnings(&seen.state, &item.key));
                result.warnings.extend(warnings(seen, &item.spec, until));
                (result.uid, result.object) = (Some(item.uid), object.map(Box::new));
            }
            Err(refusal) => reject(result, &error_of(&item.key, refusal)),
        }
    }
    results
}

fn error_of(key: &WorkloadKey, refusal: Refusal) -> ApiError {
    match refusal {
        Refusal::Invalid(faults) => ApiError::Invalid { kind: "Workload", name: key.to_string(), faults },
        other => other.into(),
    }
}

fn warnings(seen: &ViewCopy, spec: &WorkloadSpec, until: Instant) -> Vec<String> {
    match Instant::now() < until {
        true => plan::warnings(&seen.state, &seen.capacity, spec),
        false => vec!["there was no time to check whether a cluster can hold it: `tidewater why` tells".into()],
    }
}

/// Returns an object for each item. It has no status if the workload does not exist.
async fn load_objects(
    api: &Api,
    seen: &ViewCopy,
    items: &Arc<Vec<Submission>>,
    dry_run: DryRun,
) -> Result<Vec<WorkloadObject>, ApiError> {
    let (seen, wanted, items) = (seen.clone(), items.clone(), items.clone());
    let find = move |item: &Submission| {
        let there = seen.state.find(&item.key).filter(|there| there.uid() == item.uid)?;
        Some(FoundWorkload::of(&seen.view(), there, &Default::default()))
    };
    let found: Vec<_> = api.compute(move || wanted.iter().map(find).collect()).await?;
    let exists: Vec<bool> = found.iter().map(Option::is_some).collect();
    let mut copies = archive::load(api.handle(), found.into_iter().flatten().collect()).await?.into_iter();
    let reader = api.clone();
    let object = move |(item, exists): (&Submission, bool)| {
        let copy = if exists { copies.next().flatten() } else { None };
        let mut object = copy.map_or_else(
            || objects::without_status(&item.key, item.uid, &item.spec),
            |copy| copy.shown_to(&reader).object(),
        );
        dry_run.strip_version(&mut object.metadata);
        object
    };
    api.compute(move || items.iter().zip(exists).map(object).collect()).await
}
