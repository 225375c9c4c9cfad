//! The common parts of Kubernetes' API objects in protobuf, which costs an API server a small part
//! of what JSON does.
//!
//! Field numbers are those of `generated.proto` in `k8s.io/apimachinery/pkg/runtime` and
//! `…/pkg/apis/meta/v1`; fields that are not named here are skipped. The envelope:
//! <https://kubernetes.io/docs/reference/using-api/api-concepts/#protobuf-encoding>.

use std::collections::BTreeMap;

use kube::core::Status;
use prost::Message;

/// The reason why something in protobuf can't be decoded.
pub(crate) type DecodeError = Box<dyn std::error::Error + Send + Sync>;

/// The first bytes of every object, before its envelope.
const MAGIC: &[u8] = b"k8s\0";

#[derive(prost::Message)]
struct Unknown {
    #[prost(bytes = "vec", tag = "2")]
    raw: Vec<u8>,
}

/// An object's metadata.
#[derive(prost::Message)]
pub(crate) struct Metadata {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(string, tag = "3")]
    pub namespace: String,
    #[prost(string, tag = "5")]
    pub uid: String,
    #[prost(string, tag = "6")]
    pub resource_version: String,
    #[prost(btree_map = "string, string", tag = "11")]
    pub labels: BTreeMap<String, String>,
}

/// An object of which only the metadata is sent or read.
#[derive(prost::Message)]
pub(crate) struct MetadataOnly {
    #[prost(message, optional, tag = "1")]
    pub metadata: Option<Metadata>,
}

/// Kubernetes' `Status`.
#[derive(prost::Message)]
pub(crate) struct Refusal {
    #[prost(string, tag = "3")]
    pub message: String,
    #[prost(string, tag = "4")]
    pub reason: String,
    #[prost(int32, tag = "6")]
    pub code: i32,
}

/// Decodes an object in its envelope.
pub(crate) fn read<T: Message + Default>(object: &[u8]) -> Result<T, DecodeError> {
    let envelope = object.strip_prefix(MAGIC).ok_or("not a Kubernetes object in protobuf")?;
    Ok(T::decode(&*Unknown::decode(envelope)?.raw)?)
}

/// Decodes the `Status` of an error response.
pub(super) fn parse_status(object: &[u8]) -> Result<Status, DecodeError> {
    let Refusal { message, reason, code } = read(object)?;
    Ok(Status::failure(&message, &reason).with_code(u16::try_from(code)?))
}

/// Encodes an object as an API server does.
#[cfg(test)]
pub(crate) fn encoded(object: &impl Message) -> Vec<u8> {
    [MAGIC, &Unknown { raw: object.encode_to_vec() }.encode_to_vec()].concat()
}
