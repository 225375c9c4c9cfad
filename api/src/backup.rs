//! `GET /backup`: all data of the coordinators as one file.

use std::io;

use axum::body::Body;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use futures_util::stream;
use tokio::sync::mpsc;

use super::Api;
use super::errors::ApiError;
use coordinator::backup::{BackupSource, SourceError};
use coordinator::handle::Consistency;

/// The number of chunks that are prepared ahead of the client.
const AHEAD: usize = 2;

/// `GET /backup`: the backup has everything that was acknowledged before the request. Clients
/// verify it by its checksum, because a response that has begun can't report an error any more.
pub async fn get(api: Api) -> Result<Response, ApiError> {
    let archive_reader = api.handle().archive_reader().clone();
    let source = api.read(Consistency::Linearizable, move |view| BackupSource::of(view, &archive_reader)).await?;
    let source = source.map_err(|cause| ApiError::Unavailable(cause.to_string()))?;
    let (pieces, file) = mpsc::channel::<io::Result<Vec<u8>>>(AHEAD);
    tokio::task::spawn_blocking(move || match source.write(|piece| pieces.blocking_send(Ok(piece)).is_ok()) {
        Ok(()) | Err(SourceError::Gone) => {}
        Err(cause) => {
            tracing::error!(%cause, "a backup broke off");
            let _ = pieces.blocking_send(Err(io::Error::other(cause)));
        }
    });
    let file = stream::unfold(file, async |mut file| Some((file.recv().await?, file)));
    let kind = [(header::CONTENT_TYPE, "application/octet-stream")];
    Ok((kind, Body::from_stream(file)).into_response())
}
