//! The resources that the users of a replica share, and each user's part of them (`docs/reference/limits.md`).
//!
//! A part is released when its [`Share`] is dropped, so it belongs into the body or the task that ends with the client's
//! connection. Without sign-in there are no users, and only the totals apply.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, Weak};

use engine::access::Target;
use protocol::access::Role;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::Api;
use crate::errors::ApiError;

/// Only admins get the last of this many parts of each total.
const ADMINS_PART: u64 = 16;
const MAX_LOGS: u64 = 1_024;
const MAX_TUNNELS: u64 = 512;
/// The streams that the collector of logs may need.
const COLLECTOR_STREAMS: u64 = 16;
const _: () = assert!(MAX_LOGS + MAX_TUNNELS + COLLECTOR_STREAMS <= protocol::quic::AGENT_STREAMS as u64);

/// Something that a request holds until its client leaves.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Resource {
    /// Streams of logs from agents.
    Logs,
    /// Commands, forwarded ports and connections to dashboards.
    Tunnels,
    /// Web pages that wait for updates.
    Pages,
    /// Clients of Ray's Jobs API that follow a job, even one without a log.
    RayTails,
    /// The MiB of large requests and responses that are on their way.
    Transfers,
}

/// Work for which requests queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Work {
    Computation,
    LargeRequest,
    Forecast,
}

struct Limit {
    total: u64,
    of_user: u64,
    what: &'static str,
    remedy: &'static str,
}

impl Resource {
    fn limit(self, api: &Api) -> Limit {
        let limit = |total, of_user, what, remedy| Limit { total, of_user, what, remedy };
        let tails = api.settings().max_ray_tails as u64;
        match self {
            Self::Logs => limit(MAX_LOGS, MAX_LOGS / 4, "open logs", "stop following some"),
            Self::Tunnels => limit(MAX_TUNNELS, MAX_TUNNELS / 8, "connections into jobs", "close some"),
            Self::Pages => limit(1_000, 100, "open pages", "close some"),
            Self::RayTails => limit(tails, tails.div_ceil(4), "followed Ray jobs", "stop following some"),
            Self::Transfers => limit(1_024, 256, "MiB of unfinished transfers", "wait for them, or end them"),
        }
    }
}

impl Work {
    /// Returns how many requests are served at once.
    const fn total(self) -> usize {
        match self {
            Self::Computation | Self::LargeRequest => 4,
            Self::Forecast => 2,
        }
    }

    fn what(self) -> &'static str {
        match self {
            Self::Computation => "expensive reads",
            Self::LargeRequest => "large requests",
            Self::Forecast => "forecasts",
        }
    }
}

/// Whose use is counted: one user's, or with `None` everybody's.
type Account = Option<String>;

/// The use of all resources.
#[derive(Default)]
pub(crate) struct Shares {
    used: Mutex<HashMap<(Resource, Account), u64>>,
    queues: Mutex<HashMap<(Work, Account), Weak<Semaphore>>>,
}

/// A part of a resource.
pub(crate) struct Share {
    shares: Arc<Shares>,
    resource: Resource,
    account: Account,
    amount: u64,
}

/// The permission to do some work now.
pub(crate) struct Turn {
    _of_user: Option<OwnedSemaphorePermit>,
    _of_all: OwnedSemaphorePermit,
}

impl Api {
    /// Takes a part of a resource for the request's user. An amount above a user's limit takes all of that.
    pub(crate) fn take(&self, resource: Resource, amount: u64) -> Result<Share, ApiError> {
        let Limit { total, of_user, what, remedy } = resource.limit(self);
        let amount = amount.min(of_user);
        let account = self.account();
        let is_admin = self.session().is_none() || self.is_of_admin();
        let mut used = lock(&self.shares().used);
        let used_by = |account: Account| used.get(&(resource, account)).copied().unwrap_or(0);
        if let Some(name) = account.as_ref().filter(|_| used_by(account.clone()) + amount > of_user) {
            let message = format!("{name} has reached the limit of {of_user} {what} for one user: {remedy}");
            return Err(ApiError::Limited { message, retry_after_s: 1 });
        }
        let available = if is_admin { total } else { total - total / ADMINS_PART };
        if used_by(None) + amount > available {
            return Err(ApiError::Overloaded(format!(
                "this replica has reached its limit of {available} {what}: try again later, or at another replica"
            )));
        }
        let share = Share { shares: self.shares().clone(), resource, account, amount };
        share.keys().for_each(|key| *used.entry(key).or_default() += amount);
        Ok(share)
    }

    /// Waits for a turn. The requests of one user queue behind each other first, and so take at most half of the places.
    pub(crate) async fn turn(&self, work: Work) -> Result<Turn, ApiError> {
        let wait = async |account: Account, places| {
            let permit = self.shares().queue(work, account, places).acquire_owned().await;
            permit.expect("the semaphore is never closed")
        };
        let mut of_user = None;
        if let Some(account) = self.account() {
            let message = format!("{account} has sent too many {} at once: send fewer", work.what());
            let own =
                tokio::time::timeout(self.settings().timeout * 3 / 2, wait(Some(account), work.total() / 2)).await;
            of_user = Some(own.map_err(|_| ApiError::Limited { message, retry_after_s: 1 })?);
        }
        Ok(Turn { _of_user: of_user, _of_all: wait(None, work.total()).await })
    }

    /// Returns true if an admin of the whole federation has sent the request.
    pub(crate) fn is_of_admin(&self) -> bool {
        self.session().filter(|session| !session.is_of_hub()).is_some_and(|session| {
            session.with_state(|state| session.rights.allow(Role::Admin, Target::Everything, &state.pools))
        })
    }

    fn account(&self) -> Account {
        self.session().map(|session| session.caller.account().to_owned())
    }
}

impl Shares {
    fn queue(&self, work: Work, account: Account, places: usize) -> Arc<Semaphore> {
        let mut queues = lock(&self.queues);
        let key = (work, account);
        queues.get(&key).and_then(Weak::upgrade).unwrap_or_else(|| {
            queues.retain(|_, queue| queue.strong_count() > 0);
            let queue = Arc::new(Semaphore::new(places));
            queues.insert(key, Arc::downgrade(&queue));
            queue
        })
    }
}

impl Share {
    fn keys(&self) -> impl Iterator<Item = (Resource, Account)> {
        [None].into_iter().chain(self.account.clone().map(Some)).map(|account| (self.resource, account))
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        let mut used = lock(&self.shares.used);
        for key in self.keys() {
            if let Some(rest @ 1..) = used.remove(&key).map(|before| before - self.amount) {
                used.insert(key, rest);
            }
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no holder of this lock panics")
}
