//! `/ui/workloads`: all workloads, with search, filters and pages. The filters need only what stays in memory of an
//! archived workload, so a page reads no more than its own rows from the disk.

use std::cmp::Reverse;

use axum::extract::Query;
use axum::response::Response;
use coordinator::handle::{Consistency, ViewCopy};
use engine::Phase;
use engine::state::WorkloadRecord;
use maud::{Markup, html};
use protocol::ids::{ClusterName, PoolName, WorkloadKey};

use super::dashboard::{link, phase, since};
use super::{forms, frame, model};
use crate::archive::FoundWorkload;
use crate::errors::ApiError;
use crate::objects::WorkloadCopy;
use crate::params::Params;
use crate::watch::WorkloadFilter;
use crate::workloads::parse_key;
use crate::{Api, format};

const PATH: &str = "/ui/workloads";
const PAGE_SIZE: usize = 50;

/// The position of a workload in the list. Its version is 0 if the list is ordered by name.
type Position<K> = (Reverse<u64>, K);

struct Search {
    words: Vec<String>,
    filter: WorkloadFilter,
    phase: Option<Phase>,
    pool: Option<PoolName>,
    cluster: Option<ClusterName>,
    is_by_name: bool,
    after: Option<Position<WorkloadKey>>,
}

/// The workloads of a page.
struct Found {
    workloads: Vec<FoundWorkload>,
    /// The number of matches on all pages.
    count: usize,
    /// The position of the last one, if more follow.
    last: Option<String>,
}

impl Search {
    fn of(api: &Api, params: &Params) -> Result<Self, ApiError> {
        let invalid = |name: &str| ApiError::Malformed(format!("parameter {name} is invalid: use the form above"));
        let phase =
            |text| Phase::ALL.into_iter().find(|phase| phase.to_string() == text).ok_or_else(|| invalid("phase"));
        let after = |text: &str| {
            let (version, key) = text.split_once('/')?;
            Some((Reverse(version.parse().ok()?), parse_key(key)?))
        };
        Ok(Self {
            words: params.text("q").unwrap_or_default().split([' ', '/']).take(16).map(str::to_lowercase).collect(),
            filter: WorkloadFilter {
                namespace: params.parsed("namespace")?,
                tenant: api.tenant(),
                ..WorkloadFilter::default()
            },
            phase: params.text("phase").map(phase).transpose()?,
            pool: params.parsed("pool")?,
            cluster: params.parsed("cluster")?,
            is_by_name: params.text("sort") == Some("name"),
            after: params.text("after").map(|text| after(text).ok_or_else(|| invalid("after"))).transpose()?,
        })
    }

    fn run(&self, api: &Api, copy: &ViewCopy) -> Found {
        let state = &copy.state;
        let is_below = |pool: &PoolName, own| state.accounts.lineage(&state.pools, own).any(|above| above == pool);
        let matches = self.filter.list(state, None).filter(|record| {
            let key = record.key();
            self.phase.is_none_or(|phase| record.phase() == phase)
                && self.cluster.as_ref().is_none_or(|cluster| record.cluster() == Some(cluster))
                && self.pool.as_ref().is_none_or(|pool| record.pool().is_some_and(|own| is_below(pool, own)))
                && self
                    .words
                    .iter()
                    .all(|word| key.name.as_str().contains(word) || key.namespace.as_str().contains(word))
        });
        let mut count = 0;
        let mut page: Vec<(Position<&WorkloadKey>, WorkloadRecord<'_>)> = vec![];
        let after = self.after.as_ref().map(|(version, key)| (*version, key));
        for record in matches {
            count += 1;
            let position = (Reverse(if self.is_by_name { 0 } else { record.version().0 }), record.key());
            if Some(position) > after && page.get(PAGE_SIZE).is_none_or(|(beyond, _)| position < *beyond) {
                page.insert(page.partition_point(|(other, _)| *other < position), (position, record));
                page.truncate(PAGE_SIZE + 1);
            }
        }
        let has_more = page.len() > PAGE_SIZE;
        page.truncate(PAGE_SIZE);
        let last = page.last().filter(|_| has_more).map(|((Reverse(version), key), _)| format!("{version}/{key}"));
        let view = copy.view();
        let workloads = api
            .reasons()
            .with(&view, |waiting| page.iter().map(|(_, record)| FoundWorkload::of(&view, *record, waiting)).collect());
        Found { workloads, count, last }
    }
}

pub async fn get(api: Api, Query(params): Query<Params>) -> Response {
    let params = params.trimmed();
    let phases = Phase::ALL.map(|phase| phase.to_string());
    let form = forms::filters(
        "Search",
        &html! {
            (forms::text(&params, "q", "Name", "part of a name"))
            (forms::text(&params, "namespace", "Namespace", "all"))
            (forms::text(&params, "pool", "Pool", "all"))
            (forms::text(&params, "cluster", "Cluster", "all"))
            (forms::choice(&params, "phase", "Phase", [("", "all")].into_iter().chain(phases.iter().map(|phase| (&phase[..], &phase[..])))))
            (forms::choice(&params, "sort", "Order", [("", "last change"), ("name", "name")]))
        },
    );
    frame::view(&api, ("Workloads", PATH), &form, content(&api, &params).await)
}

async fn content(api: &Api, params: &Params) -> Result<Markup, ApiError> {
    let search = Search::of(api, params)?;
    let copy = api.read_with_reasons(Consistency::Stale, |view, _| Box::new(view.copy())).await?;
    let (reader, now) = (api.clone(), copy.view().now);
    let found = api.compute(move || search.run(&reader, &copy)).await?;
    let copies = api.load_workloads(found.workloads).await?;
    let headers = ["Workload", "Phase", "Pool", "Cluster", "Request", "#Priority", "#Age", "Status"];
    Ok(html! {
        p.note role="status" { (format::number(found.count as u64)) @if found.count == 1 { " workload" } @else { " workloads" } }
        @if !copies.is_empty() { (forms::table("Workloads", &headers, &html! { @for copy in &copies { (row(copy, now)) } })) }
        (forms::pages(params, PATH, found.last))
    })
}

fn row(copy: &WorkloadCopy, now: protocol::ids::UnixMs) -> Markup {
    let (workload, status) = (&copy.workload, copy.status());
    let row = model::row(workload, None);
    html! {
        tr {
            td.nowrap { (link(&row)) }
            td { (phase(row.phase)) }
            td.nowrap { (workload.pool) }
            td.nowrap { (row.cluster.as_ref().map_or("–", ClusterName::as_str)) }
            td.nowrap { (row.request) }
            td.num { (workload.spec.priority) }
            td.num.nowrap { (since(now, workload.submitted_at)) }
            td.why { span.brief title=(status.message) { (status.message) } }
        }
    }
}
