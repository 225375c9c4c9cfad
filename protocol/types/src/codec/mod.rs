//! The codec for frames and stored records. A frame is its length (u32, big endian, without these 4
//! bytes), a version byte and the body, whose type is known from the context. A stored record is a
//! body only (`stored`).
//!
//! Bodies have numbered fields, so that adjacent versions understand each other
//! (`docs/design/messages.md`). Bodies that are too long or incomplete, have another frame version
//! or bytes after the value are rejected.

mod body;
mod limits;
mod stored;

pub use limits::Limited;
pub use record::IntegerLists;
pub use stored::{Stored, append_record, decode_record, encode_record, encode_with_level};

use crate::control::AgentMessage;

/// The only frame version that this build writes and reads. It changes only for changes that
/// numbered fields can't express. Version 0.1.0, whose fields had no numbers, used 15.
pub const VERSION: u8 = 16;
/// The size of a frame's header: length and version.
pub const HEADER_BYTES: usize = 5;

/// An error of the codec.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CodecError {
    /// The value or frame exceeds the limit of its type.
    #[error("{what}: {bytes} bytes are more than the limit of {limit}")]
    TooLong {
        /// The type.
        what: &'static str,
        /// The size in bytes.
        bytes: usize,
        /// The limit in bytes.
        limit: usize,
    },
    /// The frame has another version.
    #[error(
        "{what}: its sender speaks version {found} of Tidewater's protocol, and its receiver version {VERSION}: upgrade the {}",
        if *found < VERSION { "sender" } else { "receiver" }
    )]
    Version {
        /// The type.
        what: &'static str,
        /// The frame's version.
        found: u8,
    },
    /// A later version wrote something that this one must not ignore.
    #[error("{what}: {cause}: a later version of Tidewater wrote it, and is needed to read it")]
    Newer {
        /// The type.
        what: &'static str,
        /// The unknown part.
        cause: String,
        /// True if it is a variant of the type itself, that is, a new kind of message.
        is_kind: bool,
    },
    /// The bytes aren't a valid value.
    #[error("{what}: malformed: {cause}")]
    Malformed {
        /// The type.
        what: &'static str,
        /// The decoder's error.
        cause: String,
    },
    /// There are bytes after the value.
    #[error("{what}: {bytes} bytes are left over after the value")]
    LeftOver {
        /// The type.
        what: &'static str,
        /// Their number.
        bytes: usize,
    },
    /// The frame is incomplete.
    #[error("{what}: cut short: {have} of {need} bytes")]
    CutShort {
        /// The type.
        what: &'static str,
        /// The number of bytes that were received.
        have: usize,
        /// The number of bytes according to the header.
        need: usize,
    },
}

/// Encodes a body without a header. Fails if it couldn't be decoded again.
pub fn encode_body<T: Limited>(value: &T) -> Result<Vec<u8>, CodecError> {
    body::write(value, T::NAME, T::LIMIT)
}

/// Decodes a body without a header. Every byte must belong to the value.
pub fn decode_body<T: Limited>(body: &[u8]) -> Result<T, CodecError> {
    body::read(body, T::NAME, T::LIMIT)
}

/// Encodes a frame.
pub fn encode_frame<T: Limited>(value: &T) -> Result<Vec<u8>, CodecError> {
    let mut frame = Vec::with_capacity(128);
    append_frame(&mut frame, value).map(|()| frame)
}

/// Encodes an agent's frame, with the numeric columns of capacity in the form that its coordinator has agreed to.
pub fn encode_agent_frame(message: &AgentMessage, columns: IntegerLists) -> Result<Vec<u8>, CodecError> {
    let lists = if matches!(message, AgentMessage::Capacity(_)) { columns } else { IntegerLists::Plain };
    let mut frame = Vec::with_capacity(128);
    append_frame_with(&mut frame, message, lists).map(|()| frame)
}

/// Encodes a frame at the end of a buffer. After an error the buffer is useless.
pub fn append_frame<T: Limited>(buffer: &mut Vec<u8>, value: &T) -> Result<(), CodecError> {
    append_frame_with(buffer, value, IntegerLists::Plain)
}

fn append_frame_with<T: Limited>(buffer: &mut Vec<u8>, value: &T, lists: IntegerLists) -> Result<(), CodecError> {
    let start = buffer.len();
    buffer.extend_from_slice(&[0, 0, 0, 0, VERSION]);
    body::append(buffer, value, T::NAME, T::LIMIT, lists)?;
    let (length, rest) = buffer[start..].split_at_mut(size_of::<u32>());
    length.copy_from_slice(&u32::try_from(rest.len()).expect("every limit is below 4 GiB").to_be_bytes());
    Ok(())
}

/// Checks a frame's header. Returns the size of the body.
pub fn body_length<T: Limited>(header: &[u8; HEADER_BYTES]) -> Result<usize, CodecError> {
    let length = u32::from_be_bytes([header[0], header[1], header[2], header[3]]) as usize;
    let Some(body) = length.checked_sub(1) else {
        return Err(CodecError::CutShort { what: T::NAME, have: 0, need: 1 });
    };
    if header[4] != VERSION {
        return Err(CodecError::Version { what: T::NAME, found: header[4] });
    }
    if body > T::LIMIT {
        return Err(CodecError::TooLong { what: T::NAME, bytes: body, limit: T::LIMIT });
    }
    Ok(body)
}

/// Decodes exactly one frame.
pub fn decode_frame<T: Limited>(frame: &[u8]) -> Result<T, CodecError> {
    let Some((header, body)) = frame.split_first_chunk::<HEADER_BYTES>() else {
        return Err(CodecError::CutShort { what: T::NAME, have: frame.len(), need: HEADER_BYTES });
    };
    let length = body_length::<T>(header)?;
    if body.len() < length {
        return Err(CodecError::CutShort { what: T::NAME, have: body.len(), need: length });
    }
    if body.len() > length {
        return Err(CodecError::LeftOver { what: T::NAME, bytes: body.len() - length });
    }
    decode_body(body)
}
