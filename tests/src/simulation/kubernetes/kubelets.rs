//! The nodes with their kubelets and containers. What runs here is the truth, whatever the API server
//! has: containers go on while their node has no contact, and after their pod's object is gone.

use std::collections::BTreeMap;

use protocol::ids::AttemptId;
use serde_json::{Value, json};

use super::controllers::has_ended;
use super::store::{Key, Store, date, is_terminating, text};
use crate::simulation::random::Random;

const MS: u64 = 1_000;
/// The label with a pod's attempt.
pub(super) const ATTEMPT: &str = "tidewater.dev/attempt";
/// The label of all nodes.
pub(super) const PRODUCT: (&str, &str) = ("nvidia.com/gpu.product", "NVIDIA-H100-80GB-HBM3");
/// The exit code of a container that was killed.
const KILLED: i64 = 137;
/// The time after which a node without contact counts as not ready, in µs.
const SILENCE_US: u64 = 4_000_000;

/// How long a program runs, and how it ends.
#[derive(Debug, Clone, Copy)]
pub(super) struct Fate {
    pub runs_us: u64,
    pub exit_code: i64,
}

impl Fate {
    /// That of a program that only ends if it is stopped.
    pub const ENDLESS: Fate = Fate { runs_us: u64::MAX / 2, exit_code: 0 };
}

/// A change on a node.
#[derive(Debug, Clone)]
pub(super) enum ContainerEvent {
    /// The container of a pod starts.
    Started { attempt: AttemptId, pod: String },
    /// It has ended with this exit code.
    Ended { attempt: AttemptId, pod: String, exit_code: i64 },
}

/// The container of a pod.
#[derive(Debug, Clone)]
struct Container {
    attempt: Option<AttemptId>,
    pod: String,
    starts_us: u64,
    has_started: bool,
    is_live: bool,
    ends_us: u64,
    exit_code: i64,
    /// True if it was told to end.
    is_stopped: bool,
}

/// A node.
pub(super) struct Node {
    pub name: String,
    /// When its kubelet has contact again.
    pub silent_until_us: u64,
    silent_since_us: Option<u64>,
    /// Until when it has the taint of a spot notice.
    pub noticed_until_us: u64,
    /// By the uid of their pods, also those that have ended.
    containers: BTreeMap<String, Container>,
}

impl Node {
    pub fn new(name: String) -> Self {
        Self { name, silent_until_us: 0, silent_since_us: None, noticed_until_us: 0, containers: BTreeMap::new() }
    }

    /// Returns its object in the API server.
    pub fn object(&self) -> Value {
        json!({
            "apiVersion": "v1",
            "kind": "Node",
            "metadata": {"labels": {PRODUCT.0: PRODUCT.1}},
            "spec": {},
            "status": {
                "allocatable": {"cpu": "24", "memory": "64Gi", "nvidia.com/gpu": "4"},
                "conditions": [{"type": "Ready", "status": "True"}],
            },
        })
    }

    /// Returns true if an attempt has a live container here.
    pub fn runs_attempts(&self) -> bool {
        self.containers.values().any(|container| container.is_live && container.attempt.is_some())
    }

    /// Returns the attempts with live containers here.
    pub fn attempts(&self) -> Vec<AttemptId> {
        self.containers
            .values()
            .filter(|container| container.is_live)
            .filter_map(|container| container.attempt)
            .collect()
    }

    /// Lets live containers fail as if they had lost their connection. `is_peer` gets their attempt and pod.
    pub fn fail_peers(&mut self, now_us: u64, is_peer: impl Fn(AttemptId, &str) -> bool) {
        for container in self.containers.values_mut().filter(|container| container.is_live && !container.is_stopped) {
            if container.attempt.is_some_and(|attempt| is_peer(attempt, &container.pod)) {
                container.ends_us = now_us;
                container.exit_code = 1;
            }
        }
    }

    fn key(&self) -> Key {
        ("nodes".to_owned(), String::new(), self.name.clone())
    }

    /// Lets the node act. `fate` tells how the program of an attempt's pod runs.
    pub fn act(
        &mut self,
        store: &mut Store,
        now_us: u64,
        random: &mut Random,
        fate: impl Fn(AttemptId, &Value) -> Fate,
    ) -> Vec<ContainerEvent> {
        let events = self.run_containers(now_us);
        let is_silent = now_us < self.silent_until_us;
        self.report_contact(store, now_us, is_silent);
        if !is_silent {
            self.follow_pods(store, now_us, random, fate);
        }
        events
    }

    fn run_containers(&mut self, now_us: u64) -> Vec<ContainerEvent> {
        let mut events = vec![];
        for container in self.containers.values_mut() {
            let pod = container.pod.clone();
            let is_due = now_us >= container.starts_us && !container.has_started && !container.is_stopped;
            if is_due {
                (container.has_started, container.is_live) = (true, true);
                if let Some(attempt) = container.attempt {
                    events.push(ContainerEvent::Started { attempt, pod: pod.clone() });
                }
            }
            if container.is_live && now_us >= container.ends_us {
                container.is_live = false;
                if let Some(attempt) = container.attempt {
                    events.push(ContainerEvent::Ended { attempt, pod, exit_code: container.exit_code });
                }
            }
        }
        events
    }

    /// Lets the node controller notice whether the kubelet has contact.
    fn report_contact(&mut self, store: &mut Store, now_us: u64, is_silent: bool) {
        self.silent_since_us = is_silent.then(|| self.silent_since_us.unwrap_or(now_us));
        let is_lost = self.silent_since_us.is_some_and(|since_us| now_us - since_us > SILENCE_US);
        if !is_silent && store.get(&self.key()).is_none() {
            // A kubelet registers its node again.
            store.create(self.key(), self.object(), super::store::Creator::Other, now_us);
        }
        store.update(&self.key(), |node| {
            node["status"]["conditions"][0]["status"] = json!(if is_lost { "Unknown" } else { "True" });
            let notice = json!({"taints": [{"key": "aws-node-termination-handler/spot-itn", "effect": "NoSchedule"}]});
            node["spec"] = if now_us < self.noticed_until_us { notice } else { json!({}) };
        });
    }

    fn follow_pods(
        &mut self,
        store: &mut Store,
        now_us: u64,
        random: &mut Random,
        fate: impl Fn(AttemptId, &Value) -> Fate,
    ) {
        let pods: Vec<(Key, Value)> = store
            .all("pods")
            .into_iter()
            .filter(|(_, pod)| text(&pod.value, "/spec/nodeName") == self.name)
            .map(|(key, pod)| (key.clone(), Value::clone(&pod.value)))
            .collect();
        for (uid, container) in &mut self.containers {
            let is_known = pods.iter().any(|(_, pod)| text(pod, "/metadata/uid") == uid);
            if !is_known && !container.is_stopped && (container.is_live || !container.has_started) {
                container.stop(now_us + random.below(2_000) * MS);
            }
        }
        for (key, pod) in pods {
            let uid = text(&pod, "/metadata/uid").to_owned();
            if !self.containers.contains_key(&uid) && !is_terminating(&pod) && !has_ended(&pod) {
                let attempt = pod["metadata"]["labels"][ATTEMPT].as_str().and_then(|text| text.parse().ok());
                let Fate { runs_us, exit_code } = attempt.map_or(Fate::ENDLESS, |attempt| fate(attempt, &pod));
                let starts_us = now_us + random.between(20, 400) * MS;
                let ends_us = starts_us + runs_us;
                let (pod, has_started, is_live, is_stopped) = (key.2.clone(), false, false, false);
                let container =
                    Container { attempt, pod, starts_us, has_started, is_live, ends_us, exit_code, is_stopped };
                self.containers.insert(uid.clone(), container);
            }
            let Some(container) = self.containers.get_mut(&uid) else {
                // It was deleted before its kubelet heard of it.
                finish(store, &key, KILLED, now_us);
                continue;
            };
            let grace_s = pod["metadata"]["deletionGracePeriodSeconds"].as_u64().unwrap_or(0);
            if is_terminating(&pod) && container.is_stopped {
                // Another deletion may leave it less time.
                container.stop(now_us + grace_s * 1_000 * MS);
            } else if is_terminating(&pod) {
                if container.has_started {
                    // Most programs end soon, and some use all of their time.
                    let most = if random.chance(300) { grace_s * 1_000 } else { 200.min(grace_s * 1_000) };
                    container.stop(now_us + random.between(most / 2, most) * MS);
                } else {
                    container.stop(now_us);
                }
            }
            if container.is_live && text(&pod, "/status/phase") == "Pending" {
                report(store, &key, "Running", &json!({"running": {"startedAt": date(now_us)}}));
            }
            if !container.is_live && container.ends_us <= now_us {
                finish(store, &key, container.exit_code, now_us);
            }
        }
    }
}

impl Container {
    fn stop(&mut self, ends_us: u64) {
        self.is_stopped = true;
        if ends_us < self.ends_us {
            (self.ends_us, self.exit_code) = (ends_us, KILLED);
        }
    }
}

fn report(store: &mut Store, key: &Key, phase: &str, state: &Value) {
    store.update(key, |pod| {
        pod["status"]["phase"] = json!(phase);
        let container = json!({
            "name": "main", "image": "image", "imageID": "", "ready": true, "restartCount": 0, "state": state,
        });
        pod["status"]["containerStatuses"] = json!([container]);
    });
}

/// Reports the end of a pod's container, and lets the object go if it is being deleted.
fn finish(store: &mut Store, key: &Key, exit_code: i64, now_us: u64) {
    let Some(pod) = store.get(key).map(|pod| pod.value.clone()) else { return };
    if !has_ended(&pod) {
        let reason = if exit_code == 0 { "Completed" } else { "Error" };
        let end = json!({"exitCode": exit_code, "reason": reason, "finishedAt": date(now_us)});
        report(store, key, if exit_code == 0 { "Succeeded" } else { "Failed" }, &json!({"terminated": end}));
    }
    if is_terminating(&pod) {
        store.update(key, |pod| pod["metadata"]["deletionGracePeriodSeconds"] = json!(0));
    }
}
