//! Configuration objects: pools, ownership rules, data locations, access bindings and definitions.

use std::fmt::Display;
use std::sync::Arc;

use protocol::access::{BINDING_KIND, BindingObject, BindingSpec};
use protocol::api::{List, Metadata, Status};
use protocol::data::{DATA_KIND, DataObject, DataSpec};
use protocol::ids::{BindingName, DataName, DefinitionName, Namespace, PoolName};
use protocol::kinds::{Catalog, KindObject, KindSpec, RUNTIME_KIND, RuntimeObject, RuntimeSpec, WORKLOAD_KIND};
use protocol::pool::PoolSpec;
use protocol::pool::objects::{OWNERSHIP_KIND, OwnershipObject, POOL_KIND, PoolObject};
use protocol::workload::SpecError;
use reqwest::Method;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::{Client, ClientError, Pages, ROOT, Reply};

/// An object without a namespace that clients write as a whole.
pub trait ConfigObject: Serialize + DeserializeOwned {
    /// Its `kind` in manifests.
    const KIND: &'static str;
    /// The path of its API group and version.
    const ROOT: &'static [&'static str] = ROOT;
    /// The name of its collection in URLs.
    const PATH: &'static str;
    /// The type of its name.
    type Name: Display;

    /// Returns its metadata.
    fn metadata(&self) -> &Metadata;

    /// Returns the errors in its specification that can be found without a server.
    fn problems(&self) -> Vec<SpecError>;

    /// Drops its status and timestamps, which only the server writes. The version stays: an update must not overwrite
    /// changes that its author has not seen.
    fn clear_server_fields(&mut self);
}

macro_rules! config_object {
    ($object:ty, $kind:expr, $path:literal, $name:ty, $problems:expr $(, $root:expr)?) => {
        impl ConfigObject for $object {
            $(const ROOT: &'static [&'static str] = $root;)?
            const KIND: &'static str = $kind;
            const PATH: &'static str = $path;
            type Name = $name;

            fn metadata(&self) -> &Metadata {
                &self.metadata
            }

            fn problems(&self) -> Vec<SpecError> {
                $problems(&self.spec)
            }

            fn clear_server_fields(&mut self) {
                self.metadata.creation_timestamp = None;
                self.metadata.deletion_timestamp = None;
                self.status = None;
            }
        }
    };
}

config_object!(PoolObject, POOL_KIND, "resourcepools", PoolName, PoolSpec::problems);
config_object!(OwnershipObject, OWNERSHIP_KIND, "ownershiprules", Namespace, |_| vec![]);
config_object!(DataObject, DATA_KIND, "datalocations", DataName, DataSpec::problems);
config_object!(BindingObject, BINDING_KIND, "accessbindings", BindingName, BindingSpec::problems);
config_object!(KindObject, WORKLOAD_KIND, "workloadkinds", DefinitionName, |spec: &KindSpec| spec
    .problems(&spec.name()));
config_object!(
    RuntimeObject,
    RUNTIME_KIND,
    "clustertrainingruntimes",
    DefinitionName,
    RuntimeSpec::problems,
    &["apis", "trainer.kubeflow.org", "v1alpha1"]
);

impl Client {
    /// Returns all objects of a kind.
    pub async fn config<T: ConfigObject>(&self) -> Result<List<T>, ClientError> {
        Pages::new(self.clone(), &[T::ROOT, &[T::PATH]].concat(), vec![]).whole().await
    }

    /// Returns the kinds and training runtimes that administrators have added.
    pub async fn catalog(&self) -> Result<Catalog, ClientError> {
        let kinds = self.config::<KindObject>().await?.items.into_iter().map(|kind| Arc::new(kind.spec));
        let runtimes = self.config::<RuntimeObject>().await?.items.into_iter();
        let runtimes = runtimes.map(|runtime| (runtime.metadata.name.to_string(), Arc::new(runtime.spec)));
        Ok(Catalog::new(kinds.collect(), runtimes.collect()))
    }

    /// Creates or replaces an object. If it has a resourceVersion, only that version is replaced.
    pub async fn apply<T: ConfigObject>(&self, object: &T) -> Result<T, ClientError> {
        let body = serde_json::to_vec(object).expect("an object of the API has only text keys");
        let path = [T::ROOT, &[T::PATH, object.metadata().name.as_str()]].concat();
        self.request(Method::PUT, &path, &[], Some(&body)).await?.read()
    }

    /// Resets the balances of a pool, of the pools below it, and of their users.
    pub async fn reset_balance(&self, pool: &PoolName) -> Result<Reply<Status>, ClientError> {
        let path = [ROOT, &[PoolObject::PATH, pool.as_str(), "reset-balance"]].concat();
        self.request(Method::POST, &path, &[], None).await?.read()
    }

    /// Deletes an object.
    pub async fn delete_config<T: ConfigObject>(&self, name: &T::Name) -> Result<(), ClientError> {
        match self.request(Method::DELETE, &[T::ROOT, &[T::PATH, &name.to_string()]].concat(), &[], None).await {
            // An earlier attempt deleted it, but its response was lost.
            Err(ClientError::Refused { status, retried: true }) if status.code == 404 => Ok(()),
            other => other.map(|_| ()),
        }
    }
}
