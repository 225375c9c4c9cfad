//! The cursor of a log: all that any replica needs to continue a response that broke off.
//!
//! It is a series of variable-length numbers in Base64. Each member's name and time are written as their differences from
//! the previous one's.

use std::cmp::Reverse;

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use prost::encoding::{decode_varint, encode_varint};
use protocol::ids::{AttemptNumber, Uid};
use protocol::log_position::{Position, Positions};

use crate::errors::ApiError;

const VERSION: u64 = 1;
/// The most bytes before the encoding, so that a cursor fits into a URL. A member takes about 12.
const MAX_BYTES: usize = 32_000;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Cursor {
    /// The lower half of the workload's UID.
    pub workload: u64,
    pub attempt: AttemptNumber,
    pub since_ns: Option<u64>,
    /// True if the log was read to its end while the attempt was still live.
    pub was_complete: bool,
    /// True if the positions of some members were left out.
    pub lacks_members: bool,
    pub positions: Positions,
}

impl Cursor {
    pub fn workload_of(uid: Uid) -> u64 {
        uid.0 as u64
    }

    /// Leaves out the members that have been quiet for longest, if there are too many.
    pub fn encode(mut self) -> String {
        let mut bytes = self.bytes();
        while bytes.len() > MAX_BYTES {
            let mut all = Vec::from_iter(self.positions);
            all.sort_by_key(|(_, position)| Reverse(*position));
            all.truncate(all.len() * MAX_BYTES / bytes.len() * 15 / 16);
            self.positions = all.into_iter().collect();
            self.lacks_members = true;
            bytes = self.bytes();
        }
        BASE64_URL_SAFE_NO_PAD.encode(bytes)
    }

    fn bytes(&self) -> Vec<u8> {
        let mut bytes = vec![];
        let flags = u64::from(self.was_complete) | u64::from(self.lacks_members) << 1;
        for number in [VERSION, self.workload, self.attempt.0.into(), self.since_ns.unwrap_or(0), flags] {
            encode_varint(number, &mut bytes);
        }
        let mut last_name = &[][..];
        let mut last_time = 0;
        for (name, position) in &self.positions {
            let name = name.as_bytes();
            let shared = name.iter().zip(last_name).take(u8::MAX.into()).take_while(|(own, last)| own == last).count();
            for number in [position.time_ns ^ last_time, position.bytes, shared as u64, (name.len() - shared) as u64] {
                encode_varint(number, &mut bytes);
            }
            bytes.extend_from_slice(&name[shared..]);
            last_name = name;
            last_time = position.time_ns;
        }
        bytes
    }

    pub fn decode(text: &str) -> Result<Self, ApiError> {
        let bytes = BASE64_URL_SAFE_NO_PAD.decode(text).ok().filter(|bytes| bytes.len() <= MAX_BYTES);
        bytes.and_then(|bytes| Self::of_bytes(&bytes)).ok_or_else(|| {
            ApiError::Malformed("parameter cursor is invalid: pass the last one of a response, or an empty one".into())
        })
    }

    fn of_bytes(mut bytes: &[u8]) -> Option<Self> {
        let number = |bytes: &mut &[u8]| decode_varint(bytes).ok();
        (number(&mut bytes)? == VERSION).then_some(())?;
        let workload = number(&mut bytes)?;
        let attempt = AttemptNumber(number(&mut bytes)?.try_into().ok()?);
        let since_ns = Some(number(&mut bytes)?).filter(|time_ns| *time_ns > 0);
        let flags = number(&mut bytes)?;
        let mut positions = Positions::new();
        let mut name = vec![];
        let mut time_ns = 0;
        while !bytes.is_empty() {
            time_ns ^= number(&mut bytes)?;
            let position = Position { time_ns, bytes: number(&mut bytes)? };
            name.truncate(usize::from(u8::try_from(number(&mut bytes)?).ok()?));
            let length = number(&mut bytes)?.try_into().ok()?;
            name.extend_from_slice(bytes.split_off(..length)?);
            positions.insert(String::from_utf8(name.clone()).ok()?, position);
        }
        Some(Self {
            workload,
            attempt,
            since_ns,
            was_complete: flags & 1 != 0,
            lacks_members: flags & 2 != 0,
            positions,
        })
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn cursor(members: u64) -> Cursor {
        let position = |member| Position { time_ns: 1_790_000_000_000_000_000 + member * 7_777_777, bytes: 80 };
        let positions = (0..members).map(|member| (format!("workers-{member}"), position(member))).collect();
        Cursor {
            workload: 7,
            attempt: AttemptNumber(2),
            since_ns: Some(5),
            was_complete: true,
            lacks_members: false,
            positions,
        }
    }

    #[test]
    fn cursor_has_each_member_of_a_large_gang() {
        assert_eq!(Cursor::decode(&cursor(2_048).encode()).unwrap(), cursor(2_048));
    }

    #[test]
    fn overlong_cursor_keeps_the_latest_members() {
        let decoded = Cursor::decode(&cursor(100_000).encode()).unwrap();
        assert!(decoded.lacks_members && decoded.positions.contains_key("workers-99999"));
    }

    proptest! {
        #[test]
        fn damaged_cursors_never_panic(rest in prop::collection::vec(any::<u8>(), 0..40)) {
            let text = BASE64_URL_SAFE_NO_PAD.encode([cursor(2).bytes(), rest].concat());
            prop_assert!(Cursor::decode(&text).map_or(true, |decoded| decoded.workload == 7));
        }
    }
}
