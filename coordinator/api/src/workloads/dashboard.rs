//! `POST …/workloads/{name}/dashboard`: connects the client to the dashboard that a running workload
//! serves itself, Ray's dashboard or Spark's UI. The HTTP connection is upgraded to a stream of
//! bytes, which the agent of the workload's cluster forwards.
//!
//! Clients that reach Ray's dashboard can run programs in the attempt, and Spark's UI can end its
//! jobs. So unlike logs, this requires the right to change the workload, like cancelling it.
//! The request is a POST so that a proxy that only allows reading
//! blocks it, and web pages of other sites can't send the headers that it needs.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Path, Request};
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use engine::lifecycle::Phase;
use engine::state::Workload;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use protocol::access::Role;
use protocol::ids::{AttemptId, ClusterName, WorkloadKey};
use protocol::quic::relay;
use protocol::workload::Framework;
use tokio::sync::Semaphore;

use crate::Api;
use crate::dry_run::DryRun;
use crate::errors::ApiError;
use crate::sign_in::Session;
use crate::workloads::{key, no_workload};
use coordinator::handle::{Consistency, PageError};

pub use protocol::api::dashboard::{ATTEMPT, FRAMEWORK, PROTOCOL, TOKEN};

/// The maximum number of connections through this replica. Each needs some memory while one of its
/// ends does not read.
const MAX_CONNECTIONS: usize = 256;
/// The time that the agent has to respond.
const OPEN_TIMEOUT: Duration = Duration::from_secs(8);
/// The time that a dashboard may be silent after the client has closed its side. The agent knows
/// better; this applies if it does not close the connection.
const LINGER: Duration = Duration::from_secs(60);
/// The property with which a Spark application disables its UI.
const SPARK_UI: &str = "spark.ui.enabled";

/// Permits for connections, one for each.
#[derive(Clone)]
pub struct DashboardPermits(Arc<Semaphore>);

impl Default for DashboardPermits {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(MAX_CONNECTIONS)))
    }
}

/// The attempt whose dashboard is requested.
struct DashboardTarget {
    cluster: ClusterName,
    attempt: AttemptId,
    framework: Framework,
}

/// `POST …/workloads/{name}/dashboard` with `Connection: Upgrade` and `Upgrade: tidewater-bytes`.
/// Responds with status 101 once the dashboard is reached. From then on the connection carries the
/// dashboard's bytes.
pub async fn post(
    api: Api,
    Path(path): Path<(String, String)>,
    dry_run: DryRun,
    mut request: Request,
) -> Result<Response, ApiError> {
    let key = key(path)?;
    if dry_run.is_on() {
        return Err(ApiError::Malformed("dryRun: it is not supported for dashboard connections: leave it out".into()));
    }
    let upgrade = request.extensions_mut().remove::<OnUpgrade>().filter(|_| requests_upgrade(request.headers()));
    let upgrade = upgrade.ok_or_else(|| {
        ApiError::Malformed(format!(
            "this request must upgrade its connection: send the headers Connection: Upgrade and Upgrade: {PROTOCOL}, as `tidewater dashboard` does"
        ))
    })?;
    let session = api.session().cloned();
    let found = api.look(Consistency::Linearizable, key.clone(), move |view, workload| {
        let check = |session: &Session| {
            view.state.check_workload(&session.rights, "open this dashboard", Role::Submitter, &workload.key)
        };
        session.as_deref().map_or(Ok(()), check)?;
        target(workload)
    });
    let DashboardTarget { cluster, attempt, framework } = found.await?.ok_or_else(|| no_workload(&key))??;
    let permit = api.dashboard_permits().0.clone().try_acquire_owned().map_err(|_| {
        ApiError::Overloaded(format!(
            "this replica already forwards {MAX_CONNECTIONS} dashboard connections, the most that it allows: try again later"
        ))
    })?;
    let opening = tokio::time::timeout(OPEN_TIMEOUT, api.handle().page(cluster.clone(), attempt)).await;
    let too_late =
        |_| Err(PageError::NoAgent(format!("its agent did not respond within {} s", OPEN_TIMEOUT.as_secs())));
    let page = opening.unwrap_or_else(too_late).map_err(|why| {
        let number = attempt.number;
        let text =
            format!("the dashboard of attempt {number} of workload {key} in cluster {cluster} is not available: {why}");
        match why {
            PageError::NoAgent(_) => ApiError::Unavailable(text),
            PageError::Refused(_) => ApiError::Conflict(text),
        }
    })?;

    let mut response = StatusCode::SWITCHING_PROTOCOLS.into_response();
    let headers = response.headers_mut();
    headers.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
    headers.insert(header::UPGRADE, HeaderValue::from_static(PROTOCOL));
    headers.insert(ATTEMPT, HeaderValue::from(attempt.number.0));
    for (name, value) in [(FRAMEWORK, Some(framework.to_string())), (TOKEN, page.token)] {
        if let Some(value) = value.and_then(|value| HeaderValue::try_from(value).ok()) {
            headers.insert(name, value);
        }
    }
    let stopping = api.settings().stopping.clone();
    let span = tracing::Span::current();
    tokio::spawn(async move {
        let _permit = permit;
        let forwarding = async {
            // The client may have left before it got the response.
            let Ok(upgraded) = upgrade.await else { return };
            if let Err(error) = relay(TokioIo::new(upgraded), page.bytes, LINGER).await {
                span.in_scope(|| tracing::debug!(%attempt, %error, "a connection to a page broke off"));
            }
        };
        tokio::select! {
            () = forwarding => {}
            () = stopping.cancelled() => {}
            () = api.session_ended() => {}
        }
    });
    Ok(response)
}

fn requests_upgrade(headers: &HeaderMap) -> bool {
    let says = |name, wanted: &str| {
        let values = headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok());
        values.flat_map(|value| value.split(',')).any(|word| word.trim().eq_ignore_ascii_case(wanted))
    };
    says(header::CONNECTION, "upgrade") && says(header::UPGRADE, PROTOCOL)
}

/// Returns the attempt that serves the dashboard of a workload, or the reason why there is none.
fn target(workload: &Workload) -> Result<DashboardTarget, ApiError> {
    let key: &WorkloadKey = &workload.key;
    let none = |why: String| Err(ApiError::Conflict(why));
    let framework = workload.spec.framework_of_page().map_err(|error| ApiError::Conflict(error.to_string()))?;
    if framework == Framework::Batch {
        let kind = workload.spec.defined_kind().map_or("batch workload", |kind| &kind.kind);
        return none(format!("workload {key} is a {kind} and has no dashboard; Ray and Spark workloads have one"));
    }
    let conf = workload.spec.spark_property(SPARK_UI);
    if conf.is_some_and(|value| value.trim().eq_ignore_ascii_case("false")) {
        return none(format!("workload {key} has no dashboard: its conf sets {SPARK_UI}=false"));
    }
    if workload.phase.is_terminal() {
        return none(format!("workload {key} has ended ({}); its dashboard is no longer available", workload.phase));
    }
    let live = workload.attempts.last().filter(|attempt| attempt.ended_at.is_none());
    let Some(attempt) = live.filter(|_| workload.phase.is_live()) else {
        return none(format!(
            "workload {key} is queued and has no dashboard yet: `tidewater why {} -n {}` explains why it waits",
            key.name, key.namespace
        ));
    };
    let (number, cluster) = (attempt.number, &attempt.cluster);
    match workload.phase {
        Phase::Bound | Phase::Launching => none(format!(
            "attempt {number} of workload {key} is being launched in cluster {cluster} and has no dashboard yet"
        )),
        Phase::Unknown => Err(ApiError::Unavailable(format!(
            "cluster {cluster} is unreachable, and so is the dashboard of attempt {number} of workload {key}"
        ))),
        _ => Ok(DashboardTarget { cluster: cluster.clone(), attempt: workload.attempt_id(number), framework }),
    }
}
