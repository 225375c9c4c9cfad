//! Checks and completes a submission before it is proposed. This happens once, on the replica that
//! gets the request, so that the log does not depend on the settings or the release of others.

use std::collections::{BTreeSet, HashSet};
use std::time::SystemTime;

use coordinator::handle::{Consistency, ViewCopy};
use engine::level::Level;
use manifest::{Digests, Entry, NamePrefix};
use protocol::api::{API_VERSION, ClientMetadata, WorkloadObject};
use protocol::ids::{Namespace, PoolName, Uid, WorkloadKey};
use protocol::kinds::Catalog;
use protocol::sku::Sku;
use protocol::workload::{Controls, QUEUE_LABEL, ScheduledKind, SpecError, Timetable, WorkloadSpec};

use super::controls;
use crate::errors::ApiError;
use crate::{Api, issuer};

/// How often a generated name is tried, as in Kubernetes.
const NAME_ROUNDS: u32 = 8;
/// The most warnings about the fields of one workload.
const MAX_WARNINGS: usize = 16;

/// The admission of one request's workloads.
pub struct Admission {
    api: Api,
    /// The state, if any workload needs it. Plain workloads are admitted without a read.
    seen: Option<Box<ViewCopy>>,
    models: Option<BTreeSet<Sku>>,
    catalog: Option<Catalog>,
    digests: Digests,
    generated: HashSet<WorkloadKey>,
}

impl Admission {
    /// Prepares the admission of these workloads.
    pub async fn of(api: &Api, entries: &[Entry]) -> Result<Self, ApiError> {
        let needs_state = |Entry { workload, prefix, .. }: &Entry| {
            let spec = &workload.spec;
            prefix.is_some() || spec.manifest.is_some() || !spec.objects.is_empty() || spec.names_unlisted_model()
        };
        let seen = match entries.iter().any(needs_state) {
            true => Some(api.read(Consistency::Linearizable, |view| Box::new(view.copy())).await?),
            false => None,
        };
        Ok(Self {
            api: api.clone(),
            seen,
            models: None,
            catalog: None,
            digests: Digests::default(),
            generated: HashSet::new(),
        })
    }

    /// Returns true if the admission may take long.
    pub fn is_slow(&self) -> bool {
        self.seen.is_some()
    }

    /// Checks and completes a workload, and adds warnings to it. Returns its key and its UID: the
    /// one that it has, or a new one.
    pub fn admit(&mut self, entry: &mut Entry, namespace: Namespace) -> Result<(WorkloadKey, Uid), ApiError> {
        let Entry { workload, prefix, warnings } = entry;
        let mut key = check_head(workload, namespace)?;
        let uid = workload.metadata.uid.unwrap_or_else(|| Uid(uuid::Uuid::now_v7().as_u128()));
        if let Some(prefix) = prefix {
            self.choose_name(&mut key, prefix, uid);
            workload.metadata.name = key.name.clone();
        }
        let spec = &mut workload.spec;
        let mut faults = self.load_contents(&key.namespace, spec);
        if let Some(seen) = self.seen.as_ref().filter(|_| spec.manifest.is_some()) {
            spec.resolve_kind(self.catalog.get_or_insert_with(|| seen.state.definitions.catalog()));
        }
        self.resolve_models(spec)?;
        faults.extend(spec.problems());
        if faults.is_empty() {
            faults = manifest::problems(spec);
        }
        faults.extend(spec.schedule_problems(&key.name));
        faults.extend(spec.kind_problems(key.name.as_str()));
        faults.extend(super::code::problem(spec));
        faults.extend(issuer::token_problem(&self.api, spec));
        faults.extend(workload.metadata.of_client().iter().flat_map(ClientMetadata::problems));
        faults.extend(namespace_problem(&key.namespace));
        let invalid = |faults| ApiError::Invalid { kind: "Workload", name: key.to_string(), faults };
        if !faults.is_empty() {
            return Err(invalid(faults));
        }
        let has_policy = self.seen.as_ref().is_some_and(|seen| seen.state.level >= Level(7));
        let placed = key_of_placed(&key, spec);
        let mut found = manifest::warnings(spec);
        found.extend(manifest::fields::warnings(spec, &placed.name, has_policy));
        found.extend(self.complete(&placed, spec).map_err(invalid)?);
        // A pod template needs that level in any case.
        found.splice(..0, spec.translate_topology(has_policy || spec.manifest.is_none()));
        if let Some(scheduled) = ScheduledKind::of(spec) {
            found.iter_mut().for_each(|warning| warning.field = scheduled.in_template(&warning.field));
        }
        warnings.extend(never_due(spec));
        warnings.extend(found.iter().take(MAX_WARNINGS).map(SpecError::to_string));
        if found.len() > MAX_WARNINGS {
            warnings.push("there are more warnings: correct these to see them".into());
        }
        Ok((key, uid))
    }

    /// Finds a free name. A repeated submission gets the name that it got before.
    fn choose_name(&mut self, key: &mut WorkloadKey, prefix: &NamePrefix, uid: Uid) {
        let Some(seen) = &self.seen else { return };
        let before = seen.state.by_uid.get(&uid);
        for round in 0..NAME_ROUNDS {
            key.name = prefix.name(uid, round);
            let is_free = before.map_or_else(|| seen.state.find(key).is_none(), |before| before == key);
            if is_free && self.generated.insert(key.clone()) {
                return;
            }
        }
    }

    fn resolve_models(&mut self, spec: &mut WorkloadSpec) -> Result<(), ApiError> {
        let Some(seen) = self.seen.as_ref().filter(|_| spec.names_unlisted_model()) else { return Ok(()) };
        let unknown = spec.resolve_models(self.models.get_or_insert_with(|| seen.capacity.models()));
        unknown.first().map_or(Ok(()), |error| Err(ApiError::Malformed(error.to_string())))
    }

    /// Fills in the objects that have only a digest, as in an exported workload, if the gang depends on them. Returns an
    /// error for each that is not stored.
    fn load_contents(&self, namespace: &Namespace, spec: &mut WorkloadSpec) -> Vec<SpecError> {
        let mut faults = vec![];
        for object in spec.objects.iter_mut().filter(|object| object.shapes_gang() && object.content.is_none()) {
            object.content =
                self.seen.as_ref().and_then(|seen| seen.state.contents.get(namespace, &object.digest)).cloned();
            if object.content.is_none() {
                let problem =
                    format!("the content of {} is not stored any more: submit the object itself", object.name);
                faults.push(SpecError { field: "spec.objects".into(), problem });
            }
        }
        faults
    }

    /// Completes a specification, and reads its pods for the feature level. Returns warnings.
    fn complete(&mut self, key: &WorkloadKey, spec: &mut WorkloadSpec) -> Result<Vec<SpecError>, Vec<SpecError>> {
        let Some(seen) = &self.seen else { return Ok(vec![]) };
        let defaults = self.api.settings().default_requests;
        let mut warnings =
            Vec::from_iter(spec.manifest.iter_mut().flat_map(|one| one.complete_with(&spec.objects, defaults)));
        let has_unplanned_rules = match &mut spec.manifest {
            Some(manifest) if seen.state.level < Level(7) => {
                manifest.for_level_6()?;
                false
            }
            _ => spec.read_pods(&key.name),
        };
        if seen.state.level >= Level(7) && has_unplanned_rules {
            let problem = "only the cluster can check some of its scheduling rules, so its pods may leave their planned \
                           nodes: see docs/reference/kubernetes-objects.md#scheduling-rules";
            warnings.push(SpecError { field: "spec".into(), problem: problem.into() });
        }
        let is_stored = |digest: &str| seen.state.contents.will_have(&key.namespace, digest, seen.view().now);
        self.digests.send_once(&key.namespace, &mut spec.objects, is_stored);
        let Some(manifest) = &mut spec.manifest else { return Ok(warnings) };
        if seen.state.level < Level(4) {
            manifest.for_level_3();
        }
        if seen.state.level < Level(3) {
            manifest.for_level_2();
        }
        let object = manifest.object();
        if let (None, Some(queue)) = (&spec.pool, object["metadata"]["labels"][QUEUE_LABEL].as_str()) {
            spec.pool = PoolName::new(queue).ok().filter(|pool| seen.state.pools.get(pool).is_some()).map(Into::into);
            if spec.pool.is_none() && seen.state.pools.pool_of_owner(&key.namespace).as_str() != queue {
                warnings.push(SpecError {
                    field: format!("metadata.labels[{QUEUE_LABEL:?}]"),
                    problem: format!("there is no pool {queue:?}, so the job is queued in the pool of its namespace"),
                });
            }
        }
        let of_manifest = Controls::of_kind(manifest.kind(), &object);
        spec.hold |= spec.is_scaled_to_zero();
        // These come first, because only the first warnings are shown.
        Ok([controls::translate(of_manifest, &seen.state, &key.namespace, spec), warnings].concat())
    }
}

/// Returns the kinds and training runtimes that administrators have added.
pub(crate) async fn fleet_catalog(api: &Api) -> Result<Catalog, ApiError> {
    Ok(api.read(Consistency::Linearizable, |view| view.state.definitions.clone()).await?.catalog())
}

/// Returns the key under which a specification runs: its own, or one like those of its runs.
fn key_of_placed(key: &WorkloadKey, spec: &WorkloadSpec) -> WorkloadKey {
    let run = spec.schedule.as_ref().and_then(|schedule| schedule.run_name(&key.name, SystemTime::now().into()));
    WorkloadKey { namespace: key.namespace.clone(), name: run.unwrap_or_else(|| key.name.clone()) }
}

/// Warns of a schedule without any tick. People write such CronJobs as templates for `kubectl create job --from`.
fn never_due(spec: &WorkloadSpec) -> Option<String> {
    let schedule = spec.schedule.as_ref()?;
    let next = Timetable::of(schedule).ok()?.next_after(SystemTime::now().into());
    next.is_none().then(|| format!("no date matches the schedule {:?}, so it never runs", schedule.cron))
}

fn namespace_problem(namespace: &Namespace) -> Option<SpecError> {
    namespace.is_of_control_plane().then(|| SpecError {
        field: "metadata.namespace".into(),
        problem: format!("{namespace} belongs to the control plane, whose keys a job there could read: choose another"),
    })
}

/// Checks everything of an object except its specification, and returns its key.
fn check_head(object: &WorkloadObject, namespace: Namespace) -> Result<WorkloadKey, ApiError> {
    if object.api_version != API_VERSION {
        return Err(ApiError::Malformed(format!("apiVersion is {:?}: write {API_VERSION}", object.api_version)));
    }
    if object.kind != "Workload" {
        return Err(ApiError::Malformed(format!("kind is {:?}: write Workload", object.kind)));
    }
    if let Some(other) = object.metadata.namespace.as_ref().filter(|n| **n != namespace) {
        return Err(ApiError::Malformed(format!(
            "metadata.namespace is {other}, but the request's path says {namespace}: make them the same"
        )));
    }
    Ok(WorkloadKey { namespace, name: object.metadata.name.clone() })
}
