//! `POST …/workloads/{name}/dashboard`: connects the client to the dashboard that a running workload
//! serves itself, Ray's dashboard or Spark's UI. The HTTP connection is upgraded to a stream of
//! bytes, which the agent of the workload's cluster forwards.
//!
//! Clients that reach Ray's dashboard can run programs in the attempt, and Spark's UI can end its
//! jobs. So unlike logs, this requires the right to change the workload, like cancelling it.
//! The request is a POST so that a proxy that only allows reading
//! blocks it, and web pages of other sites can't send the headers that it needs.

use axum::extract::{Path, Request};
use axum::response::Response;
use coordinator::handle::Consistency;
use engine::state::Workload;
use protocol::access::Role;
use protocol::workload::Framework;

use super::tunnel::{Destination, Upgrade};
use crate::Api;
use crate::dry_run::DryRun;
use crate::errors::ApiError;
use crate::sign_in::Session;
use crate::workloads::{key, no_workload};

pub use protocol::api::dashboard::{ATTEMPT, FRAMEWORK, PROTOCOL, TOKEN};

pub(super) const NOUN: &str = "dashboard";
/// The property with which a Spark application disables its UI.
const SPARK_UI: &str = "spark.ui.enabled";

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
    dry_run.refuse_for("dashboard connections")?;
    let upgrade = upgrade_to_bytes(&mut request, "dashboard")?;
    let session = api.session().cloned();
    let found = api.look(Consistency::Linearizable, key.clone(), move |view, workload| {
        let check = |session: &Session| {
            view.state.check_workload(&session.rights, "open this dashboard", Role::Submitter, &workload.key)
        };
        session.as_deref().map_or(Ok(()), check)?;
        let framework = framework(workload)?;
        // A program that is run through Ray's dashboard could use the tokens, which name the submitter.
        if let Some(session) =
            session.as_deref().filter(|_| framework == Framework::Ray && !workload.spec.tokens.is_empty())
        {
            super::enter::check_entry(view.state, session, workload)?;
        }
        Ok::<_, ApiError>((framework, Destination::of(workload, NOUN)?))
    });
    let (framework, destination) = found.await?.ok_or_else(|| no_workload(&key))??;
    let mut tunnel = destination.open(&api, None).await?;
    let headers = [(FRAMEWORK, Some(framework.to_string())), (TOKEN, tunnel.connection.token.take())];
    Ok(upgrade.join(api, tunnel, &headers))
}

/// Returns the upgrade to plain bytes, as this command of the CLI requests it.
pub(super) fn upgrade_to_bytes(request: &mut Request, command: &str) -> Result<Upgrade, ApiError> {
    Upgrade::of(request, PROTOCOL).ok_or_else(|| {
        ApiError::Malformed(format!(
            "this request must upgrade its connection: send the headers Connection: Upgrade and Upgrade: {PROTOCOL}, as `tidewater {command}` does"
        ))
    })
}

/// Returns the framework that serves the dashboard of a workload, or the reason why there is none.
fn framework(workload: &Workload) -> Result<Framework, ApiError> {
    let key = &workload.key;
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
    Ok(framework)
}
