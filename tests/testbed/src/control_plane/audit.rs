//! The API server's audit policy and log.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;

use serde_json::{Value, json};

use super::credentials::KWOK_USER;
use super::settings::Audit;

/// Returns the policy for the API server. The first rule that matches a request applies.
pub(super) fn policy(audit: Audit) -> String {
    let rules = match audit {
        Audit::Everything => json!([{"level": "Metadata"}]),
        Audit::Changes => json!([
            {"level": "None", "resources": [
                {"group": "", "resources": ["events"]},
                {"group": "events.k8s.io", "resources": ["events"]},
                {"group": "coordination.k8s.io", "resources": ["leases"]},
            ]},
            {"level": "None", "users": [KWOK_USER], "verbs": ["patch", "update"]},
            {"level": "Metadata", "verbs": ["create", "update", "patch", "delete", "deletecollection"]},
            {"level": "None"},
        ]),
    };
    let stages = json!(["RequestReceived", "ResponseStarted"]);
    format!("{:#}\n", json!({"apiVersion": "audit.k8s.io/v1", "kind": "Policy", "omitStages": stages, "rules": rules}))
}

/// A request in the audit log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuditEntry {
    /// `create`, `delete`, `patch`, …
    pub verb: String,
    /// The user.
    pub user: String,
    /// `batch`, `ray.io`, …; empty for the core group.
    pub group: String,
    /// `pods`, `jobs`, … A subresource follows after a slash.
    pub resource: String,
    /// The namespace, or an empty text.
    pub namespace: String,
    /// The object's name, or an empty text.
    pub name: String,
    /// The HTTP status code.
    pub code: u64,
    /// True if the user had no right to it.
    pub forbidden: bool,
    /// True for a dry run, which changes nothing.
    pub dry_run: bool,
}

/// Reads a growing log. Each line is parsed once, because tests read the log hundreds of times.
#[derive(Default)]
pub(super) struct Reader {
    parsed_bytes: u64,
    entries: Vec<AuditEntry>,
}

impl Reader {
    /// Returns all entries so far. An incomplete last line is left for the next call.
    pub(super) fn read(&mut self, log: &Path) -> io::Result<Vec<AuditEntry>> {
        let mut file = File::open(log)?;
        file.seek(SeekFrom::Start(self.parsed_bytes))?;
        let mut appended = vec![];
        file.read_to_end(&mut appended)?;
        let complete = appended.iter().rposition(|byte| *byte == b'\n').map_or(0, |last| last + 1);
        let lines = appended[..complete].split(|byte| *byte == b'\n');
        self.entries.extend(lines.filter_map(|line| entry(&serde_json::from_slice(line).ok()?)));
        self.parsed_bytes += complete as u64;
        Ok(self.entries.clone())
    }
}

fn entry(line: &Value) -> Option<AuditEntry> {
    let text = |at: &str| line.pointer(at).and_then(Value::as_str).unwrap_or_default().to_owned();
    let subresource = text("/objectRef/subresource");
    let mut resource = text("/objectRef/resource");
    if !subresource.is_empty() {
        resource = format!("{resource}/{subresource}");
    }
    Some(AuditEntry {
        verb: line.get("verb")?.as_str()?.to_owned(),
        user: text("/user/username"),
        group: text("/objectRef/apiGroup"),
        resource,
        namespace: text("/objectRef/namespace"),
        name: text("/objectRef/name"),
        code: line.pointer("/responseStatus/code").and_then(Value::as_u64).unwrap_or(0),
        forbidden: line.pointer("/annotations").is_some_and(|all| all["authorization.k8s.io/decision"] == "forbid"),
        dry_run: text("/requestURI").contains("dryRun="),
    })
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn partial_audit_line_is_read_once_complete() {
        let dir = tempfile::tempdir().expect("a folder");
        let log = dir.path().join("audit.log");
        let line = r#"{"verb":"create","user":{"username":"admin"},"responseStatus":{"code":201},
            "objectRef":{"resource":"pods","subresource":"binding","namespace":"a","name":"b"}}"#;
        let tried =
            r#"{"verb":"create","requestURI":"/api/v1/pods?dryRun=All&fieldManager=x","objectRef":{"apiGroup":"batch"},
            "annotations":{"authorization.k8s.io/decision":"forbid"}}"#
                .replace('\n', "");
        fs::write(&log, format!("{}\n{tried}\n{{\"verb\":\"del", line.replace('\n', ""))).expect("written");
        let mut reader = Reader::default();
        let found = reader.read(&log).expect("read");
        let seen: Vec<_> = found.iter().map(|one| (one.dry_run, one.forbidden, one.group.as_str())).collect();
        assert_eq!(seen, [(false, false, ""), (true, true, "batch")]);
        assert_eq!((found[0].resource.as_str(), found[0].code, found[0].user.as_str()), ("pods/binding", 201, "admin"));

        fs::write(&log, fs::read_to_string(&log).expect("read") + "ete\"}\n").expect("written");
        let verbs: Vec<String> = reader.read(&log).expect("read").into_iter().map(|entry| entry.verb).collect();
        assert_eq!(verbs, ["create", "create", "delete"]);
    }
}
