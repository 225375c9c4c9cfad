//! Finds the workloads for a page of the list. Most filters need only what stays in memory of an archived workload, so a
//! page reads no more than its own rows from the disk. Users and labels are only on the disk.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use coordinator::handle::ViewCopy;
use engine::Phase;
use engine::state::Workload;
use engine::state::WorkloadRecord;
use protocol::ids::{ClusterName, PoolName, WorkloadKey};
use protocol::selector::{self, LABEL_SYNTAX, Test};

use crate::Api;
use crate::archive::FoundWorkload;
use crate::errors::ApiError;
use crate::objects::WorkloadCopy;
use crate::params::Params;
use crate::watch::WorkloadFilter;
use crate::workloads::archive::load_blocking;
use crate::workloads::parse_key;

const PAGE_SIZE: usize = 50;
/// The most records that one page reads in search of a user or a label. The next page goes on from there.
const MAX_READ: usize = 5_000;

/// The position of a workload in the list. Its version is 0 if the list is ordered by name.
type Position<K> = (Reverse<u64>, K);

pub(super) struct Search {
    user: Option<String>,
    labels: Vec<(String, Test)>,
    words: Vec<String>,
    filter: WorkloadFilter,
    phase: Option<Phase>,
    pool: Option<PoolName>,
    cluster: Option<ClusterName>,
    is_by_name: bool,
    after: Option<Position<WorkloadKey>>,
}

/// The workloads of a page.
pub(super) struct Found {
    pub workloads: Vec<WorkloadCopy>,
    /// The number of matches on all pages, unless that would take reading all records.
    pub count: Option<usize>,
    /// The position of the last one, if more follow.
    pub last: Option<String>,
}

impl Search {
    pub(super) fn from_params(api: &Api, params: &Params) -> Result<Self, ApiError> {
        let invalid = |name: &str| ApiError::Malformed(format!("parameter {name} is invalid: use the form above"));
        let phase =
            |text| Phase::ALL.into_iter().find(|phase| phase.to_string() == text).ok_or_else(|| invalid("phase"));
        let after = |text: &str| {
            let (version, key) = text.split_once('/')?;
            Some((Reverse(version.parse().ok()?), parse_key(key)?))
        };
        let terms = params.text("label").into_iter().flat_map(selector::terms);
        let labels = terms.map(|term| selector::label(term).map(|(key, test)| (key.to_owned(), test)));
        Ok(Self {
            user: params.text("user").map(str::to_owned),
            labels: labels
                .collect::<Option<_>>()
                .ok_or_else(|| ApiError::Malformed(format!("Label: {LABEL_SYNTAX}")))?,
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

    /// Reads a page. It blocks.
    pub(super) fn run(&self, api: &Api, copy: &ViewCopy) -> Result<Found, ApiError> {
        let state = &copy.state;
        let is_below = |pool: &PoolName, own| state.accounts.lineage(&state.pools, own).any(|above| above == pool);
        let matches = self.filter.list(state, None).filter(|record| {
            let key = record.key();
            !matches!(record, WorkloadRecord::InMemory(workload) if !self.accepts(workload))
                && self.phase.is_none_or(|phase| record.phase() == phase)
                && self.cluster.as_ref().is_none_or(|cluster| record.cluster() == Some(cluster))
                && self.pool.as_ref().is_none_or(|pool| record.pool().is_some_and(|own| is_below(pool, own)))
                && self
                    .words
                    .iter()
                    .all(|word| key.name.as_str().contains(word) || key.namespace.as_str().contains(word))
        });
        let wanted = if self.reads_records() { MAX_READ } else { PAGE_SIZE };
        let after = self.after.as_ref().map(|(version, key)| (*version, key));
        let mut count = 0;
        let mut first: BTreeMap<Position<&WorkloadKey>, WorkloadRecord<'_>> = BTreeMap::new();
        for record in matches {
            count += 1;
            let position = (Reverse(if self.is_by_name { 0 } else { record.version().0 }), record.key());
            if Some(position) > after {
                first.insert(position, record);
            }
            // One more than is wanted tells that another page follows.
            if first.len() > wanted + 1 {
                first.pop_last();
            }
        }

        let view = copy.view();
        let mut found = Found { workloads: vec![], count: (!self.reads_records()).then_some(count), last: None };
        let mut candidates = first.into_iter();
        for ((Reverse(version), key), record) in candidates.by_ref().take(wanted) {
            let stored = api.reasons().with(&view, |waiting| FoundWorkload::of(&view, record, waiting));
            let loaded = load_blocking(api.handle(), vec![stored])?.into_iter().flatten();
            found.workloads.extend(loaded.filter(|copy| self.accepts(&copy.workload)).map(|copy| copy.shown_to(api)));
            found.last = Some(format!("{version}/{key}"));
            if found.workloads.len() == PAGE_SIZE {
                break;
            }
        }
        found.last = candidates.next().and(found.last);
        Ok(found)
    }

    fn reads_records(&self) -> bool {
        self.user.is_some() || !self.labels.is_empty()
    }

    fn accepts(&self, workload: &Workload) -> bool {
        let label = |key: &String| Some(workload.metadata.as_ref()?.labels.get(key)?.as_str());
        let is_of = |user: &String| {
            workload.submitter.as_ref().is_some_and(|own| own.account == *user || own.qualified_name() == *user)
        };
        self.user.as_ref().is_none_or(is_of) && self.labels.iter().all(|(key, test)| test.accepts(label(key)))
    }
}
