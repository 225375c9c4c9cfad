//! The codec for stored records, with a size limit for each type.

use record::Record;

use super::{CodecError, body};

/// A type that can be stored, with its size limit.
pub trait Stored: Record {
    /// The type's name, for errors.
    const NAME: &'static str;
    /// The largest size of a record, in bytes.
    const LIMIT: usize;
}

/// Sets the limits of stored types: `stored! { Type: bytes, … }`.
#[macro_export]
macro_rules! stored {
    ($($type:ty: $limit:expr),* $(,)?) => {$(
        impl $crate::codec::Stored for $type {
            const NAME: &'static str = stringify!($type);
            const LIMIT: usize = $limit;
        }
    )*};
}

/// Encodes a value. Fails if it couldn't be decoded again.
pub fn encode_record<T: Stored>(value: &T) -> Result<Vec<u8>, CodecError> {
    encode_with_level(value).map(|(body, _)| body)
}

/// Encodes a value like [`encode_record`], at the end of a buffer. After an error the buffer is useless.
pub fn append_record<T: Stored>(buffer: &mut Vec<u8>, value: &T) -> Result<(), CodecError> {
    body::append(buffer, value, T::NAME, T::LIMIT, super::IntegerLists::Plain).map(drop)
}

/// Encodes a value like [`encode_record`]. Also returns the lowest feature level at which replicas
/// understand all of it.
pub fn encode_with_level<T: Stored>(value: &T) -> Result<(Vec<u8>, u16), CodecError> {
    body::write_with_level(value, T::NAME, T::LIMIT)
}

/// Decodes a value. Every byte must belong to it.
pub fn decode_record<T: Stored>(body: &[u8]) -> Result<T, CodecError> {
    body::read(body, T::NAME, T::LIMIT)
}
