//! Decoding of text files. A byte-order mark tells the encoding, and lines may end with `\n`,
//! `\r\n` or `\r`.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer};

/// A file that isn't valid text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("it is not {encoding} text: save the file as UTF-8")]
pub struct NotText {
    /// The line of the first invalid character, from 1.
    pub line: usize,
    /// The expected encoding.
    pub encoding: &'static str,
}

/// Decodes a text file, removes its byte-order mark, and replaces all line ends by `\n`. The
/// encoding is UTF-8 unless a byte-order mark says UTF-16.
pub fn decode(bytes: Vec<u8>) -> Result<String, NotText> {
    let text = match bytes.get(..2) {
        Some([0xff, 0xfe]) => utf16(&bytes[2..], u16::from_le_bytes)?,
        Some([0xfe, 0xff]) => utf16(&bytes[2..], u16::from_be_bytes)?,
        _ => String::from_utf8(bytes).map_err(|e| {
            let good = &e.as_bytes()[..e.utf8_error().valid_up_to()];
            NotText { line: 1 + good.iter().filter(|b| **b == b'\n').count(), encoding: "UTF-8" }
        })?,
    };
    let text = text.strip_prefix('\u{feff}').map(str::to_owned).unwrap_or(text);
    Ok(if text.contains('\r') { text.replace("\r\n", "\n").replace('\r', "\n") } else { text })
}

/// Reads a mapping whose entries may all be commented out, which leaves YAML's null.
pub(crate) fn map_or_null<'de, D: Deserializer<'de>>(from: D) -> Result<BTreeMap<String, String>, D::Error> {
    Ok(Option::deserialize(from)?.unwrap_or_default())
}

fn utf16(bytes: &[u8], from_bytes: fn([u8; 2]) -> u16) -> Result<String, NotText> {
    let (pairs, rest) = bytes.as_chunks::<2>();
    let mut text = String::with_capacity(pairs.len());
    for letter in char::decode_utf16(pairs.iter().map(|pair| from_bytes(*pair))) {
        text.push(letter.map_err(|_| invalid_utf16(&text))?);
    }
    if rest.is_empty() { Ok(text) } else { Err(invalid_utf16(&text)) }
}

fn invalid_utf16(before: &str) -> NotText {
    NotText { line: 1 + before.matches('\n').count(), encoding: "UTF-16" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decoding_honors_bom_and_normalizes_newlines() {
        let wide = |from_bytes: fn(u16) -> [u8; 2]| {
            "\u{feff}a: ß\r\n🌊\n".encode_utf16().flat_map(from_bytes).collect::<Vec<u8>>()
        };
        for bytes in [wide(u16::to_le_bytes), wide(u16::to_be_bytes), "\u{feff}a: ß\r🌊\n".into(), "a: ß\n🌊\r".into()]
        {
            assert_eq!(decode(bytes).as_deref(), Ok("a: ß\n🌊\n"));
        }
        assert_eq!(decode(vec![]).as_deref(), Ok(""));
    }

    #[test]
    fn invalid_text_reports_line() {
        assert_eq!(decode(b"a\nb\xff".to_vec()), Err(NotText { line: 2, encoding: "UTF-8" }));
        for invalid_utf16 in [&b"\xff\xfea\0\n\0b"[..], b"\xff\xfe\n\0\x00\xd8a\0"] {
            assert_eq!(decode(invalid_utf16.to_vec()), Err(NotText { line: 2, encoding: "UTF-16" }));
        }
    }
}
