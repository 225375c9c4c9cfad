//! Changes bindings and tokens, and applies the commands of users within their rights.

use std::sync::Arc;

use protocol::access::{BINDING_KIND, BindingSpec};
use protocol::ids::{BindingName, Uid, UnixMs, WorkloadKey};
use protocol::workload::WorkloadSpec;

use super::context::CommandContext;
use super::set_pool::check_expected;
use super::{Command, Expect, Outcome, Refusal};
use crate::access::{
    AccessToken, Caller, MAX_BINDINGS, MAX_CREATORS, MAX_TOKENS, MAX_TOKENS_OF_CREATOR, Rights, Submitter,
};
use crate::level::Level;

/// The user whose command is being applied.
pub(super) struct CommandSender {
    caller: Caller,
    rights: Rights,
    /// Shared by all workloads of a list.
    submitter: Arc<Submitter>,
}

impl Command {
    /// Returns the command without the commands that wrap it.
    pub fn action(&self) -> &Command {
        match self {
            Command::As { command, .. }
            | Command::WithMetadata { command, .. }
            | Command::InPlaceOf { command, .. }
            | Command::WithReason { command, .. } => command.action(),
            command => command,
        }
    }
}

impl CommandContext<'_> {
    pub(super) fn apply_as(&mut self, caller: &Caller, command: &Command) -> Result<Outcome, Refusal> {
        let rights = self.state.access.rights(caller);
        self.state.authorize(caller, &rights, command)?;
        let creators = caller.creators.iter().filter(|_| self.state.level >= Level(7));
        let submitter = Arc::new(Submitter {
            user: caller.user.name.clone(),
            account: caller.account().to_owned(),
            creators: creators.map(|creator| creator.name.clone()).collect(),
        });
        self.sender = Some(CommandSender { caller: caller.clone(), rights, submitter });
        self.apply(command)
    }

    /// Returns the rights of the user who sent the command.
    pub(super) fn rights(&self) -> Option<&Rights> {
        self.sender.as_ref().map(|sender| &sender.rights)
    }

    /// Returns the user who sent the command, as workloads record it.
    pub(super) fn caller(&self) -> Option<&Arc<Submitter>> {
        self.sender.as_ref().map(|sender| &sender.submitter)
    }

    /// Returns the name of the user who sent the command.
    pub(super) fn user(&self) -> Option<String> {
        let caller = &self.sender.as_ref()?.caller;
        Some(if self.state.level >= Level(7) { caller.qualified_name() } else { caller.user.name.clone() })
    }

    /// Checks the rights and the limit of the user who submits a workload, if there is one.
    pub(super) fn submitter(
        &self,
        key: &WorkloadKey,
        uid: Uid,
        spec: &WorkloadSpec,
    ) -> Result<Option<Arc<Submitter>>, Refusal> {
        let Some(CommandSender { caller, rights, submitter }) = &self.sender else { return Ok(None) };
        self.state.check_submission(rights, key, spec.pool.as_ref())?;
        match self.state.by_uid.get(&uid) {
            Some(other) if other != key => Err(Refusal::Exists { what: format!("a workload with uid {uid}") }),
            None if self.queued_by(submitter) >= caller.max_queued => {
                Err(Refusal::TooManyQueued { user: submitter.account.clone(), limit: caller.max_queued })
            }
            _ => Ok(Some(submitter.clone())),
        }
    }

    /// Returns the number of a user's queued workloads.
    pub(super) fn queued_by(&self, submitter: &Submitter) -> u64 {
        self.state.indices.queued_by.get(&submitter.account).copied().unwrap_or(0)
    }

    pub(super) fn set_binding(
        &mut self,
        name: &BindingName,
        spec: &BindingSpec,
        expect: Expect,
    ) -> Result<Outcome, Refusal> {
        let before = self.state.access.bindings.get(name).map(|binding| (binding.spec == *spec, binding.version));
        let current =
            before.map(|(is_same, version)| (is_same && self.keeps_metadata(BINDING_KIND, name.as_str()), version));
        if let Some(version) = check_expected(current, expect, || format!("access binding {name}"))? {
            return Ok(Outcome::Set { version });
        }
        if current.is_none() && self.state.access.bindings.len() >= MAX_BINDINGS {
            return Err(Refusal::AccessLimit {
                why: format!("there are {MAX_BINDINGS} bindings: delete some, or bind groups"),
            });
        }
        self.state.access.set(name, spec.clone(), self.now, self.index);
        self.store_metadata(BINDING_KIND, name.as_str(), before.map(|(is_same, _)| is_same));
        self.bindings_changed();
        Ok(Outcome::Set { version: self.index })
    }

    pub(super) fn delete_binding(&mut self, name: &BindingName) -> Result<Outcome, Refusal> {
        self.state
            .access
            .remove(name, self.index)
            .ok_or_else(|| Refusal::Missing { what: format!("access binding {name}") })?;
        self.remove_metadata(BINDING_KIND, name.as_str());
        self.bindings_changed();
        Ok(Outcome::Done)
    }

    pub(super) fn create_token(
        &mut self,
        name: &str,
        hash: &str,
        groups: &[String],
        until: UnixMs,
    ) -> Result<Outcome, Refusal> {
        let Some(CommandSender { caller, .. }) = &self.sender else {
            return Err(Refusal::Forbidden { why: "only a user can create a token".into() });
        };
        let (tokens, now) = (&self.state.access.tokens, self.now);
        let live = || tokens.values().filter(|token| token.expires_at > now);
        if tokens.get(name).is_some_and(|token| token.expires_at > now) {
            return Err(Refusal::Exists { what: format!("token {name}") });
        }
        // A token's name and groups are its creator's choice, so they neither exempt it nor make it count for others.
        let is_strict = self.state.level >= Level(7);
        let is_exempt = caller.user.is_admin && (!is_strict || caller.creators.iter().all(|creator| creator.is_admin));
        let of_account = live().filter(|token| match is_strict {
            true => token.account() == Some(caller.account()),
            false => token.creators.iter().any(|creator| creator.name == caller.account()),
        });
        let limit = match caller.creators.len() + 1 {
            depth if depth > MAX_CREATORS => {
                Some(format!("a chain of tokens may have {MAX_CREATORS} links: sign in as a user"))
            }
            _ if live().count() >= MAX_TOKENS => Some(format!("there are {MAX_TOKENS} tokens: revoke some")),
            _ if !is_exempt && of_account.count() >= MAX_TOKENS_OF_CREATOR => {
                Some(format!("{} has {MAX_TOKENS_OF_CREATOR} tokens: revoke some", caller.account()))
            }
            _ => None,
        };
        limit.map_or(Ok(()), |why| Err(Refusal::AccessLimit { why }))?;
        let parent = caller.token.as_ref().and_then(|_| tokens.get(&caller.user.name));
        let token = AccessToken {
            hash: hash.to_owned(),
            groups: groups.to_vec(),
            creators: caller.principals().cloned().collect(),
            created_at: now,
            expires_at: parent.map_or(until, |parent| parent.expires_at.min(until)),
            used_at: None,
        };
        self.remove_tokens(|_, token| token.expires_at <= now);
        self.state.access.tokens.insert(name.to_owned(), Arc::new(token));
        Ok(Outcome::Done)
    }

    /// Revokes a token, and those that were created with it.
    pub(super) fn revoke_token(&mut self, name: &str) -> Result<Outcome, Refusal> {
        if !self.state.access.tokens.contains_key(name) {
            return Err(Refusal::Missing { what: format!("token {name}") });
        }
        // All creators but the last are tokens.
        self.remove_tokens(|own, token| {
            own == name || token.creators.iter().rev().skip(1).any(|creator| creator.name == name)
        });
        Ok(Outcome::Done)
    }

    pub(super) fn tokens_used(&mut self, names: &[String]) -> Result<Outcome, Refusal> {
        for name in names {
            if let Some(token) = self.state.access.tokens.get_mut(name) {
                Arc::make_mut(token).used_at = Some(self.now);
            }
        }
        Ok(Outcome::Done)
    }

    fn remove_tokens(&mut self, is_gone: impl Fn(&str, &AccessToken) -> bool) {
        let tokens = &mut self.state.access.tokens;
        let gone: Vec<String> =
            tokens.iter().filter(|(name, token)| is_gone(name, token)).map(|(name, _)| name.clone()).collect();
        gone.iter().for_each(|name| drop(tokens.remove(name)));
    }
}
