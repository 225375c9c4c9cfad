//! The reasons that a binding records. They stay in the log and in every replica's memory, so a
//! decision among many clusters names only the most interesting ones, and counts the others.

use super::clusters::TargetCluster;
use crate::level::Level;
use crate::state::reasons::{Candidate, Decision, Obstacle, OmittedClusters};

/// The most clusters that a decision names.
const NAMED: usize = 8;
/// The most feasible clusters that it names if it can't name all clusters.
const NAMED_FEASIBLE: usize = 3;
/// The most clusters that it names at feature level 1, which has no counts.
const NAMED_WITHOUT_COUNTS: usize = 64;

/// Which part of the evaluated clusters a decision names.
pub(crate) struct NamedClusters {
    pub(crate) feasible: usize,
    pub(crate) infeasible: usize,
    omitted: Option<OmittedClusters>,
    level: Level,
}

impl NamedClusters {
    /// Chooses among this many feasible and infeasible clusters.
    pub(crate) fn among(all_feasible: usize, all_infeasible: usize, level: Level) -> Self {
        let has_counts = level >= Level(2) && all_feasible + all_infeasible > NAMED;
        let (most, most_feasible) =
            if has_counts { (NAMED, NAMED_FEASIBLE) } else { (NAMED_WITHOUT_COUNTS, NAMED_WITHOUT_COUNTS) };
        let feasible = all_feasible.min(most_feasible);
        let infeasible = all_infeasible.min(most - feasible);
        let omitted = has_counts.then(|| OmittedClusters {
            feasible: (all_feasible - feasible) as u32,
            infeasible: (all_infeasible - infeasible) as u32,
        });
        Self { feasible, infeasible, omitted, level }
    }

    /// Returns the decision for a cluster, which is the first candidate.
    pub(crate) fn decision(self, chosen: &TargetCluster<'_>, mut candidates: Vec<Candidate>) -> Decision {
        if self.level < Level(3) {
            for obstacle in candidates.iter_mut().filter_map(|candidate| candidate.obstacle.as_deref_mut()) {
                if let Obstacle::TooSmall { excluded, .. } | Obstacle::NoRoom { excluded, .. } = obstacle {
                    *excluded = None;
                }
            }
        }
        if self.level < Level(5) {
            candidates.iter_mut().for_each(Candidate::spell_out);
        }
        Decision {
            turn: None,
            candidates,
            sequence: chosen.frame.map_or(0, |frame| frame.sequence),
            age_ms: chosen.frame.map_or(0, |frame| frame.age_ms),
            engine: smol_str::SmolStr::new_static(env!("CARGO_PKG_VERSION")),
            bypassed: vec![],
            despite: None,
            omitted: self.omitted,
        }
    }
}
