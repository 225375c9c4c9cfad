//! The searches that look at running attempts. Only a full pass has their [`Surveys`].
//!
//! | Module | Content |
//! |---|---|
//! | `survey` | the clusters as they will be once their ending attempts are gone |
//! | `prospects` | whether a search could help a gang |
//! | `preemption` | the scopes in which a gang searches for `victims` |
//! | `claiming` | the preemption, claim or earmark that follows |

use std::collections::BTreeMap;
use std::sync::Arc;

use super::cycle::Cycle;
use super::earliest_start::ExpectedEnds;
use super::occupants::Occupants;
use super::order::Queued;
use super::proposals::ProposedClaim;
use super::step::Step;
use super::survey::Survey;
use crate::state::EquivalenceClass;

/// The gangs for which a pass searches.
#[derive(Clone, Copy)]
pub(super) enum Searched<'a> {
    All,
    /// A question about a large fleet can't wait for the searches of all others.
    Only(Option<&'a EquivalenceClass>),
}

/// The data that the searches of one pass share.
pub(super) struct Surveys<'a> {
    searched: Searched<'a>,
    pub(super) occupants: &'a Occupants,
    /// By the index of the cluster.
    pub(super) all: BTreeMap<usize, Survey<'a>>,
    /// Whether `all` has every usable cluster.
    pub(super) is_complete: bool,
    /// The numbers of the cycle's bindings, and of its changes of claims, that `all` includes.
    seen_bindings: usize,
    seen_claims: usize,
    /// The most GPUs that one gang can get in any cluster, and whether any cpu or memory is borrowed, as of a version of
    /// the cycle.
    pub(super) borrowed: Option<(usize, u64, bool)>,
    pub(super) ends: ExpectedEnds<'a>,
    /// The nodes that the searches for victims have visited, weighted by their cost. A unit is about a microsecond.
    pub(super) work: usize,
    /// The gangs of one pool for which no victims were found, and the version of the cycle at that time.
    hopeless: (usize, Vec<Queued<'a>>),
    /// The claims that the searches have made, in that order.
    pub(super) proposed: Vec<ProposedClaim>,
}

impl<'a> Surveys<'a> {
    pub(super) fn new(occupants: &'a Occupants, searched: Searched<'a>) -> Self {
        Self {
            searched,
            occupants,
            all: BTreeMap::new(),
            is_complete: false,
            seen_bindings: 0,
            seen_claims: 0,
            borrowed: None,
            ends: ExpectedEnds::new(occupants),
            work: 0,
            hopeless: (0, vec![]),
            proposed: vec![],
        }
    }

    pub(super) fn covers_all(&self) -> bool {
        matches!(self.searched, Searched::All)
    }

    /// Returns true if the gangs of a class get searches.
    pub(super) fn covers(&self, class: &EquivalenceClass) -> bool {
        match self.searched {
            Searched::All => true,
            Searched::Only(only) => only.is_some_and(|only| std::ptr::eq(only, class)),
        }
    }

    /// Notes that a plain gang has no victims, at this version of the cycle.
    pub(super) fn add_hopeless(&mut self, gang: Queued<'a>, version: usize) {
        let (as_of, gangs) = &mut self.hopeless;
        if std::mem::replace(as_of, version) != version || gangs.first().is_some_and(|first| first.pool != gang.pool) {
            gangs.clear();
        }
        gangs.push(gang);
    }

    /// Returns true if a gang ahead of this one has found no victims, and differs only in needing less cpu or memory.
    pub(super) fn is_hopeless(&self, Queued { class, position, .. }: Queued<'_>, version: usize) -> bool {
        let terms = |one: &EquivalenceClass| {
            (Arc::as_ptr(&one.family), one.main.1, one.preemptible, one.progress, one.has_lost_work)
        };
        let (as_of, gangs) = &self.hopeless;
        // The holder of a reservation is served out of order, and the earmarks of the gangs ahead may be closed to it.
        let mut ahead = gangs.iter().filter(|other| other.position < position).map(|other| other.class);
        *as_of == version
            && ahead.any(|other| {
                terms(other) == terms(class)
                    && other.main.0.fits_in(&class.main.0)
                    && (&other.pool, &other.tenant) == (&class.pool, &class.tenant)
                    && other.learns_from == class.learns_from
            })
    }

    /// Takes the capacity of the cycle's new bindings and claims.
    pub(super) fn catch_up(&mut self, cycle: &Cycle<'a>) {
        let targets = &cycle.placer.targets;
        for binding in &cycle.decisions.bindings[self.seen_bindings..] {
            if let Some(cluster) = targets.index_of(&binding.cluster)
                && let Some(survey) = self.all.get_mut(&cluster)
                && let Some(workload) = cycle.context.state.workload(&binding.key)
            {
                survey.occupy(targets.at(cluster), workload, &binding.placement);
            }
        }
        for claim in cycle.claims.added_after(self.seen_claims) {
            if let Some(survey) = self.all.get_mut(&claim.cluster) {
                survey.occupy(targets.at(claim.cluster), claim.gang, &claim.stored.placement);
            }
        }
        self.seen_bindings = cycle.decisions.bindings.len();
        self.seen_claims = cycle.claims.changes;
    }
}

/// The phase that makes room for a gang.
pub(super) struct Search<'p, 'a> {
    pub(super) cycle: &'p mut Cycle<'a>,
    pub(super) surveys: &'p mut Surveys<'a>,
}

impl<'p, 'a> Search<'p, 'a> {
    pub(super) fn new(cycle: &'p mut Cycle<'a>, surveys: &'p mut Surveys<'a>) -> Self {
        surveys.catch_up(cycle);
        Self { cycle, surveys }
    }
}

impl<'a> Step<'a> for Search<'_, 'a> {
    fn cycle(&mut self) -> &mut Cycle<'a> {
        self.cycle
    }
}
