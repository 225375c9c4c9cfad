//! Collects what the sources report, and makes the checks that compare them: clocks, versions and lists of replicas.

use std::collections::{BTreeMap, BTreeSet};
use std::time::SystemTime;

use protocol::ids::{ClusterName, ReplicaId, UnixMs};
use tidewater_client::ProbeResponse;

use super::report::{Check, Report};
use crate::render::age;

/// The difference between clocks that is reported, in ms. Coordinators use the same in `/readyz`.
const MAX_SKEW_MS: u64 = 10_000;
/// The remedy for a wrong clock.
pub const SYNCHRONIZE: &str = "Synchronize that machine's clock (NTP): certificates and tokens depend on it";
/// The version of this program.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Whether the node role is installed in a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeRole {
    Installed,
    Absent,
}

/// The findings and observations so far. Maps are keyed by subject.
#[derive(Debug, Default)]
pub struct Survey {
    pub report: Report,
    pub versions: BTreeMap<String, String>,
    /// The replicas that exist, and those that each agent knows.
    pub replicas: BTreeSet<ReplicaId>,
    pub known_replicas: BTreeMap<String, BTreeSet<ReplicaId>>,
    /// The clusters that were examined through Kubernetes.
    pub seen_inside: BTreeMap<ClusterName, NodeRole>,
    /// The clusters whose agent was asked directly.
    pub asked: BTreeSet<ClusterName>,
    /// The least by which each clock is ahead of this machine's, in ms.
    clocks: BTreeMap<String, i64>,
}

impl Survey {
    /// Records the time that a response states. Any time during the request is right, so latency is never skew.
    pub fn record_clock(&mut self, subject: &str, stated: UnixMs, response: &ProbeResponse) {
        let ms = |time: SystemTime| UnixMs::from(time).0;
        let nearest = stated.0.max(ms(response.sent)).min(ms(response.received));
        self.clocks.insert(subject.to_owned(), stated.0.checked_signed_diff(nearest).unwrap_or(i64::MAX));
    }

    /// Adds all of another survey.
    pub fn merge(&mut self, other: Self) {
        self.report.merge(other.report);
        self.versions.extend(other.versions);
        self.replicas.extend(other.replicas);
        self.known_replicas.extend(other.known_replicas);
        self.seen_inside.extend(other.seen_inside);
        self.asked.extend(other.asked);
        self.clocks.extend(other.clocks);
    }

    /// Compares the observations, and returns the complete report.
    pub fn finish(mut self) -> Report {
        self.compare_clocks();
        self.compare_versions();
        for (subject, known) in &self.known_replicas {
            for replica in self.replicas.difference(known) {
                let finding = Check::Agents.warning(
                    format!("the agent has no address of coordinator {replica}, so it is cut off while that one leads"),
                    "Run `tidewater join` for the cluster again, or add --coordinator to the agent",
                );
                self.report.add(subject, finding);
            }
        }
        self.report
    }

    /// Takes the median as the right time, because the wrong clock may be this machine's.
    fn compare_clocks(&mut self) {
        self.clocks.insert("this machine".to_owned(), 0);
        let mut offsets: Vec<i64> = self.clocks.values().copied().collect();
        offsets.sort_unstable();
        let median = std::cmp::min_by_key(offsets[(offsets.len() - 1) / 2], offsets[offsets.len() / 2], |ms| ms.abs());
        for (subject, offset) in self.clocks.iter().filter(|(_, offset)| offset.abs_diff(median) > MAX_SKEW_MS) {
            let side = if *offset > median { "ahead of" } else { "behind" };
            let problem = format!("the clock is {} {side} the others", age::span_ms(offset.abs_diff(median)));
            self.report.add(subject, Check::Clocks.warning(problem, SYNCHRONIZE));
        }
    }

    fn compare_versions(&mut self) {
        let Some(newest) = self.versions.values().max_by_key(|version| (version_numbers(version), *version)) else {
            return;
        };
        for (subject, version) in self.versions.iter().filter(|(_, version)| *version != newest) {
            let finding = Check::Versions.warning(
                format!("version {version} runs beside {newest}"),
                "Upgrade the rest, one release at a time: only adjacent ones work together (docs/tasks/upgrade.md)",
            );
            self.report.add(subject, finding);
        }
        if newest != VERSION {
            let problem = format!("this program is version {VERSION}, and the federation runs {newest}");
            self.report.add("this machine", Check::Versions.note(problem, "Use the program of the same release"));
        }
    }
}

/// Returns the leading numbers of a version such as `v1.30.2-eks-1552ad0`.
pub fn version_numbers(version: &str) -> Vec<u32> {
    version.trim_start_matches('v').split(['.', '-', '+']).map_while(|part| part.parse().ok()).collect()
}
