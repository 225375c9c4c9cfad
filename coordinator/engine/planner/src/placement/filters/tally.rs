//! Counts the pods of a group's domain rules while its members are assigned.

use std::collections::BTreeMap;

use super::GroupFilters;
use super::cause::Cause;
use super::domains::{Demand, DomainRule};
use super::occupancy::{Occupancy, Present};

/// The counts for all domain rules of a group.
pub(super) struct Tally<'f>(Vec<RuleTally<'f>>);

impl<'f> Tally<'f> {
    pub(super) fn new(filters: &'f GroupFilters, occupancy: &Occupancy) -> Self {
        let Some((own, facts)) = filters.members.as_ref().zip(filters.nodes.facts.as_ref()) else {
            return Self(vec![]);
        };
        let tally = |rule: &'f DomainRule| {
            // A cluster is not too small just because the pods that a group follows are left out of the view.
            let present = if rule.follows_others() { Present::AllPods } else { occupancy.present };
            let foreign = rule.foreign.iter().filter(|_| present != Present::Nobody);
            let members = rule.members.iter().filter(|_| present == Present::AllPods);
            let changes = occupancy.all().filter(|change| rule.demand.counts(own, &*change.pod, facts));
            let mut tally = RuleTally::empty(rule);
            for (row, count) in foreign.chain(members).copied().chain(changes.map(|change| (change.row, change.count)))
            {
                tally.add(row, count);
            }
            tally
        };
        Self(filters.rules.iter().map(tally).collect())
    }

    /// Returns how many members can be added to a node at once, which is at least one.
    pub(super) fn room(&self, row: u32) -> Result<u64, Cause<'f>> {
        self.0.iter().try_fold(u64::MAX, |room, tally| Ok(room.min(tally.room(row, self.is_first(tally))?)))
    }

    /// Counts members of the group on a node, or takes them back.
    pub(super) fn add(&mut self, row: u32, members: i64) {
        self.0.iter_mut().filter(|tally| tally.rule.counts_self).for_each(|tally| tally.add(row, members));
    }

    /// Returns the rules for which the group's first member chooses the domain of all.
    pub(super) fn undecided(&self) -> Vec<&'f DomainRule> {
        self.0.iter().filter(|tally| self.is_first(tally)).map(|tally| tally.rule).collect()
    }

    /// Returns true if adding members to one node can open another.
    pub(super) fn has_spread(&self) -> bool {
        self.0.iter().any(|tally| tally.rule.counts_self && matches!(tally.rule.demand, Demand::Spread(_)))
    }

    /// Returns true if the next member is the first of the pods that a rule keeps together.
    fn is_first(&self, tally: &RuleTally<'_>) -> bool {
        let is_affinity = |tally: &&RuleTally<'_>| matches!(tally.rule.demand, Demand::Affinity(_));
        match tally.rule.demand {
            Demand::Affinity(_) => {
                tally.rule.counts_self && self.0.iter().filter(is_affinity).all(|any| any.total <= 0)
            }
            Demand::WithUsers(..) => tally.total <= 0,
            _ => false,
        }
    }
}

struct RuleTally<'f> {
    rule: &'f DomainRule,
    by_domain: Vec<i64>,
    total: i64,
    /// For a spread constraint: how many eligible domains have each number of pods.
    histogram: BTreeMap<i64, usize>,
    eligible_domains: usize,
}

impl<'f> RuleTally<'f> {
    fn empty(rule: &'f DomainRule) -> Self {
        let eligible_domains = rule.eligible.as_ref().map_or(0, |rows| {
            let mut is_eligible = vec![false; rule.domains.count];
            let domains =
                (0u32..).zip(rows).filter(|(_, eligible)| **eligible).filter_map(|(row, _)| rule.domains.of(row));
            domains.filter(|domain| !std::mem::replace(&mut is_eligible[*domain], true)).count()
        });
        let histogram = (eligible_domains > 0).then_some((0, eligible_domains)).into_iter().collect();
        Self { rule, by_domain: vec![0; rule.domains.count], total: 0, histogram, eligible_domains }
    }

    fn add(&mut self, row: u32, pods: i64) {
        let is_eligible = self.rule.eligible.as_ref().is_none_or(|rows| rows[row as usize]);
        let Some(domain) = self.rule.domains.of(row).filter(|_| is_eligible) else { return };
        let before = self.by_domain[domain];
        self.by_domain[domain] += pods;
        self.total += pods;
        if let Some(domains) = self.histogram.remove(&before) {
            self.histogram.extend((domains > 1).then_some((before, domains - 1)));
            *self.histogram.entry(before + pods).or_default() += 1;
        }
    }

    fn room(&self, row: u32, is_first: bool) -> Result<u64, Cause<'f>> {
        const ANY: i64 = i64::MAX;
        let DomainRule { demand, counts_self, domains, .. } = self.rule;
        // The room for members if a domain may get this many more counted pods.
        let within = |more: i64| if *counts_self || more < 0 { more } else { ANY };
        let room = match (demand, domains.of(row).map(|domain| self.by_domain[domain])) {
            (Demand::AntiAffinity(_) | Demand::NotRepelled(_), None) => ANY,
            (_, None) => return Err(Cause::NoTopology { key: demand.key() }),
            (Demand::AntiAffinity(_) | Demand::NotRepelled(_), Some(1..)) => 0,
            (Demand::AntiAffinity(_) | Demand::NotRepelled(_), Some(_)) => within(1),
            (Demand::Affinity(_) | Demand::WithUsers(..), Some(pods)) if pods > 0 || is_first => ANY,
            (Demand::Affinity(_) | Demand::WithUsers(..), Some(_)) => 0,
            (Demand::FewUsers(_, most), Some(_)) => within(i64::from(*most) - self.total),
            (Demand::Spread(constraint), Some(pods)) => {
                let has_enough_domains = self.eligible_domains >= constraint.min_domains as usize;
                let fewest = self.histogram.keys().next().filter(|_| has_enough_domains).copied().unwrap_or(0);
                within(fewest + i64::from(constraint.max_skew) - pods)
            }
        };
        u64::try_from(room).ok().filter(|room| *room > 0).ok_or_else(|| demand.cause())
    }
}
