//! Kubernetes' controllers, as far as attempts of batch workloads need them: the Job controller, the
//! scheduler, the garbage collector, and the one that watches nodes.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::autoscaler::is_repelled;
use super::store::{FOREGROUND, Key, Store, date, finalizers, is_terminating, text};

/// The finalizer with which the Job controller keeps pods that it has not counted yet.
const TRACKING: &str = "batch.kubernetes.io/job-tracking";
const INDEX: &str = "batch.kubernetes.io/job-completion-index";

/// Lets all controllers act once.
pub(super) fn act(store: &mut Store, now_us: u64) {
    let jobs: Vec<Key> = store.all("jobs").into_iter().map(|(key, _)| key.clone()).collect();
    for job in jobs {
        tend_job(store, &job, now_us);
    }
    schedule(store, now_us);
    collect_garbage(store, now_us);
}

pub(super) fn has_ended(pod: &Value) -> bool {
    matches!(text(pod, "/status/phase"), "Succeeded" | "Failed")
}

/// Returns the pods of a Job with their indexes.
fn pods_of(store: &Store, uid: &str) -> Vec<(Key, u64, Value)> {
    let pods =
        store.all("pods").into_iter().filter(|(_, pod)| text(&pod.value, "/metadata/ownerReferences/0/uid") == uid);
    let index = |pod: &Value| pod["metadata"]["annotations"][INDEX].as_str().and_then(|text| text.parse().ok());
    pods.map(|(key, pod)| (key.clone(), index(&pod.value).unwrap_or(0), Value::clone(&pod.value))).collect()
}

fn has_condition(job: &Value, kind: &str) -> bool {
    job["status"]["conditions"].as_array().into_iter().flatten().any(|condition| condition["type"] == kind)
}

fn add_condition(store: &mut Store, key: &Key, kind: &str, reason: &str) {
    store.update(key, |job| {
        let mut conditions = job["status"]["conditions"].as_array().cloned().unwrap_or_default();
        conditions.push(json!({"type": kind, "status": "True", "reason": reason, "message": reason}));
        job["status"]["conditions"] = json!(conditions);
    });
}

/// Creates and counts the pods of an Indexed Job that fails with its first pod.
fn tend_job(store: &mut Store, key: &Key, now_us: u64) {
    let Some(job) = store.get(key) else { return };
    let (creator, job) = (job.creator, job.value.clone());
    let uid = text(&job, "/metadata/uid").to_owned();
    let pods = pods_of(store, &uid);
    let is_over = is_terminating(&job) || has_condition(&job, "Complete") || has_condition(&job, "Failed");
    let mut counted: BTreeSet<u64> =
        job["status"]["counted"].as_array().into_iter().flatten().filter_map(Value::as_u64).collect();
    for (pod_key, index, pod) in &pods {
        if finalizers(pod).contains(&TRACKING) && (is_over || has_ended(pod)) {
            counted.insert(*index);
            store.update(key, |job| job["status"]["counted"] = json!(counted));
            store.remove_finalizer(pod_key, TRACKING);
        }
    }
    if is_over {
        return;
    }
    if let Some((_, _, failed)) = pods.iter().find(|(_, _, pod)| text(pod, "/status/phase") == "Failed") {
        if !has_condition(&job, "FailureTarget") {
            let disrupted = failed["status"]["conditions"].as_array().into_iter().flatten();
            let disrupted = disrupted.into_iter().any(|condition| condition["type"] == "DisruptionTarget");
            add_condition(
                store,
                key,
                "FailureTarget",
                if disrupted { "PodFailurePolicy" } else { "BackoffLimitExceeded" },
            );
        }
        for (pod_key, _, pod) in pods.iter().filter(|(_, _, pod)| !has_ended(pod) && !is_terminating(pod)) {
            let grace_s = pod["spec"]["terminationGracePeriodSeconds"].as_u64().unwrap_or(30);
            store.delete(pod_key, &json!({"gracePeriodSeconds": grace_s}), now_us);
        }
        if pods.iter().all(|(_, _, pod)| has_ended(pod)) {
            add_condition(store, key, "Failed", "BackoffLimitExceeded");
        }
        return;
    }
    let wanted = job["spec"]["completions"].as_u64().unwrap_or(1);
    if (0..wanted).all(|index| counted.contains(&index)) {
        return add_condition(store, key, "Complete", "CompletionsReached");
    }
    for index in
        (0..wanted).filter(|index| !counted.contains(index) && !pods.iter().any(|(_, known, _)| known == index))
    {
        let template = &job["spec"]["template"];
        let mut pod =
            json!({"apiVersion": "v1", "kind": "Pod", "metadata": template["metadata"], "spec": template["spec"]});
        pod["metadata"]["annotations"][INDEX] = json!(index.to_string());
        pod["metadata"]["labels"][INDEX] = json!(index.to_string());
        pod["metadata"]["finalizers"] = json!([TRACKING]);
        let owner = json!({"apiVersion": "batch/v1", "kind": "Job", "name": key.2, "uid": uid, "controller": true});
        pod["metadata"]["ownerReferences"] = json!([owner]);
        pod["status"] = json!({"phase": "Pending"});
        let name = format!("{}-{index}-{:05}", key.2, store.version % 100_000);
        store.create(("pods".to_owned(), key.1.clone(), name), pod, creator, now_us);
    }
}

fn is_ready(node: &Value) -> bool {
    node["status"]["conditions"][0]["status"] == "True" && node["spec"]["taints"].is_null()
}

/// Binds pods without gates to ready nodes, and pinned pods only to their own. Pods that are
/// deleted before they have a node have failed.
fn schedule(store: &mut Store, now_us: u64) {
    let never_starts = |pod: &Value| text(pod, "/spec/nodeName").is_empty() && is_terminating(pod) && !has_ended(pod);
    let deleted: Vec<Key> =
        store.all("pods").into_iter().filter(|(_, pod)| never_starts(&pod.value)).map(|(key, _)| key.clone()).collect();
    for key in deleted {
        store.update(&key, |pod| pod["status"]["phase"] = json!("Failed"));
    }
    let ready: Vec<String> =
        store.all("nodes").iter().filter(|(_, node)| is_ready(&node.value)).map(|(key, _)| key.2.clone()).collect();
    let waits = |pod: &Value| text(pod, "/spec/nodeName").is_empty() && !is_terminating(pod) && !has_ended(pod);
    let waiting: Vec<(Key, Value)> = store
        .all("pods")
        .into_iter()
        .filter(|(_, pod)| waits(&pod.value))
        .map(|(key, pod)| (key.clone(), Value::clone(&pod.value)))
        .collect();
    const PINNED: &str = "/spec/affinity/nodeAffinity/requiredDuringSchedulingIgnoredDuringExecution\
                          /nodeSelectorTerms/0/matchFields/0/values/0";
    for (key, pod) in waiting {
        let is_gated = !pod["spec"]["schedulingGates"][0].is_null();
        let pinned = text(&pod, PINNED);
        let suits =
            |node: &&String| !is_gated && (pinned.is_empty() || *node == pinned) && !is_repelled(store, &pod, node);
        let Some(node) = ready.iter().find(suits) else {
            let reason = if is_gated { "SchedulingGated" } else { "Unschedulable" };
            let condition = json!({"type": "PodScheduled", "status": "False", "reason": reason, "message": reason});
            store.update(&key, |pod| pod["status"]["conditions"] = json!([condition]));
            continue;
        };
        store.update(&key, |pod| {
            pod["spec"]["nodeName"] = json!(node);
            let scheduled = json!({"type": "PodScheduled", "status": "True", "lastTransitionTime": date(now_us)});
            pod["status"]["conditions"] = json!([scheduled]);
        });
    }
}

/// Deletes the dependents of owners that are gone or deleted in the foreground, and then these
/// owners.
fn collect_garbage(store: &mut Store, now_us: u64) {
    let uid = |value: &Value| text(value, "/metadata/uid").to_owned();
    let in_foreground = |value: &Value| finalizers(value).contains(&FOREGROUND);
    let going: Vec<(Key, String)> = store
        .everything()
        .filter(|(_, object)| in_foreground(&object.value))
        .map(|(key, object)| (key.clone(), uid(&object.value)))
        .collect();
    let jobs: BTreeSet<String> = store.all("jobs").iter().map(|(_, job)| uid(&job.value)).collect();
    let (mut owners, mut orphans, mut uncounted) = (BTreeSet::new(), vec![], vec![]);
    for (key, pod) in store.all("pods") {
        let owner = text(&pod.value, "/metadata/ownerReferences/0/uid").to_owned();
        let must_go = !owner.is_empty() && (!jobs.contains(&owner) || going.iter().any(|(_, uid)| *uid == owner));
        if must_go && !is_terminating(&pod.value) {
            orphans.push(key.clone());
        }
        // The Job controller lets pods go whose Job was deleted before it counted them.
        if !owner.is_empty() && !jobs.contains(&owner) && finalizers(&pod.value).contains(&TRACKING) {
            uncounted.push(key.clone());
        }
        owners.insert(owner);
    }
    for key in orphans {
        store.delete(&key, &Value::Null, now_us);
    }
    for key in uncounted {
        store.remove_finalizer(&key, TRACKING);
    }
    for (key, uid) in going {
        if !owners.contains(&uid) {
            store.remove_finalizer(&key, FOREGROUND);
        }
    }
}
