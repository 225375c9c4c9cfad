//! The verbs of all resources. They follow Kubernetes' conventions, and `legacy` adapts them for other clients.
//!
//! `kinds` lists what is served. All kinds share the handlers of their verbs, which work on JSON objects:
//! `read`, `watch`, `write` and `delete`. Below them, `workloads`, `objects` and `configuration` store them. Native
//! jobs, pods and events are `views` of workloads.

mod call;
mod checks;
mod configuration;
mod controls;
mod delete;
mod differences;
mod discovery;
mod document;
mod fields;
mod format;
#[cfg(test)]
mod fuzzed;
mod kinds;
mod legacy;
mod logs;
mod namespaces;
mod object;
mod objects;
mod openapi;
mod patch;
mod protobuf;
mod read;
mod reviews;
mod revisions;
mod scale;
mod schedules;
mod selector;
mod spark_submit;
mod status;
mod streams;
mod views;
mod watch;
mod workloads;
mod write;

use std::collections::HashMap;

use axum::extract::{Path, Request};
use axum::response::{IntoResponse, Response};
use futures_util::future::BoxFuture;

use self::call::Call;
use self::document::with_text_warnings;
use self::kinds::{ADDED, KINDS, Kind, Store, Verb, added_kind};
use crate::Api;
use crate::body::RequestBody;
use crate::client::Client;
use crate::errors::ApiError;
use crate::http::websocket::WebSocket;
use crate::routes::Routes;
pub(crate) use configuration::Selection;
pub(crate) use format::{Format, json_response};
pub(crate) use object::{name_of, version_of};
pub(crate) use read::Lister;
pub(crate) use views::workload_object;

/// A verb of a kind.
#[derive(Clone, Copy)]
pub(crate) struct KindRoute {
    kind: &'static Kind,
    verb: Verb,
}

impl KindRoute {
    /// Answers a request. The future is boxed, because other clients' requests would be as large as it.
    fn respond(self, api: Api, request: Request) -> BoxFuture<'static, Response> {
        Box::pin(async move { self.handle(api, request).await.into_response() })
    }

    async fn handle(self, api: Api, mut request: Request) -> Result<Response, ApiError> {
        let socket = matches!(self.verb, Verb::List | Verb::ListAll).then(|| WebSocket::of(&mut request)).flatten();
        let (call, body) = Call::new(self.kind, api, request).await?;
        if let Some(socket) = socket
            && call.params.switch("watch")?
        {
            return Box::pin(watch::over_websocket(call, socket)).await;
        }
        match body.is_large() {
            true => crate::http::offload::handle(call.api.clone(), Box::pin(self.dispatch(call, body))).await,
            false => self.dispatch(call, body).await,
        }
    }

    async fn dispatch(self, call: Call, body: RequestBody) -> Result<Response, ApiError> {
        // Creations are the most frequent, and their future would be as large as the largest of the others.
        match self.verb {
            Verb::Get | Verb::GetStatus => {
                Box::pin(read::get(&call)).await?.ok_or_else(|| call.kind.not_found(&call.name))
            }
            Verb::List | Verb::ListAll if call.params.switch("watch")? => Box::pin(watch::respond(call)).await,
            Verb::List | Verb::ListAll => Box::pin(read::list(&call)).await,
            _ if matches!(call.kind.store, Store::Secrets) => Err(objects::no_secrets()),
            Verb::Create if call.kind.name == namespaces::KIND => namespaces::create(&call, &body),
            Verb::Update if call.kind.name == namespaces::KIND => namespaces::update(&call, &body),
            Verb::Patch if call.kind.name == namespaces::KIND => namespaces::patch(&call, &body),
            Verb::Create => write::create(&call, &body).await.map(|done| with_text_warnings(&call, &body, done)),
            Verb::Update => {
                Box::pin(write::update(&call, &body)).await.map(|done| with_text_warnings(&call, &body, done))
            }
            Verb::Patch => {
                Box::pin(write::patch(&call, &body)).await.map(|done| with_text_warnings(&call, &body, done))
            }
            Verb::UpdateStatus => Box::pin(status::update(call, &body)).await,
            Verb::PatchStatus => Box::pin(status::patch(call, &body)).await,
            Verb::GetScale => Box::pin(scale::get(&call)).await,
            Verb::UpdateScale => Box::pin(scale::update(&call, &body)).await,
            Verb::PatchScale => Box::pin(scale::patch(&call, &body)).await,
            Verb::Delete => Box::pin(delete::one(call, &body)).await,
            Verb::DeleteCollection => Box::pin(delete::collection(call, &body)).await,
            Verb::GetLog => Box::pin(logs::get(&call)).await,
        }
    }
}

/// Adds the routes of all kinds, and those that describe them.
pub(crate) fn routes(mut routes: Routes) -> Routes {
    for (kind, verb) in KINDS.iter().copied().flat_map(|kind| kind.verbs.iter().map(move |verb| (kind, *verb))) {
        let route = KindRoute { kind, verb };
        let adapter = legacy::adapter(route);
        let handler = move |api: Api, request: Request| match adapter {
            Some(adapter) if api.client() != Client::Kubernetes => adapter(route, api, request),
            _ => route.respond(api, request),
        };
        let request = format!("{} {}", verb.method(), kind.path(verb));
        routes = routes.on(&request, (verb.name(), kind.plural), kind.needs(verb), handler);
    }
    for verb in ADDED.verbs.iter().copied() {
        let request = format!("{} {}", verb.method(), ADDED.path(verb));
        let handler = move |api, names, request| of_added_kind(verb, api, names, request);
        routes = routes.on(&request, (verb.name(), "workloads"), ADDED.needs(verb), handler);
    }
    reviews::routes(openapi::routes(discovery::routes(streams::routes(routes))))
}

/// Answers a request for a path that no built-in kind has.
async fn of_added_kind(
    verb: Verb,
    api: Api,
    Path(names): Path<HashMap<String, String>>,
    request: Request,
) -> Result<Response, ApiError> {
    let api_version = format!("{}/{}", names["group"], names["version"]);
    match added_kind(&api, &api_version, &names["plural"]).await?.filter(|kind| kind.verbs.contains(&verb)) {
        Some(kind) => Ok(KindRoute { kind, verb }.respond(api, request).await),
        None => Err(crate::unknown_path(request.uri().clone()).await),
    }
}
