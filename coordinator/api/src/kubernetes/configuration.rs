//! Reads and changes the kinds without a namespace.

use std::sync::Arc;

use engine::commands::{Command, DeletionTarget, Expect, Outcome};
use engine::state::CLUSTER_KIND;
use protocol::access::Role;
use protocol::api::{API_VERSION, ClientMetadata, Metadata};
use protocol::ids::{ClusterName, LogIndex, Uid};
use protocol::workload::SpecError;
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use super::call::Call;
use super::document::{self, Decode};
use super::object::{Object, name_of, to_json, version_of};
use super::selector::Selector;
use crate::config::{ConfigName, ConfigObject, ConfigReader, ConfigView};
use crate::errors::ApiError;
use crate::http::parse;
use crate::objects;
use crate::paging::{Page, Remainder};
use crate::routes::Needs;
use crate::workloads::submit;
use coordinator::handle::{View, ViewCopy};

/// The operations of one kind.
#[derive(Clone, Copy)]
pub struct ConfigStore {
    pub readers: Needs,
    pub writers: Needs,
    read: Read,
    pub decode: Decode,
    set: SetCommand,
    /// Returns the target of the deletion of an object, and the command that deletes it unconditionally.
    pub target: fn(&str) -> Option<(DeletionTarget, Command)>,
}

/// Returns a page of the objects that the user may see, or of the one with this name.
type Read = fn(&ConfigView<'_>, Option<&str>, &Page) -> Objects;
/// The objects of a page, and the position after it.
pub type Objects = (Vec<Value>, Option<Remainder>);
type SetCommand = fn(&Value, ClientMetadata, Expect) -> Result<Command, Vec<SpecError>>;

impl ConfigStore {
    /// Returns the store of a kind whose objects are derived from the state, and whose writes have their own handlers.
    pub const fn derived(writers: Needs, read: Read) -> Self {
        Self { writers, read, ..CLUSTERS }
    }

    pub const fn of<T: ConfigObject>() -> Self {
        Self {
            readers: T::READERS,
            writers: T::WRITERS,
            read: read::<T>,
            decode: document::decode::<T::Spec>,
            set: set::<T>,
            target: |name| Some(T::delete(name.parse().ok()?)),
        }
    }

    /// Prepares to read the objects that match a selector.
    pub fn select(self, call: &Call, selector: Selector) -> Selection {
        let mut reader = ConfigReader::new(&call.api, Default::default());
        reader.is_legacy = call.format.is_legacy();
        Selection { read: self.read, reader, selector }
    }

    /// Finds an object.
    pub async fn get(self, call: &Call, name: &str) -> Result<Option<Value>, ApiError> {
        let selection = self.select(call, Selector::named(name));
        call.api.read_aside(call.params.consistency()?, move |view| selection.all(view).pop()).await
    }

    /// Creates an object, or replaces `current`.
    pub async fn put(
        self,
        call: &Call,
        current: Option<&Value>,
        new: &Value,
        client: ClientMetadata,
    ) -> Result<Value, ApiError> {
        let (api, name) = (&call.api, name_of(new));
        api.note_objects([(name, None)]);
        let expect = match current.map(version_of) {
            // The pool `default` is shown before it is stored.
            None | Some(LogIndex(0)) => Expect::Absent,
            Some(version) => Expect::Version(version),
        };
        let command = (self.set)(new, client, expect).map_err(|faults| call.kind.invalid(name, faults))?;
        let (version, copy) = commit(call, &command).await.map_err(|error| match error {
            ApiError::AlreadyExists(_) => call.kind.exists(name),
            ApiError::Invalid { faults, .. } => call.kind.invalid(name, faults),
            // Clients would take this for the object's own absence.
            ApiError::NotFound(missing) => call.kind.invalid_field(name, "spec", missing),
            // They would repeat a request that breaks a rule of the pools, because a conflict passes.
            ApiError::FieldConflict(fault) => call.kind.invalid(name, vec![fault]),
            other => other,
        })?;
        let reader = ConfigReader::new(api, call.dry_run);
        let selection = Selection { read: self.read, reader, selector: Selector::named(name) };
        let stored = match version.is_some_and(|version| version <= copy.state.applied) {
            true => api.compute(move || selection.all(&copy.view()).pop()).await?,
            false => self.get(call, name).await?,
        };
        // The change may have ended the user's right to see the object.
        Ok(stored.unwrap_or_else(|| new.clone()))
    }
}

/// Commits a write. Returns the object's version, and the state of this replica, which may not have reached it.
pub async fn commit(call: &Call, command: &Command) -> Result<(Option<LogIndex>, ViewCopy), ApiError> {
    let version = |outcome: &Outcome| if let Outcome::Set { version } = outcome { Some(*version) } else { None };
    submit(&call.api, call.dry_run, command, move |outcome, view| (version(outcome), view.copy())).await
}

/// The objects that a request selects, which can be read on another thread.
pub struct Selection {
    read: Read,
    reader: ConfigReader,
    selector: Selector,
}

impl Selection {
    pub fn all(&self, view: &View<'_>) -> Vec<Value> {
        let name = self.selector.required(false, "metadata.name");
        let (objects, _) = (self.read)(&self.reader.view(view), name, &Page::whole(""));
        objects.into_iter().filter(|object| self.selector.matches(object)).collect()
    }

    pub fn page(&self, view: &View<'_>, page: &Page) -> Objects {
        // Without a selector, the objects of other pages need not be built.
        if self.selector.is_empty() {
            return (self.read)(&self.reader.view(view), None, page);
        }
        let (objects, rest) = page.select(self.all(view).into_iter(), name_of);
        (objects, rest.map(|rest| Remainder { remaining: None, ..rest }))
    }
}

/// Clusters, of which only the metadata can be changed.
pub const CLUSTERS: ConfigStore = ConfigStore {
    readers: Needs::Somewhere(Role::Viewer),
    writers: Needs::Everywhere(Role::Operator),
    read: read_clusters,
    decode: document::decode::<IgnoredAny>,
    set: label_cluster,
    target: |_| None,
};

fn read<T: ConfigObject>(view: &ConfigView<'_>, name: Option<&str>, page: &Page) -> Objects {
    let name = name.map(str::parse::<T::Name>);
    let stored = match &name {
        None => T::all(view.state()).collect(),
        Some(Ok(name)) => Vec::from_iter(T::find(view.state(), name)),
        Some(Err(_)) => vec![],
    };
    let (stored, rest) = page.select(stored.iter().filter(|one| T::is_visible(view, one)), |one| one.name.text());
    let objects = stored.into_iter().map(|stored| view.object(stored));
    (
        objects
            .map(|object: T| complete(view, (T::API_VERSION, T::KIND), object.metadata().clone(), to_json(&object)))
            .collect(),
        rest,
    )
}

fn read_clusters(view: &ConfigView<'_>, name: Option<&str>, page: &Page) -> Objects {
    let all =
        view.state().clusters.values().filter(|cluster| name.is_none_or(|name| name == cluster.info.name.as_str()));
    let (clusters, rest) = page.select(all, |cluster| cluster.info.name.as_str());
    let objects = clusters.into_iter().map(|cluster| objects::cluster(view.view, cluster, view.session));
    (
        objects
            .map(|object| complete(view, (API_VERSION, CLUSTER_KIND), object.metadata.clone(), to_json(&object)))
            .collect(),
        rest,
    )
}

/// Adds what only Kubernetes clients get.
fn complete(
    view: &ConfigView<'_>,
    (api_version, kind): (&'static str, &'static str),
    mut metadata: Metadata,
    object: Value,
) -> Value {
    if view.reader.is_legacy {
        return object;
    }
    let stored = view.state().metadata.get(kind, metadata.name.as_str());
    let client = stored.map(|stored| &*stored.client);
    // These objects have no stored UID, but none has both the name and the time of creation of another.
    let identity = format!("{kind}/{}/{}", metadata.name, metadata.creation_timestamp.as_deref().unwrap_or_default());
    metadata.uid = Some(uid_of(&identity));
    metadata.generation = Some(1 + stored.map_or(0, |stored| stored.edits));
    to_json(&Object::new(
        (api_version, kind),
        metadata.with(client),
        client,
        || object.get("spec"),
        object.get("status"),
    ))
}

/// Derives the UID of an object that has no stored one.
pub fn uid_of(identity: &str) -> Uid {
    let digest = ring::digest::digest(&ring::digest::SHA256, identity.as_bytes());
    Uid(digest.as_ref().iter().take(16).fold(0, |uid, byte| uid << 8 | u128::from(*byte)))
}

fn fault(field: &str, problem: impl ToString) -> Vec<SpecError> {
    vec![SpecError { field: field.into(), problem: problem.to_string() }]
}

fn set<T: ConfigObject>(object: &Value, client: ClientMetadata, expect: Expect) -> Result<Command, Vec<SpecError>> {
    let name = name_of(object).parse::<T::Name>().map_err(|error| fault("metadata.name", error))?;
    let spec = parse::value(&object["spec"]).map_err(|error| fault("spec", error.problem))?;
    command::<T>(name, spec, Some(client), expect)
}

/// Validates an object, and returns the command that stores it. Without `client`, it keeps its metadata.
pub fn command<T: ConfigObject>(
    name: T::Name,
    spec: T::Spec,
    client: Option<ClientMetadata>,
    expect: Expect,
) -> Result<Command, Vec<SpecError>> {
    let mut problems = T::problems(&spec);
    problems.extend(client.iter().flat_map(ClientMetadata::problems));
    if problems.is_empty() { Ok(T::set(name, spec, expect).with_metadata(client)) } else { Err(problems) }
}

fn label_cluster(object: &Value, client: ClientMetadata, expect: Expect) -> Result<Command, Vec<SpecError>> {
    if object["spec"] != json!({}) {
        return Err(fault("spec", "a cluster has none: use `tidewater cluster` to cordon or drain it"));
    }
    let cluster = ClusterName::new(name_of(object)).map_err(|error| fault("metadata.name", error))?;
    Ok(Command::LabelCluster {
        cluster,
        metadata: Arc::new(ClientMetadata { written_spec: String::new(), ..client }),
        expect,
    })
}
