//! Upgrades an HTTP connection to a stream of bytes, which the agent of a workload's cluster forwards into the attempt.
//! Dashboards, commands and forwarded ports all use it.

use std::time::Duration;

use axum::extract::Request;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use coordinator::handle::{PageConnection, PageError};
use engine::lifecycle::Phase;
use engine::state::Workload;
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use protocol::api::dashboard::ATTEMPT;
use protocol::control::PageRequest;
use protocol::ids::{AttemptId, ClusterName, WorkloadKey};
use protocol::quic::relay;
use protocol::tunnel::{Service, Target};
use tracing::Instrument;

use crate::Api;
use crate::errors::ApiError;
use crate::shares::{Resource, Share};

/// The time that the agent has to respond.
const OPEN_TIMEOUT: Duration = Duration::from_secs(8);
/// The time that the far end may be silent after the client has closed its side. The agent knows better; this applies if
/// it does not close the connection.
const LINGER: Duration = Duration::from_secs(60);

/// The running attempt of a workload.
pub(crate) struct Destination {
    key: WorkloadKey,
    cluster: ClusterName,
    attempt: AttemptId,
    /// The far end's name in error messages: `dashboard`, `port`.
    noun: &'static str,
}

impl Destination {
    /// Returns the running attempt, or the reason why there is none.
    pub fn of(workload: &Workload, noun: &'static str) -> Result<Self, ApiError> {
        let key = &workload.key;
        let none = |why: String| Err(ApiError::Conflict(why));
        if workload.phase.is_terminal() {
            return none(format!("workload {key} has ended ({}); its {noun} is no longer available", workload.phase));
        }
        if workload.spec.array.is_some() || workload.spec.schedule.is_some() {
            return none(format!(
                "workload {key} has no {noun} of its own: name one of its tasks or runs, which `tidewater tasks -o wide` or `tidewater \
                 describe` lists"
            ));
        }
        let live = workload.attempts.last().filter(|attempt| attempt.ended_at.is_none());
        let Some(attempt) = live.filter(|_| workload.phase.is_live()) else {
            return none(format!(
                "workload {key} is queued and has no {noun} yet: `tidewater why {} -n {}` explains why it waits",
                key.name, key.namespace
            ));
        };
        let number = attempt.number;
        let cluster = attempt.cluster.clone();
        match workload.phase {
            Phase::Bound | Phase::Launching if noun == super::dashboard::NOUN => none(format!(
                "attempt {number} of workload {key} is being launched in cluster {cluster} and has no {noun} yet"
            )),
            Phase::Unknown => Err(ApiError::Unavailable(format!(
                "cluster {cluster} is unreachable, and so is the {noun} of attempt {number} of workload {key}"
            ))),
            _ => Ok(Self { key: key.clone(), cluster, attempt: workload.attempt_id(number), noun }),
        }
    }

    /// Opens a tunnel to a target, or to the dashboard.
    pub async fn open(self, api: &Api, target: Option<Target>) -> Result<Tunnel, ApiError> {
        let Self { key, cluster, attempt, noun } = self;
        let permit = api.take(Resource::Tunnels, 1)?;
        let is_stream = matches!(target, Some(Target { service: Service::Stream(_), .. }));
        let has_target = target.is_some();
        let is_of_admin = api.is_of_admin();
        let opening = api.handle().tunnel(cluster.clone(), PageRequest { attempt, target, is_of_admin });
        let too_late = format!("its agent did not respond within {} s", OPEN_TIMEOUT.as_secs());
        let opened = tokio::time::timeout(OPEN_TIMEOUT, opening).await.unwrap_or(Err(PageError::Unanswered(too_late)));
        let connection = opened.map_err(|why| {
            let number = attempt.number;
            let mut text = format!(
                "the {noun} of attempt {number} of workload {key} in cluster {cluster} is not available: {why}"
            );
            if has_target && matches!(why, PageError::Unanswered(_)) {
                text +=
                    "; check its connection with `tidewater doctor`, and if that agent is older than 0.3.0, upgrade it";
            }
            match why {
                // Clients repeat a request after status 503, and a command must not run twice.
                PageError::Unanswered(_) if is_stream => ApiError::Conflict(text + ". The command may have started"),
                PageError::NoAgent(_) | PageError::Unanswered(_) => ApiError::Unavailable(text),
                PageError::Refused(_) => ApiError::Conflict(text),
            }
        })?;
        Ok(Tunnel { connection, attempt, permit })
    }
}

/// A tunnel that is open at its far end.
pub(crate) struct Tunnel {
    pub connection: PageConnection,
    attempt: AttemptId,
    permit: Share,
}

/// A request that upgrades its connection.
pub(crate) struct Upgrade {
    pending: OnUpgrade,
    protocol: &'static str,
}

impl Upgrade {
    /// Returns `None` unless the request asks for this protocol.
    pub fn of(request: &mut Request, protocol: &'static str) -> Option<Self> {
        let has = |name, wanted: &str| words(request.headers(), name).any(|word| word.eq_ignore_ascii_case(wanted));
        (has(header::CONNECTION.as_str(), "upgrade") && has(header::UPGRADE.as_str(), protocol)).then_some(())?;
        Some(Self { pending: request.extensions_mut().remove()?, protocol })
    }

    /// Responds with status 101, and forwards bytes until either end closes, or the user's session ends.
    pub fn join(self, api: Api, tunnel: Tunnel, more_headers: &[(&'static str, Option<String>)]) -> Response {
        let Tunnel { connection, attempt, permit } = tunnel;
        let mut response = self.run(api, more_headers, move |client| async move {
            let _permit = permit;
            if let Err(error) = relay(client, connection.bytes, LINGER).await {
                tracing::debug!(%attempt, %error, "a tunnel broke off");
            }
        });
        response.headers_mut().insert(ATTEMPT, HeaderValue::from(attempt.number.0));
        response
    }

    /// Responds with status 101, and uses the connection until the replica stops or the user's session ends.
    pub fn run<F: Future<Output = ()> + Send>(
        self,
        api: Api,
        more_headers: &[(&'static str, Option<String>)],
        speak: impl FnOnce(TokioIo<Upgraded>) -> F + Send + 'static,
    ) -> Response {
        let mut response = StatusCode::SWITCHING_PROTOCOLS.into_response();
        let headers = response.headers_mut();
        headers.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
        headers.insert(header::UPGRADE, HeaderValue::from_static(self.protocol));
        for (name, value) in more_headers {
            if let Some(value) = value.as_ref().and_then(|value| HeaderValue::try_from(value).ok()) {
                headers.insert(HeaderName::from_static(name), value);
            }
        }
        let task = async move {
            let speaking = async {
                // The client may have left before it got the response.
                let Ok(upgraded) = self.pending.await else { return };
                speak(TokioIo::new(upgraded)).await;
            };
            tokio::select! {
                () = speaking => {}
                () = api.settings().stopping.cancelled() => {}
                () = api.session_ended() => {}
            }
        };
        tokio::spawn(task.in_current_span());
        response
    }
}

/// Returns the comma-separated words of all headers with a name.
pub(crate) fn words<'a>(headers: &'a HeaderMap, name: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    let values = headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).map(str::trim).filter(|word| !word.is_empty())
}
