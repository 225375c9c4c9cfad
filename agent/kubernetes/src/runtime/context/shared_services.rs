//! Services that come with manifests. The attempts that define one alike share it, and the last of them deletes it.
//!
//! Its users follow from the records, so only the leading agent's memory has them. Owner references would need the
//! right to change Services, and a Job is deleted before its pods have used their grace period.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard};

use kube::ResourceExt;
use kube::api::DeleteParams;
use kube::core::DynamicObject;
use protocol::ids::{AttemptId, ClusterName};
use protocol::workload::CompanionKind;

use crate::kube::federation::FederationId;
use crate::kube::labels::{ATTEMPT, CLUSTER, Owner, SHARED};
use crate::runtime::api_client::writes::{UnknownFields, WriteMode};
use crate::runtime::api_client::{ApiClient, ErrorKind, RequestError};
use crate::runtime::objects::kind::{Kind, Manifest};
use crate::runtime::records::store::LoadedRecords;
use crate::runtime::settings::KubernetesSettings;

/// The shared Services of one cluster.
pub(crate) struct SharedServices {
    api: ApiClient,
    cluster: ClusterName,
    federation: FederationId,
    usage: Mutex<BTreeMap<ServiceKey, Usage>>,
    /// True if some records can't be read. Then any Service may be in use.
    has_unknown_users: AtomicBool,
}

/// Namespace and name.
type ServiceKey = (String, String);

#[derive(Default)]
struct Usage {
    users: BTreeSet<AttemptId>,
    /// The UIDs whose deletion was requested. Nobody may rely on these, even if the request got no response.
    deleted: BTreeSet<String>,
}

/// The result of looking up an attempt's Service by name.
pub(crate) enum Acquired {
    /// The Service exists, and stays until the attempt releases it.
    Ready,
    /// A predecessor has to go first.
    BeingDeleted,
    /// A Service that this agent does not share, or one that other attempts define differently.
    Other(Box<DynamicObject>),
}

impl SharedServices {
    pub(crate) fn new(api: ApiClient, settings: &KubernetesSettings) -> Self {
        Self {
            api,
            cluster: settings.cluster.clone(),
            federation: settings.federation.clone(),
            usage: Mutex::default(),
            has_unknown_users: AtomicBool::new(false),
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<ServiceKey, Usage>> {
        self.usage.lock().expect("no holder of this lock panics")
    }

    fn add_user(&self, attempt: AttemptId, namespace: &str, name: &str) {
        self.lock().entry((namespace.to_owned(), name.to_owned())).or_default().users.insert(attempt);
    }

    /// Takes over the users that earlier agents have launched. Call it before any of them can end.
    pub(crate) fn recover(&self, loaded: &LoadedRecords) {
        self.has_unknown_users.store(loaded.has_unknown_attempts || !loaded.unreadable.is_empty(), Ordering::Release);
        for order in loaded.records.iter().filter_map(|record| record.order.as_ref()) {
            for service in order.spec.objects.iter().filter(|object| object.kind == CompanionKind::Service) {
                self.add_user(order.attempt, order.key.namespace.as_str(), &service.name);
            }
        }
    }

    /// Makes an attempt a user of a Service, and creates that if it is missing. Can be repeated.
    pub(crate) async fn acquire(
        &self,
        attempt: AttemptId,
        namespace: &str,
        service: &Manifest,
    ) -> Result<Acquired, RequestError> {
        // This comes first, so that nobody else decides to delete what is found next.
        self.add_user(attempt, namespace, &service.name);
        // Creating first would fail at a full quota, even if the Service exists.
        let found = loop {
            if let Some(found) = self.get(namespace, &service.name).await? {
                break found;
            }
            let permit = self.api.permit().await;
            match self.api.create(permit, namespace, service, UnknownFields::Reject, WriteMode::Persist).await {
                Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
                created => return created.map(|_| Acquired::Ready),
            }
        };
        let is_equal =
            found.labels().get(SHARED).is_some_and(|hash| service.object["metadata"]["labels"][SHARED] == *hash);
        let uid = found.uid().unwrap_or_default();
        let is_deleted = self.lock().get(&key_of(&found)).is_some_and(|usage| usage.deleted.contains(&uid));
        Ok(if found.metadata.deletion_timestamp.is_some() {
            Acquired::BeingDeleted
        } else if self.is_own(&found) && is_equal && !is_deleted {
            Acquired::Ready
        } else if self.delete_if_unused(&found, Some(attempt)).await? {
            Acquired::BeingDeleted
        } else {
            Acquired::Other(Box::new(found))
        })
    }

    /// Deletes the Services whose last user is this attempt. [`Self::sweep`] makes up for failures.
    pub(crate) async fn release(&self, attempt: AttemptId) {
        let mut unused = vec![];
        self.lock().retain(|key, usage| {
            if usage.users.remove(&attempt) && usage.users.is_empty() {
                unused.push(key.clone());
            }
            !usage.users.is_empty() || !usage.deleted.is_empty()
        });
        for (namespace, name) in unused {
            let deleted = match self.get(&namespace, &name).await {
                Ok(Some(service)) => self.delete_if_unused(&service, None).await.map(drop),
                missing => missing.map(drop),
            };
            if let Err(error) = deleted {
                tracing::warn!(namespace, name, %error, "an unused Service can't be deleted yet");
            }
        }
    }

    /// Deletes all Services without users.
    pub(crate) async fn sweep(&self) -> Result<(), RequestError> {
        let mut gone: BTreeSet<String> = self.lock().values().flat_map(|usage| usage.deleted.clone()).collect();
        let mut result = Ok(());
        for service in self.api.list(Kind::Service, None, &format!("{CLUSTER}={},{SHARED}", self.cluster)).await? {
            gone.remove(&service.uid().unwrap_or_default());
            result = self.delete_if_unused(&service, None).await.and(result);
        }
        self.lock().retain(|_, usage| !usage.users.is_empty() || !usage.deleted.is_subset(&gone));
        result
    }

    /// Deletes a shared Service unless an attempt other than `except` relies on it. Returns true if it did.
    async fn delete_if_unused(&self, service: &DynamicObject, except: Option<AttemptId>) -> Result<bool, RequestError> {
        if !self.is_own(service) || self.has_unknown_users.load(Ordering::Acquire) {
            return Ok(false);
        }
        {
            let uid = service.uid().unwrap_or_default();
            let mut all = self.lock();
            let usage = all.entry(key_of(service)).or_default();
            if !usage.deleted.contains(&uid) && usage.users.iter().any(|user| Some(*user) != except) {
                return Ok(false);
            }
            usage.deleted.insert(uid);
        }
        self.api.delete_exact(Kind::Service, &service.metadata, DeleteParams::default()).await.map(|()| true)
    }

    async fn get(&self, namespace: &str, name: &str) -> Result<Option<DynamicObject>, RequestError> {
        self.api.send(self.api.objects(Kind::Service, Some(namespace)).get_opt(name)).await
    }

    fn is_own(&self, service: &DynamicObject) -> bool {
        let labels = service.labels();
        labels.contains_key(SHARED)
            && !labels.contains_key(ATTEMPT)
            && labels.get(CLUSTER).is_some_and(|cluster| cluster == self.cluster.as_str())
            && Owner::of(Some(labels), &self.federation) == Owner::Own
    }
}

fn key_of(service: &DynamicObject) -> ServiceKey {
    (service.namespace().unwrap_or_default(), service.name_any())
}
