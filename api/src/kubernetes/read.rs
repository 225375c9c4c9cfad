//! Gets and lists objects.

use axum::http::StatusCode;
use axum::response::Response;
use engine::state::prefetching;
use futures_util::{StreamExt, stream};
use protocol::api::ListMetadata;
use protocol::ids::LogIndex;
use serde_json::Value;

use super::call::Call;
use super::configuration::ConfigStore;
use super::format::{Format, json_response};
use super::kinds::{Kind, Store};
use super::object::{name_of, to_text};
use super::selector::Selector;
use super::views::{Projection, workload_object};
use super::workloads;
use crate::config::ConfigReader;
use crate::errors::ApiError;
use crate::listing::{BATCH_SIZE, read_all, read_batch};
use crate::objects::WorkloadCopy;
use crate::paging::{Page, Remainder};
use crate::workloads::parse_key;
use coordinator::handle::View;

/// An object, with the workload that it is made from.
pub type Found = (Value, Option<WorkloadCopy>);

/// Finds an object of the request's kind.
pub async fn find(call: &Call, name: &str) -> Result<Option<Found>, ApiError> {
    Ok(match call.kind.store {
        Store::Workloads(projection) => {
            workloads::get(call, projection, name).await?.map(|(object, copy)| (object, Some(copy)))
        }
        Store::Configuration(store) => store.get(call, name).await?.map(|object| (object, None)),
    })
}

/// Finds the object in the request's path.
pub async fn existing(call: &Call) -> Result<Found, ApiError> {
    find(call, &call.name).await?.ok_or_else(|| call.kind.not_found(&call.name))
}

pub async fn get(call: &Call) -> Result<Response, ApiError> {
    Ok(json_response(StatusCode::OK, call.format.single(&existing(call).await?.0)))
}

pub async fn list(call: &Call) -> Result<Response, ApiError> {
    let (selector, params, format) = (Selector::of(call.kind, &call.params)?, &call.params, call.format);
    let scope =
        call.namespace.as_ref().map_or_else(|| "all namespaces".into(), |namespace| format!("namespace {namespace}"));
    let page = Page::from_params(params, format!("{} in {scope}", call.kind.plural))?;
    page.check_reached(&call.api).await?;
    let (items, version, rest) = match call.kind.store {
        Store::Workloads(projection) => {
            let lister = Lister { kind: call.kind, projection, selector, format };
            if page.is_whole() {
                return whole_list(call, lister).await;
            }
            page_of_workloads(call, lister, &page).await?
        }
        Store::Configuration(store) => {
            let (objects, version) = configuration(call, store, &selector).await?;
            let (objects, mut rest) = page.select(objects.iter(), |object| name_of(object));
            rest.iter_mut().for_each(|rest| rest.remaining = rest.remaining.filter(|_| selector.is_empty()));
            (objects.into_iter().map(|object| format.item(object)).collect(), version, rest)
        }
    };
    check_exact_version(call, version)?;
    let list = page.list("", version, items, rest);
    call.api.compute(move || format.list(&list.metadata, &list.items)).await
}

/// Rejects a request for exactly another version than this one.
fn check_exact_version(call: &Call, version: LogIndex) -> Result<(), ApiError> {
    let is_exact = call.params.text("resourceVersionMatch") == Some("Exact");
    match call.params.parsed::<u64>("resourceVersion")?.filter(|wanted| is_exact && *wanted != version.0) {
        Some(wanted) => {
            Err(ApiError::Expired(format!("version {wanted} is not kept: list without resourceVersionMatch")))
        }
        None => Ok(()),
    }
}

/// Lists all selected objects of workloads. They are converted as the client reads them, because the text of a long
/// list has hundreds of megabytes.
async fn whole_list(call: &Call, lister: Lister) -> Result<Response, ApiError> {
    let filter = workloads::filter(call, lister.projection, &lister.selector);
    let (copies, version) = read_all(&call.api, filter, call.params.consistency()?).await?;
    check_exact_version(call, version)?;
    let (api, format) = (call.api.clone(), lister.format);
    // One part at a time: a part that is made ahead would hold its permit for as long as the client does not read.
    let parts = stream::iter(copies).chunks(BATCH_SIZE).then(move |copies| {
        let (api, lister) = (api.clone(), lister.clone());
        let convert = move || {
            let copies = prefetching(&copies, |copy| &copy.workload);
            copies.flat_map(|copy| lister.items(copy)).collect::<Vec<_>>().join(",")
        };
        async move { api.compute(convert).await }
    });
    Ok(format.streamed_list(&ListMetadata { resource_version: version.to_string(), ..ListMetadata::default() }, parts))
}

/// Returns the selected objects of a kind without namespaces, and their version.
async fn configuration(
    call: &Call,
    store: ConfigStore,
    selector: &Selector,
) -> Result<(Vec<Value>, LogIndex), ApiError> {
    let read = selected(call, store, selector.clone());
    call.api.read_aside(call.params.consistency()?, move |view| (read(view), view.state.applied)).await
}

/// Returns a function that reads the selected objects of a kind without namespaces.
pub fn selected(
    call: &Call,
    store: ConfigStore,
    selector: Selector,
) -> impl Fn(&View<'_>) -> Vec<Value> + Send + Sync + use<> {
    let reader = ConfigReader::new(&call.api, Default::default());
    move |view| {
        let mut objects = (store.read)(&reader.view(view), selector.required(false, "metadata.name"));
        objects.retain(|object| selector.matches(object));
        objects
    }
}

/// Returns all objects that the request selects.
pub async fn all(call: &Call) -> Result<(Vec<Value>, LogIndex), ApiError> {
    let selector = Selector::of(call.kind, &call.params)?;
    let projection = match call.kind.store {
        Store::Workloads(projection) => projection,
        Store::Configuration(store) => return configuration(call, store, &selector).await,
    };
    let (copies, version) =
        read_all(&call.api, workloads::filter(call, projection, &selector), call.params.consistency()?).await?;
    let lister = Lister { kind: call.kind, projection, selector, format: call.format };
    call.api.compute(move || (copies.iter().flat_map(|copy| lister.objects(copy)).collect(), version)).await
}

/// Makes the selected objects of workloads.
#[derive(Clone)]
pub struct Lister {
    pub kind: &'static Kind,
    pub projection: Projection,
    pub selector: Selector,
    pub format: Format,
}

impl Lister {
    /// Returns true if the client gets each workload as it is, which needs no JSON tree.
    pub fn is_plain(&self) -> bool {
        self.projection == Projection::Workload && self.selector.is_empty() && self.format.is_whole()
    }

    pub fn objects(&self, copy: &WorkloadCopy) -> Vec<Value> {
        let mut objects = self.projection.objects(self.kind, copy, &self.selector);
        objects.retain(|object| self.selector.matches(object));
        objects
    }

    fn items(&self, copy: &WorkloadCopy) -> Vec<String> {
        match self.is_plain() {
            true => vec![to_text(&workload_object(copy, None))],
            false => self.objects(copy).iter().map(|object| self.format.item(object)).collect(),
        }
    }
}

/// Reads a page. It ends after a workload, so a page of pods or events may exceed its limit.
async fn page_of_workloads(
    call: &Call,
    lister: Lister,
    page: &Page,
) -> Result<(Vec<String>, LogIndex, Option<Remainder>), ApiError> {
    let (api, consistency) = (&call.api, call.params.consistency()?);
    let filter = workloads::filter(call, lister.projection, &lister.selector);
    let is_counted = lister.projection == Projection::Workload && lister.selector.is_empty() && filter.tenant.is_none();
    let (mut after, mut items, mut first_version) = (page.parse_after(parse_key)?, vec![], None);
    // A selector may match few of many workloads. Clients go on after a short page.
    let deadline = std::time::Instant::now() + api.settings().timeout / 2;
    loop {
        let batch = read_batch(api, filter.clone(), after, BATCH_SIZE, consistency).await?;
        let version = *first_version.get_or_insert(batch.version);
        let (copies, lister, room) =
            (api.load_workloads(batch.found).await?, lister.clone(), page.limit() - items.len());
        let fill = move || {
            let mut items = vec![];
            let full_at = copies.iter().position(|copy| {
                items.extend(lister.items(copy));
                items.len() >= room
            });
            (items, full_at.filter(|index| index + 1 < copies.len()).map(|index| copies[index].workload.key.clone()))
        };
        let (more_items, cut_after) = api.compute(fill).await?;
        items.extend(more_items);
        after = cut_after.or(batch.last.filter(|_| batch.more));
        let Some(last) = &after else { return Ok((items, version, None)) };
        if items.len() >= page.limit() || std::time::Instant::now() > deadline {
            let remaining = is_counted.then(|| batch.count.saturating_sub(page.shown_including(items.len())).max(1));
            return Ok((items, version, Some(Remainder { after: last.to_string(), remaining })));
        }
    }
}
