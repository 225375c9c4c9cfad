//! Revocation of certificates, for stolen keys and machines that are gone.

use axum::Json;
use axum::extract::Query;
use coordinator::handle::{Consistency, ReplicaStatus, View};
use engine::commands::Command;
use protocol::api::{Revocation, RevocationRequest, RevocationStatus};
use protocol::identity::Identity;

use super::body::RequestBody;
use super::dry_run::DryRun;
use super::errors::ApiError;
use super::params::Params;
use super::workloads::submit;
use super::{Api, words};

/// `GET /revocations`
pub async fn get(api: Api, Query(params): Query<Params>) -> Result<Json<RevocationStatus>, ApiError> {
    Ok(Json(api.read(params.consistency()?, status).await?))
}

/// `POST /revocations`: makes all certificates useless that an identity has now. Can safely be repeated.
pub async fn post(api: Api, dry_run: DryRun, body: RequestBody) -> Result<Json<RevocationStatus>, ApiError> {
    let RevocationRequest { identity } = body.parse()?;
    let whose: Identity = identity.parse().map_err(|error| ApiError::Malformed(format!("identity: {error}")))?;
    api.note_objects([(&whose, None)]);
    if let Identity::Replica(id) = &whose {
        let remaining = api.read(Consistency::Linearizable, |view| view.status.clone()).await?;
        check_remaining(remaining, *id)?;
    }
    Ok(Json(submit(&api, dry_run, &Command::Revoke { whose }, |_, view| status(view)).await?))
}

/// Checks that a majority of the replicas still works if one loses its certificate.
fn check_remaining(status: ReplicaStatus, without: protocol::ids::ReplicaId) -> Result<(), ApiError> {
    let (all, remaining) = (status.voters.len(), status.releases.keys().filter(|id| **id != without).count());
    if !status.voters.contains(&without) {
        return Err(ApiError::NotFound(format!("there is no replica {without}")));
    }
    if remaining > all / 2 {
        return Ok(());
    }
    Err(ApiError::Conflict(format!(
        "without replica {without}, only {remaining} of {all} replicas would work, and could decide nothing: start the others first"
    )))
}

fn status(view: &View<'_>) -> RevocationStatus {
    let revocation =
        |(whose, at): (&Identity, _)| Revocation { identity: whose.to_string(), revoked_at: words::timestamp(at) };
    RevocationStatus { revocations: view.state.revocations.iter().map(revocation).collect() }
}
