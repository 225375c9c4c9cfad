//! Sign-in, if a coordinator has an access file: `guard` takes each request through `credentials`, the limits
//! and its route's role, and records it in the audit log. Handlers get its [`Session`].

pub(crate) mod audit;
mod credentials;
pub(crate) mod guard;
mod hub;
pub(crate) mod identity;
mod redact;
mod session;
mod snapshot;
pub(crate) mod tokens;
mod transfers;
pub(crate) mod web;

use std::collections::{BTreeSet, HashMap, HashSet};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use access::audit::AuditLog;
use access::config::Config;
use access::issuer::Issuers;
use access::limits::Limiter;
use access::tls::ServerTls;
use access::{AccessError, lock};
use futures_util::future::{OptionFuture, join_all};

use self::snapshot::Snapshots;
use crate::Api;
use crate::errors::ApiError;
pub use redact::Veil;
pub use session::Session;

/// The settings and the local state of sign-in on one replica.
pub struct Gate {
    config: Config,
    issuers: Issuers,
    tls: Option<Arc<ServerTls>>,
    limiter: Arc<Limiter>,
    audit: AuditLog,
    snapshots: Snapshots,
    /// The hashes of ID tokens whose users have signed out, with their expiries.
    signed_out: Mutex<HashMap<String, u64>>,
    /// The tokens whose use has to be recorded.
    used_tokens: Mutex<BTreeSet<String>>,
    /// The accounts that have recently reached a limit. A flood must not displace the audit log.
    throttled: Mutex<HashSet<String>>,
}

impl std::fmt::Debug for Gate {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Gate").field("config", &self.config).finish_non_exhaustive()
    }
}

impl Gate {
    /// Prepares sign-in for the API on an address.
    ///
    /// # Errors
    /// A file can't be read, or credentials would cross the network in plain text.
    pub fn new(
        config: Config,
        open_audit: impl FnOnce() -> Result<AuditLog, AccessError>,
        address: SocketAddr,
    ) -> Result<Arc<Self>, AccessError> {
        if config.plain_http {
            tracing::warn!("plainHttp is set: tokens can be read on the network, unless a proxy encrypts them");
        } else if config.tls.is_none() && !address.ip().to_canonical().is_loopback() {
            return Err(AccessError(format!(
                "tokens would reach {address} in plain text: set tls in the access file, or plainHttp: true behind a proxy with HTTPS"
            )));
        }
        Ok(Arc::new(Self {
            issuers: Issuers::new(&config.issuers)?,
            tls: config.tls.as_ref().map(ServerTls::load).transpose()?.map(Arc::new),
            limiter: Limiter::new(config.limits),
            config,
            // The log comes last, because its folder tells later starts that sign-in was on.
            audit: open_audit()?,
            snapshots: Snapshots::default(),
            signed_out: Mutex::default(),
            used_tokens: Mutex::default(),
            throttled: Mutex::default(),
        }))
    }

    /// Returns the settings of HTTPS, if there are any.
    pub fn tls(&self) -> Option<Arc<ServerTls>> {
        self.tls.clone()
    }

    /// Returns the limit on the queued workloads of a user.
    pub fn max_queued(&self) -> u64 {
        self.config.limits.queued_workloads
    }

    /// Waits until the audit log has all events so far. Blocks.
    pub fn flush(&self) {
        self.audit.flush();
    }

    /// Keeps rights, keys and certificates up to date until the coordinator stops.
    pub(crate) async fn follow(self: Arc<Self>, api: Api) {
        let keys = join_all(self.issuers.0.iter().map(|issuer| issuer.follow()));
        let certificates = OptionFuture::from(self.tls.as_ref().map(|tls| tls.follow()));
        let all = async { tokio::join!(keys, certificates, self.snapshots.follow(&api), self.tidy(&api)) };
        api.settings().stopping.run_until_cancelled(all).await;
    }

    async fn tidy(&self, api: &Api) {
        loop {
            tokio::time::sleep(std::time::Duration::from_secs(10)).await;
            lock(&self.throttled).clear();
            lock(&self.signed_out).retain(|_, expires| *expires > access::now());
            tokens::record_uses(api, self).await;
        }
    }
}

impl Api {
    /// Returns the request's session; `None` without sign-in.
    pub fn session(&self) -> Option<&Arc<Session>> {
        self.1.as_ref()
    }

    /// Returns the session, if there are workloads that its user may not see.
    pub fn tenant(&self) -> Option<Arc<Session>> {
        self.session().filter(|session| !session.sees_all).cloned()
    }

    fn gate(&self) -> Result<&Arc<Gate>, ApiError> {
        self.settings().gate.as_ref().ok_or_else(disabled)
    }

    fn signed_in(&self) -> Result<&Arc<Session>, ApiError> {
        self.session().ok_or_else(disabled)
    }
}

fn disabled() -> ApiError {
    ApiError::NotFound("sign-in is not enabled here, so everybody may do everything: see docs/tasks/access.md".into())
}
