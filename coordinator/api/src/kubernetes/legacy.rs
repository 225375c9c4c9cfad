//! The adapter for clients that don't follow Kubernetes' conventions, such as the CLI and curl.
//!
//! It translates their requests into calls of the shared verbs, and words the results as they expect.
//! `docs/reference/api.md` lists the differences.

use axum::Json;
use axum::extract::{FromRequest, Request};
use axum::handler::Handler;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use coordinator::handle::Consistency;
use engine::commands::{Expect, Refusal};
use engine::state::CLUSTER_KIND;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use protocol::access::BindingObject;
use protocol::api::{Metadata, Status};
use protocol::data::DataObject;
use protocol::ids::LogIndex;
use protocol::kinds::{KindObject, RuntimeObject};
use protocol::pool::objects::{OwnershipObject, PoolObject};

use super::call::Call;
use super::kinds::Verb::{self, Create, Delete, Get, List, ListAll, Update};
use super::selector::Selector;
use super::watch::{self, Start};
use super::{KindRoute, configuration, delete, read};
use crate::body::RequestBody;
use crate::config::{ConfigObject, ConfigReader, Stored};
use crate::dry_run::{Deletion, DryRun};
use crate::errors::ApiError;
use crate::{Api, workloads};

type Adapter = fn(KindRoute, Api, Request) -> BoxFuture<'static, Response>;

/// Returns the adapter of a route, or `None` if all its clients get Kubernetes' conventions.
pub fn adapter(route: KindRoute) -> Option<Adapter> {
    let adapter: Adapter = match (route.kind.name, route.verb) {
        ("Workload", Create) => |_, api, request| Handler::call(workloads::create, request, api),
        ("Workload", Get | List | ListAll | Delete) => |route, api, request| boxed(workload(route, api, request)),
        (CLUSTER_KIND, Get | List) => |route, api, request| boxed(cluster(route, api, request)),
        (_, verb) if ![Get, List, Create, Update, Delete].contains(&verb) => return None,
        (PoolObject::KIND, _) => |route, api, request| boxed(config::<PoolObject>(route, api, request)),
        (OwnershipObject::KIND, _) => |route, api, request| boxed(config::<OwnershipObject>(route, api, request)),
        (DataObject::KIND, _) => |route, api, request| boxed(config::<DataObject>(route, api, request)),
        (BindingObject::KIND, _) => |route, api, request| boxed(config::<BindingObject>(route, api, request)),
        (KindObject::KIND, _) => |route, api, request| boxed(config::<KindObject>(route, api, request)),
        (RuntimeObject::KIND, _) => |route, api, request| boxed(config::<RuntimeObject>(route, api, request)),
        _ => return None,
    };
    Some(adapter)
}

fn boxed(result: impl Future<Output = Result<Response, ApiError>> + Send + 'static) -> BoxFuture<'static, Response> {
    result.map(IntoResponse::into_response).boxed()
}

async fn workload(route: KindRoute, api: Api, request: Request) -> Result<Response, ApiError> {
    let (call, request) = Call::from_uri(route.kind, api, request).await?;
    let Some(namespace) = call.namespace.as_ref().filter(|_| route.verb != List) else {
        if call.params.switch("watch")? && call.params.text("continue").is_some() {
            let remedy = "watch from the resourceVersion of a page, without continue";
            return Err(ApiError::Malformed(format!("parameter continue: a watch is not paged: {remedy}")));
        }
        return list_or_watch(&call, |named| format!("workloads{named} in {}", call.scope())).await;
    };
    let key = workloads::key((namespace.to_string(), call.name.clone()))?;
    match route.verb {
        Get => read::get(&call).await?.ok_or_else(|| workloads::no_workload(&key)),
        _ => remove(&call, request, format!("workload {key}")).await,
    }
}

async fn cluster(route: KindRoute, api: Api, request: Request) -> Result<Response, ApiError> {
    let (call, _) = Call::from_uri(route.kind, api, request).await?;
    if route.verb == Get {
        let missing = Refusal::NoCluster { cluster: call.name.parse()? };
        return Ok(read::get(&call).await?.ok_or(missing)?);
    }
    if call.params.switch("watch")? {
        return Err(ApiError::MethodNotAllowed("clusters can't be watched in this version: list them".into()));
    }
    read::page(&call, Selector::default(), "clusters".into(), None).await
}

async fn config<T: ConfigObject>(route: KindRoute, api: Api, request: Request) -> Result<Response, ApiError> {
    let (call, request) = Call::from_uri(route.kind, api, request).await?;
    match route.verb {
        Create | Update => write::<T>(call, route.verb, request).await,
        List => list_or_watch(&call, |named| format!("{}s{named}", T::KIND)).await,
        Delete => remove(&call, request, T::describe(&call.name.parse()?)).await,
        _ => {
            let name: T::Name = call.name.parse()?;
            if let Some(response) = read::get(&call).await? {
                return Ok(response);
            }
            let hidden = Refusal::Missing { what: T::describe(&name) };
            let missing = call.api.read_aside(Consistency::Stale, move |view| T::find(view.state, &name).err());
            Err(missing.await?.unwrap_or(hidden).into())
        }
    }
}

/// Only names can be selected. `describe` names the list in page tokens, which must stay valid across releases.
async fn list_or_watch(call: &Call, describe: impl FnOnce(String) -> String) -> Result<Response, ApiError> {
    let name = call.params.selected_name()?;
    let selector = name.map(Selector::named).unwrap_or_default();
    if call.params.switch("watch")? {
        let start = watch::requested_version(call)?.map_or(Start::Objects { marks_end: true }, Start::After);
        return watch::open(call, selector, start).await;
    }
    read::page(call, selector, describe(name.map(|name| format!(" named {name:?}")).unwrap_or_default()), None).await
}

/// Leaves the preconditions to the engine, so that a repeated deletion passes.
async fn remove(call: &Call, request: Request, description: String) -> Result<Response, ApiError> {
    let deletion = Deletion::from_request(request, &call.api).await?;
    Ok(match delete::commit(call, deletion).await? {
        Some(ending) => Json(deletion.dry_run.show(&ending)).into_response(),
        None => Json(Status::success(deletion.dry_run.annotate(format!("{description} is deleted")))).into_response(),
    })
}

/// Writes without reading first, so that a PUT creates a missing object and an identical POST passes.
async fn write<T: ConfigObject>(mut call: Call, verb: Verb, request: Request) -> Result<Response, ApiError> {
    call.dry_run = DryRun::read(call.params.given("dryRun"))?;
    let Ok(body) = RequestBody::from_request(request, &()).await;
    let sent: T = body.parse()?;
    let name = checked_name(&sent, &call.name)?;
    let (code, expect) = match verb {
        Create => (StatusCode::CREATED, Expect::Absent),
        _ => (StatusCode::OK, expected_version(sent.metadata())?),
    };
    call.api.note_objects([(&name, None)]);
    let command = configuration::command::<T>(name.clone(), sent.spec().clone(), sent.metadata().of_client(), expect)
        .map_err(|faults| ApiError::Invalid { kind: T::KIND, name: name.to_string(), faults })?;
    let (version, copy) = configuration::commit(&call, &command).await?;
    let reader = ConfigReader::new(&call.api, call.dry_run);
    let show = move || {
        // The leader may have committed a new object that this replica has not applied yet.
        let created_at = T::find(&copy.state, &name).map_or(Some(copy.state.now), |stored| stored.created_at);
        let version = version.unwrap_or(copy.state.applied);
        reader.view(&copy.view()).object::<T>(&Stored { name: &name, spec: sent.spec(), created_at, version })
    };
    let mut object = call.api.compute(show).await?;
    call.dry_run.strip_version(object.metadata_mut());
    Ok((code, Json(object)).into_response())
}

/// Checks all of an object but its specification, and returns its name. `path` is empty for a creation.
fn checked_name<T: ConfigObject>(object: &T, path: &str) -> Result<T::Name, ApiError> {
    let Metadata { name, namespace, .. } = object.metadata();
    Err(ApiError::Malformed(match object.type_meta() {
        (version, _) if version != T::API_VERSION => format!("apiVersion is {version:?}: write {}", T::API_VERSION),
        (_, kind) if kind != T::KIND => format!("kind is {kind:?}: write {}", T::KIND),
        (_, kind) if namespace.is_some() => format!("metadata.namespace: a {kind} has no namespace: leave it out"),
        _ if path.is_empty() || path == name.as_str() => return Ok(name.as_str().parse()?),
        _ => format!("metadata.name is {name}, but the request's path says {path}: make them the same"),
    }))
}

fn expected_version(metadata: &Metadata) -> Result<Expect, ApiError> {
    let text = metadata.resource_version.as_deref().unwrap_or("0");
    match text.parse() {
        Ok(0) => Ok(Expect::Any),
        Ok(version) => Ok(Expect::Version(LogIndex(version))),
        Err(_) => Err(ApiError::Malformed(format!(
            "metadata.resourceVersion: {text:?} is not a version: leave it out to replace any"
        ))),
    }
}
