//! Counts the large bodies that are in memory while their clients send or read them.

use axum::body::{Bytes, HttpBody};
use axum::extract::Request;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};

use crate::Api;
use crate::errors::ApiError;
use crate::shares::{Resource, Share};

/// Smaller bodies are bounded by the limit on a user's open requests.
const LARGE: u64 = 1 << 20;
/// The most bytes of a request that a handler holds. Longer ones are refused, or passed on in parts.
const MAX_UPLOAD: u64 = protocol::api::MAX_LIST_BYTES as u64;

/// The bytes of a response, which count until the last of them is written to the socket.
struct Counted {
    bytes: Bytes,
    _share: Share,
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Runs a request unless its user has too many large transfers. `length` is that of its body, if it is known.
pub(super) async fn run(api: &Api, length: Option<u64>, request: Request, next: Next) -> Response {
    // A change that has happened must be reported.
    let may_refuse_response = request.method().is_safe();
    let length = length.unwrap_or(MAX_UPLOAD).min(MAX_UPLOAD);
    let upload = (length > LARGE).then(|| api.take(Resource::Transfers, length.div_ceil(LARGE)));
    let response = match upload.transpose() {
        Ok(_upload) => next.run(request).await,
        Err(refusal) => return refusal.into_response(),
    };
    let Some(length) = response.body().size_hint().exact().filter(|length| *length > LARGE && may_refuse_response)
    else {
        return response;
    };
    let share = match api.take(Resource::Transfers, length.div_ceil(LARGE)) {
        Ok(share) => share,
        Err(refusal) => return refusal.into_response(),
    };
    let (parts, body) = response.into_parts();
    match axum::body::to_bytes(body, usize::MAX).await {
        Ok(bytes) => Response::from_parts(parts, Bytes::from_owner(Counted { bytes, _share: share }).into()),
        Err(_) => ApiError::Internal.into_response(),
    }
}
