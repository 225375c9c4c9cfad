//! No GPU is idle for long while a ready preemptible job fits, unless a limit, a STATIC reservation or a claim keeps
//! the job from it, or the job would lose its work to an earmark.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use protocol::ids::Uid;
use protocol::pool::{Amounts, Resource};
use protocol::resources::Resources;
use protocol::workload::Preemptible;

use super::claims::Claims;
use super::quotas::spec;
use super::snapshot::{Footprint, Job, Snapshot};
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
    /// The waiting jobs that may have earmarks. An earmark outlasts a dip of the entitlement.
    holders: BTreeSet<Uid>,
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
        let holders = snapshot
            .waiting
            .iter()
            .filter(|job| self.holders.contains(&job.workload.uid) || may_get_earmark(snapshot, job));
        let holders = Vec::from_iter(holders);
        self.holders = holders.iter().map(|job| job.workload.uid).collect();
        let may_meet_earmark = |job: &Job| {
            let mut others = holders.iter().filter(|other| other.workload.uid != job.workload.uid);
            others.any(|other| other.sites.iter().any(|site| job.sites.iter().any(|own| own.0 == site.0)))
        };
        let candidates = snapshot.waiting.iter().filter(|job| {
            let may_fit = |site| snapshot.fleet.may_fit(&job.gang, site, |node| snapshot.used[node]);
            job.uses_gpus()
                && job.workload.spec.preemptible == Preemptible::Yes
                && !job.has_failed()
                && job.sites.iter().any(may_fit)
        });
        for job in candidates.take(MAX_JOBS) {
            let workload = &job.workload;
            let rivals = &claims.rivals_of(job);
            let ahead = &Amounts::default();
            let fits =
                |used| Question { snapshot, job, right: Right::Borrowing, used, ahead, rivals }.witness().is_some();
            if !fits(&snapshot.used) || (job.saves_rarely() && may_meet_earmark(job)) {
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

/// Returns true if a waiting job may get an earmark now.
fn may_get_earmark(snapshot: &Snapshot, job: &Job) -> bool {
    // Turns are decided every ten minutes.
    snapshot.now_ms >= 600_000
        || spec(snapshot.state, job.pool()).gives_way_within()
        || snapshot.is_entitled(job.pool(), &snapshot.held_later, &job.demand())
        || snapshot.entitled.of(job.pool(), &Resource::Gpu) == snapshot.fleet.total.of(&Resource::Gpu)
}
