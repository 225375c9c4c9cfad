//! The last known state of the attempts' objects, from watches and single requests: the pods
//! without the parts that don't matter, and the status of the objects that own them. Each change
//! wakes the tasks that wait for it. Pods that disappear before their kubelets have ended them are
//! remembered, also by replicas that don't lead.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex};

use k8s_openapi::api::core::v1::Pod;
use kube::core::DynamicObject;
use protocol::ids::AttemptId;
use serde_json::{Value, json};
use tokio::sync::watch;

use super::ancestry::{Ancestry, Lineage};
use super::incidents::Incidents;
use super::watched::{ObservedState, trimmed};
use crate::runtime::objects::departed::DepartedPod;
use crate::runtime::objects::kind::Kind;
use crate::runtime::objects::pods::{is_terminating, node_of, was_killed};

/// The number of removed pods that are kept for an attempt.
const MAX_REMOVED: usize = 64;

/// The objects of one attempt.
#[derive(Debug, Clone, Default)]
pub(crate) struct AttemptObjects {
    /// Pods by name, as [`trimmed`] returns them. All objects of an attempt are in one namespace.
    pub pods: BTreeMap<String, Pod>,
    /// Objects of other kinds, by kind and name.
    pub owners: BTreeMap<(Kind, String), Value>,
    /// Members that were evicted, deleted or killed, including those that are gone.
    pub incidents: Incidents,
    /// The last states of the latest pods of Jobs that are gone. An evicted pod shows its exit code only for a moment.
    pub removed: VecDeque<Arc<Pod>>,
    /// The owners of its pods, if a definition describes its kind.
    pub lineage: Lineage,
}

impl AttemptObjects {
    /// Adds or replaces an object in this copy.
    pub(crate) fn insert(&mut self, object: ObservedObject) {
        match object {
            ObservedObject::Pod(pod) => drop(self.pods.insert(pod.metadata.name.clone().unwrap_or_default(), *pod)),
            ObservedObject::Owner(kind, name, value) => drop(self.owners.insert((kind, name), value)),
        }
    }

    fn remember_removed(&mut self, pod: &Pod) {
        let is_of_job = pod.metadata.owner_references.iter().flatten().any(|owner| owner.kind == Kind::Job.name());
        if is_of_job {
            if self.removed.len() == MAX_REMOVED {
                self.removed.pop_front();
            }
            self.removed.push_back(Arc::new(pod.clone()));
        }
    }

    /// Returns an object that is not a pod.
    pub(crate) fn owner(&self, kind: Kind, name: &str) -> Option<&Value> {
        self.owners.get(&(kind, name.to_owned()))
    }

    /// True if the object exists.
    pub(crate) fn has(&self, kind: Kind, name: &str) -> bool {
        match kind {
            Kind::Pod => self.pods.contains_key(name),
            kind => self.owner(kind, name).is_some(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.pods.is_empty() && self.owners.is_empty()
    }
}

/// The part of an object that is kept.
#[derive(Debug, Clone)]
pub(crate) enum ObservedObject {
    Pod(Box<Pod>),
    Owner(Kind, String, Value),
}

impl ObservedObject {
    /// Returns the part to keep of a whole object, or `None` if that is invalid.
    pub(crate) fn looked_at(kind: Kind, mut object: DynamicObject) -> Option<Self> {
        if kind == Kind::Pod {
            return Some(ObservedObject::Pod(Box::new(trimmed(object.try_parse().ok()?))));
        }
        let status = object.data.get_mut("status").map(Value::take).unwrap_or_default();
        Some(Self::owner(kind, object.metadata.name?, status))
    }

    /// Returns an object that a watch has reported in this namespace.
    pub(crate) fn watched(kind: Kind, namespace: &str, name: String, state: ObservedState) -> Self {
        match state {
            ObservedState::Pod(pod) => ObservedObject::Pod(pod),
            ObservedState::Status(status, uid) => {
                ObservedObject::Owner(kind, name, json!({"namespace": namespace, "status": status, "uid": uid}))
            }
        }
    }

    /// Returns an object that is not a pod, with its status.
    pub(crate) fn owner(kind: Kind, name: String, status: Value) -> Self {
        ObservedObject::Owner(kind, name, json!({"status": status}))
    }

    fn kind(&self) -> Kind {
        match self {
            ObservedObject::Pod(_) => Kind::Pod,
            ObservedObject::Owner(kind, ..) => *kind,
        }
    }

    fn name(&self) -> &str {
        match self {
            ObservedObject::Pod(pod) => pod.metadata.name.as_deref().unwrap_or_default(),
            ObservedObject::Owner(_, name, _) => name,
        }
    }
}

#[derive(Default)]
struct AttemptEntry {
    /// The namespace of the attempt's objects. `None` if they may be in any.
    namespace: Option<String>,
    objects: AttemptObjects,
    departed: Vec<DepartedPod>,
    /// The number of pods that disappeared after they had ended.
    ended: usize,
    /// The UIDs of the pods that were killed at the end of their grace period.
    killed: BTreeSet<String>,
    changed: watch::Sender<u64>,
}

impl AttemptEntry {
    /// Takes the last state of a pod whose object is gone.
    fn depart(&mut self, pod: Option<&Pod>) {
        let Some(pod) = pod else { return };
        self.objects.remember_removed(pod);
        self.killed.extend(pod.metadata.uid.clone().filter(|_| was_killed(pod, Some(pod))));
        match DepartedPod::from_pod(pod) {
            Some(departed) if self.departed.contains(&departed) => {}
            Some(departed) => self.departed.push(departed),
            None => self.ended += 1,
        }
    }
}

/// The objects of all attempts.
#[derive(Default)]
pub(crate) struct ObservedObjects {
    attempts: Mutex<BTreeMap<AttemptId, AttemptEntry>>,
}

impl ObservedObjects {
    fn lock(&self) -> std::sync::MutexGuard<'_, BTreeMap<AttemptId, AttemptEntry>> {
        self.attempts.lock().expect("no holder of this lock panics")
    }

    /// Sets the namespace of an attempt's objects. Labels alone don't prove that an object is the
    /// attempt's: whoever creates objects elsewhere chooses their labels.
    pub(crate) fn expect_namespace(&self, attempt: AttemptId, namespace: &str) {
        let mut attempts = self.lock();
        let entry = attempts.entry(attempt).or_default();
        entry.namespace = Some(namespace.to_owned());
        let is_own = |other: Option<&str>| other.is_none_or(|other| other == namespace);
        entry.objects.pods.retain(|_, pod| is_own(pod.metadata.namespace.as_deref()));
        entry.objects.incidents.retain(|pod| is_own(pod.metadata.namespace.as_deref()));
        entry.objects.removed.retain(|pod| is_own(pod.metadata.namespace.as_deref()));
        entry.objects.owners.retain(|_, owner| is_own(owner["namespace"].as_str()));
    }

    /// Returns whether objects in this namespace may belong to an attempt.
    pub(crate) fn may_be_in(&self, attempt: AttemptId, namespace: &str) -> bool {
        let attempts = self.lock();
        let own = attempts.get(&attempt).and_then(|entry| entry.namespace.as_deref());
        own.is_none_or(|own| own == namespace)
    }

    /// Returns the known objects of an attempt.
    pub(crate) fn objects(&self, attempt: AttemptId) -> AttemptObjects {
        self.lock().get(&attempt).map(|entry| entry.objects.clone()).unwrap_or_default()
    }

    /// Returns one pod of an attempt.
    pub(crate) fn pod(&self, attempt: AttemptId, name: &str) -> Option<Pod> {
        self.lock().get(&attempt)?.objects.pods.get(name).cloned()
    }

    /// True if no object of the attempt is known.
    pub(crate) fn has_none(&self, attempt: AttemptId) -> bool {
        self.lock().get(&attempt).is_none_or(|entry| entry.objects.is_empty())
    }

    /// Returns whether a pod of the attempt is known.
    pub(crate) fn has_pods(&self, attempt: AttemptId) -> bool {
        self.lock().get(&attempt).is_some_and(|entry| !entry.objects.pods.is_empty())
    }

    /// Returns whether a known pod of the attempt meets a condition.
    pub(crate) fn has_pod(&self, attempt: AttemptId, condition: impl Fn(&Pod) -> bool) -> bool {
        self.lock().get(&attempt).is_some_and(|entry| entry.objects.pods.values().any(condition))
    }

    /// Returns the attempt's pods that may still run although their objects are gone.
    pub(crate) fn departed(&self, attempt: AttemptId) -> Vec<DepartedPod> {
        self.lock().get(&attempt).map(|entry| entry.departed.clone()).unwrap_or_default()
    }

    /// Returns the number of the attempt's pods that disappeared after they had ended.
    pub(crate) fn ended_pods(&self, attempt: AttemptId) -> usize {
        self.lock().get(&attempt).map_or(0, |entry| entry.ended)
    }

    /// Returns true if one of the pods with these UIDs was killed at the end of its grace period.
    pub(crate) fn was_any_killed(&self, attempt: AttemptId, uids: &BTreeSet<String>) -> bool {
        self.lock().get(&attempt).is_some_and(|entry| !entry.killed.is_disjoint(uids))
    }

    /// Forgets departed pods that have certainly ended.
    pub(crate) fn forget_departed(&self, attempt: AttemptId, ended: &[&DepartedPod]) {
        if let Some(entry) = self.lock().get_mut(&attempt) {
            entry.departed.retain(|pod| !ended.contains(&pod));
        }
    }

    /// Adds departed pods that an earlier agent has recorded.
    pub(crate) fn add_departed(&self, attempt: AttemptId, recorded: Vec<DepartedPod>) {
        if !recorded.is_empty() {
            let mut attempts = self.lock();
            let departed = &mut attempts.entry(attempt).or_default().departed;
            let new: Vec<_> = recorded.into_iter().filter(|pod| !departed.contains(pod)).collect();
            departed.extend(new);
        }
    }

    /// Notes whose descendant an owner of pods is.
    pub(crate) fn note_owner(&self, attempt: AttemptId, uid: &str, ancestry: Ancestry) {
        if let Some(entry) = self.lock().get_mut(&attempt) {
            entry.objects.lineage.insert(uid.to_owned(), ancestry);
        }
    }

    /// Keeps only the owners with these UIDs.
    pub(crate) fn retain_owners(&self, attempt: AttemptId, is_kept: impl Fn(&String) -> bool) {
        if let Some(entry) = self.lock().get_mut(&attempt) {
            entry.objects.lineage.retain(|uid, _| is_kept(uid));
        }
    }

    /// Returns the attempts with known objects.
    pub(crate) fn attempts(&self) -> Vec<AttemptId> {
        self.lock().iter().filter(|(_, entry)| !entry.objects.is_empty()).map(|(attempt, _)| *attempt).collect()
    }

    /// Returns a counter that grows with each change of the attempt's objects.
    pub(crate) fn changes(&self, attempt: AttemptId) -> watch::Receiver<u64> {
        self.lock().entry(attempt).or_default().changed.subscribe()
    }

    /// Wakes the attempts with pods on these nodes.
    pub(crate) fn wake_attempts_on(&self, nodes: &BTreeSet<String>) {
        for entry in self.lock().values() {
            if entry.objects.pods.values().filter_map(node_of).any(|node| nodes.contains(node)) {
                entry.changed.send_modify(|n| *n += 1);
            }
        }
    }

    /// Removes the entry of an attempt that has no objects. Called once nobody waits for it.
    pub(crate) fn forget(&self, attempt: AttemptId) {
        let mut attempts = self.lock();
        if attempts.get(&attempt).is_some_and(|entry| entry.objects.is_empty()) {
            attempts.remove(&attempt);
        }
    }

    /// Adds or replaces an object.
    pub(crate) fn put(&self, attempt: AttemptId, object: ObservedObject) {
        let mut attempts = self.lock();
        let entry = attempts.entry(attempt).or_default();
        match object {
            ObservedObject::Pod(pod) => {
                let name = pod.metadata.name.clone().unwrap_or_default();
                let uid = pod.metadata.uid.clone();
                let before = entry.objects.pods.get(&name).filter(|before| before.metadata.uid == uid);
                entry.killed.extend(uid.clone().filter(|_| was_killed(&pod, before)));
                entry.objects.incidents.observe(&pod, before);
                let before = entry.objects.pods.insert(name, *pod);
                entry.depart(before.filter(|before| before.metadata.uid != uid).as_ref());
            }
            ObservedObject::Owner(kind, name, value) => {
                entry.objects.owners.insert((kind, name), value);
            }
        }
        entry.changed.send_modify(|n| *n += 1);
    }

    /// Removes an object.
    pub(crate) fn remove(&self, attempt: AttemptId, kind: Kind, name: &str) {
        let mut attempts = self.lock();
        let Some(entry) = attempts.get_mut(&attempt) else { return };
        match kind {
            Kind::Pod => {
                let pod = entry.objects.pods.remove(name);
                entry.depart(pod.as_ref());
            }
            _ => drop(entry.objects.owners.remove(&(kind, name.to_owned()))),
        }
        entry.changed.send_modify(|n| *n += 1);
        if entry.objects.is_empty()
            && entry.departed.is_empty()
            && entry.killed.is_empty()
            && entry.changed.receiver_count() == 0
        {
            attempts.remove(&attempt);
        }
    }

    /// Replaces all objects of a kind.
    pub(crate) fn replace(&self, kind: Kind, mut all: Vec<(AttemptId, ObservedObject)>) {
        // A list does not tell what happened first. Deletions are taken for the result of failures, not their cause.
        all.sort_by_key(|(_, object)| matches!(object, ObservedObject::Pod(pod) if is_terminating(pod)));
        let mut listed: BTreeMap<AttemptId, Vec<String>> = BTreeMap::new();
        for (attempt, object) in all {
            debug_assert_eq!(object.kind(), kind);
            listed.entry(attempt).or_default().push(object.name().to_owned());
            self.put(attempt, object);
        }
        let mut gone = vec![];
        for (attempt, entry) in self.lock().iter() {
            let known: Vec<&String> = match kind {
                Kind::Pod => entry.objects.pods.keys().collect(),
                _ => entry.objects.owners.keys().filter(|(k, _)| *k == kind).map(|(_, name)| name).collect(),
            };
            let listed = listed.get(attempt);
            let vanished = known.into_iter().filter(|name| !listed.is_some_and(|names| names.contains(name)));
            gone.extend(vanished.map(|name| (*attempt, name.clone())));
        }
        for (attempt, name) in gone {
            self.remove(attempt, kind, &name);
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::runtime::observe::watched::trimmed;

    fn pod(name: &str) -> ObservedObject {
        let mut pod = Pod::default();
        pod.metadata.name = Some(name.to_owned());
        ObservedObject::Pod(Box::new(pod))
    }

    #[test]
    fn relist_replaces_only_objects_of_its_kind() {
        let seen = ObservedObjects::default();
        let one: AttemptId = "00000000-0000-0000-0000-000000000001-1".parse().unwrap();
        let two: AttemptId = "00000000-0000-0000-0000-000000000002-1".parse().unwrap();
        let changes = seen.changes(one);
        seen.put(one, pod("a"));
        seen.put(one, pod("b"));
        seen.put(two, pod("c"));
        seen.put(two, ObservedObject::Owner(Kind::Job, "j".to_owned(), Value::Null));
        seen.replace(Kind::Pod, vec![(one, pod("b"))]);
        assert_eq!(seen.objects(one).pods.keys().collect::<Vec<_>>(), ["b"]);
        assert!(seen.objects(two).pods.is_empty() && seen.objects(two).owner(Kind::Job, "j").is_some());
        assert!(changes.has_changed().unwrap());
        seen.replace(Kind::Job, vec![]);
        assert!(seen.has_none(two));
        assert_eq!(seen.attempts(), [one]);
    }

    #[test]
    fn objects_in_other_namespaces_are_ignored() {
        let seen = ObservedObjects::default();
        let attempt: AttemptId = "00000000-0000-0000-0000-000000000001-1".parse().unwrap();
        let job = |namespace: &str, name: &str| {
            let state = ObservedState::Status(json!({"conditions": []}), None);
            ObservedObject::watched(Kind::Job, namespace, name.to_owned(), state)
        };
        assert!(seen.may_be_in(attempt, "theirs"), "its namespace is not known yet");
        seen.put(attempt, job("theirs", "b"));
        seen.put(attempt, job("own", "a"));
        seen.expect_namespace(attempt, "own");
        assert_eq!(seen.objects(attempt).owners.into_keys().collect::<Vec<_>>(), [(Kind::Job, "a".to_owned())]);
        assert!(seen.may_be_in(attempt, "own") && !seen.may_be_in(attempt, "theirs"));
    }

    #[test]
    fn pod_deleted_without_confirmed_exit_is_remembered() {
        let seen = ObservedObjects::default();
        let attempt: AttemptId = "00000000-0000-0000-0000-000000000001-1".parse().unwrap();
        let pod = |name: &str, uid: &str, phase: &str| {
            let pod = json!({
                "metadata": {"name": name, "uid": uid}, "spec": {"nodeName": "n", "containers": []}, "status": {"phase": phase},
            });
            ObservedObject::Pod(Box::new(trimmed(serde_json::from_value(pod).unwrap())))
        };
        seen.put(attempt, pod("ended", "1", "Running"));
        seen.put(attempt, pod("ended", "1", "Succeeded"));
        seen.put(attempt, pod("replaced", "2", "Running"));
        seen.put(attempt, pod("replaced", "3", "Succeeded"));
        seen.put(attempt, pod("forced", "4", "Running"));
        assert!(seen.has_pods(attempt));
        seen.replace(Kind::Pod, vec![]);
        let names = |departed: Vec<DepartedPod>| departed.into_iter().map(|pod| pod.name).collect::<Vec<_>>();
        assert!(!seen.has_pods(attempt));
        assert_eq!(names(seen.departed(attempt)), ["replaced", "forced"]);
        // The next agent finds them in the attempt's record, too.
        seen.add_departed(attempt, seen.departed(attempt));
        assert_eq!(seen.departed(attempt).len(), 2);
        seen.forget(attempt);
        assert_eq!(seen.departed(attempt), []);
    }

    #[test]
    fn pod_exceeding_grace_period_counts_as_killed() {
        let attempt: AttemptId = "00000000-0000-0000-0000-000000000001-1".parse().unwrap();
        let was_killed = |finished: &str| {
            let seen = ObservedObjects::default();
            for (deleted, grace) in
                [("2026-01-01T00:02:00Z", 120), ("2026-01-01T00:00:01Z", 1), ("2026-01-01T00:00:00Z", 0)]
            {
                let end = json!({"terminated": {"exitCode": 143, "finishedAt": finished}});
                let pod = json!({
                    "metadata": {"name": "p", "uid": "u", "deletionTimestamp": deleted, "deletionGracePeriodSeconds": grace},
                    "status": {"phase": "Failed", "containerStatuses": [{"name": "c", "state": end}]},
                });
                seen.put(attempt, ObservedObject::Pod(Box::new(trimmed(serde_json::from_value(pod).unwrap()))));
            }
            seen.was_any_killed(attempt, &["u".to_owned()].into())
        };
        assert!(was_killed("2026-01-01T00:02:01Z") && !was_killed("2026-01-01T00:01:30Z"));
    }

    #[test]
    fn only_the_latest_removed_pods_are_kept() {
        let mut objects = AttemptObjects::default();
        let owner = json!({"apiVersion": "batch/v1", "kind": "Job", "name": "b", "uid": "u"});
        for number in 0..=MAX_REMOVED {
            let pod = json!({"metadata": {"name": format!("p{number}"), "ownerReferences": [owner]}});
            objects.remember_removed(&serde_json::from_value(pod).unwrap());
        }
        assert_eq!(objects.removed.len(), MAX_REMOVED);
        assert_eq!(objects.removed[0].metadata.name.as_deref(), Some("p1"));
    }
}
