//! Deletes an attempt's Secrets by their names, because the agent may neither read nor list Secrets.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::DeleteParams;
use protocol::ids::AttemptId;

use super::scope::ObjectScope;
use crate::kube::labels::workload_of;
use crate::runtime::api_client::{ApiClient, RequestError};
use crate::runtime::layout::pod::tokens::{KIND_SECRET, token_secret};
use crate::runtime::objects::kind::Kind;

/// The number of Secrets that are deleted in parallel.
const PARALLEL_DELETES: usize = 16;

/// Deletes the Secrets of an attempt that has ended. A second delete request that finds nothing
/// proves that a Secret is gone, so that none has to be read.
pub(crate) struct SecretDeletion {
    attempt: AttemptId,
    /// True if the attempt's record tells which Secrets it has. Otherwise all that it could have
    /// are tried.
    is_recorded: bool,
    /// The namespace and name of each Secret.
    secrets: BTreeSet<(String, String)>,
    gone: BTreeSet<(String, String)>,
}

impl SecretDeletion {
    pub(crate) fn new(attempt: AttemptId, scope: &ObjectScope) -> Self {
        let namespace = scope.namespace.as_deref().unwrap_or_default();
        let secrets = scope.secrets.iter().map(|name| (namespace.to_owned(), name.clone())).collect();
        Self { attempt, is_recorded: scope.namespace.is_some(), secrets, gone: BTreeSet::new() }
    }

    /// Forgets which Secrets are gone, because they may have been created since.
    pub(crate) fn restart(&mut self) {
        self.gone.clear();
    }

    /// Requests the deletion of all Secrets that are not gone. Returns those that a finalizer of
    /// somebody else holds. If the attempt has no record, the Secrets' names follow from the
    /// metadata of `other_objects`. After an error some Secrets may not be deleted.
    pub(crate) async fn proceed<'o>(
        &mut self,
        api: &ApiClient,
        other_objects: impl Iterator<Item = &'o ObjectMeta>,
    ) -> Result<Vec<String>, RequestError> {
        if !self.is_recorded {
            for key in other_objects.filter_map(workload_of).collect::<BTreeSet<_>>() {
                let names = (0..=KIND_SECRET).map(|index| token_secret(&key, self.attempt, index));
                self.secrets.extend(names.map(|name| (key.namespace.to_string(), name)));
            }
        }
        let remaining: Vec<_> = self.secrets.difference(&self.gone).cloned().collect();
        let mut held = Ok(vec![]);
        for chunk in remaining.chunks(PARALLEL_DELETES) {
            let deletes = join_all(chunk.iter().map(|(namespace, name)| delete(api, namespace, name))).await;
            for (secret, deleted) in chunk.iter().zip(deletes) {
                let is_gone = match deleted {
                    // An agent without the right to delete Secrets has created none.
                    Err(error) if error.is_forbidden() && !self.is_recorded => true,
                    Err(error) => {
                        held = Err(error);
                        continue;
                    }
                    Ok(is_gone) => is_gone,
                };
                if is_gone {
                    self.gone.insert(secret.clone());
                } else if let Ok(held) = &mut held {
                    held.push(format!("Secret {}", secret.1));
                }
            }
        }
        held
    }
}

/// Deletes a Secret by its name, since an agent that was restarted knows no uid. Returns whether it
/// is gone. Foreground deletion would keep the Secret until it is garbage-collected, and show it in
/// the response.
async fn delete(api: &ApiClient, namespace: &str, name: &str) -> Result<bool, RequestError> {
    let parameters = DeleteParams::background();
    let delete = || api.delete(Kind::Secret, namespace, name, &parameters);
    // If the first request finds the Secret, the second one finds out whether something holds it.
    Ok(!delete().await? || !delete().await?)
}
