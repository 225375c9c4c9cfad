//! The record of all pods that were started in any cluster.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use serde_json::Value;

use super::case::{JOB_LABEL, Side};
use crate::api::text;
use crate::landing::objects::{items, name_of};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum State {
    Starting,
    Running,
    Terminating,
    /// It was deleted, and its container has ended.
    Stopped,
    Exited(i32),
}

#[derive(Debug, Clone)]
pub struct PodRecord {
    pub uid: String,
    pub name: String,
    pub namespace: String,
    pub job: String,
    pub cluster: usize,
    pub node: String,
    pub index: Option<u32>,
    /// The names by which its program and its peers know it.
    pub identity: String,
    pub restarts_in_place: bool,
    pub restarts: u32,
    pub state: State,
    pub ignores_sigterm: bool,
    /// True if another pod of its index was alive when it started.
    pub overlapped: bool,
    /// True if its index had succeeded before it started.
    pub is_repeat: bool,
}

impl PodRecord {
    pub fn new(cluster: usize, pod: &Value) -> Self {
        let labels = &pod["metadata"]["labels"];
        let spec = &pod["spec"];
        let index = completion_index(pod);
        // Tidewater also gives the variable to the only pod of a Job without indexes.
        let is_indexed = labels["batch.kubernetes.io/job-completion-index"].is_string();
        let names = [
            ("job", &labels["job-name"]),
            ("index", if is_indexed { index } else { &Value::Null }),
            ("host", &spec["hostname"]),
            ("subdomain", &spec["subdomain"]),
        ];
        let names: Vec<_> = names.iter().filter_map(|(key, name)| Some(format!("{key} {}", name.as_str()?))).collect();
        Self {
            uid: text(&pod["metadata"]["uid"]),
            name: name_of(pod),
            namespace: text(&pod["metadata"]["namespace"]),
            job: text(&labels[JOB_LABEL]),
            cluster,
            node: text(&spec["nodeName"]),
            index: text(index).parse().ok(),
            identity: names.join(", "),
            restarts_in_place: spec["restartPolicy"] == "OnFailure",
            restarts: 0,
            state: State::Starting,
            ignores_sigterm: false,
            overlapped: false,
            is_repeat: false,
        }
    }

    pub fn is_alive(&self) -> bool {
        matches!(self.state, State::Starting | State::Running | State::Terminating)
    }
}

/// Returns `JOB_COMPLETION_INDEX` as the container sees it.
fn completion_index(pod: &Value) -> &Value {
    let variables = items(&pod["spec"]["containers"][0]["env"]);
    let variable = variables.iter().rfind(|variable| variable["name"] == "JOB_COMPLETION_INDEX");
    let Some(variable) = variable else { return &Value::Null };
    // Such as `metadata.labels['KEY']`.
    let path = variable["valueFrom"]["fieldRef"]["fieldPath"].as_str();
    match path.and_then(|path| path.strip_prefix("metadata.")?.strip_suffix("']")?.split_once("['")) {
        Some((map, key)) => &pod["metadata"][map][key],
        None => &variable["value"],
    }
}

/// All pods, in the order of their starts.
#[derive(Clone, Default)]
pub struct Pods(Arc<Mutex<Vec<PodRecord>>>);

impl Pods {
    fn lock(&self) -> MutexGuard<'_, Vec<PodRecord>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn add(&self, mut pod: PodRecord) -> PodRecord {
        let mut all = self.lock();
        for other in all.iter() {
            if pod.index.is_some()
                && (other.index, &other.job, &other.namespace) == (pod.index, &pod.job, &pod.namespace)
            {
                pod.overlapped |= other.is_alive();
                pod.is_repeat |= other.state == State::Exited(0);
            }
        }
        all.push(pod.clone());
        pod
    }

    pub fn get(&self, uid: &str) -> Option<PodRecord> {
        self.lock().iter().rfind(|pod| pod.uid == uid).cloned()
    }

    /// Changes a pod and returns it, if it is in this state.
    pub fn change(&self, uid: &str, from: State, change: impl FnOnce(&mut PodRecord)) -> Option<PodRecord> {
        let mut all = self.lock();
        let pod = all.iter_mut().rfind(|pod| pod.uid == uid && pod.state == from)?;
        change(pod);
        Some(pod.clone())
    }

    pub fn of(&self, side: Side, job: &str) -> Vec<PodRecord> {
        self.lock().iter().filter(|pod| pod.job == job && pod.namespace == side.namespace()).cloned().collect()
    }
}
