//! Commands and forwarded ports in a running workload, for the CLI and for Kubernetes' clients.
//!
//! Whoever is inside a job has its tokens, and so acts as its submitter. That is why the right to change a workload is
//! not enough here.

use axum::extract::{Path, Query, Request};
use axum::response::Response;
use coordinator::handle::Consistency;
use engine::State;
use engine::access::Target as Scope;
use engine::state::Workload;
use protocol::access::Role;
use protocol::ids::WorkloadKey;
use protocol::tunnel::{MAX_COMMAND_BYTES, Service, Stream, Subresource, Target};
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;

use super::dashboard::upgrade_to_bytes;
use super::tunnel::{Destination, Upgrade, words};
use crate::Api;
use crate::dry_run::DryRun;
use crate::errors::ApiError;
use crate::logs::numbered_workers;
use crate::params::Params;
use crate::sign_in::Session;
use crate::workloads::{key, no_workload};

/// The most subprotocols and ports that a request may name.
const MAX_LISTED: usize = 32;

/// `GET …/workloads/{name}/exec?worker=`, with the protocol and the parameters of a pod's `exec`.
pub(crate) async fn exec(
    api: Api,
    Path(path): Path<(String, String)>,
    Query(params): Query<Params>,
    request: Request,
) -> Result<Response, ApiError> {
    stream(api, key(path)?, params.parsed("worker")?, Subresource::Exec, request).await
}

/// `POST …/workloads/{name}/portforward?port=&worker=`, upgraded as for a dashboard.
pub(crate) async fn forward_port(
    api: Api,
    Path(path): Path<(String, String)>,
    Query(params): Query<Params>,
    mut request: Request,
) -> Result<Response, ApiError> {
    refuse_dry_run(&params)?;
    let upgrade = upgrade_to_bytes(&mut request, "port-forward")?;
    let port = port(params.text("port").unwrap_or_default())?;
    let target = Target { worker: params.parsed("worker")?, service: Service::Port(port) };
    let tunnel = admit(&api, key(path)?, target.worker, "port").await?.open(&api, Some(target)).await?;
    Ok(upgrade.join(api, tunnel, &[]))
}

/// Connects a client of Kubernetes' streaming protocols to a member. Its bytes are passed on unread.
pub(crate) async fn stream(
    api: Api,
    key: WorkloadKey,
    worker: Option<u32>,
    subresource: Subresource,
    mut request: Request,
) -> Result<Response, ApiError> {
    let stream = read_stream(subresource, &request)?;
    let challenge = request.headers().get("sec-websocket-key").map(|key| derive_accept_key(key.as_bytes()));
    let upgrade = Upgrade::of(&mut request, stream.upgrade()).filter(|_| stream.is_spdy || challenge.is_some());
    let upgrade = upgrade.ok_or_else(|| {
        ApiError::Malformed(
            "this request must upgrade its connection to a WebSocket or to SPDY, as kubectl does".into(),
        )
    })?;
    let protocol_header = stream.protocol_header();
    let noun = if subresource == Subresource::PortForward { "port" } else { "shell" };
    let target = Target { worker, service: Service::Stream(stream) };
    let mut tunnel = admit(&api, key, worker, noun).await?.open(&api, Some(target)).await?;
    let headers = [(protocol_header, tunnel.connection.protocol.take()), ("sec-websocket-accept", challenge)];
    Ok(upgrade.join(api, tunnel, &headers))
}

fn read_stream(subresource: Subresource, request: &Request) -> Result<Stream, ApiError> {
    let params = Params::of(request.uri())?;
    refuse_dry_run(&params)?;
    let Query(pairs) = Query::<Vec<(String, String)>>::try_from_uri(request.uri())
        .map_err(|error| ApiError::Malformed(error.body_text()))?;
    let all = |wanted: &'static str| pairs.iter().filter(move |(name, _)| name == wanted).map(|(_, value)| value);
    let mut stream = Stream {
        subresource,
        is_spdy: words(request.headers(), "upgrade").any(|word| word.eq_ignore_ascii_case("SPDY/3.1")),
        protocols: vec![],
        container: params.text("container").map(str::to_owned),
        command: all("command").cloned().collect(),
        stdin: params.switch("stdin")?,
        stdout: params.switch("stdout")?,
        stderr: params.switch("stderr")?,
        tty: params.switch("tty")?,
        ports: all("ports").flat_map(|list| list.split(',')).map(port).collect::<Result<_, _>>()?,
    };
    stream.protocols = words(request.headers(), stream.protocol_header()).map(str::to_owned).collect();
    if subresource == Subresource::Exec && stream.command.is_empty() {
        return Err(ApiError::Malformed("parameter command is missing: give it once for each word".into()));
    }
    let texts = stream.command.iter().chain(&stream.protocols).chain(&stream.container);
    if texts.map(|text| text.len() + 1).sum::<usize>() > MAX_COMMAND_BYTES {
        let kib = MAX_COMMAND_BYTES >> 10;
        return Err(ApiError::Malformed(format!("the command is longer than {kib} KiB: send a script as its input")));
    }
    if stream.protocols.len().max(stream.ports.len()) > MAX_LISTED {
        return Err(ApiError::Malformed(format!("name at most {MAX_LISTED} ports and subprotocols")));
    }
    Ok(stream)
}

fn refuse_dry_run(params: &Params) -> Result<(), ApiError> {
    DryRun::read(params.given("dryRun"))?.refuse_for("connections into jobs")
}

fn port(text: &str) -> Result<u32, ApiError> {
    let port = text.parse::<std::num::NonZeroU16>().map(|port| port.get().into());
    port.map_err(|_| ApiError::Malformed(format!("port {text:?} is invalid: write a number from 1 to 65535")))
}

/// Returns the running attempt, if the request's user may enter it.
async fn admit(api: &Api, key: WorkloadKey, worker: Option<u32>, noun: &'static str) -> Result<Destination, ApiError> {
    let session = api.session().cloned();
    let found = api.look(Consistency::Linearizable, key.clone(), move |view, workload| {
        session.as_deref().map_or(Ok(()), |session| check_entry(view.state, session, workload))?;
        let destination = Destination::of(workload, noun)?;
        let count = workload.attempts.last().map_or(0, |attempt| numbered_workers(workload, attempt));
        match worker.filter(|worker| *worker >= count) {
            Some(worker) => Err(ApiError::NotFound(format!(
                "workload {} has no worker {worker}: it has {count}, numbered from 0",
                workload.key
            ))),
            None => Ok(destination),
        }
    });
    found.await?.ok_or_else(|| no_workload(&key))?
}

pub(super) fn check_entry(state: &State, session: &Session, workload: &Workload) -> Result<(), ApiError> {
    let key = &workload.key;
    state.check_workload(&session.rights, "enter this workload", Role::Submitter, key)?;
    let submitter = workload.submitter.as_ref().map(|submitter| submitter.qualified_name());
    let scope = Scope::Workload(&key.namespace, Some(&workload.pool));
    // The hub's users have all rights here, because its RBAC decides. That can't tell whose workload it is.
    let is_admin = !session.is_of_hub() && session.rights.allow(Role::Admin, scope, &state.pools);
    if is_admin || submitter == Some(session.caller.qualified_name()) {
        return Ok(());
    }
    let who = submitter.map_or_else(String::new, |name| format!("its submitter {name} or "));
    Err(ApiError::Forbidden(format!("only {who}an admin may enter workload {key}")))
}
