//! Encoding of bodies with numbered fields (crate `record`), with limits on their size.

use record::{Fault, IntegerLists, Reader, Record, Writer};

use super::CodecError;

/// The memory that a written value may need, in bytes for each byte of its type's limit.
const WRITE_MEMORY_FACTOR: usize = 16;
/// The memory that a value may need when it is read. It is larger, because types grow and values of
/// earlier versions must remain readable.
const READ_MEMORY_FACTOR: usize = 64;

/// Encodes a value. Fails if it couldn't be decoded again.
pub(super) fn write<T: Record>(value: &T, what: &'static str, limit: usize) -> Result<Vec<u8>, CodecError> {
    write_with_level(value, what, limit).map(|(body, _)| body)
}

/// Encodes a value like [`write`]. Also returns the lowest feature level at which replicas
/// understand all of it.
pub(super) fn write_with_level<T: Record>(
    value: &T,
    what: &'static str,
    limit: usize,
) -> Result<(Vec<u8>, u16), CodecError> {
    let mut body = Vec::with_capacity(128);
    append(&mut body, value, what, limit, IntegerLists::Plain).map(|level| (body, level))
}

/// Encodes a value at the end of a buffer, and returns its feature level. After an error the buffer is useless.
pub(super) fn append<T: Record>(
    buffer: &mut Vec<u8>,
    value: &T,
    what: &'static str,
    limit: usize,
    lists: IntegerLists,
) -> Result<u16, CodecError> {
    let start = buffer.len();
    let mut writer = Writer::after(std::mem::take(buffer)).with_integer_lists(lists);
    value.write(&mut writer);
    let (level, memory);
    (level, (*buffer, memory)) = (writer.level(), writer.finish());
    let bytes = (buffer.len() - start).max(memory / WRITE_MEMORY_FACTOR);
    if bytes > limit { Err(CodecError::TooLong { what, bytes, limit }) } else { Ok(level) }
}

/// Decodes a value. Every byte must belong to it.
pub(super) fn read<T: Record>(body: &[u8], what: &'static str, limit: usize) -> Result<T, CodecError> {
    if body.len() > limit {
        return Err(CodecError::TooLong { what, bytes: body.len(), limit });
    }
    let mut reader = Reader::new(body, limit.saturating_mul(READ_MEMORY_FACTOR));
    let value = T::read(&mut reader).map_err(|cause| match cause {
        Fault::Unknown { kind, part, .. } => {
            CodecError::Newer { what, cause: cause.to_string(), is_kind: kind == what && part == "variant" }
        }
        cause => CodecError::Malformed { what, cause: cause.to_string() },
    })?;
    if reader.used() != body.len() {
        return Err(CodecError::LeftOver { what, bytes: body.len() - reader.used() });
    }
    Ok(value)
}
