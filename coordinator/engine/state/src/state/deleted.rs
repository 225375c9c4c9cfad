//! Uids of recently deleted workloads. A duplicate of a submission can arrive after its workload
//! was submitted, run and deleted. It must not create the workload again, because the numbers of
//! its attempts would start from 1 again.

use std::collections::{BTreeMap, BTreeSet};

use protocol::ids::{Uid, UnixMs};
use record::Record;

use crate::level::Level;

/// How long a deleted uid is kept, in ms: far longer than a duplicate can be in transit.
const KEPT_MS: u64 = 3_600_000;
/// The latest uids are kept however old they are: the date may have jumped.
const MIN_UIDS: usize = 1_000;
/// The most uids that are kept. Each takes 24 bytes in a snapshot.
const MAX_UIDS: usize = 100_000;

/// Uids of recently deleted workloads.
#[derive(Debug, Clone, Default, PartialEq, Eq, Record)]
#[n(name = "Deleted", check = DeletedUids::indexed)]
pub struct DeletedUids {
    #[n(skip)]
    by_uid: BTreeMap<Uid, UnixMs>,
    by_time: BTreeSet<(UnixMs, Uid)>,
}

impl DeletedUids {
    /// Restores what is not stored.
    fn indexed(mut self) -> Result<Self, &'static str> {
        self.by_uid = self.by_time.iter().map(|(at, uid)| (*uid, *at)).collect();
        if self.by_uid.len() == self.by_time.len() { Ok(self) } else { Err("a uid was deleted twice") }
    }

    /// Returns true if the workload with this uid was deleted recently.
    pub fn contains(&self, uid: Uid) -> bool {
        self.by_uid.contains_key(&uid)
    }

    /// Adds a uid whose workload is deleted now, and drops old ones.
    pub(super) fn add(&mut self, uid: Uid, now: UnixMs, level: Level) {
        // Releases that only know the first level keep none of them.
        let kept = if level < Level(2) { 0 } else { MIN_UIDS };
        if let Some(previous) = self.by_uid.insert(uid, now) {
            self.by_time.remove(&(previous, uid));
        }
        self.by_time.insert((now, uid));
        while let Some(&(at, oldest)) = self.by_time.first()
            && (self.by_time.len() > MAX_UIDS || (self.by_time.len() > kept && at.0.saturating_add(KEPT_MS) < now.0))
        {
            self.by_time.pop_first();
            self.by_uid.remove(&oldest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deleted_uids_expire_except_most_recent() {
        for (level, kept) in [(Level(1), 0), (Level(2), MIN_UIDS as u64)] {
            let mut deleted = DeletedUids::default();
            let mut add = |uid: u64, at| {
                deleted.add(Uid(uid.into()), UnixMs(at), level);
                deleted.clone()
            };
            add(0, 0);
            assert!(add(1, KEPT_MS).contains(Uid(0)));
            // The date jumps by an hour.
            assert_eq!(add(2, 2 * KEPT_MS + 1).contains(Uid(1)), kept > 0);
            let last = (3..=kept + 2).map(|uid| add(uid, 2 * KEPT_MS + 1)).last();
            assert!(last.is_none_or(|last| !last.contains(Uid(1)) && last.contains(Uid(2))));
        }
    }
}
