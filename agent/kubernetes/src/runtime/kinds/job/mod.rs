//! Kubernetes' own `Job`, which also runs `spec.batch`.

pub(crate) mod independent;
pub(crate) mod judge;
pub(crate) mod layout;
pub(crate) mod task;
pub(super) mod translate;

use protocol::workload::WorkloadSpec;

use super::hook::Hook;
use crate::runtime::objects::kind::Kind;

pub(crate) struct JobHook;

impl Hook for JobHook {
    fn object_kinds(&self, spec: &WorkloadSpec) -> &'static [Kind] {
        // Each kind costs requests at the end of every attempt.
        if spec.objects.is_empty() {
            &[Kind::Job, Kind::Pod, Kind::Service]
        } else {
            &[Kind::Job, Kind::Pod, Kind::Service, Kind::ConfigMap]
        }
    }
}
