//! A score with numbers in place of names. It stays encoded in memory: every replica reads each score, and writes it
//! to snapshots and to the archive, but few are ever shown.

use record::{Fault, Reader, Record, Schema, Writer};
use smallvec::SmallVec;
use smol_str::SmolStr;

use super::ScoreTerm;

type Term = (Criterion, i64);

/// The encoded list of terms, or no bytes for an empty list. The usual score needs no allocation.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct CompactScore(SmallVec<[u8; 48]>);

impl CompactScore {
    pub(super) fn of(terms: &[Term]) -> Self {
        let mut writer = Writer::default();
        if !terms.is_empty() {
            Term::write_list(terms, &mut writer);
        }
        Self(SmallVec::from_slice(&writer.finish().0))
    }

    /// Returns the terms with their names.
    pub(super) fn terms(&self) -> impl Iterator<Item = ScoreTerm> + '_ {
        let mut reader = Reader::new(&self.0, usize::MAX);
        let length = if self.is_blank() { 0 } else { reader.list::<Term>().expect("it was written or read before") };
        (0..length).map(move |_| {
            let (criterion, value) = Term::read(&mut reader).expect("it was written or read before");
            criterion.term(value)
        })
    }
}

impl std::fmt::Debug for CompactScore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.terms()).finish()
    }
}

impl Record for CompactScore {
    fn write(&self, to: &mut Writer) {
        if self.is_blank() { to.list::<Term>(0) } else { to.encoded(&self.0) }
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Fault> {
        let (start, length) = (from.used(), from.list::<Term>()?);
        (0..length).try_for_each(|_| Term::read(from).map(drop))?;
        Ok(if length == 0 { Self::default() } else { Self(SmallVec::from_slice(from.since(start))) })
    }

    fn describe(schema: &mut Schema) -> String {
        Term::describe_list(schema)
    }

    fn is_blank(&self) -> bool {
        self.0.is_empty()
    }

    fn blank() -> Option<Self> {
        Some(Self::default())
    }
}

/// The criterion of a score's term.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Record)]
pub enum Criterion {
    /// The position of the cluster in the workload's preferences.
    Cluster,
    /// Data that would be read from elsewhere.
    DataElsewhere,
    /// The position of the region in the preferences.
    Region,
    /// The position of the least preferred zone that is used.
    Zone,
    /// The position of the least preferred GPU model that is used.
    Model,
    /// Members without GPUs on nodes that have some.
    CpuOnGpuNodes,
    /// Members on nodes with sick or ghost GPUs.
    BesideFaults,
    /// The weighted sum of all kinds of waste, in coarse steps.
    Wasted,
    /// The price per hour.
    Cost,
    /// Remainders of shared GPUs that other shares fit badly.
    WastedPieces,
    /// GPUs that are left with too little CPU.
    WastedStarvedOfCpu,
    /// Free GPUs that typical members could no longer use.
    WastedFragments,
    /// GPUs of a model that other workloads can't do without.
    WastedClaimed,
    /// The activity of the GPUs of the busiest node.
    Contention,
    /// The number of zones beyond the first.
    #[n(14, level = 7)]
    MoreZones,
    /// The number of network domains beyond the fewest that could hold the gang.
    #[n(15, level = 7)]
    ExtraDomains,
}

impl Criterion {
    pub(super) fn term(self, value: i64) -> ScoreTerm {
        let (name, unit) = match self {
            Self::Cluster => ("cluster", ""),
            Self::DataElsewhere => ("data-elsewhere", "Gi"),
            Self::Region => ("region", ""),
            Self::Zone => ("zone", ""),
            Self::MoreZones => ("more-zones", ""),
            Self::ExtraDomains => ("extra-domains", ""),
            Self::Model => ("model", ""),
            Self::CpuOnGpuNodes => ("cpu-on-gpu-nodes", "members"),
            Self::BesideFaults => ("beside-faults", "members"),
            Self::Wasted => ("wasted", "gpu-milli"),
            Self::Cost => ("cost", "milli/h"),
            Self::WastedPieces => ("wasted-pieces", "gpu-milli"),
            Self::WastedStarvedOfCpu => ("wasted-starved-of-cpu", "gpu-milli"),
            Self::WastedFragments => ("wasted-fragments", "gpu-milli"),
            Self::WastedClaimed => ("wasted-claimed", "gpu-milli"),
            Self::Contention => ("contention", "%"),
        };
        ScoreTerm { name: SmolStr::new_static(name), value, unit: SmolStr::new_static(unit) }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn encoded(value: &impl Record) -> Vec<u8> {
        let mut writer = Writer::default();
        value.write(&mut writer);
        writer.finish().0
    }

    #[test]
    fn compact_score_encodes_as_term_list() {
        for terms in [vec![], vec![(Criterion::Wasted, -50)], vec![(Criterion::Cost, i64::MAX); 30]] {
            let (score, bytes) = (CompactScore::of(&terms), encoded(&terms));
            assert_eq!(encoded(&score), bytes);
            assert_eq!(CompactScore::read(&mut Reader::new(&bytes, usize::MAX)).unwrap(), score);
            assert!(score.terms().eq(terms.iter().map(|(criterion, value)| criterion.term(*value))));
        }
    }

    #[test]
    fn decoding_rejects_unknown_criterion() {
        let bytes = encoded(&vec![(99u32, 1i64)]);
        assert!(matches!(CompactScore::read(&mut Reader::new(&bytes, usize::MAX)), Err(Fault::Unknown { .. })));
    }
}
