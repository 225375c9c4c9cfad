//! The feature level of the replicated state.
//!
//! All replicas apply the same log. While they run different releases, all must follow the rules of
//! the oldest. So everything that a release adds to the commands, the state or the rules belongs to
//! a level, and is used only once the state has that level. When every replica supports the new
//! level, a user raises it with [`Command::RaiseLevel`](crate::Command::RaiseLevel). It never goes
//! down, and older releases refuse to start from then on. A new federation begins at the latest
//! level.
//!
//! | level | since | adds |
//! |---|---|---|
//! | 1 | 0.1.0 | |
//! | 2 | 0.2.0 | attempts of clusters whose records were restored from an old copy |
//! | | | users can declare attempts gone whose agent can't confirm their end |
//! | | | certificates can be revoked |
//! | | | a copy of a submission brings no deleted workload back after the date has jumped |
//! | | | lists of submissions; decisions count the clusters that they don't name |
//! | 3 | 0.2.0 | manifests that autoscale, tolerate taints or come with other objects; `placement.clusters` |
//! | | | other clusters are tried for missing objects; a limit on all free retries |
//! | 4 | 0.2.0 | grace periods of workloads and pools; records of stops; `cancel --now` |
//! | | | access bindings, tokens, and the users of commands and workloads |
//! | | | labels and other metadata of clients; changes of workloads |
//! | 5 | 0.2.0 | compact scores in decisions; a write-ahead log in each replica's store |
//! | 6 | 0.2.0 | log entries with several bindings and reports |
//! | 7 | 0.3.0 | launchers, volumes and pod templates of workloads |
//! | | | retries stay with their volume claims; scores count zones |
//! | | | failures name their node; quarantines of nodes; spot notices don't count as failures |
//! | | | a refusal by a cluster's scheduler makes the workload avoid nodes instead of the cluster |
//! | | | placements follow the real nodes of members |
//! | | | preemptions carry their entitlements, and may both move and reclaim; claims; minimum run times; fair shares of users |
//! | | | tokens are recorded with their creators, and always count against these; retention |
//! | | | time limits, deadlines and holds; priority classes of pools |
//! | | | `minRunTime` and `order: fairShare` of pools |
//! | | | cordons and drains of nodes |
//! | | | schedules |
//! | | | stored ConfigMaps and Services; finalizers; applications of `spark-submit` |
//! | | | accounts of usage; budgets |
//! | | | `placement.topology`; ComputeDomains |
//! | | | node groups and scale-ups; `placement.spot` |
//! | 8 | 0.4.0 | `array.maxFailed`; runs of schedules count against their user's limit on queued workloads |
//! | | | members are planned and charged with what clusters add to their pods |
//! | | | turns, and balances of users; `reclaimAfter` and `balanceHalfLife` of pools; limits on `disk`; named-only models |
//! | | | workloads keep the run time of attempts that they no longer list |
//! | | | `setup`, `array.parameters`, `dependsOn[].outcome`, and `workingDir` within `code`; reasons for cancellations |
//! | | | reruns in place, with changes, and as their caller; earlier runs of tasks stay; blocked workloads queue last |
//!
//! The levels of released versions never change.

use std::fmt;

use record::Record;
use serde::{Deserialize, Serialize};

/// A feature level.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Record)]
#[serde(transparent)]
pub struct Level(pub u16);

impl Level {
    /// The first level.
    pub const FIRST: Self = Self(1);
    /// The highest level that this release supports.
    pub const LATEST: Self = Self(8);
}

impl Default for Level {
    fn default() -> Self {
        Self::FIRST
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
