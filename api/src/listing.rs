//! Lists of workloads, as a whole or in pages, optionally followed by a watch.
//!
//! A whole list is a single read, because it shows one version. A page is made of several reads of
//! a few hundred workloads each, so that even large pages don't block the core's thread.

use axum::Json;
use axum::extract::{Path, Query};
use axum::response::{IntoResponse, Response};
use protocol::api::{API_VERSION, List, WorkloadObject};
use protocol::ids::{LogIndex, Namespace, WorkloadKey};
use tokio::task::JoinHandle;

use super::Api;
use super::archive::FoundWorkload;
use super::errors::ApiError;
use super::kubernetes::Format;
use super::objects::WorkloadCopy;
use super::paging::{Page, Remainder};
use super::params::Params;
use super::watch::{self, WatchStart, WholeWorkloads, WorkloadFilter};
use super::workloads::parse_key;
use coordinator::handle::Consistency;

/// The number of workloads that one read copies for a page.
pub(crate) const BATCH_SIZE: usize = 250;

/// `GET /apis/tidewater.dev/v1/workloads`
pub async fn list_all(api: Api, Query(params): Query<Params>) -> Result<Response, ApiError> {
    list_or_watch(api, None, params).await
}

/// `GET …/namespaces/{ns}/workloads`
pub async fn list(api: Api, Path(namespace): Path<String>, Query(params): Query<Params>) -> Result<Response, ApiError> {
    list_or_watch(api, Some(Namespace::new(namespace)?), params).await
}

async fn list_or_watch(api: Api, namespace: Option<Namespace>, params: Params) -> Result<Response, ApiError> {
    let filter = WorkloadFilter { namespace, name: params.selected_name()?.map(str::to_owned), tenant: api.tenant() };
    let consistency = params.consistency()?;
    if !params.switch("watch")? {
        let page = Page::from_params(&params, list_name(&filter))?;
        if !page.is_whole() {
            return Ok(Json(read_page(&api, &filter, &page, consistency).await?).into_response());
        }
        let (copies, version) = read_all(&api, filter, consistency).await?;
        let respond = move |copies: &[_]| Json(page.list(KIND, version, objects(copies), None)).into_response();
        return convert(&api, copies, respond).await;
    }
    if params.text("continue").is_some() {
        return Err(ApiError::Malformed(
            "parameter continue: a watch is not paged: watch from the resourceVersion of a page, without continue"
                .into(),
        ));
    }
    let (timeout, format) = (params.timeout()?, Format::plain(API_VERSION, "Workload"));
    // As in Kubernetes, a watch without a version, or from version 0, begins with the current
    // objects.
    let start = match params.parsed::<u64>("resourceVersion")?.filter(|v| *v > 0) {
        Some(version) => WatchStart::After(LogIndex(version)),
        None => {
            let (copies, version) = read_all(&api, filter.clone(), consistency).await?;
            let added = |copy: &WorkloadCopy| watch::line("ADDED", &copy.object()).to_string();
            let mut lines: String = convert(&api, copies, move |copies| copies.iter().map(added).collect()).await?;
            lines.push_str(&format.bookmark(version));
            WatchStart::With(lines, version)
        }
    };
    watch::respond(api, filter, start, timeout, Box::new(WholeWorkloads(format))).await
}

const KIND: &str = "WorkloadList";

/// Converts workloads, on another thread if they are so many that other requests would wait for them.
async fn convert<T: Send + 'static>(
    api: &Api,
    copies: Vec<WorkloadCopy>,
    work: impl FnOnce(&[WorkloadCopy]) -> T + Send + 'static,
) -> Result<T, ApiError> {
    if copies.len() <= BATCH_SIZE { Ok(work(&copies)) } else { api.compute(move || work(&copies)).await }
}

fn objects(copies: &[WorkloadCopy]) -> Vec<WorkloadObject> {
    copies.iter().map(WorkloadCopy::object).collect()
}

/// Describes the list that a filter selects.
fn list_name(filter: &WorkloadFilter) -> String {
    let named = filter.name.as_ref().map(|name| format!(" named {name:?}")).unwrap_or_default();
    match &filter.namespace {
        Some(namespace) => format!("workloads{named} in namespace {namespace}"),
        None => format!("workloads{named} in all namespaces"),
    }
}

pub(crate) async fn read_all(
    api: &Api,
    filter: WorkloadFilter,
    consistency: Consistency,
) -> Result<(Vec<WorkloadCopy>, LogIndex), ApiError> {
    let found = api.read_with_reasons(consistency, move |view, waiting| {
        let wanted = filter.list(view.state, None);
        let found = wanted.map(|one| FoundWorkload::of(view, one, waiting)).collect();
        (found, view.state.applied)
    });
    let (found, version) = found.await?;
    Ok((api.load_workloads(found).await?, version))
}

/// The workloads that one read copied for a page.
pub(crate) struct Batch {
    pub found: Vec<FoundWorkload>,
    pub last: Option<WorkloadKey>,
    /// Whether there are more after these.
    pub more: bool,
    /// The number of workloads in the namespace, or in all.
    pub count: u64,
    pub version: LogIndex,
}

async fn read_page(
    api: &Api,
    filter: &WorkloadFilter,
    page: &Page,
    consistency: Consistency,
) -> Result<List<WorkloadObject>, ApiError> {
    page.check_reached(api).await?;
    let mut after = page.parse_after(parse_key)?;
    let (mut items, mut first_version, mut count) = (Vec::new(), None, 0);
    // The next batch is read while the previous one is converted.
    let mut converting: Option<JoinHandle<Result<Vec<WorkloadObject>, ApiError>>> = None;
    let (version, rest) = loop {
        let left = page.limit().saturating_sub(count);
        let batch = read_batch(api, filter.clone(), after, left.min(BATCH_SIZE), consistency).await?;
        // A watch from the version of the first batch reports everything that changed since.
        let version = *first_version.get_or_insert(batch.version);
        count += batch.found.len();
        let (found, loader) = (batch.found, api.clone());
        let next = tokio::spawn(async move { Ok(objects(&loader.load_workloads(found).await?)) });
        if let Some(before) = converting.replace(next) {
            items.extend(joined(before).await?);
        }
        after = batch.last;
        let Some(last) = after.as_ref().filter(|_| batch.more) else { break (version, None) };
        if count >= page.limit() {
            // As in Kubernetes, the number of remaining items is not known if a selector is given.
            // Otherwise it is the current number less those that were already shown, which is an
            // estimate if workloads came or went since the first page.
            let left = batch.count.saturating_sub(page.shown_including(count)).max(1);
            let remaining = Some(left).filter(|_| filter.name.is_none() && filter.tenant.is_none());
            break (version, Some(Remainder { after: last.to_string(), remaining }));
        }
    };
    if let Some(last) = converting {
        items.extend(joined(last).await?);
    }
    Ok(page.list(KIND, version, items, rest))
}

async fn joined(
    converting: JoinHandle<Result<Vec<WorkloadObject>, ApiError>>,
) -> Result<Vec<WorkloadObject>, ApiError> {
    converting.await.map_err(|cause| ApiError::Unavailable(cause.to_string()))?
}

pub(crate) async fn read_batch(
    api: &Api,
    filter: WorkloadFilter,
    after: Option<WorkloadKey>,
    limit: usize,
    consistency: Consistency,
) -> Result<Batch, ApiError> {
    api.read_with_reasons(consistency, move |view, waiting| {
        let (mut wanted, mut last) = (filter.list(view.state, after.as_ref()), None);
        let batch = wanted.by_ref().take(limit).inspect(|one| last = Some(one.key()));
        let found = batch.map(|one| FoundWorkload::of(view, one, waiting)).collect();
        Batch {
            found,
            last: last.cloned(),
            more: wanted.next().is_some(),
            count: view.state.count(filter.namespace.as_ref()) as u64,
            version: view.state.applied,
        }
    })
    .await
}
