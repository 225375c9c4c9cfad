//! Who may do what: the bindings and tokens of the replicated state, and the users of commands.
//!
//! Credentials are checked outside the engine. The API asks for [`Rights`] before it reads, and every
//! replica asks again as it applies a user's command, so that no change outlives a revocation.

mod commands;
mod min_run_time;
mod rights;

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use protocol::access::{BindingSpec, Principal, Subject};
use protocol::ids::{BindingName, LogIndex, UnixMs};
use record::Record;

use crate::state::codec::stored_map;

pub use rights::{Rights, Target};

/// The most bindings.
pub const MAX_BINDINGS: usize = 100_000;
/// The most tokens.
pub const MAX_TOKENS: usize = 10_000;
/// The most tokens of one creator.
pub const MAX_TOKENS_OF_CREATOR: usize = 100;
/// The longest chain of tokens that were created with tokens.
pub const MAX_CREATORS: usize = 4;

/// All bindings and tokens.
#[derive(Debug, Clone, Default, PartialEq, Eq, Record)]
#[n(name = "AccessState", check = Access::indexed)]
pub struct Access {
    /// Bindings by name.
    #[n(with = bindings)]
    pub bindings: OrdMap<BindingName, Arc<AccessBinding>>,
    /// Tokens by name.
    #[n(with = tokens)]
    pub tokens: OrdMap<String, Arc<AccessToken>>,
    /// The log entry that last changed a binding.
    pub version: LogIndex,
    #[n(skip)]
    by_subject: OrdMap<Subject, OrdSet<BindingName>>,
}

/// A binding.
#[derive(Debug, Clone, PartialEq, Eq, Record)]
pub struct AccessBinding {
    /// Its specification.
    pub spec: BindingSpec,
    /// When it was created.
    pub created_at: UnixMs,
    /// The log entry that last changed it.
    pub version: LogIndex,
}

/// A token for automation. Its name is its user.
#[derive(Debug, Clone, PartialEq, Eq, Record)]
pub struct AccessToken {
    /// The hash of its text.
    pub hash: String,
    /// Its groups.
    pub groups: Vec<String>,
    /// Its creator, and if that is a token, the creators of that.
    pub creators: Vec<Principal>,
    /// When it was created.
    pub created_at: UnixMs,
    /// When it expires.
    pub expires_at: UnixMs,
    /// When it was last used.
    pub used_at: Option<UnixMs>,
}

impl AccessToken {
    /// Returns the qualified name of the user or token that created it.
    pub fn creator(&self) -> String {
        let mut names = self.creators.iter().map(|creator| &creator.name);
        names.next().map(|name| qualified_name(name, names)).unwrap_or_default()
    }

    /// Returns the name against whose limit of tokens it counts, unless an admin created it.
    pub(crate) fn account(&self) -> Option<&str> {
        self.creators.iter().rfind(|creator| !creator.is_admin).map(|creator| creator.name.as_str())
    }

    /// Returns true if this caller created it.
    pub fn is_of(&self, caller: &Caller) -> bool {
        self.creators.iter().map(|creator| &creator.name).eq(caller.principals().map(|principal| &principal.name))
    }
}

/// The authenticated sender of a request.
#[derive(Debug, Clone, PartialEq, Eq, Record)]
pub struct Caller {
    /// The user.
    pub user: Principal,
    /// The creators of the user's token, whose rights limit it. Empty for other credentials.
    pub creators: Vec<Principal>,
    /// The hash of that token.
    pub token: Option<String>,
    /// The most workloads that the account may have in queues.
    pub max_queued: u64,
}

impl Caller {
    /// Returns the user, and the creators of the user's token.
    pub fn principals(&self) -> impl Iterator<Item = &Principal> {
        std::iter::once(&self.user).chain(&self.creators)
    }

    /// Returns the name under which its actions are recorded.
    pub fn qualified_name(&self) -> String {
        qualified_name(&self.user.name, self.creators.iter().map(|creator| &creator.name))
    }

    /// Returns the name against whose limits the caller counts. Otherwise more tokens would raise a user's
    /// limits. Admins create tokens for others, so these count by themselves.
    pub fn account(&self) -> &str {
        &self.creators.iter().rfind(|creator| !creator.is_admin).unwrap_or(&self.user).name
    }
}

/// The submitter of a workload.
#[derive(Debug, Clone, PartialEq, Eq, Record)]
pub struct Submitter {
    /// The user.
    pub user: String,
    /// The name against whose limits the workload counts.
    pub account: String,
    /// The creators of the user's token. Empty for other credentials.
    #[n(2, default, level = 7)]
    pub creators: Vec<String>,
}

impl Submitter {
    /// Returns the name that is shown, and signed in workload tokens.
    pub fn qualified_name(&self) -> String {
        // Earlier levels recorded no creators, but only a token counts against another account than its own.
        let account = Some(&self.account).filter(|account| self.creators.is_empty() && **account != self.user);
        qualified_name(&self.user, self.creators.iter().chain(account))
    }
}

/// Returns a person's name as it is. A token can be given any name, so it gets `tidewater:token:CREATOR/NAME`. No issuer
/// can claim that prefix.
fn qualified_name<'a>(name: &str, creators: impl DoubleEndedIterator<Item = &'a String>) -> String {
    let escaped = |name: &str| name.replace('%', "%25").replace('/', "%2F");
    let creators: String = creators.rev().map(|creator| escaped(creator) + "/").collect();
    if creators.is_empty() { name.to_owned() } else { format!("tidewater:token:{creators}{}", escaped(name)) }
}

impl Access {
    fn indexed(mut self) -> Result<Self, String> {
        for (name, binding) in self.bindings.clone() {
            self.index(&name, &binding.spec);
        }
        Ok(self)
    }

    fn index(&mut self, name: &BindingName, spec: &BindingSpec) {
        for subject in &spec.subjects {
            self.by_subject.entry(subject.clone()).or_default().insert(name.clone());
        }
    }

    /// Returns the names of a user's bindings.
    pub fn bindings_of(&self, user: &Principal) -> impl Iterator<Item = &BindingName> {
        user.subjects().filter_map(|subject| self.by_subject.get(&subject)).flatten()
    }

    pub(crate) fn set(&mut self, name: &BindingName, spec: BindingSpec, now: UnixMs, version: LogIndex) {
        let created_at = self.remove(name, version).map_or(now, |before| before.created_at);
        self.index(name, &spec);
        self.bindings.insert(name.clone(), Arc::new(AccessBinding { spec, created_at, version }));
        self.version = version;
    }

    pub(crate) fn remove(&mut self, name: &BindingName, version: LogIndex) -> Option<Arc<AccessBinding>> {
        let binding = self.bindings.remove(name)?;
        for subject in &binding.spec.subjects {
            let Some(names) = self.by_subject.get_mut(subject) else { continue };
            names.remove(name);
            if names.is_empty() {
                self.by_subject.remove(subject);
            }
        }
        self.version = version;
        Some(binding)
    }
}

stored_map!(bindings, BindingName, Arc<AccessBinding>);
stored_map!(tokens, String, Arc<AccessToken>);
