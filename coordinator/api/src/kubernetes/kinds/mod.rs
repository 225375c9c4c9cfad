//! The kinds of objects, with their paths, roles and table columns.

mod defined;
mod table;

use axum::http::Method;
use protocol::access::Role;
use protocol::workload::{CompanionKind, SpecError};

use super::configuration::ConfigStore;
use super::format::Column;
use super::openapi::Schemas;
use super::views::Projection;
use crate::errors::ApiError;
use crate::routes::Needs;
pub use defined::{ADDED, added_kind, all_kinds};
pub use table::KINDS;

/// Tidewater's own API group.
pub const GROUP: &str = "tidewater.dev";

/// A kind of object.
pub struct Kind {
    pub api_version: &'static str,
    pub name: &'static str,
    pub plural: &'static str,
    pub short_names: &'static [&'static str],
    pub categories: &'static [&'static str],
    pub description: &'static str,
    pub verbs: &'static [Verb],
    pub store: Store,
    /// The columns between the name and the age.
    pub columns: &'static [Column],
    /// The fields that selectors may use, besides name and namespace.
    pub selectable: &'static [&'static str],
    pub schemas: fn() -> Schemas,
}

/// The place of a kind's objects in the state.
#[derive(Clone, Copy)]
pub enum Store {
    /// They are made from workloads, and have namespaces.
    Workloads(Projection),
    /// They are stored by themselves, and have namespaces.
    Objects(CompanionKind),
    /// None is stored, but clients learn why.
    Secrets,
    /// They have no namespaces.
    Configuration(ConfigStore),
}

/// A request about objects of one kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verb {
    Get,
    GetStatus,
    GetLog,
    GetScale,
    /// A list or a watch.
    List,
    /// The same in all namespaces.
    ListAll,
    Create,
    Update,
    UpdateStatus,
    UpdateScale,
    Patch,
    PatchStatus,
    PatchScale,
    Delete,
    DeleteCollection,
}

impl Verb {
    pub fn method(self) -> Method {
        match self {
            Self::Get | Self::GetStatus | Self::GetLog | Self::GetScale | Self::List | Self::ListAll => Method::GET,
            Self::Create => Method::POST,
            Self::Update | Self::UpdateStatus | Self::UpdateScale => Method::PUT,
            Self::Patch | Self::PatchStatus | Self::PatchScale => Method::PATCH,
            Self::Delete | Self::DeleteCollection => Method::DELETE,
        }
    }

    /// Returns its name in discovery, `auth can-i` and the audit log.
    pub fn name(self) -> &'static str {
        match self {
            Self::Get | Self::GetStatus | Self::GetLog | Self::GetScale => "get",
            Self::List | Self::ListAll => "list",
            Self::Create => "create",
            Self::Update | Self::UpdateStatus | Self::UpdateScale => "update",
            Self::Patch | Self::PatchStatus | Self::PatchScale => "patch",
            Self::Delete => "delete",
            Self::DeleteCollection => "deletecollection",
        }
    }

    pub fn subresource(self) -> Option<&'static str> {
        match self {
            Self::GetStatus | Self::UpdateStatus | Self::PatchStatus => Some("status"),
            Self::GetLog => Some("log"),
            Self::GetScale | Self::UpdateScale | Self::PatchScale => Some("scale"),
            _ => None,
        }
    }
}

/// Splits an `apiVersion` into its group, which is empty for the core group, and its version.
pub fn group_and_version(api_version: &str) -> (&str, &str) {
    api_version.split_once('/').unwrap_or(("", api_version))
}

/// Returns the path below which the kinds of an `apiVersion` are.
pub fn root(api_version: &str) -> String {
    format!("/{}/{api_version}", if api_version.contains('/') { "apis" } else { "api" })
}

impl Kind {
    pub fn group(&self) -> &'static str {
        protocol::kinds::group_of(self.api_version)
    }

    /// Returns true if Kubernetes itself has this kind, and so treats it more leniently than that of a CRD.
    pub fn is_built_in(&self) -> bool {
        ["", "apps", "batch"].contains(&self.group())
    }

    pub fn is_namespaced(&self) -> bool {
        !matches!(self.store, Store::Configuration(_))
    }

    /// Returns the path of a verb, with placeholders in braces.
    pub fn path(&self, verb: Verb) -> String {
        let scope = if self.is_namespaced() && verb != Verb::ListAll { "/namespaces/{namespace}" } else { "" };
        let all = format!("{}{scope}/{}", root(self.api_version), self.plural);
        // The router allows only one name for a placeholder, and the paths of pods have this one.
        let name = if self.plural == "namespaces" { "{namespace}" } else { "{name}" };
        match (verb, verb.subresource()) {
            (Verb::List | Verb::ListAll | Verb::Create | Verb::DeleteCollection, _) => all,
            (_, Some(subresource)) => format!("{all}/{name}/{subresource}"),
            (_, None) => format!("{all}/{name}"),
        }
    }

    pub fn needs(&self, verb: Verb) -> Needs {
        match (self.store, verb.method().is_safe()) {
            (Store::Configuration(store), true) => store.readers,
            (Store::Configuration(store), false) => store.writers,
            _ if verb == Verb::ListAll => Needs::Somewhere(Role::Viewer),
            (_, true) => Needs::InNamespace(Role::Viewer),
            (_, false) => Needs::InNamespace(Role::Submitter),
        }
    }

    fn error(&self, name: &str, cause: ApiError) -> ApiError {
        ApiError::OfObject { group: self.group(), resource: self.plural, name: name.to_owned(), cause: Box::new(cause) }
    }

    /// Names an object as Kubernetes' errors do, because programs search them for these words.
    fn describe(&self, name: &str) -> String {
        format!("{} {name:?}", [self.plural, self.group()].join(".").trim_end_matches('.'))
    }

    pub fn not_found(&self, name: &str) -> ApiError {
        self.error(name, ApiError::NotFound(format!("{} not found", self.describe(name))))
    }

    pub fn exists(&self, name: &str) -> ApiError {
        self.error(name, ApiError::AlreadyExists(format!("{} already exists", self.describe(name))))
    }

    pub fn conflict(&self, name: &str, why: &str) -> ApiError {
        self.error(name, ApiError::Conflict(format!("Operation cannot be fulfilled on {}: {why}", self.describe(name))))
    }

    pub fn invalid(&self, name: &str, faults: Vec<SpecError>) -> ApiError {
        self.error(name, ApiError::Invalid { kind: self.name, name: name.to_owned(), faults })
    }

    pub fn invalid_field(&self, name: &str, field: &str, problem: impl ToString) -> ApiError {
        self.invalid(name, vec![SpecError { field: field.to_owned(), problem: problem.to_string() }])
    }
}
