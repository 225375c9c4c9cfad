//! The signed-in user of one request, for as long as its response lasts.

use std::sync::{Arc, Mutex};

use access::limits::Permit;
use engine::access::{Caller, Rights, Target};
use engine::commands::Command;
use engine::state::pools::Pools;
use engine::state::{Workload, WorkloadRecord};
use engine::{Level, State};
use protocol::access::Role;
use protocol::ids::{LogIndex, Namespace, PoolName};

use super::audit::Notes;
use super::credentials::Credential;
use super::hub::HubScope;
use super::snapshot::Snapshot;
use super::{Gate, lock};
use crate::Api;
use crate::errors::ApiError;

/// A request's user, with the rights that the user had when it began.
pub struct Session {
    /// The user.
    pub caller: Arc<Caller>,
    /// The user's rights.
    pub rights: Rights,
    pub(super) gate: Arc<Gate>,
    pub(crate) sees_all: bool,
    hub_scope: Option<HubScope>,
    pub(super) expires: u64,
    pub(super) id_token: Option<String>,
    pub(super) permit: Permit,
    pub(super) notes: Mutex<Notes>,
    version: LogIndex,
    moves: u64,
}

impl Session {
    /// Starts a session. `rights` are those of the credential in this snapshot.
    pub(super) fn new(
        gate: &Arc<Gate>,
        credential: Credential,
        rights: Rights,
        snapshot: &Snapshot,
        permit: Permit,
        hub_scope: Option<HubScope>,
    ) -> Self {
        let (Credential { caller, expires, id_token, .. }, state) = (credential, &snapshot.state);
        Self {
            sees_all: match &hub_scope {
                Some(scope) => *scope == HubScope::All,
                None => rights.allow(Role::Viewer, Target::Everything, &state.pools),
            },
            hub_scope,
            caller: Arc::new(caller),
            rights,
            gate: gate.clone(),
            expires,
            id_token,
            permit,
            notes: Mutex::default(),
            version: state.access.version,
            moves: snapshot.moves,
        }
    }

    /// Returns true if the user may see the workloads of this namespace and pool.
    pub fn sees_in(&self, pools: &Pools, namespace: &Namespace, pool: Option<&PoolName>) -> bool {
        match &self.hub_scope {
            Some(scope) => scope.includes(namespace),
            None => self.sees_all || self.rights.allow(Role::Viewer, Target::Workload(namespace, pool), pools),
        }
    }

    /// Returns when the user's client certificate expires, in seconds since 1970; `None` for other credentials.
    pub(crate) fn certificate_expires(&self) -> Option<u64> {
        (self.id_token.is_none() && self.caller.token.is_none() && !self.is_of_hub()).then_some(self.expires)
    }

    /// Returns true if the hub has passed the request on.
    pub fn is_of_hub(&self) -> bool {
        self.hub_scope.is_some()
    }

    /// Returns true if the user may see a workload.
    pub fn sees(&self, state: &State, workload: &Workload) -> bool {
        self.sees_in(&state.pools, &workload.key.namespace, Some(&workload.pool))
    }

    /// Returns true if the user may see a workload that may be archived.
    pub fn sees_record(&self, state: &State, record: WorkloadRecord<'_>) -> bool {
        self.sees_in(&state.pools, &record.key().namespace, record.pool())
    }

    /// Calls `look` with a recent copy of the state.
    pub fn with_state<T>(&self, look: impl FnOnce(&State) -> T) -> T {
        look(&self.gate.snapshots.latest().expect("a session begins with a copy").state)
    }

    /// Checks that the token and the bindings still exist in a later state.
    ///
    /// # Errors
    /// One of them has ended.
    pub fn check(&self, state: &State) -> Result<(), ApiError> {
        if state.access.is_revoked(&self.caller) {
            return Err(ApiError::Unauthenticated("the token was revoked".into()));
        }
        if state.access.version > self.version && !state.access.rights(&self.caller).include(&self.rights) {
            return Err(ApiError::Unavailable("your bindings have just changed: try again".into()));
        }
        Ok(())
    }

    /// Waits until the credential or one of the bindings has ended.
    pub async fn ended(&self) {
        let is_over =
            |latest: &Option<Arc<Snapshot>>| latest.as_deref().is_none_or(|snapshot| !self.lasts_in(snapshot));
        let _ = self.gate.snapshots.subscribe().wait_for(is_over).await;
    }

    fn lasts_in(&self, snapshot: &Snapshot) -> bool {
        access::now() < self.expires
            && self.check(&snapshot.state).is_ok()
            && (snapshot.moves == self.moves || !self.rights.depend_on_pools())
            && (snapshot.is_trusted() || needs_no_state(&self.caller))
            && self.id_token.as_ref().is_none_or(|hash| !lock(&self.gate.signed_out).contains_key(hash))
    }
}

/// Returns true for an admin of the access file, whose rights no change of the state can end.
pub(super) fn needs_no_state(caller: &Caller) -> bool {
    caller.user.is_admin && caller.token.is_none()
}

impl Api {
    /// Returns a command as one of the request's user, whose rights the engine then checks.
    pub(crate) fn as_user(&self, command: Command) -> Command {
        match (self.session(), command) {
            // The log can't name users before this step, for which the route needs an admin.
            (Some(session), raise @ Command::RaiseLevel { .. })
                if session.with_state(|state| state.level < Level(4)) =>
            {
                raise
            }
            (Some(session), command) => Command::As { caller: session.caller.clone(), command: Box::new(command) },
            (None, command) => command,
        }
    }

    /// Counts bytes against the user's limit that are not part of a response's body.
    pub(crate) fn count_sent(&self, bytes: usize) {
        if let Some(session) = self.session() {
            session.permit.count(bytes as u64);
        }
    }

    /// Waits until the request's session has ended, and forever without sign-in.
    pub(crate) async fn session_ended(&self) {
        match self.session() {
            Some(session) => session.ended().await,
            None => std::future::pending().await,
        }
    }
}
