//! Reading manifests from files and standard input, and splitting them into documents.

use std::io::Read;
use std::path::{Path, PathBuf};

use serde_saphyr::Options;

use super::list;

/// The maximum size of a file in bytes, which is also the server's limit for a list.
const MAX_BYTES: u64 = protocol::api::MAX_LIST_BYTES as u64;

/// A file with manifests.
pub struct Source {
    /// The name of the file in messages.
    pub name: String,
    /// The directory to which paths in the manifests are relative.
    pub directory: PathBuf,
    /// The objects of the file.
    pub documents: Vec<Document>,
}

/// A document of a file, or an object of a list in it.
#[derive(Debug)]
pub struct Document {
    /// The text.
    pub text: String,
    /// The number of lines before it in the file.
    pub first_line: u64,
    /// The number of columns before its first line in the file.
    pub first_column: u64,
}

/// Returns the options of the YAML parser: duplicate keys are errors, and aliases must not expand a
/// small document to a huge one.
pub fn options() -> Options {
    let mut options = Options::default();
    options.with_snippet = false;
    if let Some(budget) = &mut options.budget {
        // The parser's own limits are too low for long lists.
        (budget.max_nodes, budget.max_events) = (MAX_BYTES as usize / 4, MAX_BYTES as usize);
    }
    options.alias_limits.max_total_replayed_events = 100_000;
    options
}

/// Returns the options for Kubernetes objects. Kubernetes reads YAML 1.1, where `defaultMode: 0644`
/// is an octal number.
pub fn kubernetes_options() -> Options {
    let mut options = options();
    options.legacy_octal_numbers = true;
    options
}

impl Source {
    /// Reads a file, or standard input for `-`. Returns errors as a single line.
    pub fn read(file: &str) -> Result<Self, String> {
        let here = || std::env::current_dir().map_err(|e| format!("can't determine the current directory: {e}"));
        if file == "-" {
            return Self::take("standard input", here()?, std::io::stdin().lock());
        }
        let path = Path::new(file);
        let cant = |e: std::io::Error| match e.kind() {
            std::io::ErrorKind::NotFound => format!("{file}: no such file"),
            std::io::ErrorKind::PermissionDenied => format!("{file}: permission denied"),
            _ => format!("{file}: can't read it: {e}"),
        };
        let opened = std::fs::File::open(path).map_err(cant)?;
        if opened.metadata().map_err(cant)?.is_dir() {
            return Err(format!("{file}: it is a directory: name its files, each with -f"));
        }
        let directory = here()?.join(path).parent().map(Path::to_path_buf).unwrap_or_default();
        Self::take(file, directory, opened)
    }

    fn take(name: &str, directory: PathBuf, from: impl Read) -> Result<Self, String> {
        let mut bytes = Vec::new();
        from.take(MAX_BYTES + 1).read_to_end(&mut bytes).map_err(|e| format!("{name}: can't read it: {e}"))?;
        if bytes.len() as u64 > MAX_BYTES {
            return Err(format!("{name}: it is larger than {} MiB: split it into several files", MAX_BYTES >> 20));
        }
        let text = protocol::text::decode(bytes).map_err(|e| format!("{name}:{}: {e}", e.line))?;
        let documents: Vec<Document> = documents(&text).into_iter().flat_map(list::items).collect();
        if documents.is_empty() {
            return Err(format!("{name}: it is empty: expected at least one object"));
        }
        Ok(Self { name: name.into(), directory, documents })
    }
}

/// Splits a text into its documents, without empty ones. YAML allows a line that begins with `---`
/// only between documents, not even in a block of text. So an error in one document does not hide
/// the next.
fn documents(text: &str) -> Vec<Document> {
    let (mut documents, mut start, mut first_line) = (vec![], 0, 0);
    let (mut offset, mut line_number) = (0, 0);
    for line in text.split_inclusive('\n') {
        if is_marker(line) && offset > start {
            documents.push(Document { text: text[start..offset].to_owned(), first_line, first_column: 0 });
            (start, first_line) = (offset, line_number);
        }
        offset += line.len();
        line_number += 1;
    }
    documents.push(Document { text: text[start..].to_owned(), first_line, first_column: 0 });
    documents.retain(|document| !is_empty(&document.text));
    documents
}

/// Returns true if a document has no content, or is `null`, which template tools print for that.
fn is_empty(text: &str) -> bool {
    let mut content = text.lines().filter(|line| !is_blank(line));
    let is_null = |line: &str| {
        let value = line.strip_prefix("---").unwrap_or(line).split(" #").next().unwrap_or_default();
        matches!(value.trim(), "null" | "Null" | "NULL" | "~")
    };
    content.next().is_none_or(is_null) && content.next().is_none()
}

fn is_marker(line: &str) -> bool {
    line.strip_prefix("---").is_some_and(|rest| rest.trim().is_empty() || rest.starts_with([' ', '\t']))
}

fn is_blank(line: &str) -> bool {
    let line = line.strip_prefix("---").unwrap_or(line).trim();
    line.is_empty() || line.starts_with('#') || line == "..."
}

/// Makes a working directory absolute. Relative ones start at `directory`, which is also the
/// default. The server would not know where they start.
pub fn make_absolute(working_dir: &mut Option<String>, directory: &Path) -> Result<(), String> {
    let joined = directory.join(working_dir.as_deref().unwrap_or("."));
    let absolute: PathBuf = joined.components().filter(|c| !matches!(c, std::path::Component::CurDir)).collect();
    let text = absolute.to_str().ok_or_else(|| format!("{} is not valid UTF-8", absolute.display()))?;
    *working_dir = Some(text.to_owned());
    Ok(())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn cut(text: &str) -> Vec<(String, u64)> {
        documents(text).into_iter().map(|d| (d.text, d.first_line)).collect()
    }

    #[test]
    fn documents_are_cut_at_markers_and_empty_ones_are_dropped() {
        assert_eq!(cut("a: 1\n---\nb: 2\n"), [("a: 1\n".into(), 0), ("---\nb: 2\n".into(), 1)]);
        assert_eq!(cut("---\n# nothing\n---\n\n--- {a: 1}\n"), [("--- {a: 1}\n".into(), 4)]);
        assert_eq!(cut("a: |\n  ---\n  x\nb: ---x\n").len(), 1);
        assert_eq!(cut("null\n--- ~ # none\n---\na:\n  null\n"), [("---\na:\n  null\n".into(), 2)]);
        assert!(cut("\n# only a comment\n...\n").is_empty());
    }

    #[test]
    fn a_working_directory_becomes_absolute() {
        let settled = |given: Option<&str>| {
            let mut dir = given.map(str::to_owned);
            make_absolute(&mut dir, Path::new("/home/me/job")).unwrap();
            dir.unwrap()
        };
        assert_eq!(settled(None), "/home/me/job");
        assert_eq!(settled(Some("./src")), "/home/me/job/src");
        assert_eq!(settled(Some("../other")), "/home/me/job/../other");
        assert_eq!(settled(Some("/data")), "/data");
    }
}
