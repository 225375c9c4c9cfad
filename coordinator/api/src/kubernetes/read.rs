//! Gets and lists objects.

use axum::response::Response;
use coordinator::handle::View;
use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};
use protocol::ids::LogIndex;
use serde_json::Value;

use super::call::Call;
use super::configuration::Objects;
use super::format::Format;
use super::kinds::Store;
use super::object::to_text;
use super::objects;
use super::selector::Selector;
use super::views::{Projection, workload_object};
use super::workloads::{self, Stored};
use crate::errors::ApiError;
use crate::listing::Listing;
use crate::objects::WorkloadCopy;
use crate::paging::Page;
use crate::workloads::parse_key;
use crate::workloads::scan::Scan;

/// An object, with the workload that it is made from.
pub type Found = (Value, Option<WorkloadCopy>);

/// Finds an object of the request's kind.
pub async fn find(call: &Call, name: &str) -> Result<Option<Found>, ApiError> {
    Ok(match call.kind.store {
        Store::Workloads(projection) => {
            workloads::get(call, projection, name).await?.map(|(object, copy)| (object, Some(copy)))
        }
        Store::Objects(kind) => objects::get(call, kind, name).await?.map(|object| (object, None)),
        Store::Secrets => None,
        Store::Configuration(store) => store.get(call, name).await?.map(|object| (object, None)),
    })
}

/// Finds the object in the request's path.
pub async fn existing(call: &Call) -> Result<Found, ApiError> {
    find(call, &call.name).await?.ok_or_else(|| call.kind.not_found(&call.name))
}

/// Responds with the object in the request's path, or returns `None` if it does not exist.
pub async fn get(call: &Call) -> Result<Option<Response>, ApiError> {
    let found = match call.kind.store {
        Store::Workloads(Projection::Workload) => workloads::find(call, &call.name).await?.map(Stored::Workload),
        _ => find(call, &call.name).await?.map(|(object, _)| Stored::Json(object)),
    };
    Ok(found.map(|object| object.respond(call.format)))
}

pub async fn list(call: &Call) -> Result<Response, ApiError> {
    let is_exact = call.params.text("resourceVersionMatch") == Some("Exact");
    let exact = call.params.parsed("resourceVersion")?.filter(|_| is_exact).map(LogIndex);
    page(call, Selector::of(call.kind, &call.params)?, format!("{} in {}", call.kind.plural, call.scope()), exact).await
}

/// Responds with a page of the list that tokens call `of`. It fails if the state has another version than `exact`.
pub async fn page(call: &Call, selector: Selector, of: String, exact: Option<LogIndex>) -> Result<Response, ApiError> {
    let format = call.format;
    let consistency = call.params.consistency()?;
    let page = Page::from_params(&call.params, of)?;
    page.check_reached(&call.api).await?;
    match call.kind.store {
        Store::Workloads(projection) => {
            let filter = workloads::filter(call, projection, &selector).await?;
            let scan = Scan::begin(&call.api, filter, page.parse_after(parse_key)?, consistency).await?;
            check_version(exact, scan.version())?;
            let count = scan.count().filter(|_| projection == Projection::Workload && selector.is_empty());
            let lister = Lister { projection, selector, format };
            Listing { scan, page, lister, count, shown: 0 }.respond(call.api.clone()).await
        }
        _ => {
            let read = pages(call, selector);
            let response = call.api.read_aside(consistency, move |view| {
                check_version(exact, view.state.applied)?;
                let (objects, rest) = read(view, &page);
                let items: Vec<_> = objects.iter().map(|object| format.item(object)).collect();
                Ok(format.list(&page.metadata(view.state.applied, items.len(), rest), &items))
            });
            response.await?
        }
    }
}

/// Reads a page of the selected objects.
type Pages = Box<dyn Fn(&View<'_>, &Page) -> Objects + Send>;

/// Prepares to read the objects of a kind that is not made from workloads.
fn pages(call: &Call, selector: Selector) -> Pages {
    if let Store::Configuration(store) = call.kind.store {
        let selection = store.select(call, selector);
        return Box::new(move |view, page| selection.page(view, page));
    }
    let selection = objects::Selection::of(call, selector);
    Box::new(move |view, page| selection.page(view.state, page))
}

fn check_version(exact: Option<LogIndex>, version: LogIndex) -> Result<(), ApiError> {
    let Some(wanted) = exact.filter(|wanted| *wanted != version) else { return Ok(()) };
    Err(ApiError::Expired(format!("version {wanted} is not kept: list without resourceVersionMatch")))
}

/// Returns all objects that the request selects, in batches.
pub async fn all(call: &Call) -> Result<(BoxStream<'_, Result<Vec<Value>, ApiError>>, LogIndex), ApiError> {
    let selector = Selector::of(call.kind, &call.params)?;
    let consistency = call.params.consistency()?;
    let projection = match call.kind.store {
        Store::Workloads(projection) => projection,
        _ => {
            let read = pages(call, selector);
            let all = move |view: &View<'_>| (read(view, &Page::whole("")).0, view.state.applied);
            let (objects, version) = call.api.read_aside(consistency, all).await?;
            return Ok((stream::iter([Ok(objects)]).boxed(), version));
        }
    };
    let filter = workloads::filter(call, projection, &selector).await?;
    let scan = Scan::begin(&call.api, filter, None, consistency).await?;
    let version = scan.version();
    let lister = Lister { projection, selector, format: call.format };
    let batches = stream::try_unfold((scan, lister), move |(mut scan, lister)| async move {
        if scan.is_done() {
            return Ok(None);
        }
        let next = move || {
            let objects = scan.next_batch()?.copies.iter().flat_map(|copy| lister.objects(copy)).collect();
            Ok(Some((objects, (scan, lister))))
        };
        call.api.compute(next).await?
    });
    Ok((batches.boxed(), version))
}

/// Makes the selected objects of workloads.
#[derive(Clone)]
pub struct Lister {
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
        let mut objects = self.projection.objects(copy, &self.selector);
        objects.retain(|object| self.selector.matches(object));
        objects
    }

    pub fn items(&self, copy: &WorkloadCopy) -> Vec<String> {
        match self.is_plain() {
            // These clients can only select a name, which the scan has done.
            _ if self.format.is_legacy() => vec![to_text(&copy.object())],
            true => vec![to_text(&workload_object(copy, None))],
            false => self.objects(copy).iter().map(|object| self.format.item(object)).collect(),
        }
    }
}
