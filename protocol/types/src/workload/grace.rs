//! The grace period: the time between the SIGTERM and the SIGKILL of a member that is stopped.

use super::{NativeManifest, WorkloadSpec};
use crate::ids::GroupName;
use crate::resources::Span;

/// The default grace period, which is also that of Kubernetes.
pub const GRACE_PERIOD: Span = Span(30_000);
/// The longest grace period.
pub const MAX_GRACE_PERIOD: Span = Span(86_400_000);
/// The variable that tells a member its grace period, in whole seconds.
pub const GRACE_VARIABLE: &str = "TIDEWATER_GRACE_PERIOD_SECONDS";

impl WorkloadSpec {
    /// Returns the grace period of a group's members, or `None` if they have the default.
    pub fn stated_grace_period(&self, group: &GroupName) -> Option<Span> {
        self.grace_period.or_else(|| self.manifest.as_ref()?.gang()?.grace_periods.get(group).copied())
    }

    /// Returns the grace period of a group's members.
    pub fn grace_period_of(&self, group: &GroupName) -> Span {
        self.stated_grace_period(group).unwrap_or(GRACE_PERIOD)
    }

    /// Returns the longest grace period of any member.
    pub fn longest_grace_period(&self) -> Span {
        let groups = self.manifest.iter().flat_map(NativeManifest::all_groups);
        let longest = groups.map(|group| self.grace_period_of(&group.name)).max();
        longest.or(self.grace_period).unwrap_or(GRACE_PERIOD)
    }

    /// Shortens the grace periods that are longer than `max`.
    pub fn limit_grace_period(&mut self, max: Span) {
        if self.longest_grace_period() <= max {
            return;
        }
        match (&mut self.manifest, self.grace_period) {
            (Some(manifest), None) => manifest.limit_grace_periods(max),
            _ => self.grace_period = Some(max),
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn spec(api_version: &str, kind: &str, spec: &Value) -> WorkloadSpec {
        let manifest = NativeManifest::new(&json!({"apiVersion": api_version, "kind": kind, "spec": spec}));
        assert_eq!(manifest.problems(), []);
        WorkloadSpec { manifest: Some(manifest), ..WorkloadSpec::default() }
    }

    fn pod(seconds: Option<u64>) -> Value {
        json!({"spec": {"terminationGracePeriodSeconds": seconds, "containers": [{"name": "c", "image": "i"}]}})
    }

    fn seconds(spec: &WorkloadSpec) -> Vec<u64> {
        spec.gang().iter().map(|group| spec.grace_period_of(&group.name).0 / 1000).collect()
    }

    #[test]
    fn workload_and_pool_override_group_grace_period() {
        let workers = |name: &str, seconds| json!({"groupName": name, "replicas": 1, "template": pod(seconds)});
        let cluster = json!({
            "headGroupSpec": {"template": pod(None)},
            "workerGroupSpecs": [workers("slow", Some(600)), workers("quick", Some(5))],
        });
        let mut ray = spec("ray.io/v1", "RayJob", &json!({"entrypoint": "true", "rayClusterSpec": cluster}));
        assert_eq!((seconds(&ray), ray.longest_grace_period()), (vec![30, 600, 5], Span(600_000)));
        let mut stated = WorkloadSpec { grace_period: Some(Span(60_000)), ..ray.clone() };
        assert_eq!(seconds(&stated), [60, 60, 60]);
        for spec in [&mut ray, &mut stated] {
            spec.limit_grace_period(Span(20_000));
        }
        assert_eq!((seconds(&ray), seconds(&stated)), (vec![20, 20, 5], vec![20, 20, 20]));
    }

    #[test]
    fn job_and_spark_manifests_set_grace_period() {
        assert_eq!(seconds(&spec("batch/v1", "Job", &json!({"template": pod(Some(600))}))), [600]);
        assert_eq!(seconds(&spec("batch/v1", "Job", &json!({"template": pod(Some(u64::MAX))}))), [86_400]);
        let application = json!({
            "mainApplicationFile": "a.py",
            "driver": {"terminationGracePeriodSeconds": 120, "template": pod(Some(1))},
            "executor": {"template": pod(Some(45))},
        });
        assert_eq!(seconds(&spec("sparkoperator.k8s.io/v1beta2", "SparkApplication", &application)), [120, 45]);
    }
}
