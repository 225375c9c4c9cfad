//! The subresources `exec`, `attach` and `portforward` of pods.

use axum::extract::Request;
use axum::response::Response;
use protocol::access::Role;
use protocol::tunnel::Subresource;

use super::call::Call;
use super::kinds::{KINDS, Kind, Verb};
use super::read::existing;
use super::views::worker_of;
use crate::Api;
use crate::errors::ApiError;
use crate::routes::{Needs, Routes};
use crate::workloads::enter;

pub fn routes(routes: Routes) -> Routes {
    let pods = *KINDS.iter().find(|kind| kind.name == "Pod").expect("pods are served");
    Subresource::ALL.into_iter().fold(routes, |routes, subresource| {
        // WebSockets begin with a GET, SPDY with a POST.
        let requests =
            ["GET", "POST"].map(|method| format!("{method} {}/{}", pods.path(Verb::Get), subresource.name()));
        let handler = move |api: Api, request: Request| connect(pods, subresource, api, request);
        routes.on_all(requests, (subresource.name(), pods.plural), Needs::InNamespace(Role::Submitter), handler)
    })
}

async fn connect(
    pods: &'static Kind,
    subresource: Subresource,
    api: Api,
    request: Request,
) -> Result<Response, ApiError> {
    let (call, request) = Call::from_uri(pods, api, request).await?;
    let workload = Box::pin(existing(&call)).await?.1.ok_or_else(|| pods.not_found(&call.name))?.workload;
    let worker = worker_of(&call.name, &workload, workload.attempts.last());
    Box::pin(enter::stream(call.api, workload.key.clone(), worker, subresource, request)).await
}
