//! Types that all kinds of configuration objects share.

use std::cell::OnceCell;
use std::fmt::Display;
use std::str::FromStr;
use std::sync::Arc;

use engine::commands::{Command, DeletionTarget, Expect, Refusal};
use protocol::access::Role;
use protocol::api::Metadata;
use protocol::ids::{
    BadName, BindingName, DataName, DefinitionName, LogIndex, Namespace, PoolName, UnixMs, WorkloadName,
};
use protocol::workload::SpecError;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::pool_summaries::{PoolSummaries, Summaries};
use crate::client::Client;
use crate::dry_run::DryRun;
use crate::routes::Needs;
use crate::sign_in::Session;
use crate::{Api, format};
use coordinator::handle::View;

/// A kind of configuration object.
pub trait ConfigObject: Serialize + DeserializeOwned + Send + Sync + 'static {
    /// The kind's name, such as `ResourcePool`.
    const KIND: &'static str;
    /// Its `apiVersion`.
    const API_VERSION: &'static str = protocol::api::API_VERSION;
    /// The last part of the path of all objects of this kind, such as `resourcepools`.
    const PATH: &'static str;
    /// The requirement for reading these objects.
    const READERS: Needs = Needs::Somewhere(Role::Viewer);
    /// The requirement for changing them. The engine then checks the object itself.
    const WRITERS: Needs;
    /// The type of the objects' names.
    type Name: ConfigName;
    /// The part that clients specify.
    type Spec: Clone + DeserializeOwned + Send + Sync + 'static;
    /// The part that the server adds.
    type Status;

    /// Makes an object of its parts.
    fn new(metadata: Metadata, spec: Self::Spec, status: Option<Self::Status>) -> Self;

    /// Returns the object's apiVersion and kind as the client sent them.
    fn type_meta(&self) -> (&str, &str);

    /// Returns the object's metadata.
    fn metadata(&self) -> &Metadata;

    /// Returns the object's metadata, to be changed.
    fn metadata_mut(&mut self) -> &mut Metadata;

    /// Returns the object's specification.
    fn spec(&self) -> &Self::Spec;

    /// Returns all errors of a specification that can be found without the state.
    fn problems(spec: &Self::Spec) -> Vec<SpecError>;

    /// Returns all objects of this kind, ordered by name.
    fn all(state: &engine::State) -> impl Iterator<Item = Stored<'_, Self>>;

    /// Finds an object by name.
    ///
    /// # Errors
    /// There is no such object.
    fn find<'a>(state: &'a engine::State, name: &'a Self::Name) -> Result<Stored<'a, Self>, Refusal>;

    /// Returns true if the request's user may see an object.
    fn is_visible(_: &ConfigView<'_>, _: &Stored<'_, Self>) -> bool {
        true
    }

    /// Returns what the server adds to an object.
    fn status(view: &ConfigView<'_>, stored: &Stored<'_, Self>) -> Option<Self::Status>;

    /// Returns the command that creates or replaces an object.
    fn set(name: Self::Name, spec: Self::Spec, expect: Expect) -> Command;

    /// Returns an object's identity for conditional deletions, and the command that deletes it
    /// unconditionally.
    fn delete(name: Self::Name) -> (DeletionTarget, Command);

    /// Names an object in messages, such as `pool research`.
    fn describe(name: &Self::Name) -> String;
}

/// A name of a configuration object.
pub trait ConfigName: FromStr<Err = BadName> + Clone + Display + Send + Sync + 'static {
    /// Returns the name as text.
    fn text(&self) -> &str;
}

macro_rules! config_names {
    ($($name:ty),*) => {$(
        impl ConfigName for $name {
            fn text(&self) -> &str {
                self.as_str()
            }
        }
    )*};
}
config_names!(BindingName, DataName, DefinitionName, Namespace, PoolName);

/// Implements the parts of [`ConfigObject`] that only access fields.
macro_rules! object_fields {
    ($spec:ty, $status:ty) => {
        type Spec = $spec;
        type Status = $status;

        fn new(metadata: Metadata, spec: $spec, status: Option<$status>) -> Self {
            Self { api_version: Self::API_VERSION.into(), kind: Self::KIND.into(), metadata, spec, status }
        }

        fn type_meta(&self) -> (&str, &str) {
            (&self.api_version, &self.kind)
        }

        fn metadata(&self) -> &Metadata {
            &self.metadata
        }

        fn metadata_mut(&mut self) -> &mut Metadata {
            &mut self.metadata
        }

        fn spec(&self) -> &$spec {
            &self.spec
        }
    };
}
pub(super) use object_fields;

/// An object as the state has it.
pub struct Stored<'a, T: ConfigObject> {
    pub(crate) name: &'a T::Name,
    pub(crate) spec: &'a T::Spec,
    /// `None` if nobody created it: the pool `default` always exists.
    pub(crate) created_at: Option<UnixMs>,
    pub(crate) version: LogIndex,
}

/// The parts of a request that are needed to read configuration objects on another thread.
#[derive(Clone)]
pub struct ConfigReader {
    cache: Arc<PoolSummaries>,
    session: Option<Arc<Session>>,
    shows_labels: bool,
    /// Whether to leave out the fields that only Kubernetes clients get.
    pub(crate) is_legacy: bool,
}

impl ConfigReader {
    pub(crate) fn new(api: &Api, dry_run: DryRun) -> Self {
        let cache = dry_run.cache(api.pool_summaries());
        let shows_labels = api.client() != Client::EarlierCli;
        Self { cache, session: api.session().cloned(), shows_labels, is_legacy: false }
    }

    pub(crate) fn view<'a>(&'a self, view: &'a View<'a>) -> ConfigView<'a> {
        ConfigView { view, session: self.session.as_deref(), reader: self, pool_summaries: OnceCell::new() }
    }
}

/// A view of the state, and what is computed from it once for all objects of a response.
pub struct ConfigView<'a> {
    pub(crate) view: &'a View<'a>,
    pub(crate) session: Option<&'a Session>,
    pub(crate) reader: &'a ConfigReader,
    pool_summaries: OnceCell<Arc<Summaries>>,
}

impl<'a> ConfigView<'a> {
    pub(crate) fn state(&self) -> &'a engine::State {
        self.view.state
    }

    pub(super) fn pool_summaries(&self) -> &Summaries {
        self.pool_summaries.get_or_init(|| self.reader.cache.get(self.view))
    }

    pub(crate) fn object<T: ConfigObject>(&self, stored: &Stored<'_, T>) -> T {
        let name = WorkloadName::new(stored.name.text()).expect("names of workloads allow all that these names allow");
        let labels = self.state().metadata.get(T::KIND, name.as_str()).filter(|_| self.reader.shows_labels);
        let metadata = Metadata {
            resource_version: Some(stored.version.to_string()),
            creation_timestamp: stored.created_at.map(format::timestamp),
            ..Metadata::named(name, None).with(labels.map(|labels| &*labels.client))
        };
        T::new(metadata, stored.spec.clone(), T::status(self, stored))
    }
}
