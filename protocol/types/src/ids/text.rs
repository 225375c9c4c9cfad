//! The text of a name. Names are the keys of nearly all maps, so comparing them is the most frequent operation of
//! a replica. Libraries for short strings call `memcmp` for it, which takes several times as long as comparing
//! two numbers.

use std::cmp::Ordering;
use std::fmt;
use std::sync::Arc;

/// The longest text that is stored in place.
const INLINE: usize = 22;

/// A text without NUL characters, in the order of `str`.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) enum NameText {
    /// It is padded with zeros, which come before all characters.
    Inline {
        length: u8,
        bytes: [u8; INLINE],
    },
    Shared(Arc<str>),
}

impl NameText {
    #[inline]
    pub(super) fn new(text: &str) -> Self {
        let mut bytes = [0; INLINE];
        match bytes.get_mut(..text.len()) {
            Some(used) => used.copy_from_slice(text.as_bytes()),
            None => return Self::Shared(text.into()),
        }
        Self::Inline { length: text.len() as u8, bytes }
    }

    #[inline]
    pub(super) fn as_bytes(&self) -> &[u8] {
        match self {
            Self::Inline { length, bytes } => &bytes[..usize::from(*length)],
            Self::Shared(text) => text.as_bytes(),
        }
    }

    #[inline]
    pub(super) fn as_str(&self) -> &str {
        match self {
            Self::Inline { .. } => str::from_utf8(self.as_bytes()).expect("the bytes are those of a str"),
            Self::Shared(text) => text,
        }
    }
}

/// Returns numbers that are in the order of the bytes. They overlap.
#[inline]
fn numbers(bytes: &[u8; INLINE]) -> (u64, u64, u64) {
    let at = |start: usize| bytes[start..].first_chunk().copied().map_or(0, u64::from_be_bytes);
    (at(0), at(8), at(INLINE - 8))
}

impl Ord for NameText {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        match (self, other) {
            (Self::Inline { bytes: own, .. }, Self::Inline { bytes: other, .. }) => numbers(own).cmp(&numbers(other)),
            _ => self.as_bytes().cmp(other.as_bytes()),
        }
    }
}

impl PartialOrd for NameText {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Debug for NameText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.as_str().fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        // Snapshots have their maps in this order.
        #[test]
        fn text_orders_like_string(prefix in "[a-z]{0,24}", one in "[-.0az]{0,4}", other in "[-.0az]{0,4}") {
            let (one, other) = (format!("{prefix}{one}"), format!("{prefix}{other}"));
            let texts = (NameText::new(&one), NameText::new(&other));
            prop_assert_eq!(texts.0.as_str(), &one);
            prop_assert_eq!((texts.0.cmp(&texts.1), texts.0 == texts.1), (one.cmp(&other), one == other));
        }
    }
}
