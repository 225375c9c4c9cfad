//! The runs of containers that make up an attempt's logs.

use k8s_openapi::api::core::v1::{ContainerState, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde::{Deserialize, Serialize};

use crate::runtime::objects::pods::{containers, has_ended, has_started, main_container, name_of, phase};

/// One run of a container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Source {
    pub namespace: String,
    pub pod: String,
    pub uid: String,
    pub container: String,
    pub restarts: i32,
    /// When it started, to the second.
    pub started_ns: Option<u64>,
    /// The name of its member.
    pub member: String,
    pub worker: Option<u32>,
    /// True if it is a part of the program's log.
    pub is_in_main: bool,
    /// True if lines of that log begin with the name of their member.
    pub is_named: bool,
    /// True for Ray's submitter. One that replaces another prints the whole log again.
    pub is_submitter: bool,
    #[serde(skip)]
    pub stage: Stage,
    /// When it ended, to the second.
    #[serde(skip)]
    pub finished_ns: Option<u64>,
}

/// How far a run has got.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Stage {
    Waiting,
    Running,
    #[default]
    Ended,
    /// Its pod has succeeded.
    Succeeded,
    /// The container has been started again since.
    Previous,
}

impl Source {
    /// Returns the name of its copy. Pods of a StatefulSet have the names of their predecessors.
    pub fn name(&self) -> String {
        format!("{:.100}.{:.8}.{}", self.pod, self.uid, self.restarts)
    }
}

/// Returns the runs of a container whose logs a kubelet has: the latest, and the one before it. The default is the main
/// container.
pub(crate) fn runs(pod: &Pod, container: Option<&str>) -> Vec<Source> {
    let first = || pod.status.as_ref()?.container_statuses.as_ref()?.first();
    let name = container.or(main_container(pod)).or_else(|| Some(&first()?.name));
    let status = containers(pod).find(|status| Some(status.name.as_str()) == name);
    let run = |restarts, stage, state: Option<&ContainerState>| Source {
        namespace: pod.metadata.namespace.clone().unwrap_or_default(),
        pod: name_of(pod).to_owned(),
        uid: pod.metadata.uid.clone().unwrap_or_default(),
        container: name.unwrap_or_default().to_owned(),
        restarts,
        started_ns: state.and_then(start_ns),
        finished_ns: state.and_then(|state| nanoseconds(state.terminated.as_ref()?.finished_at.as_ref()?)),
        stage,
        ..Source::default()
    };
    let Some(status) = status else { return vec![run(0, Stage::Waiting, None)] };
    let earlier = status.last_state.as_ref().filter(|state| state.terminated.is_some());
    let is_running = status.state.as_ref().is_some_and(|state| state.running.is_some()) && !has_ended(pod);
    let stage = match phase(pod) {
        "Succeeded" => Stage::Succeeded,
        _ if is_running => Stage::Running,
        _ => Stage::Ended,
    };
    let latest = run(status.restart_count, stage, status.state.as_ref());
    match (has_started(status), earlier) {
        (false, None) => vec![run(0, Stage::Waiting, None)],
        (false, Some(_)) => vec![run(status.restart_count, Stage::Ended, earlier)],
        (true, Some(_)) if status.restart_count > 0 => {
            vec![run(status.restart_count - 1, Stage::Previous, earlier), latest]
        }
        (true, _) => vec![latest],
    }
}

fn start_ns(state: &ContainerState) -> Option<u64> {
    let of_running = state.running.as_ref().and_then(|running| running.started_at.as_ref());
    nanoseconds(of_running.or_else(|| state.terminated.as_ref()?.started_at.as_ref())?)
}

fn nanoseconds(time: &Time) -> Option<u64> {
    time.0.as_nanosecond().try_into().ok()
}
