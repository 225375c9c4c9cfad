//! Users, roles and the bindings between them, and the API's objects about them.

use std::collections::BTreeSet;
use std::fmt;

use record::Record;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::api::Metadata;
use crate::ids::{Namespace, PoolName};
use crate::resources::Span;
use crate::workload::SpecError;

/// The kind of a binding.
pub const BINDING_KIND: &str = "AccessBinding";
/// The longest name of a user or group, in bytes.
pub const MAX_SUBJECT: usize = 256;
/// The most entries in each list of a binding, and the most groups of a user.
pub const MAX_LISTED: usize = 1_000;

/// A role. Each includes those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Record, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[n(name = "AccessRole")]
pub enum Role {
    /// Reads workloads and their logs.
    Viewer,
    /// Submits, cancels and deletes workloads, and opens their dashboards.
    Submitter,
    /// Resolves lost attempts, and manages clusters and data locations.
    Operator,
    /// Manages pools and access.
    Admin,
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Role::Viewer => "viewer",
            Role::Submitter => "submitter",
            Role::Operator => "operator",
            Role::Admin => "admin",
        })
    }
}

/// The kind of a subject.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Record, JsonSchema)]
pub enum SubjectKind {
    /// A person, a service account or a token.
    User,
    /// Everybody in a group.
    Group,
}

/// Somebody who can have a role.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Record, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Subject {
    /// Its kind.
    pub kind: SubjectKind,
    /// Its name, with the prefix of its issuer.
    pub name: String,
}

/// Returns true if a text can be the name of a user or group.
pub fn is_subject_name(name: &str) -> bool {
    (1..=MAX_SUBJECT).contains(&name.len()) && !name.chars().any(char::is_control)
}

/// An authenticated user.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, Record)]
#[serde(rename_all = "camelCase")]
pub struct Principal {
    /// The user's name.
    pub name: String,
    /// The user's groups.
    pub groups: Vec<String>,
    /// True if the coordinator's access file lists the user or a group under `admins`.
    pub is_admin: bool,
}

impl Principal {
    /// Returns the subjects that include this user.
    pub fn subjects(&self) -> impl Iterator<Item = Subject> {
        let groups = self.groups.iter().map(|name| Subject { kind: SubjectKind::Group, name: name.clone() });
        std::iter::once(Subject { kind: SubjectKind::User, name: self.name.clone() }).chain(groups)
    }
}

/// The grant of a role. It applies where both `namespaces` and `pools` match.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Record, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct BindingSpec {
    /// The role.
    pub role: Role,
    /// The users and groups that get the role.
    pub subjects: Vec<Subject>,
    /// The namespaces; `None` matches all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespaces: Option<BTreeSet<Namespace>>,
    /// The pools, each with those below it; `None` matches all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pools: Option<BTreeSet<PoolName>>,
}

impl BindingSpec {
    /// Returns all errors.
    pub fn problems(&self) -> Vec<SpecError> {
        let mut found = vec![];
        let mut bad = |field: String, problem: String| found.push(SpecError { field, problem });
        let lengths = [
            ("subjects", Some(self.subjects.len()), "list a user or group"),
            ("namespaces", self.namespaces.as_ref().map(BTreeSet::len), "leave it out to match all"),
            ("pools", self.pools.as_ref().map(BTreeSet::len), "leave it out to match all"),
        ];
        for (list, length, remedy) in lengths {
            match length {
                Some(0) => bad(format!("spec.{list}"), format!("it is empty: {remedy}")),
                Some(long) if long > MAX_LISTED => {
                    bad(format!("spec.{list}"), format!("it has {long} entries: list at most {MAX_LISTED}"))
                }
                _ => {}
            }
        }
        if let Some(index) = self.subjects.iter().position(|subject| !is_subject_name(&subject.name)) {
            bad(format!("spec.subjects[{index}].name"), format!("write one line of 1 to {MAX_SUBJECT} bytes"));
        }
        found
    }
}

/// A binding in the API and in manifests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct BindingObject {
    /// `tidewater.dev/v1`.
    pub api_version: String,
    /// `AccessBinding`.
    pub kind: String,
    /// Its metadata.
    pub metadata: Metadata,
    /// The grant.
    pub spec: BindingSpec,
    /// Bindings have no status.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub status: Option<()>,
}

/// A request for a token for automation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct NewAccessToken {
    /// The token's name, which is its user.
    pub name: String,
    /// Its groups.
    #[serde(default)]
    pub groups: Vec<String>,
    /// The time after which it expires; by default 30 days.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires: Option<Span>,
}

/// A token for automation. Times are in RFC 3339.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AccessTokenStatus {
    /// Its name.
    pub name: String,
    /// Its groups.
    pub groups: Vec<String>,
    /// Its creator.
    pub created_by: String,
    /// Its creation.
    pub created_at: String,
    /// Its expiry.
    pub expires_at: String,
    /// Its last use, to the minute.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_used_at: Option<String>,
    /// The token itself. Only the response to its creation has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
}

/// The caller of a request, as the coordinator sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct WhoAmI {
    /// The user's name.
    pub user: String,
    /// The user's groups.
    pub groups: Vec<String>,
    /// The creator, if the caller is a token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub created_by: Option<String>,
    /// The name under which a token's workloads are recorded. Those of other callers have `user`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub submitter: Option<String>,
    /// True if the access file makes the user an admin.
    pub admin: bool,
    /// The names of the user's bindings.
    pub bindings: Vec<String>,
    /// The expiry of the credential, in RFC 3339.
    pub expires_at: String,
}

/// The answer to whether the caller may do something.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Permission {
    /// True if so.
    pub allowed: bool,
    /// Otherwise, the binding that would allow it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}
