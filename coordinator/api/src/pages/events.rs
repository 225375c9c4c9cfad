//! `/events`: sends the parts of a page as server-sent events when they change, at most once a
//! second. All viewers of a page share one rendering, except for tenants, who each see another page.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::Query;
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{IntoResponse, Response};
use engine::access::Target;
use futures_util::stream;
use protocol::access::Role;
use protocol::ids::WorkloadKey;
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::queue::{self, QueueStart};
use crate::Api;
use crate::errors::ApiError;
use crate::params::Params;
use crate::shares::{Resource, Share};
use crate::workloads::key;

/// The time between two renderings.
const RENDER_INTERVAL: Duration = Duration::from_secs(1);

/// The time for which a rendering is kept.
const KEEP: Duration = Duration::from_secs(10);

/// Parts of a page, by the id of their element.
pub type Parts = Arc<BTreeMap<&'static str, String>>;

/// The last rendering of a page.
type LastRendering = Arc<Mutex<Option<(Instant, Parts)>>>;

/// The last renderings of all pages that somebody views: `None` is the dashboard, others are pages
/// of workloads.
#[derive(Debug, Default)]
pub struct PageCache {
    pages: std::sync::Mutex<BTreeMap<Option<WorkloadKey>, LastRendering>>,
}

impl PageCache {
    /// Returns the parts of a page, at most [`RENDER_INTERVAL`] old.
    ///
    /// # Errors
    /// The state can't be read.
    async fn parts(&self, api: &Api, page: Option<&WorkloadKey>) -> Result<Parts, ApiError> {
        let shared = if api.tenant().is_some() { LastRendering::default() } else { self.page(page) };
        let mut last = shared.lock().await;
        if let Some((made, parts)) = last.as_ref()
            && made.elapsed() < RENDER_INTERVAL * 9 / 10
        {
            return Ok(parts.clone());
        }
        let parts: Parts = Arc::new(match page {
            None => super::dashboard::parts(api).await?,
            Some(key) => match super::workload::parts(api, key.clone()).await {
                Err(ApiError::NotFound(_)) => super::workload::missing(),
                parts => parts?,
            },
        });
        *last = Some((Instant::now(), parts.clone()));
        Ok(parts)
    }

    /// Returns the last rendering of a page, and forgets those of pages that nobody views.
    fn page(&self, page: Option<&WorkloadKey>) -> LastRendering {
        let mut pages = self.pages.lock().expect("no holder of this lock panics");
        let is_viewed = |last: &mut LastRendering| {
            let made = last.try_lock().ok().map(|last| last.as_ref().is_some_and(|(at, _)| at.elapsed() < KEEP));
            made.unwrap_or(true)
        };
        pages.retain(|_, last| is_viewed(last));
        pages.entry(page.cloned()).or_default().clone()
    }
}

/// The page that a client shows.
enum PageContent {
    /// The dashboard, with the queue from this position.
    Dashboard(QueueStart),
    Workload(WorkloadKey),
}

/// `GET /events`: sends the parts of the dashboard, with `?queue=TOKEN` those for another page of
/// the queue, and with `?workload=NAMESPACE/NAME` those of a workload's page.
pub async fn get(api: Api, Query(params): Query<Params>) -> Result<Response, ApiError> {
    let page = match params.text("workload") {
        None => PageContent::Dashboard(queue::requested_start(&params)?),
        Some(text) => {
            let (namespace, name) = text.split_once('/').unwrap_or(("default", text));
            let key = key((namespace.to_owned(), name.to_owned()))?;
            if let Some(tenant) = api.tenant() {
                tenant.with_state(|state| {
                    tenant.rights.check("get workloads", Role::Viewer, Target::PartOf(&key.namespace), &state.pools)
                })?;
            }
            PageContent::Workload(key)
        }
    };
    let viewer = api.take(Resource::Pages, 1)?;
    let (sent, ready, next) = (BTreeMap::new(), Vec::new(), Instant::now());
    let watcher = PageUpdates { api, page, sent, ready, next, _viewer: viewer };
    let events = stream::unfold(watcher, |mut w| async move {
        let event = w.next().await?;
        Some((Ok::<_, Infallible>(event), w))
    });
    Ok(Sse::new(events).keep_alive(KeepAlive::default()).into_response())
}

struct PageUpdates {
    api: Api,
    page: PageContent,
    sent: BTreeMap<&'static str, String>,
    ready: Vec<Event>,
    next: Instant,
    _viewer: Share,
}

impl PageUpdates {
    async fn next(&mut self) -> Option<Event> {
        loop {
            if let Some(event) = self.ready.pop() {
                return Some(event);
            }
            tokio::select! {
                () = tokio::time::sleep_until(self.next) => {}
                () = self.api.settings().stopping.cancelled() => return None,
            }
            self.next = Instant::now() + RENDER_INTERVAL;
            // If the state can't be read now, the page keeps its content.
            let Ok(parts) = self.render().await else { continue };
            for (id, text) in parts.iter() {
                if self.sent.get(id) != Some(text) {
                    self.sent.insert(id, text.clone());
                    self.ready.push(Event::default().event("part").data(format!("{id}\n{text}")));
                }
            }
        }
    }

    async fn render(&self) -> Result<Parts, ApiError> {
        match &self.page {
            PageContent::Dashboard(None) => self.api.pages().parts(&self.api, None).await,
            PageContent::Dashboard(start) => {
                let mut parts = self.api.pages().parts(&self.api, None).await?.as_ref().clone();
                parts.insert("queue", queue::part(&self.api, *start).await?);
                Ok(Arc::new(parts))
            }
            PageContent::Workload(key) => self.api.pages().parts(&self.api, Some(key)).await,
        }
    }
}
