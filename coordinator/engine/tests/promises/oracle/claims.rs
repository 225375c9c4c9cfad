//! The jobs for which the planner may be withholding capacity. Their placements are not in the state, so this is an
//! upper bound.

use std::collections::{BTreeMap, BTreeSet};

use engine::commands::Preemption;
use protocol::ids::Uid;
use protocol::workload::GroupNeed;

use super::owed::awaited_end_ms;
use super::quotas::is_within_limits;
use super::snapshot::{Job, Site, Snapshot, dimensions};

/// How long a claim may outlast the ends for which it waits, because of late frames and plans.
const LINGER_MS: u64 = 2_500;

pub struct Claim {
    pub job: Job,
    /// The sites at which it may be.
    sites: BTreeSet<Site>,
    /// The nodes whose capacity it may be waiting for. If there are any, it has a member on one of them.
    pub nodes: BTreeSet<usize>,
    seen_ms: u64,
}

impl Claim {
    /// Returns the most members of a group that this claim can displace at a site.
    pub fn displaces(&self, group: &GroupNeed, site: &Site) -> u64 {
        let overlaps = |own: &GroupNeed| {
            let ignores_model = own.each.gpu_milli == 0 || group.each.gpu_milli == 0;
            self.sites.iter().any(|other| other.0 == site.0 && (ignores_model || other.1 == site.1))
        };
        let displaced = |own: &GroupNeed| {
            let sizes = dimensions(own.each).into_iter().zip(dimensions(group.each)).filter(|(_, each)| *each > 0);
            sizes.map(|(own, each)| own.div_ceil(each)).max().unwrap_or(0) * u64::from(own.count)
        };
        self.job.gang.iter().filter(|own| overlaps(own)).map(displaced).sum()
    }

    /// Returns true if all of it is on one of its `nodes`.
    pub fn is_confined(&self) -> bool {
        !self.nodes.is_empty() && self.job.gang.iter().map(|group| group.count).sum::<u32>() == 1
    }
}

#[derive(Default)]
pub struct Claims {
    claims: BTreeMap<Uid, Claim>,
    /// Gangs for which something was preempted, and jobs that are moving. Their claims can be anywhere.
    announced: BTreeSet<Uid>,
}

impl Claims {
    pub fn preempted(&mut self, preemption: &Preemption) {
        self.announced.insert(preemption.by_uid);
        self.announced.extend(preemption.moved().iter().map(|victim| victim.uid));
    }

    pub fn bound(&mut self, uid: Uid) {
        self.claims.remove(&uid);
        self.announced.remove(&uid);
    }

    pub fn includes(&self, uid: Uid) -> bool {
        self.claims.contains_key(&uid) || self.announced.contains(&uid)
    }

    pub fn all(&self) -> impl Iterator<Item = &Claim> {
        self.claims.values()
    }

    pub fn rivals_of(&self, job: &Job) -> Vec<&Claim> {
        self.all().filter(|claim| claim.job.workload.uid != job.workload.uid).collect()
    }

    pub fn observe(&mut self, snapshot: &Snapshot) {
        let Snapshot { fleet, state, now_ms, .. } = *snapshot;
        let ending: BTreeSet<usize> =
            snapshot.ending.iter().flat_map(|tenant| &tenant.footprint).map(|(node, _)| *node).collect();
        if !ending.is_empty() {
            let workloads = self.announced.iter().filter_map(|uid| state.workloads.get(state.by_uid.get(uid)?));
            for workload in workloads.filter(|workload| !workload.phase.is_terminal()) {
                let job = Job::new(fleet, state, workload);
                let sites = job.sites.iter().cloned().collect();
                self.claims.insert(workload.uid, Claim { job, sites, nodes: BTreeSet::new(), seen_ms: now_ms });
            }
            for job in &snapshot.waiting {
                if !self.announced.contains(&job.workload.uid) {
                    self.add_if_room_is_coming(snapshot, job, &ending);
                }
            }
        }
        for job in &snapshot.recovering {
            let sites = job.sites.iter().cloned().collect();
            self.claims
                .insert(job.workload.uid, Claim { job: job.clone(), sites, nodes: BTreeSet::new(), seen_ms: now_ms });
        }
        // A claim may also wait for a job that is declared to end within its grace period.
        let awaited = snapshot.running.iter().filter(|tenant| awaited_end_ms(tenant, now_ms).is_some());
        let clusters: BTreeSet<_> = awaited.map(|tenant| &tenant.attempt.cluster).collect();
        for job in &snapshot.waiting {
            if let Some(claim) = self.claims.get_mut(&job.workload.uid)
                && claim.sites.iter().any(|(cluster, _)| clusters.contains(cluster))
            {
                claim.seen_ms = now_ms;
            }
        }
        self.claims.retain(|_, claim| now_ms <= claim.seen_ms + LINGER_MS);
        self.announced.retain(|uid| self.claims.contains_key(uid));
    }

    fn add_if_room_is_coming(&mut self, snapshot: &Snapshot, job: &Job, ending: &BTreeSet<usize>) {
        let fleet = snapshot.fleet;
        for site in job.sites.iter().filter(|site| fleet.may_fit(&job.gang, site, |node| snapshot.used_later[node])) {
            let usable = job.gang.iter().flat_map(|group| {
                fleet.nodes_for(site, group).filter(|node| fleet.slots(*node, snapshot.used_later[*node], group) > 0)
            });
            // It may claim free nodes while it waits for its limit.
            let is_within = |held| is_within_limits(snapshot.state, job.pool(), held, &job.needs_at(site));
            let awaits_limit = is_within(&snapshot.held_later) && !is_within(&snapshot.held);
            let nodes: Vec<usize> = usable.filter(|node| awaits_limit || ending.contains(node)).collect();
            if nodes.is_empty() {
                continue;
            }
            let new = || Claim { job: job.clone(), sites: BTreeSet::new(), nodes: BTreeSet::new(), seen_ms: 0 };
            let claim = self.claims.entry(job.workload.uid).or_insert_with(new);
            claim.sites.insert(site.clone());
            claim.nodes.extend(nodes);
            claim.seen_ms = snapshot.now_ms;
        }
    }
}
