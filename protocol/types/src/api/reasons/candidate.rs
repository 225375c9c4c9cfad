//! The evaluation of one cluster for one workload. Scores are most of what a binding stores, so they have
//! numbers in place of names. Clients get the names.

use record::Record;
use serde::ser::SerializeStruct;
use serde::{Deserialize, Serialize, Serializer};
use smol_str::SmolStr;

use super::Obstacle;
use super::compact_score::{CompactScore, Criterion};
use crate::ids::ClusterName;

/// The evaluation of one cluster for one workload.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Record)]
pub struct Candidate {
    /// The cluster.
    pub cluster: ClusterName,
    /// The first condition that failed; `None` if the cluster is feasible.
    pub obstacle: Option<Box<Obstacle>>,
    /// The score as clients get it, and as it is stored below feature level 5.
    score: Vec<ScoreTerm>,
    /// The score in all other cases.
    #[serde(skip)]
    #[n(3, default, level = 5)]
    compact_score: CompactScore,
}

impl Candidate {
    /// Creates a candidate without a score.
    pub fn new(cluster: ClusterName, obstacle: Option<Obstacle>) -> Self {
        Self { cluster, obstacle: obstacle.map(Box::new), score: vec![], compact_score: CompactScore::default() }
    }

    /// Creates a feasible candidate with the terms of its score.
    pub fn feasible(cluster: ClusterName, terms: &[(Criterion, i64)]) -> Self {
        Self { compact_score: CompactScore::of(terms), ..Self::new(cluster, None) }
    }

    /// Gives it a score with names.
    pub fn with_score(self, score: Vec<ScoreTerm>) -> Self {
        Self { score, compact_score: CompactScore::default(), ..self }
    }

    /// Returns its score, the most important term first; empty if it is infeasible.
    pub fn score(&self) -> impl Iterator<Item = ScoreTerm> + '_ {
        self.score.iter().cloned().chain(self.compact_score.terms())
    }

    /// Stores its score with names, which replicas below feature level 5 require.
    pub fn spell_out(&mut self) {
        (self.score, self.compact_score) = (self.score().collect(), CompactScore::default());
    }
}

impl Serialize for Candidate {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut fields = serializer.serialize_struct("Candidate", 3)?;
        fields.serialize_field("cluster", &self.cluster)?;
        fields.serialize_field("obstacle", &self.obstacle)?;
        fields.serialize_field("score", &self.score().collect::<Vec<_>>())?;
        fields.end()
    }
}

/// One term of a score: lower is better.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Record)]
pub struct ScoreTerm {
    /// The criterion, such as `region` or `cost`.
    pub name: SmolStr,
    /// The value; lower is better.
    pub value: i64,
    /// Its unit, such as `milli/h`; empty if it is only a rank.
    pub unit: SmolStr,
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn compact_score_is_equivalent_but_needs_level_5() {
        let compact = Candidate::feasible("eu".parse().unwrap(), &[(Criterion::Region, 0), (Criterion::Cost, 25)]);
        let mut named = compact.clone();
        named.spell_out();
        assert_eq!([record::level::of(&compact), record::level::of(&named)], [5, 0]);
        assert_eq!([compact.to_string(), named.to_string()], ["eu: region 0, cost 25 milli/h"; 2]);
        let json = serde_json::to_string(&compact).unwrap();
        assert_eq!(json, serde_json::to_string(&named).unwrap());
        assert_eq!(serde_json::from_str::<Candidate>(&json).unwrap(), named);
    }
}
