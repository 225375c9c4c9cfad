//! Reads and changes the objects that are made from workloads.

use std::borrow::Cow;
use std::sync::Arc;

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use engine::commands::{Command, Edit, EditableFields, Outcome};
use manifest::Entry;
use protocol::api::{API_VERSION, ClientMetadata, Metadata, WorkloadObject};
use protocol::ids::{LogIndex, WorkloadKey, WorkloadName};
use protocol::kinds::{Catalog, KindSpec, remove_at};
use protocol::workload::{
    Controls, NativeManifest, SpecError, WorkloadSpec, unchecked_workload_of, without_server, workload_in, workload_of,
};
use serde_json::{Map, Value, json};

use super::call::Call;
use super::format::{Format, json_response};
use super::kinds::Store;
use super::object::{name_of, to_json, version_of};
use super::selector::Selector;
use super::views::{Projection, is_bare_pod, job_selector, member_of, without_job_labels, workload_object};
use super::{controls, revisions, schedules, spark_submit};
use crate::archive::FoundWorkload;
use crate::body::JsonResponse;
use crate::errors::ApiError;
use crate::http::parse;
use crate::objects::WorkloadCopy;
use crate::watch::WorkloadFilter;
use crate::workloads::admission::fleet_catalog;
use crate::workloads::{Created, create_one, look_up, submit};
use coordinator::handle::{Consistency, View};

/// Returns the key of a workload in the request's namespace, or `None` if none can have this name.
pub fn key(call: &Call, name: &str) -> Option<WorkloadKey> {
    Some(WorkloadKey { namespace: call.namespace.clone()?, name: WorkloadName::new(name).ok()? })
}

/// Returns the workloads whose objects a request may select.
pub async fn filter(call: &Call, projection: Projection, selector: &Selector) -> Result<WorkloadFilter, ApiError> {
    let pod = match projection {
        Projection::Pods => selector.required(false, "metadata.name"),
        Projection::Events => selector.required(false, "involvedObject.name"),
        _ => None,
    };
    let name = match pod {
        // Until the pod exists, its name does not tell whether it is a bare one.
        Some(pod) if member_of(pod).is_some() => {
            let own = if projection == Projection::Events { find(call, pod).await? } else { None };
            let owner = if own.is_some() { own } else { owner(call, Projection::Pods, pod).await? };
            owner.map(|own| own.workload.key.name.to_string())
        }
        Some(pod) => Some(pod.to_owned()),
        None => projection.selected_workload(selector).map(str::to_owned),
    };
    Ok(WorkloadFilter {
        namespace: call.namespace.clone(),
        name,
        tenant: call.api.tenant(),
        with_tasks: projection == Projection::Pods || pod.is_some(),
    })
}

/// Finds an object, and the workload that it is made from.
pub async fn get(call: &Call, projection: Projection, name: &str) -> Result<Option<(Value, WorkloadCopy)>, ApiError> {
    let Some(copy) = owner(call, projection, name).await? else { return Ok(None) };
    Ok(object(projection, &copy, name).map(|object| (object, copy)))
}

/// Finds the workload that an object of this name would be made from.
async fn owner(call: &Call, projection: Projection, name: &str) -> Result<Option<WorkloadCopy>, ApiError> {
    if projection == Projection::Pods
        && let Some(copy) = find(call, name).await?.filter(|copy| is_bare_pod(&copy.workload))
    {
        return Ok(Some(copy));
    }
    find(call, projection.workload_name(name)).await
}

/// Checks that the request's object is more than a member of this workload.
pub fn check_writable(call: &Call, copy: &WorkloadCopy) -> Result<(), ApiError> {
    let is_own = is_bare_pod(&copy.workload) && call.name == copy.workload.key.name.as_str();
    if !matches!(call.kind.store, Store::Workloads(Projection::Pods)) || is_own {
        return Ok(());
    }
    let pod = &call.name;
    let workload = &copy.workload.key;
    Err(ApiError::MethodNotAllowed(format!("pod {pod} can only show a workload: change or delete {workload} instead")))
}

/// Finds a workload in the request's namespace.
pub async fn find(call: &Call, name: &str) -> Result<Option<WorkloadCopy>, ApiError> {
    let Some(key) = key(call, name) else { return Ok(None) };
    let consistency = if call.dry_run.is_on() { Consistency::Linearizable } else { call.params.consistency()? };
    look_up(&call.api, key, consistency).await
}

pub fn object(projection: Projection, copy: &WorkloadCopy, name: &str) -> Option<Value> {
    projection.objects(copy, &Selector::named(name)).into_iter().find(|object| name_of(object) == name)
}

/// An object as it was stored.
pub enum Stored {
    Json(Value),
    /// A workload, which becomes text without a JSON tree in between.
    Workload(WorkloadCopy),
}

impl Stored {
    pub fn into_json(self) -> Value {
        match self {
            Self::Json(object) => object,
            Self::Workload(copy) => to_json(&workload_object(&copy, None)),
        }
    }

    pub fn respond(self, format: Format) -> Response {
        match self {
            Self::Workload(copy) if format.is_legacy() => JsonResponse(&copy.object()).into_response(),
            Self::Workload(copy) if format.is_whole() => JsonResponse(&workload_object(&copy, None)).into_response(),
            other => json_response(StatusCode::OK, format.single(&other.into_json())),
        }
    }
}

/// Submits an object. Returns it with warnings. `spec` is its specification, if that was read before.
pub async fn create(
    call: &Call,
    projection: Projection,
    new: Value,
    spec: Option<Box<WorkloadSpec>>,
    client: ClientMetadata,
) -> Result<(Stored, Vec<String>), ApiError> {
    let name = &name_of(&new).to_owned();
    let entry = Box::new(Entry::from(match spec {
        Some(spec) => named(call, name, *spec)?,
        None => Box::pin(submitted(call, projection, &new)).await?,
    }));
    // The next request reuses this memory while it is still in the CPU's cache.
    drop(new);
    let key = key(call, name).ok_or_else(|| call.kind.not_found(name))?;
    let created = create_one(&call.api, entry, key.namespace, Some(client), call.dry_run).await;
    let Created { shown, warnings, .. } = created.map_err(|error| match error {
        ApiError::AlreadyExists(_) => call.kind.exists(name),
        other => in_own_fields(call, projection, name, other),
    })?;
    if let Some(driver) = shown.as_ref().ok().filter(|copy| copy.workload.spec.awaits_parts()) {
        // Its ConfigMap and Service may have come first.
        Box::pin(spark_submit::complete(call, driver.workload.uid)).await?;
    }
    Ok((stored(call, projection, name, shown.ok()).await?, warnings))
}

/// Returns an object after a change. Without a copy, this replica had not applied the change yet.
async fn stored(
    call: &Call,
    projection: Projection,
    name: &str,
    copy: Option<WorkloadCopy>,
) -> Result<Stored, ApiError> {
    let found = match copy {
        Some(copy) if projection == Projection::Workload => return Ok(Stored::Workload(copy)),
        Some(copy) => object(projection, &copy, name),
        None => Box::pin(get(call, projection, name)).await?.map(|(object, _)| object),
    };
    found.map(Stored::Json).ok_or_else(|| call.kind.not_found(name))
}

/// Changes a workload whose object is `current`.
pub async fn update(
    call: &Call,
    projection: Projection,
    (current, copy): (&Value, &WorkloadCopy),
    new: &Value,
    mut client: ClientMetadata,
    warnings: &mut Vec<String>,
) -> Result<Stored, ApiError> {
    check_writable(call, copy)?;
    let (name, workload) = (name_of(current), &copy.workload);
    let read = if workload.runs.is_none() && workload.spec.defined_kind().is_some() {
        unchecked_workload_of
    } else {
        workload_of
    };
    let old = EditableFields::of(&workload.spec);
    let [old_object, new_object] = [current, new].map(|object| controls::unpaused(object, workload));
    let before = self::workload(call, projection, &old_object, read)?.spec;
    let after = self::workload(call, projection, &new_object, read)?;
    let fields = if workload.runs.is_none() {
        let stated_priority = after.spec.priority;
        let revised = revisions::changed_manifest(call, workload, [&before, &after.spec]);
        let revised = revised.map_err(|error| in_own_fields(call, projection, name, error))?;
        let mut fields =
            changed_fields(call, projection, (&old_object, before), (&new_object, after.spec), &workload.spec)?;
        if projection != Projection::Workload {
            let found = controls::edit(call, workload, [current, new], stated_priority, &mut fields).await?;
            warnings.extend(found.iter().map(ToString::to_string));
        }
        if let Some(manifest) = revised {
            let command =
                revisions::command(call, (workload, version_of(current)), (manifest, fields), client, warnings);
            let command = command.await.map_err(|error| in_own_fields(call, projection, name, error))?;
            return commit(call, projection, workload.key.clone(), &command).await;
        }
        fields
    } else if after.spec == before || (!workload.cancel_requested && differs_only_in_hold(&before, &after.spec)) {
        // A schedule can always be suspended, even if its template would not be admitted any more.
        EditableFields { hold: pick(before.hold, after.spec.hold, old.hold), ..old.clone() }
    } else {
        let stored = (&**workload, version_of(current));
        let command = schedules::replacement(call, projection, stored, (before, after), client, warnings).await;
        let command = command.map_err(|error| in_own_fields(call, projection, name, error))?;
        return commit(call, projection, workload.key.clone(), &command).await;
    };
    let changes_only_hold = fields == EditableFields { hold: fields.hold, ..old.clone() };
    let fields = (fields != old).then_some(fields);
    // The object of the other kind keeps its text, unless that has these fields.
    if let Some(before) = workload.metadata.as_ref().filter(|before| before.written_kind != client.written_kind)
        && !before.written_spec.is_empty()
        && (changes_only_hold || projection == Projection::Workload)
    {
        (client.written_kind, client.written_spec) = (before.written_kind.clone(), before.written_spec.clone());
    }
    if fields.is_none() && workload.metadata.as_deref() == Some(&client) {
        return Ok(Stored::Json(current.clone()));
    }
    let key = workload.key.clone();
    let is_released = workload.delete_requested && client.finalizers.is_empty();
    let edit =
        Edit { key: key.clone(), uid: workload.uid, version: version_of(current), fields, metadata: Arc::new(client) };
    match commit(call, projection, key, &Command::Edit(Box::new(edit))).await {
        // The record has gone with its last finalizer.
        Err(error) if is_released && error.code().0 == StatusCode::NOT_FOUND => Ok(Stored::Json(new.clone())),
        result => result,
    }
}

fn differs_only_in_hold(before: &WorkloadSpec, after: &WorkloadSpec) -> bool {
    *after == WorkloadSpec { hold: after.hold, ..before.clone() }
}

/// Commits a change of a workload, and returns its object.
async fn commit(call: &Call, projection: Projection, key: WorkloadKey, command: &Command) -> Result<Stored, ApiError> {
    let name = &key.name.to_string();
    let reasons = call.dry_run.cache(call.api.reasons());
    let look = move |outcome: &Outcome, view: &View<'_>| {
        let version = if let Outcome::Set { version } = outcome { *version } else { LogIndex(u64::MAX) };
        let record = view.state.find(&key).filter(|record| record.version() >= version)?;
        Some(reasons.with(view, |waiting| FoundWorkload::of(view, record, waiting)))
    };
    let found = submit(&call.api, call.dry_run, command, look).await;
    let found = found.map_err(|error| in_own_fields(call, projection, name, error))?;
    stored(call, projection, name, call.api.load_workloads(found.into_iter().collect()).await?.pop()).await
}

/// Returns the stored fields with the changes from one object to the next. The
/// objects are compared with each other, because the admission has completed what is stored.
fn changed_fields(
    call: &Call,
    projection: Projection,
    (current, before): (&Value, WorkloadSpec),
    (new, after): (&Value, WorkloadSpec),
    stored: &WorkloadSpec,
) -> Result<EditableFields, ApiError> {
    let kind = stored.manifest.as_ref().and_then(NativeManifest::kind);
    let (texts, remedy) = match projection {
        Projection::Workload => {
            ([to_json(&before), to_json(&after)], format!("only {} can", EditableFields::NAMES.join(", ")))
        }
        _ => (
            [current, new].map(|object| comparable(kind, object)),
            "edit the workload of this name for its time limit, priority, pool or placement".into(),
        ),
    };
    let names: std::collections::BTreeSet<&String> =
        texts.iter().filter_map(Value::as_object).flat_map(Map::keys).collect();
    let is_editable = |name: &str| match projection {
        Projection::Workload => EditableFields::NAMES.contains(&name) || (name == "manifest" && stored.is_serving()),
        _ => stored.is_serving(),
    };
    let fixed = names.into_iter().filter(|name| !is_editable(name) && texts[0][name] != texts[1][name]);
    let problem = format!("field is immutable: it can't be changed after the submission; {remedy}");
    let faults: Vec<_> =
        fixed.map(|name| SpecError { field: format!("spec.{name}"), problem: problem.clone() }).collect();
    if !faults.is_empty() {
        return Err(call.kind.invalid(name_of(current), faults));
    }
    // A file that holds its workload by the manifest's `suspend` has no `hold`, and asks for no release by that.
    let is_suspended =
        after.manifest.as_ref().is_some_and(|manifest| Controls::of_kind(kind, &manifest.object()).holds());
    let stored = EditableFields::of(stored);
    let keeps_hold = projection == Projection::Workload && is_suspended && new["spec"]["hold"].is_null();
    Ok(EditableFields {
        pool: pick(before.pool, after.pool, stored.pool),
        priority: pick(before.priority, after.priority, stored.priority),
        placement: pick(before.placement, after.placement, stored.placement),
        retries: pick(before.retries, after.retries, stored.retries),
        grace_period: pick(before.grace_period, after.grace_period, stored.grace_period),
        time_limit: pick(before.time_limit, after.time_limit, stored.time_limit),
        hold: if keeps_hold { stored.hold } else { pick(before.hold, after.hold, stored.hold) },
    })
}

/// Returns the new value of a field if the client has changed it, and else the stored one.
pub(super) fn pick<T: PartialEq>(before: T, after: T, stored: T) -> T {
    if before == after { stored } else { after }
}

/// Returns a native object's specification with its defaults, without `suspend`, and without the empty values that typed
/// clients add.
pub(super) fn comparable(kind: Option<&KindSpec>, object: &Value) -> Value {
    fn prune(value: &mut Value) {
        match value {
            Value::Array(items) => items.iter_mut().for_each(prune),
            Value::Object(fields) => fields.retain(|_, field| {
                prune(field);
                !field.as_object().is_some_and(Map::is_empty)
            }),
            _ => {}
        }
    }
    let mut object = json!({"spec": own_spec(object)});
    if let Some(kind) = kind {
        kind.add_defaults(&mut object);
        kind.suspend_fields().for_each(|field| drop(remove_at(&mut object, field)));
    }
    let mut spec = object["spec"].take();
    prune(&mut spec);
    spec
}

/// Returns an object's specification without the selector and the labels that Jobs are shown with.
pub fn own_spec(object: &Value) -> Cow<'_, Value> {
    let mut spec = Cow::Borrowed(&object["spec"]);
    if spec.get("selector").is_some_and(|selector| *selector == job_selector(name_of(object))) {
        spec.to_mut().as_object_mut().and_then(|fields| fields.remove("selector"));
    }
    if object["kind"] == "Job" && object["apiVersion"] == "batch/v1" {
        without_job_labels(spec.to_mut());
    }
    spec
}

/// Reads a new object as a workload.
async fn submitted(call: &Call, projection: Projection, object: &Value) -> Result<WorkloadObject, ApiError> {
    let built_in = Catalog::default();
    match workload(call, projection, object, |manifest| workload_in(manifest, &built_in)) {
        Err(_) if built_in.has_missed() => {
            let catalog = fleet_catalog(&call.api).await?;
            workload(call, projection, object, |manifest| workload_in(manifest, &catalog))
        }
        result => result,
    }
}

/// Reads an object as a workload.
fn workload(
    call: &Call,
    projection: Projection,
    object: &Value,
    read: impl Fn(&Value) -> Result<WorkloadObject, Vec<SpecError>>,
) -> Result<WorkloadObject, ApiError> {
    let (kind, name) = (call.kind, name_of(object));
    if projection != Projection::Workload {
        let mut metadata = without_server(&object["metadata"]);
        metadata.extend([("name".into(), json!(name)), ("namespace".into(), json!(call.namespace))]);
        let mut manifest =
            json!({"apiVersion": kind.api_version, "kind": kind.name, "metadata": metadata, "spec": own_spec(object)});
        // Airflow adds this field, which the CRD lacks. Kubernetes drops it, but agents have unknown fields rejected.
        if let Some(spec) = manifest["spec"].as_object_mut().filter(|_| kind.name == "SparkApplication") {
            spec.remove("labels");
        }
        spark_submit::check_name(&manifest).map_err(|fault| kind.invalid(name, vec![fault]))?;
        return read(&manifest).map_err(|faults| kind.invalid(name, faults));
    }
    let spec = parse::value(&object["spec"]).map_err(|error| kind.invalid_field(name, "spec", error.problem))?;
    named(call, name, spec)
}

fn named(call: &Call, name: &str, spec: WorkloadSpec) -> Result<WorkloadObject, ApiError> {
    let kind = call.kind;
    let name = WorkloadName::new(name).map_err(|error| kind.invalid_field(name, "metadata.name", error))?;
    let metadata = Metadata::named(name, call.namespace.clone());
    Ok(WorkloadObject { api_version: API_VERSION.into(), kind: kind.name.into(), metadata, spec, status: None })
}

/// Makes the errors of a workload those of the object that the client has sent.
fn in_own_fields(call: &Call, projection: Projection, name: &str, error: ApiError) -> ApiError {
    let ApiError::Invalid { mut faults, .. } = error else { return error };
    for fault in faults.iter_mut().filter(|_| projection != Projection::Workload) {
        if let Projection::Scheduled(scheduled) = projection {
            fault.field = scheduled.own_field(&fault.field);
        } else if let Some(own) = fault.field.strip_prefix("spec.manifest.") {
            fault.field = own.to_owned();
        }
    }
    call.kind.invalid(name, faults)
}
