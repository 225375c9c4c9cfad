//! Keeps the tokens of an attempt in Secrets beside its pods. They are created before the pods,
//! replaced so that kubelets pass on new tokens, and deleted with the other objects. No record or
//! message contains the text of a token.
//!
//! The agent may create, replace and delete Secrets, but never reads, lists or patches any, since
//! each of these rights would show it the Secrets of others. So it finds them by name. The names
//! contain a hash of the attempt's id and nobody else has a use for them, so an object with such a
//! name belongs to the attempt.

use std::collections::BTreeSet;

use agent_runtime::tokens::{AttemptTokens, TokenStore};
use futures_util::future::join_all;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::DeleteParams;
use protocol::control::AttemptState;
use protocol::ids::AttemptId;
use protocol::token::TokenText;
use serde_json::json;

use super::super::api_client::writes::{UnknownFields, WriteMode, Written};
use super::super::api_client::{ApiClient, RequestError};
use super::super::kinds::{Kind, Manifest};
use super::super::labels::workload_of;
use super::super::manifests::{Manifests, RAY_TOKEN, TOKEN_KEY, token_secret};
use super::context::{AttemptContext, RetryError};
use super::scope::ObjectScope;
use crate::kube::Backoff;

/// The number of Secrets that are deleted in parallel.
const PARALLEL_DELETES: usize = 16;

/// The Secrets of one attempt.
pub(super) struct TokenSecrets<'a> {
    context: &'a AttemptContext,
    namespace: &'a str,
    manifests: &'a [Manifest],
    ray_token: Option<&'a Manifest>,
}

impl<'a> TokenSecrets<'a> {
    pub(super) fn of(context: &'a AttemptContext, manifests: &'a Manifests) -> Self {
        let Manifests { namespace, tokens, ray_token, .. } = manifests;
        Self { context, namespace, manifests: tokens, ray_token: ray_token.as_ref() }
    }

    /// Creates all Secrets with their tokens. The error is the state with which the attempt ends.
    pub(super) async fn create(&self, tokens: &mut AttemptTokens) -> Result<(), AttemptState> {
        for (index, manifest) in self.manifests.iter().enumerate() {
            let text = tokens.first(index, |why| self.context.report_waiting(why)).await;
            self.create_or_replace(&with_token(manifest, &text)).await?;
        }
        match self.ray_token {
            Some(secret) => self.create_or_replace(secret).await,
            None => Ok(()),
        }
    }

    async fn create_or_replace(&self, manifest: &Manifest) -> Result<(), AttemptState> {
        let (context, namespace, name) = (self.context, self.namespace, &manifest.name);
        let what = format!("Secret {name} can't be created in namespace {namespace}");
        let create = || self.create_one(manifest);
        let replace = || async {
            match context.api().replace(namespace, manifest, UnknownFields::Ignore).await {
                Err(error) if error.is_not_found() => Ok(None),
                replaced => replaced.map(Some),
            }
        };
        let mut backoff = Backoff::new();
        loop {
            match context.retry(&what, create).await {
                Ok(created) => {
                    self.remember_uid(name, created);
                    return Ok(());
                }
                Err(RetryError::Failed(state)) => return Err(state),
                Err(RetryError::AlreadyExists) => {}
            }
            // Most likely an earlier request created it without a response. The agent can't read it
            // to be sure, so it replaces all of it. Deleting it first would not be safer, and would
            // leave a moment without the Secret.
            match context.retry(&what, replace).await {
                Ok(Some(replaced)) => {
                    self.remember_uid(name, replaced);
                    return Ok(());
                }
                Err(RetryError::Failed(state)) => return Err(state),
                // It was deleted in between.
                Ok(None) | Err(RetryError::AlreadyExists) => backoff.wait().await,
            }
        }
    }

    async fn create_one(&self, manifest: &Manifest) -> Result<Written, RequestError> {
        let api = self.context.api();
        // The permit comes first: a request that was not sent can't take effect later.
        let permit = api.permit().await;
        let create = api.create(permit, self.namespace, manifest, UnknownFields::Ignore, WriteMode::Persist);
        self.context.track_create(create).await
    }

    /// Remembers the uid of a Secret, so that only this one is replaced from now on.
    fn remember_uid(&self, name: &str, secret: Written) {
        if let Some(uid) = secret.uid() {
            self.context.lock_secret_uids().insert(name.to_owned(), uid);
        }
    }
}

/// Returns the manifest with a token in it. The API server encodes it in base64.
fn with_token(manifest: &Manifest, text: &TokenText) -> Manifest {
    let mut manifest = manifest.clone();
    manifest.object["stringData"] = json!({TOKEN_KEY: text.reveal()});
    manifest
}

impl TokenStore for TokenSecrets<'_> {
    /// Replaces the Secret of a token. If somebody deleted it, it is created again, since pods need
    /// it.
    async fn put(&self, index: usize, text: &TokenText) -> Result<(), String> {
        let Some(manifest) = self.manifests.get(index) else { return Ok(()) };
        let (name, namespace) = (&manifest.name, self.namespace);
        let failed = |error: RequestError| format!("Secret {name} in namespace {namespace}: {error}");
        let new = with_token(manifest, text);
        let mut replacement = new.clone();
        let uid = self.context.lock_secret_uids().get(name).cloned();
        if let Some(uid) = &uid {
            replacement.object["metadata"]["uid"] = json!(uid);
        }
        match self.context.api().replace(namespace, &replacement, UnknownFields::Ignore).await {
            Ok(replaced) => {
                self.remember_uid(name, replaced);
                return Ok(());
            }
            // With a uid, the API server reports a conflict if the Secret is gone or another one
            // has its name.
            Err(error) if error.is_not_found() || (uid.is_some() && error.is_conflict()) => {}
            Err(error) => return Err(failed(error)),
        }
        // From here on only the name counts: the create request may take effect without a response,
        // and the next try replaces what somebody else created.
        self.context.lock_secret_uids().remove(name);
        let created = self.create_one(&new).await.map_err(failed)?;
        tracing::warn!(attempt = %self.context.attempt, name, namespace, "the Secret of a token was gone and is created again");
        self.remember_uid(name, created);
        Ok(())
    }
}

/// Deletes the Secrets of an attempt that has ended. A second delete request that finds nothing
/// proves that a Secret is gone, so that none has to be read.
pub(super) struct SecretDeletion {
    attempt: AttemptId,
    /// True if the attempt's record tells which Secrets it has. Otherwise all that it could have
    /// are tried.
    is_recorded: bool,
    /// The namespace and name of each Secret.
    secrets: BTreeSet<(String, String)>,
    gone: BTreeSet<(String, String)>,
}

impl SecretDeletion {
    pub(super) fn of(attempt: AttemptId, scope: &ObjectScope) -> Self {
        let namespace = scope.namespace.as_deref().unwrap_or_default();
        let secrets = scope.secrets.iter().map(|name| (namespace.to_owned(), name.clone())).collect();
        Self { attempt, is_recorded: scope.namespace.is_some(), secrets, gone: BTreeSet::new() }
    }

    /// Forgets which Secrets are gone, because they may have been created since.
    pub(super) fn restart(&mut self) {
        self.gone.clear();
    }

    /// Requests the deletion of all Secrets that are not gone. Returns those that a finalizer of
    /// somebody else holds. If the attempt has no record, the Secrets' names follow from the
    /// metadata of `other_objects`. After an error some Secrets may not be deleted.
    pub(super) async fn proceed<'o>(
        &mut self,
        api: &ApiClient,
        other_objects: impl Iterator<Item = &'o ObjectMeta>,
    ) -> Result<Vec<String>, RequestError> {
        if !self.is_recorded {
            for key in other_objects.filter_map(workload_of).collect::<BTreeSet<_>>() {
                let names = (0..=RAY_TOKEN).map(|index| token_secret(&key, self.attempt, index));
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
