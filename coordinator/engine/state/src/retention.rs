//! Chooses the ended workloads whose records are deleted, so that old jobs don't fill a namespace.
//!
//! The choice depends on labels and specifications that only the archive on disk has. So the leader shows every workload
//! to a [`Sweep`], and proposes its deletions.

use std::collections::{BTreeMap, BTreeSet};

use protocol::ids::{LogIndex, Namespace, Uid, UnixMs, WorkloadKey};
use protocol::resources::Span;

use crate::commands::{Command, DeletionTarget};
use crate::lifecycle::Phase;
use crate::state::{State, Workload, WorkloadRecord};

/// The retention of a new federation.
pub const DEFAULT: Span = Span(30 * 24 * 3_600_000);
/// The percentage of a storage limit above which records go early. Warnings begin at 80.
const FULL_PERCENT: u64 = 75;
/// How long a record stays even then, so that whoever waits for its job sees the result.
const LEAST_MS: u64 = 3_600_000;
/// The beginnings of labels and annotations that keep a record. The tools that set them would create and run the
/// workload again.
const KEEPING_KEYS: [&str; 12] = [
    "tidewater.dev/keep",
    "kustomize.toolkit.fluxcd.io/",
    "helm.toolkit.fluxcd.io/",
    "argocd.argoproj.io/",
    // Argo CD before version 3 sets only this.
    "app.kubernetes.io/instance",
    "meta.helm.sh/",
    "configmanagement.gke.io/",
    "config.k8s.io/owning-inventory",
    "objectset.rio.cattle.io/",
    "kapp.k14s.io/",
    "applyset.kubernetes.io/",
    "werf.io/",
];
/// The beginnings of the field managers of such tools that set no label.
const KEEPING_MANAGERS: [&str; 5] = ["argocd", "Terraform", "terraform", "HashiCorp", "pulumi"];

/// Returns true if a storage limit is so nearly reached that records go early.
pub fn is_nearly_full(stored: u64, limit: u64) -> bool {
    stored > limit / 100 * FULL_PERCENT
}

/// A record that may be deleted. They are ordered by their end.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    ended_at: UnixMs,
    key: WorkloadKey,
    uid: Uid,
    version: LogIndex,
    bytes: u64,
    /// How long it stays while the storage has room, in ms.
    kept_ms: u64,
}

/// One pass over all workloads of a state.
pub struct Sweep<'a> {
    state: &'a State,
    now: UnixMs,
    retention: Span,
    candidates: Vec<Candidate>,
    /// The workloads that others still refer to.
    needed: BTreeSet<WorkloadKey>,
}

impl<'a> Sweep<'a> {
    /// Begins with the workloads in memory. Returns `None` if records are kept for ever.
    pub fn new(state: &'a State, now: UnixMs) -> Option<Self> {
        let mut sweep = Self { state, now, retention: state.retention?, candidates: vec![], needed: BTreeSet::new() };
        // Tasks are deleted with their parents.
        state.workloads().filter(|workload| workload.task.is_none()).for_each(|workload| sweep.add(workload));
        Some(sweep)
    }

    /// Adds a workload as the archive has it. All but tasks must be added.
    pub fn add_archived(&mut self, mut workload: Workload) {
        // A rerun may have taken the name in the record.
        let Some(key) = self.state.by_uid.get(&workload.uid) else { return };
        workload.key = key.clone();
        if let Some(archived) = self.state.archive.get(&workload.key).filter(|archived| !archived.is_task) {
            workload.version = archived.version;
            workload.metadata = archived.metadata.clone().or(workload.metadata);
            self.add(&workload);
        }
    }

    fn add(&mut self, workload: &Workload) {
        let Workload { key, uid, version, spec, .. } = workload;
        if let Some(ended_at) = workload.ended_at
            && let Some(kept_ms) = kept_ms(workload, self.retention)
        {
            self.candidates.push(Candidate {
                ended_at,
                key: key.clone(),
                uid: *uid,
                version: *version,
                bytes: workload.stored_bytes(),
                kept_ms,
            });
            // Otherwise a chain in which each job depends on the last would stay for ever.
            if self.has_passed(ended_at, kept_ms) {
                return;
            }
        }
        // An ended workload counts too, because the next run of its pipeline will name the same ones.
        let sibling = |name| WorkloadKey { namespace: key.namespace.clone(), name };
        let dependencies = spec.depends_on.iter().map(|dependency| sibling(dependency.workload.clone()));
        let has_succeeded =
            |key: &WorkloadKey| self.state.find(key).map(WorkloadRecord::phase) == Some(Phase::Succeeded);
        self.needed
            .extend(dependencies.filter(has_succeeded).chain(spec.placement.same_cluster_as.clone().map(sibling)));
    }

    fn has_passed(&self, since: UnixMs, ms: u64) -> bool {
        since.0.saturating_add(ms) <= self.now.0
    }

    /// Returns the deletions, oldest first, given the storage limits in bytes. Each fails if its workload has changed.
    pub fn deletions(mut self, limit_of_all: u64, limit_of_namespace: u64) -> impl Iterator<Item = Command> + use<> {
        let mut candidates = std::mem::take(&mut self.candidates);
        candidates.sort_unstable();
        let mut all = self.state.stored_bytes(None);
        let mut namespaces = BTreeMap::<Namespace, u64>::new();
        candidates.retain(|Candidate { ended_at, key, bytes, kept_ms, .. }| {
            let stored = namespaces
                .entry(key.namespace.clone())
                .or_insert_with(|| self.state.stored_bytes(Some(&key.namespace)));
            let is_full = is_nearly_full(*stored, limit_of_namespace) || is_nearly_full(all, limit_of_all);
            let kept_ms = if is_full { LEAST_MS.min(*kept_ms) } else { *kept_ms };
            let goes = self.has_passed(*ended_at, kept_ms) && !self.needed.contains(key);
            if goes {
                *stored = stored.saturating_sub(*bytes);
                all = all.saturating_sub(*bytes);
            }
            goes
        });
        candidates.into_iter().map(|Candidate { key, uid, version, .. }| Command::DeleteExactly {
            what: DeletionTarget::Workload { key, uid: Some(uid) },
            version: Some(version),
        })
    }
}

/// Returns how long a record stays while the storage has room, in ms, or `None` if sweeps must leave it alone.
fn kept_ms(workload: &Workload, retention: Span) -> Option<u64> {
    if workload.spec.ttl_after_finished.is_some() || is_managed(workload) {
        return None;
    }
    let Some(manifest) = &workload.spec.manifest else { return Some(retention.0) };
    let object = manifest.object();
    // A manifest that came from a file has its labels only in its text.
    let is_from_file =
        workload.metadata.as_ref().is_none_or(|metadata| ["", "Workload"].contains(&&*metadata.written_kind));
    let maps = ["labels", "annotations"].into_iter().filter_map(|field| object["metadata"][field].as_object());
    if is_from_file && has_keeping_key(maps.flat_map(|map| map.keys())) {
        return None;
    }
    // Only a `Job` or `SparkApplication` has its own time to live. That of a `RayJob` is for its Ray cluster.
    let field = if object["kind"] == "Job" { "ttlSecondsAfterFinished" } else { "timeToLiveSeconds" };
    Some(object["spec"][field].as_u64().map_or(retention.0, |seconds| seconds.saturating_mul(1_000).max(LEAST_MS)))
}

/// Returns true if the stored metadata shows that a person, a tool or a controller wants the record to stay.
fn is_managed(workload: &Workload) -> bool {
    workload.metadata.as_ref().is_some_and(|metadata| {
        has_keeping_key(metadata.labels.keys().chain(metadata.annotations.keys()))
            || !metadata.finalizers.is_empty()
            || metadata.owner_references.contains(r#""controller":true"#)
            || KEEPING_MANAGERS.iter().any(|name| metadata.managed_fields.contains(&format!(r#""manager":"{name}"#)))
    })
}

fn has_keeping_key<'k>(mut keys: impl Iterator<Item = &'k String>) -> bool {
    keys.any(|key| KEEPING_KEYS.iter().any(|prefix| key.starts_with(prefix)))
}
