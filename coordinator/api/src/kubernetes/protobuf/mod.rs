//! Request bodies in protobuf, which `kubectl create job` and client-go's typed clients send for the kinds that
//! are built into Kubernetes. Responses are JSON, which these clients accept as well.

mod object;

use prost::Message;

use crate::errors::ApiError;

pub use object::{is_known, parse};

/// The media type of such bodies.
pub const MEDIA_TYPE: &str = "application/vnd.kubernetes.protobuf";
const MAGIC: &[u8] = b"k8s\0";

#[derive(Message)]
struct Envelope {
    #[prost(message, required, tag = 1)]
    type_meta: TypeMeta,
    #[prost(bytes, tag = 2)]
    raw: Vec<u8>,
}

#[derive(Message)]
struct TypeMeta {
    #[prost(string, tag = 1)]
    api_version: String,
    #[prost(string, tag = 2)]
    kind: String,
}

impl Envelope {
    /// Opens a body. Returns `None` if it is not in Kubernetes' envelope.
    fn of(body: &[u8]) -> Option<Result<Self, ApiError>> {
        Some(Self::decode(body.strip_prefix(MAGIC)?).map_err(malformed))
    }
}

/// Decodes a body in Kubernetes' envelope. Returns `None` for other bodies.
pub fn from_protobuf<T: Message + Default>(body: &[u8]) -> Option<Result<T, ApiError>> {
    Some(Envelope::of(body)?.and_then(|envelope| T::decode(&*envelope.raw).map_err(malformed)))
}

fn malformed(problem: impl std::fmt::Display) -> ApiError {
    ApiError::Malformed(format!("protobuf: {problem}"))
}
