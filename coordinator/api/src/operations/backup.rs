//! `GET /backup`: all data of the coordinators as one file.

use std::io;

use axum::body::Body;
use axum::extract::Query;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use futures_util::stream;
use tokio::sync::mpsc;

use crate::Api;
use crate::errors::ApiError;
use crate::params::Params;
use coordinator::backup::{BackupSource, SourceError};
use coordinator::code::{CodeError, Location};
use coordinator::handle::Consistency;

/// The number of chunks that are prepared ahead of the client.
const AHEAD: usize = 2;

/// `GET /backup`: the backup has everything that was acknowledged before the request, or with
/// `consistency=stale` what this replica has applied. Clients verify it by its checksum, because a response
/// that has begun can't report an error any more.
pub async fn get(api: Api, Query(params): Query<Params>) -> Result<Response, ApiError> {
    let archive_reader = api.handle().archive_reader().clone();
    let source = api.read(params.consistency()?, move |view| {
        (view.state.applied.0 > 0).then(|| BackupSource::of(view, &archive_reader))
    });
    let source = source.await?.ok_or_else(|| ApiError::Conflict("this replica has no data: ask another".into()))?;
    let source = source.map_err(|cause| ApiError::Unavailable(cause.to_string()))?;
    let source = if params.consistency()? == Consistency::Linearizable { source.current() } else { source };
    let (pieces, file) = mpsc::channel::<io::Result<Vec<u8>>>(AHEAD);
    let code = api.settings().code.clone().filter(|code| !code.is_shared());
    let runtime = tokio::runtime::Handle::current();
    let load = move |location: &Location| match code.as_ref().map(|code| runtime.block_on(code.get(location))) {
        // It has expired. If an unfinished workload needs it, the store logs that.
        Some(Err(CodeError::Gone)) => Ok(None),
        found => found.transpose(),
    };
    crate::http::offload::spawn(move || {
        match source.write_with_code(load, |piece| pieces.blocking_send(Ok(piece)).is_ok()) {
            Ok(()) | Err(SourceError::Gone) => {}
            Err(cause) => {
                tracing::error!(%cause, "a backup broke off");
                let _ = pieces.blocking_send(Err(io::Error::other(cause)));
            }
        }
    });
    let file = stream::unfold(file, async |mut file| Some((file.recv().await?, file)));
    let kind = [(header::CONTENT_TYPE, "application/octet-stream")];
    Ok((kind, Body::from_stream(file)).into_response())
}
