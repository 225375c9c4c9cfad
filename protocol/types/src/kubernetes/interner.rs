//! Keeps one copy of equal labels and equal pods. Nodes of a pool have nearly the same labels, and the pods of a
//! DaemonSet or a Deployment are all alike.

use std::collections::{BTreeMap, HashSet};
use std::hash::Hash;
use std::sync::Arc;

use super::{ForeignPod, Label, LabelSet};

/// With fewer values, unused ones are not worth a sweep.
const MIN_SWEEP: usize = 1024;

/// The labels and pods that are in use.
#[derive(Debug, Default)]
pub struct Interner {
    labels: HashSet<Label>,
    pods: HashSet<Arc<ForeignPod>>,
    /// The number of values that the last sweep has left.
    survivors: usize,
}

impl Interner {
    /// Returns the shared copy of a label.
    pub fn label(&mut self, label: (String, String)) -> Label {
        self.sweep();
        intern(&mut self.labels, label)
    }

    /// Returns a set of shared labels.
    pub fn labels(&mut self, labels: BTreeMap<String, String>) -> LabelSet {
        LabelSet(labels.into_iter().map(|label| self.label(label)).collect())
    }

    /// Returns the shared copy of a pod.
    pub fn pod(&mut self, pod: ForeignPod) -> Arc<ForeignPod> {
        self.sweep();
        intern(&mut self.pods, pod)
    }

    /// Drops unused values once their number has doubled, which takes amortized constant time.
    fn sweep(&mut self) {
        if self.labels.len() + self.pods.len() < MIN_SWEEP.max(2 * self.survivors) {
            return;
        }
        // Pods go first, because they hold labels.
        self.pods.retain(|pod| Arc::strong_count(pod) > 1);
        self.labels.retain(|label| Arc::strong_count(label) > 1);
        self.survivors = self.labels.len() + self.pods.len();
    }
}

fn intern<T: Eq + Hash>(known: &mut HashSet<Arc<T>>, value: T) -> Arc<T> {
    if let Some(shared) = known.get(&value) {
        return Arc::clone(shared);
    }
    let shared = Arc::new(value);
    known.insert(Arc::clone(&shared));
    shared
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interner_drops_only_unused_values() {
        let mut interner = Interner::default();
        let kept = interner.label(("zone".into(), "a".into()));
        for index in 0..10 * MIN_SWEEP {
            let labels = interner.labels([("index".into(), index.to_string())].into());
            interner.pod(ForeignPod { labels, ..ForeignPod::default() });
        }
        assert!(interner.labels.len() + interner.pods.len() <= MIN_SWEEP);
        assert!(Arc::ptr_eq(&kept, &interner.label(("zone".into(), "a".into()))));
    }
}
