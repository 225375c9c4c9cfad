//! Conversion of the engine's state into objects of the API. A read only copies what is needed
//! ([`WorkloadCopy`]) on the core's thread; the conversion runs elsewhere.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use engine::reasons::Waiting;
use engine::state::{Attempt, Cluster, Cordon, Drain, DrainEffect, TimelineEntry, Workload};
use protocol::api::FailedDependency;
use protocol::api::{
    API_VERSION, AttemptStatus, ClusterObject, ClusterStatus, CordonStatus, DeviceStatus, DrainStatus, Metadata,
    MomentStatus, NodeStatus, ServingStatus, SizeStatus, TaskOf, WorkloadObject, WorkloadStatus,
};
use protocol::capacity::DeviceState;
use protocol::control::{AgentSetup, AttemptState, ClusterInfo, DiskState, GroupPlacement};
use protocol::identity::Identity;
use protocol::ids::{ClusterName, NodeName, Region, Uid, WorkloadKey, WorkloadName};
use protocol::placement::members;
use protocol::resources::Resources;
use protocol::workload::{Framework, WorkloadSpec};

use super::client::Client;
use super::fleet::gpu_warnings::gpu_warnings;
use super::sign_in::{Session, Veil};
use super::supply::{self, ClusterPhase};
use super::workloads::tasks::status as task_status;
use super::{Api, format};
use crate::workloads::older_clients::readable_by;
use coordinator::handle::{View, by_name};
use coordinator::identity::ca::WARN_BEFORE_MS;

/// The number of workloads of each kind that the status of a drain names.
const MAX_NAMED: usize = 8;

/// A copy of a workload, with what the API derives from the rest of the state.
#[derive(Debug, Clone)]
pub struct WorkloadCopy {
    /// The workload.
    pub workload: Arc<Workload>,
    /// The region of the cluster of its last attempt.
    pub region: Option<Region>,
    /// Its position in the queue, if the last plan has it.
    pub queue_position: Option<u64>,
    /// Why it is queued, if the last plan has it.
    reason: Option<String>,
    /// The workloads that the reason names.
    blockers: Vec<String>,
    veil: Option<Arc<Veil>>,
    hides_labels: bool,
    /// The program that gets it.
    reader: Client,
    task_of: Option<TaskOf>,
    blocked_by: Option<FailedDependency>,
}

impl WorkloadCopy {
    /// Copies a workload.
    pub fn of(view: &View<'_>, workload: &Arc<Workload>, waiting: &BTreeMap<Uid, Waiting>) -> Self {
        let waiting = task_status::in_queue(view.state, workload).and_then(|queued| waiting.get(&queued.uid));
        let blocked_by = view.state.blocker(workload);
        let cluster = workload.attempts.last().and_then(|a| view.state.clusters.get(&a.cluster));
        Self {
            workload: workload.clone(),
            region: cluster.map(|c| c.info.region.clone()),
            queue_position: waiting.filter(|_| blocked_by.is_none()).map(|w| w.place),
            reason: waiting.map(|waiting| format::message(workload, Some(waiting))),
            blockers: waiting.map(Veil::named_by).unwrap_or_default(),
            veil: None,
            hides_labels: false,
            reader: Client::Other,
            task_of: task_status::task_of(
                workload,
                workload.task.as_ref().and_then(|_| view.state.parent_of(&workload.key)),
            ),
            blocked_by,
        }
    }

    /// Completes a workload that was loaded from the archive, or deleted.
    pub fn archived(workload: Arc<Workload>, region: Option<Region>) -> Self {
        Self {
            reason: None,
            task_of: task_status::task_of(&workload, None),
            workload,
            region,
            queue_position: None,
            blockers: vec![],
            veil: None,
            hides_labels: false,
            reader: Client::Other,
            blocked_by: None,
        }
    }

    /// Adds the facts about an archived task that only its parent has.
    pub(crate) fn with_parent(self, parent: Option<&Workload>) -> Self {
        Self { task_of: task_status::task_of(&self.workload, parent), ..self }
    }

    /// Returns a copy without the names of workloads that the request's user may not see, and without labels if
    /// its client can't read them.
    pub fn shown_to(self, api: &Api) -> Self {
        let veil = api
            .tenant()
            .map(|tenant| tenant.with_state(|state| Veil::of(&tenant, state, &self.workload, self.blockers.clone())));
        let hides_labels = api.client() == Client::EarlierCli && self.workload.metadata.is_some();
        Self { veil: veil.filter(|veil| !veil.is_empty()).map(Arc::new), hides_labels, reader: api.client(), ..self }
    }

    /// Returns true if it hides a name, labels or fields.
    pub fn hides_something(&self) -> bool {
        self.veil.is_some() || self.hides_labels || self.reader.is_before_level_8()
    }

    /// Returns the workload as an object of the API.
    pub fn object(&self) -> WorkloadObject {
        let Workload { key, uid, spec, .. } = &*self.workload;
        let mut object = without_status(key, *uid, spec);
        object.spec = readable_by(self.reader, object.spec);
        WorkloadObject { metadata: self.metadata(), status: Some(self.status()), ..object }
    }

    /// Returns its metadata.
    pub fn metadata(&self) -> Metadata {
        let workload = &self.workload;
        let deleted = workload.delete_requested.then(|| workload.timeline.last().map(|m| format::timestamp(m.at)));
        Metadata {
            resource_version: Some(workload.version.to_string()),
            creation_timestamp: Some(format::timestamp(workload.submitted_at)),
            deletion_timestamp: deleted.flatten(),
            ..metadata(&workload.key, workload.uid).with(workload.metadata.as_deref().filter(|_| !self.hides_labels))
        }
    }

    /// Returns its status.
    pub fn status(&self) -> WorkloadStatus {
        let workload = &self.workload;
        let is_resized = |attempt: &&Attempt| {
            workload.elastic_size().is_some() || workload.spec.is_serving() || !attempt.before_returns.is_empty()
        };
        let mut status = WorkloadStatus {
            submitted_by: workload.submitter.as_ref().map(|submitter| submitter.qualified_name()),
            phase: workload.phase.to_string(),
            message: self.reason.clone().unwrap_or_else(|| format::message(workload, None)),
            // A committed workload always has exactly one framework.
            framework: workload.spec.framework().unwrap_or(Framework::Batch),
            pool: workload.pool.clone(),
            resources: match workload.live_attempt().filter(is_resized) {
                Some(attempt) => placed_resources(attempt),
                None => gang_resources(&workload.spec),
            },
            size: workload.elastic_size().map(|size| SizeStatus {
                members: size.members,
                min: size.min,
                max: size.max,
            }),
            place_in_queue: self.queue_position,
            cluster: workload.attempts.last().map(|a| a.cluster.clone()),
            region: self.region.clone(),
            attempts: workload.attempts.iter().map(|a| attempt(workload, a)).collect(),
            timeline: workload.timeline.iter().map(timeline_entry).collect(),
            tasks: task_status::tasks(workload),
            task_of: self.task_of.clone(),
            blocked_by: self.blocked_by.clone(),
            completions: task_status::completions(workload).filter(|_| workload.runs.is_none()),
            schedule: super::workloads::schedules::status(workload),
            kind: workload.spec.defined_kind().map(|kind| kind.kind.clone()),
            serving: workload.live_attempt().filter(|_| workload.spec.is_serving()).map(|live| serving(workload, live)),
        };
        if workload.delete_requested && workload.has_finalizers() {
            let names = workload.metadata.iter().flat_map(|client| &client.finalizers).take(3);
            let names = names.map(String::as_str).collect::<Vec<_>>().join(", ");
            status.message += &format!("; its deletion waits for the removal of finalizers: {names}");
        }
        if let Some(veil) = &self.veil {
            let stops =
                status.attempts.iter_mut().flat_map(|attempt| &mut attempt.stop).map(|stop| &mut stop.requested_by);
            let timeline = status.timeline.iter_mut().map(|moment| &mut moment.message);
            stops.chain(timeline).chain([&mut status.message]).for_each(|text| veil.text(text));
        }
        status
    }
}

/// Returns an object that only has a name and a specification, such as for a deleted workload.
pub fn without_status(key: &WorkloadKey, uid: Uid, spec: &WorkloadSpec) -> WorkloadObject {
    WorkloadObject {
        api_version: API_VERSION.into(),
        kind: "Workload".into(),
        metadata: metadata(key, uid),
        spec: spec.clone(),
        status: None,
    }
}

fn metadata(key: &WorkloadKey, uid: Uid) -> Metadata {
    Metadata { uid: Some(uid), ..Metadata::named(key.name.clone(), Some(key.namespace.clone())) }
}

/// Returns the resources of a whole gang.
pub fn gang_resources(spec: &WorkloadSpec) -> Resources {
    spec.gang().iter().fold(Resources::ZERO, |sum, group| sum + group.each.times(u64::from(group.count)))
}

/// Returns the resources of all members of an attempt.
fn placed_resources(attempt: &Attempt) -> Resources {
    let all = |group: &GroupPlacement| group.each.times(u64::from(members(group)));
    attempt.placement.iter().fold(Resources::ZERO, |sum, group| sum + all(group))
}

fn serving(workload: &Workload, attempt: &Attempt) -> ServingStatus {
    let report = attempt.object.as_deref();
    ServingStatus {
        ready: attempt.stop.is_none() && report.is_some_and(|report| report.is_ready),
        ready_pods: report.map_or(0, |report| report.ready_pods),
        desired_pods: workload.spec.desired_pods(),
        addresses: report.map(|report| report.addresses.clone()).unwrap_or_default(),
    }
}

fn attempt(workload: &Workload, attempt: &Attempt) -> AttemptStatus {
    AttemptStatus {
        id: workload.attempt_id(attempt.number),
        cluster: attempt.cluster.clone(),
        placement: format::placements(attempt),
        state: format::attempt(attempt),
        notice: attempt.notice.as_deref().cloned(),
        bound_at: format::timestamp(attempt.bound_at),
        running_at: attempt.running_at.map(format::timestamp),
        ended_at: attempt.ended_at.map(format::timestamp),
        exit_code: match &attempt.reported {
            Some(AttemptState::Failed { exit_code, .. }) => *exit_code,
            Some(AttemptState::Succeeded) => Some(0),
            _ => None,
        },
        stop: attempt.stop.zip(attempt.stopping.as_ref()).map(|((_, cause), stopping)| protocol::api::StopStatus {
            requested_by: format::requester_of(cause, stopping),
            requested_at: format::timestamp(stopping.at),
            grace_period: workload.grace_period(attempt),
            killed: stopping.was_killed,
        }),
    }
}

fn timeline_entry(entry: &TimelineEntry) -> MomentStatus {
    MomentStatus { at: format::timestamp(entry.at), phase: entry.phase.to_string(), message: entry.what.to_string() }
}

/// Returns a cluster as an object of the API.
pub fn cluster(view: &View<'_>, cluster: &Cluster, tenant: Option<&Session>) -> ClusterObject {
    let supplies = supply::by_sku(view, cluster);
    let all = supply::all(&supplies);
    let name = &cluster.info.name;
    ClusterObject {
        api_version: API_VERSION.into(),
        kind: "Cluster".into(),
        metadata: Metadata {
            resource_version: Some(cluster.version.to_string()),
            creation_timestamp: Some(format::timestamp(cluster.joined_at)),
            ..Metadata::named(
                WorkloadName::new(name.as_str()).expect("a cluster's name is a workload's name without dots"),
                None,
            )
        },
        status: ClusterStatus {
            phase: ClusterPhase::of(view, cluster).as_str().into(),
            region: cluster.info.region.clone(),
            frameworks: cluster.info.frameworks.clone(),
            kinds: kinds_of(&cluster.info),
            nodes: usize::try_from(all.nodes).unwrap_or(usize::MAX),
            gpus: supplies.iter().filter_map(|(sku, s)| Some((sku.clone()?, s.gpus))).collect(),
            total: all.total,
            free: all.free,
            age_ms: supply::age_ms(view.capacity.clusters.get(name)),
            running: view.state.live_count(name),
            agent_version: view.agents.get(name).cloned(),
            // Agents of version 0.1.0 don't tell. Only Kubernetes, which separates pods, accepts manifests.
            single_tenant: !cluster.info.separates_jobs && cluster.info.manifests.is_empty(),
            certificate_warning: certificate_warning(view, name),
            policy_warning: policy_warning(view, name),
            disk_warning: disk_warning(view, name),
            transport: setup_of(view, name).map(|setup| setup.transport),
            gpu_warnings: view
                .capacity
                .clusters
                .get(name)
                .map_or_else(Vec::new, |frame| gpu_warnings(name, &frame.nodes)),
            cordon: cluster
                .cordon
                .as_ref()
                .map(|cordon| cordon_status(view, (name, None), cordon, view.state.live_in(name), tenant)),
        },
    }
}

/// Returns the kinds of manifests that a cluster runs. Agents announce those of frameworks separately.
fn kinds_of(cluster: &ClusterInfo) -> Vec<String> {
    let of_frameworks = cluster.manifests.iter().map(|framework| framework.kind().resource());
    BTreeSet::from_iter(of_frameworks.chain(cluster.kinds.iter().cloned())).into_iter().collect()
}

/// Warns if the certificate of a cluster's agent expires soon.
fn certificate_warning(view: &View<'_>, cluster: &ClusterName) -> Option<String> {
    let expires = *view.status.certificates.get(&Identity::Cluster(cluster.clone()))?;
    (expires < view.now.plus(WARN_BEFORE_MS)).then(|| {
        format!(
            "the certificate of cluster {cluster}'s agent expires on {} and is not renewed: create a new one with `tidewater identity \
             --cluster {cluster}`, and check that the coordinators have issuers (docs/tasks/upkeep.md)",
            expires.date()
        )
    })
}

/// Returns how full the disk of a cluster's agent is, while that is connected.
pub(crate) fn disk_state(view: &View<'_>, cluster: &ClusterName) -> DiskState {
    setup_of(view, cluster).map(|setup| setup.disk).unwrap_or_default()
}

fn setup_of<'v>(view: &'v View<'_>, cluster: &ClusterName) -> Option<&'v AgentSetup> {
    view.status.agent_setups.get(cluster).filter(|_| view.agents.contains_key(cluster))
}

fn disk_warning(view: &View<'_>, cluster: &ClusterName) -> Option<String> {
    let effect = match disk_state(view, cluster) {
        DiskState::HasRoom => return None,
        DiskState::Low => "nearly full, so long logs lose their middle",
        DiskState::Full => "full, so logs have gaps, and no job starts that would run as a process there",
    };
    Some(format!(
        "the disk of cluster {cluster}'s agent is {effect}: free space in its --data-dir, or enlarge the disk"
    ))
}

fn policy_warning(view: &View<'_>, cluster: &ClusterName) -> Option<String> {
    view.status.agent_setups.get(cluster)?.lacks_policies.then(|| {
        format!(
            "cluster {cluster} lacks Tidewater's admission policies, or its agent may not read them, so jobs may be able to \
             start privileged pods: apply deploy/namespace and deploy/agent/access there with `kubectl apply --server-side -k`"
        )
    })
}

/// Returns the cordon of a cluster or of one of its nodes. `live` are the attempts there.
pub(crate) fn cordon_status<'a>(
    view: &View<'_>,
    (cluster, node): (&ClusterName, Option<&NodeName>),
    cordon: &Cordon,
    live: impl Iterator<Item = (&'a Workload, &'a Attempt)>,
    tenant: Option<&Session>,
) -> CordonStatus {
    CordonStatus {
        since: format::timestamp(cordon.since),
        reason: cordon.reason.clone(),
        message: match node {
            Some(node) => format::cordoned_node(cluster, node, cordon),
            None => format::cordoned(cluster, cordon),
        },
        drain: cordon.drain.as_ref().map(|drain| drain_status(view, node, drain, live, tenant)),
    }
}

/// Returns the progress of a drain.
fn drain_status<'a>(
    view: &View<'_>,
    node: Option<&NodeName>,
    drain: &Drain,
    live: impl Iterator<Item = (&'a Workload, &'a Attempt)>,
    tenant: Option<&Session>,
) -> DrainStatus {
    let mut status = DrainStatus {
        since: format::timestamp(drain.since),
        force: drain.force,
        max_at_once: drain.max_at_once,
        to_end: 0,
        ending: 0,
        waits_for: vec![],
        waits_for_count: 0,
        unseen: vec![],
        unseen_count: 0,
    };
    for (workload, attempt) in live {
        let (names, count) = match drain.effect_at(node, workload, attempt) {
            DrainEffect::MustEnd => {
                status.to_end += 1;
                continue;
            }
            DrainEffect::Ending => {
                status.ending += 1;
                continue;
            }
            DrainEffect::RunsToCompletion => (&mut status.waits_for, &mut status.waits_for_count),
            DrainEffect::Unobservable => (&mut status.unseen, &mut status.unseen_count),
        };
        *count += 1;
        if names.len() < MAX_NAMED && tenant.is_none_or(|tenant| tenant.sees(view.state, workload)) {
            names.push(workload.key.to_string());
        }
    }
    status
}

/// Returns up to `limit` nodes of a cluster whose names come after `after`, with their devices, and
/// the number of nodes after those.
pub fn nodes_after(
    view: &View<'_>,
    cluster: &ClusterName,
    after: Option<&NodeName>,
    limit: usize,
) -> (Vec<NodeStatus>, usize) {
    match view.fleet {
        Some(fleet) => fleet.nodes_after(cluster, after, limit),
        None => by_name(nodes(view, cluster, usize::MAX), after, limit),
    }
}

/// Returns the first `limit` nodes of a cluster with their devices. If this replica does not keep
/// single devices, they are derived from the sums of each node, and their activity and memory are
/// unknown.
pub fn nodes(view: &View<'_>, cluster: &ClusterName, limit: usize) -> Vec<NodeStatus> {
    if let Some(fleet) = view.fleet {
        return fleet.first_nodes(cluster, limit);
    }
    let Some(capacity) = view.capacity.clusters.get(cluster) else { return vec![] };
    let nodes = capacity.nodes.iter().take(limit);
    nodes
        .map(|node| {
            let free = node.whole_devices();
            let [ghosts, sick, foreign] = [node.ghosts, node.sick, node.foreign].map(u64::from);
            let held = node.total.gpus().saturating_sub(free + ghosts + sick + foreign);
            let of = |state, count: u64| {
                (0..count).map(move |_| DeviceStatus { state, activity_percent: None, memory_used_mib: None })
            };
            NodeStatus {
                name: node.name.clone(),
                sku: node.sku.clone(),
                zone: node.zone.clone(),
                state: node.state,
                taints: node.taints().iter().map(ToString::to_string).collect(),
                gpu_condition: node.traits.as_ref().and_then(|traits| traits.gpu_condition.clone()),
                quarantine: None,
                cordon: None,
                source: node.source,
                sharing: node.sharing,
                devices: of(DeviceState::Held, held)
                    .chain(of(DeviceState::Free, free))
                    .chain(of(DeviceState::Ghost, ghosts))
                    .chain(of(DeviceState::Sick, sick))
                    .chain(of(DeviceState::Foreign, foreign))
                    .collect(),
                free: node.free,
                total: node.total,
            }
        })
        .collect()
}
