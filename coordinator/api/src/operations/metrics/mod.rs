//! `/metrics` (`docs/reference/metrics.md`).
//!
//! Every replica reports its own view (`replica`), its requests (`http`), and the `events` and the work of its `planner`
//! while it led. Only the leader reports the gauges of `pools` and `clusters`, so sums over replicas are right. The
//! core's thread only makes a shallow copy of its state for a scrape, and no plan is made.

mod clusters;
mod events;
mod exposition;
mod http;
mod names;
mod planner;
mod pools;
mod replica;

use std::time::{Duration, Instant};

use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Response};
use coordinator::event_counts::EventCounts;
use coordinator::handle::{Consistency, View};
use protocol::ids::Term;

use self::events::{EventTotals, Reader};
pub use self::exposition::Format;
pub use self::http::{HttpMetrics, RequestTimer};
use self::names::Names;
use crate::Api;
use crate::errors::ApiError;

/// How long the leader's gauges are reused, for each node and queued workload.
const MAX_AGE_PER_ITEM: Duration = Duration::from_micros(100);
const MAX_AGE: Duration = Duration::from_secs(10);

/// The audience of the metrics that name pools.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PoolMetrics {
    /// Only callers that may read all pools. With sign-in, this excludes the unauthenticated probes port.
    Private,
    /// Also any caller on the probes port.
    Public,
}

/// The state that a replica keeps from one scrape to the next.
#[derive(Debug, Default)]
pub(crate) struct Collector {
    names: Names,
    totals: EventTotals,
    gauges: Option<LeaderGauges>,
}

#[derive(Debug)]
struct LeaderGauges {
    term: Term,
    expires: Instant,
    clusters: String,
    pools: String,
}

impl LeaderGauges {
    fn of(view: &View<'_>, names: &Names) -> Self {
        let overview = engine::plan::overview(view.state, view.capacity, view.now);
        let nodes: usize = view.capacity.clusters.values().map(|cluster| cluster.nodes.len()).sum();
        let items = u32::try_from(nodes + view.state.queue_length()).unwrap_or(u32::MAX);
        Self {
            term: view.status.term,
            clusters: clusters::gauges(view, &overview, names).to_string(),
            pools: pools::gauges(view, &overview, names).to_string(),
            expires: Instant::now() + MAX_AGE_PER_ITEM.saturating_mul(items).min(MAX_AGE),
        }
    }
}

/// The properties of a request that decide its response.
#[derive(Debug, Clone, Copy)]
struct Scrape {
    format: Format,
    reader: Reader,
    sees_pools: bool,
}

impl Collector {
    fn collect(&mut self, view: &View<'_>, counts: &EventCounts, scrape: Scrape) -> String {
        // Newer events may be of pools that the view lacks. They stay for the next scrape.
        let events = events::take_known(counts, view.state);
        self.names.update(view, events.models.keys());
        self.totals.add(&events, &self.names);
        self.gauges.take_if(|gauges| gauges.term != view.status.term || gauges.expires <= Instant::now());
        let gauges =
            view.status.leads().then(|| &*self.gauges.get_or_insert_with(|| LeaderGauges::of(view, &self.names)));
        let mut text = self.totals.of_models.show("cluster", scrape.reader);
        text.extend(gauges.map(|gauges| gauges.clusters.as_str()));
        if scrape.sees_pools {
            text += &self.totals.of_pools.show("pool", scrape.reader);
            text.extend(gauges.map(|gauges| gauges.pools.as_str()));
        }
        text
    }
}

/// `GET /metrics` without any headers.
pub async fn get(api: Api) -> Result<Response, ApiError> {
    negotiate(api, HeaderMap::new()).await
}

/// `GET /metrics`
pub(crate) async fn negotiate(api: Api, headers: HeaderMap) -> Result<Response, ApiError> {
    respond(api, Scrape { format: Format::accepted(&headers), reader: Reader::of(&headers), sees_pools: true }).await
}

/// `GET /metrics` on the socket for probes, where nobody signs in.
pub(crate) async fn for_anybody(api: Api, headers: HeaderMap, pools: PoolMetrics) -> Result<Response, ApiError> {
    let sees_pools = pools == PoolMetrics::Public || api.settings().gate.is_none();
    respond(api, Scrape { format: Format::accepted(&headers), reader: Reader::of(&headers), sees_pools }).await
}

async fn respond(api: Api, scrape: Scrape) -> Result<Response, ApiError> {
    // Scrapes take turns. That bounds their cost, and an older view can't drop the series of a new pool.
    let mut collector = api.0.collector.clone().lock_owned().await;
    // Topics name nobody, so they need not depend on who scrapes them.
    let anonymous = Api(api.0.clone(), None, api.client());
    let warnings = crate::operations::upkeep::read(&anonymous).await?;
    let write = move |view: &View<'_>| {
        let mut text = replica::gauges(view, &warnings).to_string();
        text += &planner::PlannerMetrics(&view.status.planning).to_string();
        text += &collector.collect(view, anonymous.handle().event_counts(), scrape);
        anonymous.metrics().encode(&mut text).map(|()| scrape.format.finish(text))
    };
    let written = api.read_aside(Consistency::Stale, write).await?;
    let text = written.map_err(|e| ApiError::Unavailable(format!("metrics could not be written: {e}")))?;
    Ok(([(header::CONTENT_TYPE, scrape.format.content_type())], text).into_response())
}
