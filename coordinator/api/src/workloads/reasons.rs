//! The reasons why workloads are queued, for lists and pages. The leader has them from its last plan, unless
//! the fleet and the queue are large. Then it makes a separate plan for them, at most once a second, as followers do.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use engine::plan::{self, PlanCache};
use engine::reasons::Waiting;
use protocol::ids::Uid;

use crate::Api;
use crate::errors::ApiError;
use coordinator::handle::{Consistency, Handle, View};

/// How long a separate plan is used at least.
const MIN_LIFETIME: Duration = Duration::from_secs(1);
/// It is also used for this many times as long as it took, so that readers take little time from the planner.
const LIFETIME_FACTOR: u32 = 10;
/// The maximum number of placements in a separate plan, which is only made for the reasons.
const MAX_BINDINGS: usize = 64;

/// The reasons why workloads are queued.
type WaitingByUid = Arc<BTreeMap<Uid, Waiting>>;

/// The reasons in the last separate plan.
#[derive(Debug, Default)]
pub struct Reasons {
    /// The reasons, and when they expire.
    own: Mutex<Option<(Instant, WaitingByUid)>>,
    /// The cache for the next plan, locked while that plan is made.
    renewal: tokio::sync::Mutex<PlanCache>,
}

impl Reasons {
    /// Calls `look` with the reasons. A queued workload without a reason was submitted after the
    /// last plan.
    pub fn with<T>(&self, view: &View<'_>, look: impl FnOnce(&BTreeMap<Uid, Waiting>) -> T) -> T {
        match view.plan {
            Some(plan) => look(&plan.waiting),
            None => look(&self.last().map(|(_, waiting)| waiting).unwrap_or_default()),
        }
    }

    /// Calls `look` like [`Self::with`], but only if the last plan is recent.
    fn if_recent<T>(&self, view: &View<'_>, look: impl FnOnce(&BTreeMap<Uid, Waiting>) -> T) -> Option<T> {
        (view.plan.is_some() || self.is_recent()).then(|| self.with(view, look))
    }

    /// Makes the next separate plan if the last one is too old.
    async fn renew(&self, handle: &Handle) {
        let mut kept = self.renewal.lock().await;
        if self.is_recent() {
            return;
        }
        let copy = handle.read(Consistency::Stale, |view| view.plan.is_none().then(|| view.copy())).await;
        let Ok(Some(copy)) = copy else { return };
        let mut cache = std::mem::take(&mut *kept);
        let plan = move || {
            let View { state, capacity, memory, now, .. } = copy.view();
            (plan::reasons(state, capacity, (memory, &mut cache), now, MAX_BINDINGS), cache)
        };
        let began = Instant::now();
        let Ok((waiting, cache)) = tokio::task::spawn_blocking(plan).await else { return };
        *kept = cache;
        let expiry = Instant::now() + MIN_LIFETIME.max(began.elapsed() * LIFETIME_FACTOR);
        *self.own.lock().unwrap_or_else(PoisonError::into_inner) = Some((expiry, Arc::new(waiting)));
    }

    /// Begins to make that plan, unless somebody does already. Events don't wait for it.
    pub fn renew_for_later(self: &Arc<Self>, handle: &Handle) {
        if !self.is_recent() && self.renewal.try_lock().is_ok() {
            let (reasons, handle) = (self.clone(), handle.clone());
            tokio::spawn(async move { reasons.renew(&handle).await });
        }
    }

    /// Returns whether the last plan is recent enough.
    fn is_recent(&self) -> bool {
        self.last().is_some_and(|(expiry, _)| Instant::now() < expiry)
    }

    fn last(&self) -> Option<(Instant, WaitingByUid)> {
        self.own.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl Api {
    /// Reads the state together with recent reasons why workloads are queued. If there
    /// are none, it makes a plan first, and calls `look` again.
    ///
    /// # Errors
    /// The state can't be read.
    pub async fn read_with_reasons<T: Send + 'static>(
        &self,
        consistency: Consistency,
        look: impl Fn(&View<'_>, &BTreeMap<Uid, Waiting>) -> T + Clone + Send + 'static,
    ) -> Result<T, ApiError> {
        let (reasons, first) = (self.reasons().clone(), look.clone());
        let found = self.read(consistency, move |view| reasons.if_recent(view, |waiting| first(view, waiting)));
        if let Some(found) = found.await? {
            return Ok(found);
        }
        let reasons = self.reasons().clone();
        reasons.renew(self.handle()).await;
        self.read(consistency, move |view| reasons.with(view, |waiting| look(view, waiting))).await
    }
}
