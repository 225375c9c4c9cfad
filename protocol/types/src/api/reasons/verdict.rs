//! Scores in words: the one term that put a cluster ahead of another, or behind it.

use std::cmp::Ordering;

use super::{CLAIM_DIVISOR, Candidate, Criterion, Decision, FRAGMENT_DIVISOR, Grouped, ScoreTerm, data_step};
use crate::resources::DataSize;

/// The value of a term that is not known, such as a missing price.
const UNKNOWN: i64 = i64::MAX;

/// The criteria in the order in which the planner compares them. The kinds of waste count as their weighted sum.
const ORDER: [Criterion; 16] = [
    Criterion::Cluster,
    Criterion::DataElsewhere,
    Criterion::Region,
    Criterion::Zone,
    Criterion::MoreZones,
    Criterion::Model,
    Criterion::CpuOnGpuNodes,
    Criterion::ExtraDomains,
    Criterion::BesideFaults,
    Criterion::Wasted,
    Criterion::Cost,
    Criterion::WastedPieces,
    Criterion::WastedStarvedOfCpu,
    Criterion::WastedFragments,
    Criterion::WastedClaimed,
    Criterion::Contention,
];

/// The kinds of waste, each with the divisor of its weight, and the words for less and for more of it.
const WASTE: [(Criterion, i64, &str, &str); 4] = [
    (Criterion::WastedPieces, 1, "GPU shares fit together better", "GPU shares fit together worse"),
    (Criterion::WastedStarvedOfCpu, 1, "fewer GPUs are left short of CPU", "more GPUs are left short of CPU"),
    (Criterion::WastedFragments, FRAGMENT_DIVISOR, "less fragmentation", "more fragmentation"),
    (
        Criterion::WastedClaimed,
        CLAIM_DIVISOR,
        "spares GPU models that others need",
        "takes GPU models that others need",
    ),
];

impl Decision {
    /// Explains the rank of `candidates[index]`, as in `cheapest: 52.80/h against 60.00/h`. The chosen cluster is
    /// compared with the next best, and every other one with the chosen. Returns `None` unless it is feasible.
    pub fn verdict(&self, index: usize) -> Option<String> {
        let is_feasible = |candidate: &&Candidate| candidate.obstacle.is_none();
        let own = self.candidates.get(index).filter(is_feasible)?;
        if index > 0 {
            return Some(Comparison { own, other: &self.candidates[0], is_ahead: false, is_cheapest: false }.text());
        }
        let mut others = self.candidates[1..].iter().filter(is_feasible);
        let omitted = self.omitted.map_or(0, |omitted| u64::from(omitted.feasible));
        let cost = value(own, Criterion::Cost);
        // A cluster further down may cost less, and have lost on a more important term.
        let costs_more = |other| (cost.saturating_add(1)..UNKNOWN).contains(&value(other, Criterion::Cost));
        let is_cheapest = omitted == 0 && others.clone().all(costs_more);
        Some(match others.next() {
            Some(other) => Comparison { own, other, is_ahead: true, is_cheapest }.text(),
            None if omitted > 0 => format!("the best of {} feasible clusters", omitted + 1),
            None if cost == 0 || cost == UNKNOWN => "the only feasible cluster".into(),
            None => format!("the only feasible cluster, at {}", price(cost)),
        })
    }
}

/// Two feasible clusters, from the point of view of `own`.
struct Comparison<'a> {
    own: &'a Candidate,
    other: &'a Candidate,
    is_ahead: bool,
    is_cheapest: bool,
}

impl Comparison<'_> {
    fn text(&self) -> String {
        let other = &self.other.cluster;
        let expected = self.pick(Ordering::Less, Ordering::Greater);
        let place = self.pick("ahead of", "behind");
        if unknown_terms(self.own) != unknown_terms(self.other) {
            let terms: Vec<String> = self.own.score().map(|term| term.to_string()).collect();
            return format!("{place} {other}, with the score {}", terms.join(", "));
        }
        let compare = |criterion| sort_key(self.own, criterion).cmp(&sort_key(self.other, criterion));
        match ORDER.into_iter().find(|criterion| compare(*criterion).is_ne()) {
            Some(criterion) if compare(criterion) == expected => self.difference(criterion),
            None if self.own.cluster.cmp(other) == expected => {
                format!("tied with {other}, and {} by name", self.pick("first", "later"))
            }
            // Waste is recorded rounded, and the number of zones only from feature level 7.
            _ => format!("{place} {other} by a difference that the recorded score does not show"),
        }
    }

    fn difference(&self, criterion: Criterion) -> String {
        let own = value(self.own, criterion);
        let other = value(self.other, criterion);
        let less = self.pick("less", "more");
        let fewer = self.pick("fewer", "more");
        let preferred = self.pick("more preferred", "less preferred");
        match criterion {
            Criterion::Cluster => format!("a {preferred} cluster"),
            Criterion::DataElsewhere => {
                let [own, other] = [own, other].map(|gib| Grouped(gib.unsigned_abs()));
                format!("reads {less} data from elsewhere: {own} GiB against {other} GiB")
            }
            Criterion::Region => format!("in a {preferred} region"),
            Criterion::Zone => format!("in a {preferred} zone"),
            Criterion::MoreZones => {
                format!("spans {fewer} zones: {} against {}", own.saturating_add(1), other.saturating_add(1))
            }
            Criterion::Model => format!("on a {preferred} GPU model"),
            Criterion::CpuOnGpuNodes => format!("{fewer} CPU-only members on GPU nodes: {own} against {other}"),
            Criterion::ExtraDomains => format!("spans {fewer} extra network domains: {own} against {other}"),
            Criterion::BesideFaults => format!("{fewer} members beside faulty or blocked GPUs: {own} against {other}"),
            Criterion::Wasted => format!("wastes {less} GPU capacity{}", self.main_waste()),
            Criterion::Cost if own == UNKNOWN => format!("has no known price, against {}", price(other)),
            Criterion::Cost if other == UNKNOWN => format!("has a known price: {}", price(own)),
            Criterion::Cost => {
                let word = if self.is_cheapest { "cheapest" } else { self.pick("cheaper", "more expensive") };
                format!("{word}: {} against {}", price(own), price(other))
            }
            Criterion::WastedPieces
            | Criterion::WastedStarvedOfCpu
            | Criterion::WastedFragments
            | Criterion::WastedClaimed => {
                format!("wastes slightly {less} GPU capacity{}", self.main_waste())
            }
            Criterion::Contention => format!("its busiest node is {less} active: about {own}% against {other}%"),
        }
    }

    /// Names the kind of waste that adds most to the difference, after a colon.
    fn main_waste(&self) -> String {
        let gaps = WASTE.into_iter().map(|(kind, divisor, less, more)| {
            let gap = weighted(self.other, kind, divisor) - weighted(self.own, kind, divisor);
            self.pick((gap, less), (-gap, more))
        });
        gaps.filter(|(gap, _)| *gap > 0).max().map(|(_, words)| format!(": {words}")).unwrap_or_default()
    }

    fn pick<T>(&self, ahead: T, behind: T) -> T {
        if self.is_ahead { ahead } else { behind }
    }
}

/// Returns the value of a term. Scores leave out most terms that are 0.
fn value(candidate: &Candidate, criterion: Criterion) -> i64 {
    let name = criterion.term(0).name;
    candidate.score().find(|term| term.name == name).map_or(0, |term| term.value)
}

/// Returns the terms of another release, whose weight is unknown.
fn unknown_terms(candidate: &Candidate) -> Vec<ScoreTerm> {
    candidate.score().filter(|term| ORDER.iter().all(|criterion| criterion.term(0).name != term.name)).collect()
}

/// Returns what the planner compares for a criterion.
fn sort_key(candidate: &Candidate, criterion: Criterion) -> i128 {
    if WASTE.iter().any(|(kind, ..)| *kind == criterion) {
        return WASTE.into_iter().map(|(kind, divisor, ..)| weighted(candidate, kind, divisor)).sum();
    }
    let value = value(candidate, criterion);
    match criterion {
        Criterion::DataElsewhere => data_step(DataSize(value.unsigned_abs().saturating_mul(1024))).into(),
        _ => value.into(),
    }
}

/// Returns the weight of one kind of waste, in millionths of a GPU.
fn weighted(candidate: &Candidate, kind: Criterion, divisor: i64) -> i128 {
    i128::from(value(candidate, kind)) * 1000 / i128::from(divisor)
}

/// Formats a price with two decimals, or with three if it has them: different prices must not look the same.
fn price(milli: i64) -> String {
    let milli = milli.unsigned_abs();
    let text = format!("{}.{:03}", Grouped(milli / 1000), milli % 1000);
    format!("{}/h", text.strip_suffix('0').unwrap_or(&text))
}
