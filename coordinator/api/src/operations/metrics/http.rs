//! The counters of the API's requests and proposals.

use std::borrow::Cow;
use std::time::Instant;

use axum::extract::{MatchedPath, Request};
use axum::response::Response;
use prometheus_client::encoding::text;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::{Registry, Unit};
use tracing::field::Empty;

use coordinator::handle::ProposeError;

/// Labels that are made for each request, and so should need no allocation.
type RequestLabels<const N: usize> = [(&'static str, Cow<'static, str>); N];

/// The upper bounds of the latency histogram, in seconds.
const BUCKETS: [f64; 11] = [0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 1.0, 2.5, 10.0];

fn histogram() -> Histogram {
    Histogram::new(BUCKETS)
}

/// The counters of the API.
#[derive(Debug)]
pub struct HttpMetrics {
    registry: Registry,
    requests: Family<RequestLabels<3>, Counter>,
    latency: Family<RequestLabels<2>, Histogram, fn() -> Histogram>,
    proposals: Family<RequestLabels<1>, Counter>,
}

impl Default for HttpMetrics {
    fn default() -> Self {
        let mut registry = Registry::with_prefix("tidewater");
        let requests = Family::default();
        let latency = Family::new_with_constructor(histogram as fn() -> Histogram);
        let proposals = Family::default();
        registry.register("http_requests", "HTTP requests by method, route and status code", requests.clone());
        registry.register_with_unit(
            "http_request_duration",
            "Time from the head of a request to the head of its response, by method and route",
            Unit::Seconds,
            latency.clone(),
        );
        registry.register("proposals", "Commands that this replica's API proposed, by result", proposals.clone());
        Self { registry, requests, latency, proposals }
    }
}

impl HttpMetrics {
    pub(super) fn encode(&self, into: &mut String) -> std::fmt::Result {
        text::encode_registry(into, &self.registry)
    }

    /// Counts the result of a proposal.
    pub fn proposal<T>(&self, answer: &Result<T, ProposeError>) {
        let result = match answer {
            Ok(_) => "committed",
            Err(ProposeError::Refused(_)) => "refused",
            Err(ProposeError::Unconfirmed | ProposeError::Lost) => "unconfirmed",
            Err(ProposeError::Overloaded) => "overloaded",
            Err(ProposeError::TooLarge { .. }) => "too_large",
            Err(ProposeError::ShuttingDown) => "shutting_down",
        };
        self.proposals.get_or_create(&[("result", result.into())]).inc();
    }
}

/// Measures a request. The label is the pattern of the route, not the path, so that names don't
/// create new time series.
pub struct RequestTimer {
    labels: RequestLabels<2>,
    started: Instant,
}

impl RequestTimer {
    /// Starts when the request's header has arrived.
    pub fn begin(request: &Request) -> Self {
        let route = request.extensions().get::<MatchedPath>().map_or("none", MatchedPath::as_str).to_owned();
        // Clients can invent methods, which must not create time series either.
        let known = ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"];
        let method = known.into_iter().find(|known| request.method() == known).unwrap_or("other");
        Self { labels: [("method", method.into()), ("route", route.into())], started: Instant::now() }
    }

    /// Returns the request's span. It has the route's template, because paths and queries may hold secrets.
    pub(crate) fn span(&self) -> tracing::Span {
        let [(_, method), (_, route)] = &self.labels;
        tracing::info_span!(target: "api", "request", %method, %route, user = Empty, status = Empty)
    }

    /// Records the request and its duration.
    pub fn end(self, metrics: &HttpMetrics, response: &Response) {
        metrics.latency.get_or_create(&self.labels).observe(self.started.elapsed().as_secs_f64());
        let [method, route] = self.labels;
        metrics.requests.get_or_create(&[method, route, ("code", response.status().as_str().to_owned().into())]).inc();
    }
}
