//! Single workloads: submit, look up and end. Lists are in `listing` and `bulk`.

pub(crate) mod admission;
pub mod archive;
pub(crate) mod bulk;
pub(crate) mod code;
pub(crate) mod controls;
pub mod dashboard;
pub(crate) mod enter;
pub mod explain;
pub(crate) mod forecast;
pub mod forget;
pub(crate) mod hold;
pub mod listing;
pub(crate) mod older_clients;
pub(crate) mod reasons;
pub(crate) mod rerun;
pub(crate) mod scan;
pub(crate) mod schedules;
pub(crate) mod submission;
pub(crate) mod tasks;
pub(crate) mod tunnel;
pub mod watch;

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::{Path, Query};
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use engine::commands::MAX_REASON;
use engine::commands::{Command, Outcome, Refusal};
use engine::level::Level;
use engine::plan;
use engine::state::WorkloadRecord;
use manifest::Entry;
use protocol::access::{MAX_SUBJECT, is_subject_name};
use protocol::api::{ClientMetadata, WorkloadObject};
use protocol::ids::{Namespace, Uid, WorkloadKey, WorkloadName};
use protocol::workload::WorkloadSpec;
use tokio::time::Instant;

use self::admission::Admission;
use self::reasons::Reasons;
use self::submission::Submitted;
use crate::archive::{FoundWorkload, find};
use crate::body::{JsonResponse, RequestBody};
use crate::dry_run::DryRun;
use crate::errors::ApiError;
use crate::objects::WorkloadCopy;
use crate::params::Params;
use crate::{Api, format};
use coordinator::handle::{Consistency, ProposeError, View, ViewCopy};

/// The delay before the first retry of a proposal. It is short because a new leader has usually
/// been elected by the time the loss of the old one is noticed.
const FIRST_RETRY_DELAY: Duration = Duration::from_millis(5);
/// The maximum delay between retries. It doubles after each one.
const MAX_RETRY_DELAY: Duration = Duration::from_millis(100);
/// The most characters of a warning in a header. Warnings quote manifests, and clients limit headers.
const MAX_WARNING_LENGTH: usize = 2048;

/// Parses the namespace and name in a path.
///
/// # Errors
/// [`ApiError::Malformed`] if either is invalid.
pub fn key(path: (String, String)) -> Result<WorkloadKey, ApiError> {
    Ok(WorkloadKey { namespace: Namespace::new(path.0)?, name: WorkloadName::new(path.1)? })
}

/// Parses a key in the form `namespace/name`.
pub fn parse_key(text: &str) -> Option<WorkloadKey> {
    let (namespace, name) = text.split_once('/')?;
    key((namespace.to_owned(), name.to_owned())).ok()
}

/// Returns the error for a workload that does not exist.
pub fn no_workload(key: &WorkloadKey) -> ApiError {
    Refusal::NoWorkload { key: key.clone() }.into()
}

/// Returns a workload, or `None` if it does not exist.
pub async fn look_up(api: &Api, key: WorkloadKey, consistency: Consistency) -> Result<Option<WorkloadCopy>, ApiError> {
    let tenant = api.tenant();
    let found = api.read_with_reasons(consistency, move |view, waiting| {
        find(view.state, &key, tenant.as_deref()).map(|there| FoundWorkload::of(view, there, waiting))
    });
    Ok(api.load_workloads(found.await?.into_iter().collect()).await?.pop())
}

/// `GET …/namespaces/{ns}/workloads/{name}/copy`: the object to submit in order to run a workload again.
pub async fn copy(api: Api, Path(path): Path<(String, String)>) -> Result<Json<manifest::Entry>, ApiError> {
    let key = key(path)?;
    let found = look_up(&api, key.clone(), Consistency::Linearizable).await?.ok_or_else(|| no_workload(&key))?;
    Ok(Json(manifest::Entry::rerun_of(found.object())))
}

/// `POST …/namespaces/{ns}/submissions`: one job or several. It is safe to repeat for those with UIDs.
pub async fn create(
    api: Api,
    Path(namespace): Path<String>,
    Query(params): Query<Params>,
    dry_run: DryRun,
    body: RequestBody,
) -> Result<Response, ApiError> {
    let namespace = Namespace::new(namespace)?;
    // Reading consumes the body. It is part of the connection's buffer, which is then free for the
    // next request.
    let entry = match submission::read(&api, body, Some(&namespace)).await? {
        Submitted::List(list) => {
            return Box::pin(bulk::submit_list(&api, Some(namespace), &params, dry_run, list)).await;
        }
        Submitted::Single(entry) => entry,
    };
    let metadata = entry.workload.metadata.of_client();
    Ok(created_response(create_one(&api, entry, namespace, metadata, dry_run).await?, dry_run))
}

fn created_response(Created { shown, is_new, warnings }: Created, dry_run: DryRun) -> Response {
    let mut shown = shown.map_or_else(|object| *object, |copy| copy.object());
    dry_run.strip_version(&mut shown.metadata);
    let code = if is_new { StatusCode::CREATED } else { StatusCode::OK };
    (code, warning_headers(&warnings), JsonResponse(&shown)).into_response()
}

/// The result of a submission.
pub(crate) struct Created {
    /// The workload, or an object without a status if this replica has not applied the submission yet.
    pub shown: Result<WorkloadCopy, Box<WorkloadObject>>,
    /// False if the submission was repeated.
    pub is_new: bool,
    pub warnings: Vec<String>,
}

/// Admits and submits a workload. It is boxed, because each future on the way would copy it.
pub(crate) fn create_one(
    api: &Api,
    entry: Box<Entry>,
    namespace: Namespace,
    metadata: Option<ClientMetadata>,
    dry_run: DryRun,
) -> impl Future<Output = Result<Created, ApiError>> {
    create_wrapped(api, entry, namespace, dry_run, |submission| submission.with_metadata(metadata))
}

/// Does the same, and proposes the command that `wrap` makes of the submission.
async fn create_wrapped(
    api: &Api,
    mut entry: Box<Entry>,
    namespace: Namespace,
    dry_run: DryRun,
    wrap: impl FnOnce(Command) -> Command,
) -> Result<Created, ApiError> {
    let (key, uid);
    (entry, key, uid) = admit(api, entry, namespace).await?;
    let (mut all_warnings, object) = (std::mem::take(&mut entry.warnings), &mut entry.workload);
    api.note_objects([(&key, None)]);
    let spec = Arc::new(std::mem::take(&mut object.spec));
    let command = wrap(Command::Submit { key: key.clone(), uid, spec });
    let (about, reasons) = (Arc::new(key.clone()), dry_run.cache(api.reasons()));
    let look = move |outcome: &Outcome, view: &View<'_>| {
        (outcome.clone(), submitted(view, &reasons, &about, uid), state_warnings(view.state, &about))
    };
    let (outcome, copy, of_pool) = match submit(api, dry_run, &command, look).await {
        Ok(result) => result,
        Err(ApiError::AlreadyExists(text)) => return Err(name_taken(api, &key, text).await),
        Err(error) => return Err(error),
    };
    let (version, existed) = match outcome {
        Outcome::Submitted { version, existed } => (version, existed),
        other => return Err(ApiError::Unavailable(format!("unexpected result of a submission: {other:?}"))),
    };
    all_warnings.extend(of_pool);
    let (found, warnings) = copy.unzip();
    let warnings = match warnings {
        Some(Warnings::Known(warnings)) => warnings,
        Some(Warnings::Unknown(seen, spec)) => {
            let search = api.compute(move || plan::warnings(&seen.state, &seen.capacity, &spec));
            // The workload is submitted, whatever becomes of this.
            tokio::time::timeout(api.settings().timeout, search).await.unwrap_or(Ok(vec![])).unwrap_or_default()
        }
        None => vec![],
    };
    let copy = api.load_workloads(found.into_iter().collect()).await?.pop();
    all_warnings.extend(warnings);
    let shown = copy.ok_or_else(|| {
        object.spec = command.submissions().map(|(.., spec)| spec.clone()).next().unwrap_or_default();
        object.metadata.namespace = Some(key.namespace);
        object.metadata.uid = Some(uid);
        object.metadata.resource_version = Some(version.to_string());
        object.status = None;
        Box::new(object.clone())
    });
    Ok(Created { shown, is_new: !existed, warnings: all_warnings })
}

/// Returns the warnings about the pools and the dependencies of a new workload.
fn state_warnings(state: &engine::State, key: &WorkloadKey) -> Vec<String> {
    let mut warnings = crate::past::budgets::warnings(state, key);
    warnings.extend(state.grace_period_warning(key));
    warnings.extend(state.dependency_warnings(key));
    warnings
}

/// Admits a workload, on another thread if it has a manifest.
pub(crate) async fn admit(
    api: &Api,
    mut entry: Box<Entry>,
    namespace: Namespace,
) -> Result<(Box<Entry>, WorkloadKey, Uid), ApiError> {
    let mut admission = Admission::of(api, std::slice::from_ref(&*entry)).await?;
    let is_slow = admission.is_slow();
    let admit = move || admission.admit(&mut entry, namespace).map(|(key, uid)| (entry, key, uid));
    if is_slow { Box::pin(api.compute(admit)).await? } else { admit() }
}

/// Returns the error for a name that is in use. If its workload is being deleted, the message says
/// when the name becomes free.
async fn name_taken(api: &Api, key: &WorkloadKey, text: String) -> ApiError {
    let (wanted, tenant) = (key.clone(), api.tenant());
    let deleted = move |view: &View<'_>| matches!(find(view.state, &wanted, tenant.as_deref()), Some(WorkloadRecord::InMemory(w)) if w.delete_requested);
    ApiError::AlreadyExists(match api.read(Consistency::Stale, deleted).await {
        Ok(true) => format!("workload {key} is being deleted: its name becomes free once its attempt has ended"),
        _ => text,
    })
}

/// The warnings about a submission.
enum Warnings {
    Known(Vec<String>),
    /// To find them, all clusters must be searched. This takes too long for the core's thread.
    Unknown(Box<ViewCopy>, Arc<WorkloadSpec>),
}

/// Returns a submitted workload with warnings about it, or `None` if this replica does not have it
/// yet.
fn submitted(view: &View<'_>, reasons: &Reasons, key: &WorkloadKey, uid: Uid) -> Option<(FoundWorkload, Warnings)> {
    let there = view.state.find(key).filter(|there| there.uid() == uid)?;
    let found = reasons.with(view, |waiting| FoundWorkload::of(view, there, waiting));
    let warnings = match there {
        WorkloadRecord::InMemory(workload) => match plan::quick_warnings(view.state, view.capacity, &workload.spec) {
            Some(warnings) => Warnings::Known(warnings),
            None => Warnings::Unknown(Box::new(view.copy()), workload.spec.clone()),
        },
        // The workload has already ended, so warnings would be useless.
        WorkloadRecord::Archived(..) => Warnings::Known(vec![]),
    };
    Some((found, warnings))
}

/// Returns warnings as headers in Kubernetes' format, `Warning: 299 - "…"`.
pub(crate) fn warning_headers(warnings: &[String]) -> HeaderMap {
    let mut headers = HeaderMap::new();
    for warning in warnings {
        let mut text = String::with_capacity(warning.len().min(MAX_WARNING_LENGTH) + 16) + "299 - \"";
        for c in warning.chars().take(MAX_WARNING_LENGTH) {
            match c {
                '"' | '\\' => text.extend(['\\', c]),
                ' '..='~' => text.push(c),
                _ => text.push('?'),
            }
        }
        if let Ok(value) = HeaderValue::try_from(text + "\"") {
            headers.append(HeaderName::from_static("warning"), value);
        }
    }
    headers
}

/// `POST …/namespaces/{ns}/workloads/{name}/cancel?now=true&user=NAME&reason=TEXT`
pub async fn cancel(
    api: Api,
    Path(path): Path<(String, String)>,
    Query(params): Query<Params>,
    dry_run: DryRun,
) -> Result<Json<WorkloadObject>, ApiError> {
    let (key, is_immediate) = (key(path)?, params.switch("now")?);
    let user = requester(&params)?;
    // The user's name is not worth an error while an upgrade is unfinished.
    let command = match is_immediate || api.read(Consistency::Stale, |view| view.state.level >= Level(4)).await? {
        true => Command::CancelBy { key: key.clone(), user, is_immediate },
        false => Command::Cancel { key: key.clone() },
    };
    let left = end(&api, dry_run, &with_reason(command, &params)?, &key).await?;
    left.map(Json).ok_or_else(|| no_workload(&key))
}

/// Adds the parameter `reason` to a command that cancels.
fn with_reason(command: Command, params: &Params) -> Result<Command, ApiError> {
    let Some(reason) = params.text("reason") else { return Ok(command) };
    if reason.chars().count() > MAX_REASON || reason.contains(char::is_control) {
        return Err(ApiError::Malformed(format!("the reason must be one line of at most {MAX_REASON} characters")));
    }
    Ok(Command::WithReason { reason: reason.to_owned(), command: Box::new(command) })
}

/// Returns the parameter `user`, which names who cancels if nobody signs in.
fn requester(params: &Params) -> Result<String, ApiError> {
    let user = params.text("user").unwrap_or_default();
    if !user.is_empty() && !is_subject_name(user) {
        return Err(ApiError::Malformed(format!("parameter user: write one line of at most {MAX_SUBJECT} bytes")));
    }
    Ok(user.to_owned())
}

/// Commits a command that ends a workload. Returns the workload, or `None` if it is deleted.
pub async fn end(
    api: &Api,
    dry_run: DryRun,
    command: &Command,
    key: &WorkloadKey,
) -> Result<Option<WorkloadObject>, ApiError> {
    Ok(commit_end(api, dry_run, command, key).await?.map(|copy| dry_run.show(&copy)))
}

pub(crate) async fn commit_end(
    api: &Api,
    dry_run: DryRun,
    command: &Command,
    key: &WorkloadKey,
) -> Result<Option<WorkloadCopy>, ApiError> {
    let (about, reasons) = (key.clone(), dry_run.cache(api.reasons()));
    let look = move |_: &Outcome, view: &View<'_>| {
        let there = view.state.find(&about).filter(|_| dry_run.is_on())?;
        Some(reasons.with(view, |waiting| FoundWorkload::of(view, there, waiting)))
    };
    let simulated = submit(api, dry_run, command, look).await?;
    match dry_run.is_on() {
        true => Ok(api.load_workloads(simulated.into_iter().collect()).await?.pop()),
        false => look_up(api, key.clone(), Consistency::Linearizable).await,
    }
}

/// Ignores the state after a command, for callers of [`submit`] that don't need it.
pub fn ignore_state(_: &Outcome, _: &View<'_>) {}

/// Proposes a command as the request's user, and again if it was certainly lost with its leader. Submissions are also
/// repeated if they may have taken effect, because their UID creates only one workload. Calls
/// `look` with the state right after the command. A dry run commits nothing.
///
/// # Errors
/// The command was rejected or not confirmed within the time limit.
pub async fn submit<T: Send + 'static>(
    api: &Api,
    dry_run: DryRun,
    command: &Command,
    look: impl Fn(&Outcome, &View<'_>) -> T + Clone + Send + 'static,
) -> Result<T, ApiError> {
    if dry_run.is_on() {
        api.note_dry_run();
        return Box::pin(DryRun::apply(api, api.as_user(command.clone()), look)).await.map_err(|e| e.about(command));
    }
    let with_code = code::submitted_by(command);
    if !with_code.is_empty() {
        Box::pin(code::confirm(api, with_code)).await?;
    }
    let limit = api.settings().timeout;
    let deadline = Instant::now() + limit;
    let mut pause = FIRST_RETRY_DELAY;
    loop {
        let result = tokio::time::timeout_at(
            deadline,
            api.handle().propose_and_look(api.as_user(command.clone()), look.clone()),
        )
        .await;
        let result = result.unwrap_or(Err(ProposeError::Unconfirmed));
        api.metrics().proposal(&result);
        let waited = || format::span(u64::try_from(limit.as_millis()).unwrap_or(u64::MAX));
        let can_repeat = match &result {
            Err(ProposeError::Lost) => true,
            Err(ProposeError::Unconfirmed) => command.is_submission(),
            _ => false,
        };
        match result {
            Err(_) if can_repeat && Instant::now() + pause < deadline => {
                tokio::time::sleep(pause).await;
                pause = (pause * 2).min(MAX_RETRY_DELAY);
            }
            Err(ProposeError::Lost) => {
                let text = format!("no leader accepted the request within {}, and it had no effect", waited());
                return Err(ApiError::Unavailable(text));
            }
            Err(ProposeError::Unconfirmed) => {
                let remedy = match command.is_submission() {
                    true => ", and it is safe to send it again with the same uid",
                    false => ": look whether it did before you send it again",
                };
                return Err(ApiError::Unavailable(format!(
                    "no leader confirmed the request within {}; it may still take effect{remedy}",
                    waited()
                )));
            }
            result => return result.map_err(|e| ApiError::from(e).about(command)),
        }
    }
}
