//! The end of a log, short enough for an error message.

use std::io::{Read, Seek, SeekFrom};
use std::path::Path;

use super::log_file::open_log;

/// The maximum number of lines and bytes.
const LINES: usize = 12;
const BYTES: usize = 2048;

/// Returns the last lines of a file, or an empty string if it is empty or unreadable.
pub fn last_lines(path: &Path) -> String {
    read_end(path).unwrap_or_default()
}

fn read_end(path: &Path) -> std::io::Result<String> {
    let mut file = open_log(path.parent().unwrap_or(path), path)?;
    file.seek(SeekFrom::Start(file.metadata()?.len().saturating_sub(BYTES as u64)))?;
    let mut bytes = Vec::new();
    file.take(BYTES as u64).read_to_end(&mut bytes)?;
    Ok(of_end(&bytes))
}

/// Returns the last lines among the last [`BYTES`] of a log.
fn of_end(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(bytes);
    let mut lines: Vec<&str> = text.lines().collect();
    // The first line may be incomplete, so it is dropped unless it is the only one.
    if bytes.len() == BYTES && lines.len() > 1 {
        lines.remove(0);
    }
    lines[lines.len().saturating_sub(LINES)..].join("\n").trim_end().to_owned()
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn tail_keeps_last_complete_lines() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let text: String = (0..10_000).map(|n| format!("line {n}\n")).collect();
        std::fs::write(&path, text).unwrap();
        let end = last_lines(&path);
        assert_eq!(end.lines().next(), Some("line 9988"));
        assert_eq!(end.lines().last(), Some("line 9999"));
    }

    #[test]
    fn tail_handles_long_line_and_missing_log() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        std::fs::write(&path, "x".repeat(10_000)).unwrap();
        assert_eq!(last_lines(&path).len(), 2048);
        assert_eq!(last_lines(&dir.path().join("none")), "");
    }
}
