//! No GPU is idle for long while a ready preemptible job fits, unless a limit, a STATIC reservation or a claim keeps
//! the job from it.

use std::collections::{BTreeMap, VecDeque};

use protocol::ids::Uid;
use protocol::pool::Amounts;
use protocol::resources::Resources;
use protocol::workload::Preemptible;

use super::claims::Claims;
use super::snapshot::{Footprint, Snapshot};
use super::witness::{Question, Right};
use super::{MAX_JOBS, Promise, SLACK_MS, Trial, Violation};

struct Fit {
    since_ms: u64,
    is_entitled: bool,
}

#[derive(Default)]
pub struct IdleCapacity {
    /// For recent moments, all that has been in use on each node since. Under churn something is always free, but
    /// only the rest has been idle throughout.
    used_since: VecDeque<(u64, Vec<Resources>)>,
    fits: BTreeMap<Uid, Fit>,
}

impl IdleCapacity {
    pub fn allocate(&mut self, footprint: &Footprint) {
        for (_, used) in &mut self.used_since {
            footprint.iter().for_each(|(node, resources)| used[*node] += *resources);
        }
    }

    pub fn bound(&mut self, uid: Uid) -> Option<Trial> {
        self.fits.remove(&uid).filter(|fit| !fit.is_entitled).map(|_| Trial::Borrowed)
    }

    pub fn observe(&mut self, snapshot: &Snapshot, claims: &Claims) -> Result<(), Violation> {
        let now_ms = snapshot.now_ms;
        self.used_since.push_back((now_ms, snapshot.used.clone()));
        while self.used_since.get(1).is_some_and(|(at_ms, _)| at_ms + SLACK_MS < now_ms) {
            self.used_since.pop_front();
        }
        let earlier = std::mem::take(&mut self.fits);
        let candidates = snapshot.waiting.iter().filter(|job| {
            let may_fit = |site| snapshot.fleet.may_fit(&job.gang, site, |node| snapshot.used[node]);
            job.uses_gpus() && job.workload.spec.preemptible == Preemptible::Yes && job.sites.iter().any(may_fit)
        });
        for job in candidates.take(MAX_JOBS) {
            let workload = &job.workload;
            let rivals = &claims.rivals_of(job);
            let ahead = &Amounts::default();
            let fits =
                |used| Question { snapshot, job, right: Right::Borrowing, used, ahead, rivals }.witness().is_some();
            if !fits(&snapshot.used) {
                continue;
            }
            let since_ms = earlier.get(&workload.uid).map_or(now_ms, |fit| fit.since_ms);
            if now_ms > since_ms + SLACK_MS && fits(&self.used_since[0].1) {
                return Promise::NoGpuIsIdle.broken(format!("{} has fitted since {since_ms} ms", workload.key));
            }
            let is_entitled = snapshot.is_entitled(job.pool(), &snapshot.held, &job.demand());
            self.fits.insert(workload.uid, Fit { since_ms, is_entitled });
        }
        Ok(())
    }
}
