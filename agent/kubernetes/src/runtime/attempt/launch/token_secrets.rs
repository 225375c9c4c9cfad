//! Keeps the tokens of an attempt in Secrets beside its pods. They are created before the pods,
//! replaced so that kubelets pass on new tokens, and deleted with the other objects. No record or
//! message contains the text of a token.
//!
//! The agent may create, replace and delete Secrets, but never reads, lists or patches any, since
//! each of these rights would show it the Secrets of others. So it finds them by name. The names
//! contain a hash of the attempt's id and nobody else has a use for them, so an object with such a
//! name belongs to the attempt.

use agent_runtime::tokens::{AttemptTokens, TokenStore};
use protocol::control::AttemptState;
use protocol::token::TokenText;
use serde_json::json;

use crate::kube::Backoff;
use crate::runtime::api_client::RequestError;
use crate::runtime::api_client::writes::{UnknownFields, WriteMode, Written};
use crate::runtime::context::attempt::{AttemptContext, RetryError};
use crate::runtime::layout::manifests::Manifests;
use crate::runtime::layout::pod::tokens::KEY as TOKEN_KEY;
use crate::runtime::objects::kind::Manifest;

/// The Secrets of one attempt.
pub(crate) struct TokenSecrets<'a> {
    context: &'a AttemptContext,
    namespace: &'a str,
    manifests: &'a [Manifest],
    kind_secret: Option<&'a Manifest>,
}

impl<'a> TokenSecrets<'a> {
    pub(crate) fn new(context: &'a AttemptContext, manifests: &'a Manifests) -> Self {
        let Manifests { namespace, tokens, kind_secret, .. } = manifests;
        Self { context, namespace, manifests: tokens, kind_secret: kind_secret.as_ref() }
    }

    /// Creates all Secrets with their tokens. The error is the state with which the attempt ends.
    pub(crate) async fn create(&self, tokens: &mut AttemptTokens) -> Result<(), AttemptState> {
        for (index, manifest) in self.manifests.iter().enumerate() {
            let text = tokens.first(index, |why| self.context.report_waiting(why)).await;
            self.create_or_replace(&with_token(manifest, &text)).await?;
        }
        match self.kind_secret {
            Some(secret) => self.create_or_replace(secret).await,
            None => Ok(()),
        }
    }

    async fn create_or_replace(&self, manifest: &Manifest) -> Result<(), AttemptState> {
        let context = self.context;
        let namespace = self.namespace;
        let name = &manifest.name;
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

#[derive(Debug, thiserror::Error)]
#[error("Secret {name} in namespace {namespace}: {error}")]
pub(crate) struct SecretError {
    name: String,
    namespace: String,
    error: RequestError,
}

impl TokenStore for TokenSecrets<'_> {
    /// Replaces the Secret of a token. If somebody deleted it, it is created again, since pods need
    /// it.
    type Error = SecretError;

    async fn put(&self, index: usize, text: &TokenText) -> Result<(), SecretError> {
        let Some(manifest) = self.manifests.get(index) else { return Ok(()) };
        let name = &manifest.name;
        let namespace = self.namespace;
        let failed = |error| SecretError { name: name.clone(), namespace: namespace.to_owned(), error };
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
