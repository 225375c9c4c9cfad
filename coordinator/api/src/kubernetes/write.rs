//! Creates, updates and patches objects. Each makes the whole new object, and stores it only if the old one is
//! still the latest.

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use coordinator::handle::Consistency;
use manifest::{Budget, NamePrefix};
use protocol::api::ClientMetadata;
use protocol::ids::{PoolName, Uid};
use protocol::kubernetes::remove_nulls;
use protocol::pool::objects::POOL_KIND;
use protocol::workload::{POOL_LABEL, SpecError, WorkloadSpec};
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use super::call::Call;
use super::checks::{MODIFIED, check_identity, check_name, check_type, require_version};
use super::document::{self, into_object, parse_object};
use super::fields::{Manager, Managers};
use super::kinds::Store;
use super::object::{metadata_text, name_of, to_text, version_of};
use super::objects;
use super::patch::Patch;
use super::read::{Found, existing, find};
use super::views::Projection;
use super::workloads::{self, Stored};
use crate::body::{MAX_BODY, RequestBody};
use crate::dry_run::DryRun;
use crate::errors::ApiError;
use crate::workloads::warning_headers;

/// How often a patch is repeated for an object that changes meanwhile, or a name is generated.
pub const ROUNDS: u32 = 8;

pub async fn create(call: &Call, body: &RequestBody) -> Result<Response, ApiError> {
    let mut object = Value::from(parse_object(call, body)?);
    objects::keep_empty_values(call, &mut object);
    if !name_of(&object).is_empty() {
        // The engine takes the repeated creation of an identical configuration object for a success, and it knows
        // nothing of the names of members.
        let needs_look =
            matches!(call.kind.store, Store::Configuration(_) | Store::Objects(_) | Store::Workloads(Projection::Pods));
        if needs_look && Box::pin(find(call, name_of(&object))).await?.is_some() {
            return Err(call.kind.exists(name_of(&object)));
        }
        return write(call, None, object, None).await;
    }
    let prefix = match metadata_text(&object, "generateName") {
        "" => {
            return Err(call.kind.invalid_field(
                "",
                "metadata.name",
                "Required value: name or generateName is required",
            ));
        }
        prefix => {
            NamePrefix::new(prefix).map_err(|error| call.kind.invalid_field("", "metadata.generateName", error))?
        }
    };
    let (seed, mut round) = (Uid(uuid::Uuid::new_v4().as_u128()), 0);
    loop {
        round += 1;
        object["metadata"]["name"] = json!(prefix.name(seed, round));
        match write(call, None, object.clone(), None).await {
            Err(error) if error.code().1 == "AlreadyExists" && round < ROUNDS => {}
            result => return result,
        }
    }
}

pub async fn update(call: &Call, body: &RequestBody) -> Result<Response, ApiError> {
    let mut object = Value::from(parse_object(call, body)?);
    objects::keep_empty_values(call, &mut object);
    check_name(call, name_of(&object))?;
    let current = existing(call).await?;
    // Helm relies on it that Kubernetes needs no version for these.
    if !matches!(call.kind.store, Store::Objects(_)) {
        require_version(call, &object)?;
    }
    match write(call, Some(&current), object, None).await {
        Err(error @ ApiError::Conflict(_)) if lost_race(call, Some(&current), &error).await? => {
            Err(call.kind.conflict(&call.name, MODIFIED))
        }
        result => result,
    }
}

pub async fn patch(call: &Call, body: &RequestBody) -> Result<Response, ApiError> {
    let mut patch = Patch::of(call, body)?;
    if let Patch::Apply(applied) = &mut patch {
        if call.params.text("fieldManager").is_none() {
            return Err(call.kind.invalid_field(
                &call.name,
                "fieldManager",
                "Required value: is required for apply patch",
            ));
        }
        *applied = into_object(applied.take())?.into();
        remove_nulls(applied);
        check_type(call, applied)?;
        if applied["metadata"].get("managedFields").is_some() {
            return Err(ApiError::Malformed("metadata.managedFields must be nil".into()));
        }
    }
    let applied = if let Patch::Apply(applied) = &patch { Some(applied) } else { None };
    for _ in 0..ROUNDS {
        let current = find(call, &call.name).await?;
        let mut object = match &current {
            Some((object, _)) => object.clone(),
            None if applied.is_some() && call.kind.verbs.contains(&super::kinds::Verb::Create) => {
                json!({"metadata": {"name": call.name}})
            }
            None => return Err(call.kind.not_found(&call.name)),
        };
        patch.apply(&mut object).map_err(|problem| call.kind.invalid_field(&call.name, "patch", problem))?;
        match write(call, current.as_ref(), into_object(object)?.into(), applied).await {
            Err(error) if lost_race(call, current.as_ref(), &error).await? => {}
            result => return result,
        }
    }
    Err(call.kind.conflict(&call.name, MODIFIED))
}

/// Checks that the user may change an object, by a dry run that replaces it with itself.
pub async fn check_right_to_change(call: &mut Call, current: &Found) -> Result<(), ApiError> {
    call.dry_run = DryRun::read(["All"])?;
    match write(call, Some(current), current.0.clone(), None).await {
        Err(error) if error.code().0 != StatusCode::CONFLICT => Err(error),
        _ => Ok(()),
    }
}

/// Returns true if a write failed because the object has changed since it was read, so that it is worth another round.
pub async fn lost_race(call: &Call, before: Option<&Found>, error: &ApiError) -> Result<bool, ApiError> {
    let version = |(object, _): &Found| version_of(object);
    Ok(error.code().0 == StatusCode::CONFLICT
        && find(call, &call.name).await?.as_ref().map(version) != before.map(version))
}

async fn write(
    call: &Call,
    current: Option<&Found>,
    new: Value,
    applied: Option<&Value>,
) -> Result<Response, ApiError> {
    let (object, warnings) = store(call, current, new, applied).await?;
    let code = if current.is_some() { StatusCode::OK } else { StatusCode::CREATED };
    Ok((code, warning_headers(&warnings), object.respond(call.format)).into_response())
}

/// Stores an object in place of `current`, and returns it with warnings. `applied` has the fields of a server-side apply.
pub async fn store(
    call: &Call,
    current: Option<&Found>,
    mut new: Value,
    applied: Option<&Value>,
) -> Result<(Stored, Vec<String>), ApiError> {
    let before = current.map_or(&Value::Null, |(object, _)| object);
    let Prepared { client, spec, mut warnings } = prepare(call, before, &mut new, applied)?;
    let unstored = call.dry_run.is_on().then(|| new.clone());
    let stored = match (call.kind.store, current) {
        (Store::Configuration(store), _) => {
            Box::pin(store.put(call, current.map(|(object, _)| object), &new, client)).await.map(|object| {
                let of_status = object["status"]["warnings"].as_array().into_iter().flatten();
                warnings.extend(of_status.filter_map(Value::as_str).map(str::to_owned));
                Stored::Json(object)
            })
        }
        (Store::Objects(_) | Store::Secrets, _) => {
            Box::pin(objects::put(call, before, &new, client, &mut warnings)).await.map(Stored::Json)
        }
        (Store::Workloads(projection), Some((_, Some(copy)))) => {
            Box::pin(workloads::update(call, projection, (before, copy), &new, client, &mut warnings)).await
        }
        (Store::Workloads(projection), _) => {
            workloads::create(call, projection, new, spec, client).await.map(|(object, more)| {
                warnings.extend(more);
                object
            })
        }
    };
    let mut object = match (stored, unstored) {
        // Flux creates nothing until all its dry runs have passed, so it could never add a pool with its first user.
        (Err(error), Some(new)) if lacks_only_its_pool(call, &new, &error).await? => {
            warnings.push(format!("{error}; this fails unless that pool is created first"));
            Stored::Json(new)
        }
        (stored, _) => stored?,
    };
    // `kubectl diff` and Flux compare a dry run's result with the object, so only the change may differ.
    if call.dry_run.is_on() {
        let mut shown = object.into_json();
        shown["metadata"]["resourceVersion"] = before["metadata"]["resourceVersion"].clone();
        if current.is_some() {
            shown["status"] = before["status"].clone();
        }
        remove_nulls(&mut shown);
        object = Stored::Json(shown);
    }
    Ok((object, warnings))
}

/// Returns true if an object was rejected because the pool that it names, or its parent, does not exist.
async fn lacks_only_its_pool(call: &Call, object: &Value, error: &ApiError) -> Result<bool, ApiError> {
    let ApiError::OfObject { cause, .. } = error else { return Ok(false) };
    let is_about_pool = |fault: &SpecError| ["spec.parent", "spec.pool"].contains(&fault.field.as_str());
    let path = match call.kind.store {
        Store::Workloads(Projection::Native(_) | Projection::Scheduled(_) | Projection::Pods) => {
            &object["metadata"]["labels"][POOL_LABEL]
        }
        _ if call.kind.name == POOL_KIND => &object["spec"]["parent"],
        _ => &object["spec"]["pool"],
    };
    let pool = path.as_str().and_then(|path| PoolName::new(path.rsplit('/').next()?).ok());
    match (&**cause, pool) {
        (ApiError::Invalid { faults, .. }, Some(pool)) if faults.iter().all(is_about_pool) => {
            call.api.read(Consistency::Stale, move |view| view.state.pools.spec(&pool).is_none()).await
        }
        _ => Ok(false),
    }
}

/// The results of checking an object.
struct Prepared {
    /// The metadata to store with it.
    client: ClientMetadata,
    /// Its specification, if it is of the kind `Workload`.
    spec: Option<Box<WorkloadSpec>>,
    warnings: Vec<String>,
}

/// Checks and completes an object.
fn prepare(call: &Call, before: &Value, new: &mut Value, applied: Option<&Value>) -> Result<Prepared, ApiError> {
    // Patches add up, and earlier releases had no budget.
    if !before.is_null() {
        [before, &*new].into_iter().try_for_each(|object| Budget::STORED.check_value(object))?;
    }
    let (kind, name) = (call.kind, call.manager()?);
    let (manager, mut managers) = (Manager { name: &name, api_version: kind.api_version }, Managers::of(before));
    if let Some(applied) = applied {
        managers.remove_dropped(&manager, applied, new);
    }
    remove_nulls(new);
    check_type(call, new)?;
    let is_object = matches!(kind.store, Store::Objects(_) | Store::Secrets);
    if new.get("spec").is_none() && !is_object {
        new["spec"] = json!({});
    }
    let mut spec = None;
    let (sent, warnings) = match kind.store {
        Store::Workloads(Projection::Workload) => {
            document::decode_with_spec(call, new).map(|(sent, warnings, parsed)| {
                spec = Some(parsed);
                (sent, warnings)
            })
        }
        Store::Workloads(_) => document::decode::<IgnoredAny>(call, new),
        Store::Objects(_) | Store::Secrets => objects::decode(call, new),
        Store::Configuration(store) => (store.decode)(call, new),
    }?;
    check_identity(call, before, &sent)?;
    match applied {
        Some(applied) => managers.apply(&manager, applied, before, new, call.params.switch("force")?)?,
        None => {
            managers = Managers::parse(&sent.managed_fields).unwrap_or(managers);
            managers.update(&manager, before, new);
        }
    }
    let client = ClientMetadata {
        labels: sent.labels,
        annotations: sent.annotations,
        generate_name: sent.generate_name,
        managed_fields: managers.into_text(),
        owner_references: if sent.owner_references.is_empty() {
            String::new()
        } else {
            to_text(&sent.owner_references)
        },
        written_spec: if is_object { String::new() } else { to_text(&workloads::own_spec(new)) },
        written_kind: kind.name.to_owned(),
        finalizers: sent.finalizers,
    };
    if client.written_spec.len() > MAX_BODY {
        return Err(ApiError::TooLarge(format!("spec: it would have more than {MAX_BODY} bytes")));
    }
    let faults = client.problems();
    if faults.is_empty() { Ok(Prepared { client, spec, warnings }) } else { Err(kind.invalid(&sent.name, faults)) }
}
