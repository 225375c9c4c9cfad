//! Logs of containers on a terminal. Colours and returns to the beginning of the line are passed on,
//! because many programs use them. Other escape sequences could change the terminal's settings or
//! what was printed before, so they are shown as text.

use std::io::IsTerminal;

/// The maximum length of an escape sequence for colours.
const LONGEST: usize = 40;
/// Erases from the cursor to the end of the line.
const ERASE_LINE: &[u8] = b"\x1b[K";

/// Filters a log that arrives in parts.
#[derive(Debug, Default)]
pub struct LogFilter {
    /// True if the output is not a terminal: then the log is passed on as it is.
    is_off: bool,
    /// The beginning of an escape sequence, or of a character, at the end of the last part.
    begun: Vec<u8>,
    /// True after a carriage return.
    has_returned: bool,
}

impl LogFilter {
    /// Creates the filter for stdout.
    pub fn for_stdout() -> Self {
        Self { is_off: !std::io::stdout().is_terminal(), ..Self::default() }
    }

    /// Returns the next part of the log as it may be printed.
    pub fn pass(&mut self, part: &[u8]) -> Vec<u8> {
        if self.is_off {
            return part.to_vec();
        }
        let bytes = [std::mem::take(&mut self.begun), part.to_vec()].concat();
        let (mut passed, mut at) = (Vec::with_capacity(bytes.len()), 0);
        while at < bytes.len() {
            let rest = &bytes[at..];
            let Some((length, hidden)) = next(rest) else {
                self.begun = rest.to_vec();
                break;
            };
            // The next line may be another member's, and shorter than the progress bar that it replaces.
            if std::mem::replace(&mut self.has_returned, rest[0] == b'\r') && !matches!(rest[0], b'\n' | b'\r') {
                passed.extend_from_slice(ERASE_LINE);
            }
            match hidden {
                Some(code) => passed.extend_from_slice(format!("\\x{code:02x}").as_bytes()),
                None => passed.extend_from_slice(&rest[..length]),
            }
            at += length;
        }
        passed
    }
}

/// Returns the length of what may be passed on or shown as a whole, and the code of a control
/// character that must be shown. `None` if that depends on the next part.
fn next(bytes: &[u8]) -> Option<(usize, Option<u8>)> {
    Some(match (colours(bytes), bytes) {
        (Some(0), _) | (_, [0xc2]) => return None,
        (Some(length), _) => (length, None),
        (None, [0xc2, code @ 0x80..=0x9f, ..]) => (2, Some(*code)),
        (None, [b'\n' | b'\r' | b'\t', ..]) => (1, None),
        (None, [code, ..]) if code.is_ascii_control() => (1, Some(*code)),
        _ => (1, None),
    })
}

/// Returns the length of the escape sequence for colours at the beginning, if there is one. 0 if it
/// may continue.
fn colours(bytes: &[u8]) -> Option<usize> {
    let parameters = match bytes {
        [0x1b] => return Some(0),
        [0x1b, b'[', parameters @ ..] => parameters,
        _ => return None,
    };
    match parameters.iter().position(|byte| !matches!(byte, b'0'..=b'9' | b';' | b':')) {
        None if parameters.len() < LONGEST => Some(0),
        Some(end) if parameters[end] == b'm' && end < LONGEST => Some(2 + end + 1),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn filter_passes_only_colour_sequences_across_chunks() {
        let log = "a\x1b[1;31mred\x1b[0m\r10%\t\u{e9}\n\x1b]0;title\x07\x1b[2J\x1b[3;4H\u{9b}2J\x08\x1b[";
        let shown = "a\x1b[1;31mred\x1b[0m\r\x1b[K10%\t\u{e9}\n\\x1b]0;title\\x07\\x1b[2J\\x1b[3;4H\\x9b2J\\x08";
        for size in 1..=log.len() {
            let mut filter = LogFilter::default();
            let passed: Vec<u8> = log.as_bytes().chunks(size).flat_map(|part| filter.pass(part)).collect();
            assert_eq!(String::from_utf8(passed).unwrap(), shown, "in parts of {size} bytes");
        }
    }
}
