//! Jobs that keep their authors' retry and success fields.

use agent_cluster::MemberAssignment;
use protocol::ids::UnixMs;
use protocol::progress::{JobProgress, JobVerdict};
use protocol::workload::RESTART_ANNOTATION;

use super::*;
use crate::runtime::kinds;
use crate::runtime::kinds::job::independent;
use crate::runtime::objects::departed::DepartedPod;
use crate::runtime::objects::pods::name_of;
use crate::runtime::run_policy::ledger::JobLedger;
use crate::runtime::run_policy::rules::{JobRules, Retrier};
use crate::runtime::run_policy::slots::{hold_replacements, surplus_members};
use crate::runtime::run_policy::status::JobStatus;
use crate::runtime::run_policy::tally::Tally;

fn job(restart: &str, mut spec: Value) -> LaunchOrder {
    let members = spec["parallelism"].as_u64().unwrap_or(1) as u32;
    let limits = json!({"cpu": "1", "memory": "1Gi"});
    spec["template"]["spec"]["containers"] = json!([{"name": "main", "image": "i", "resources": {"limits": limits}}]);
    let metadata = json!({"name": "b", "annotations": {RESTART_ANNOTATION: restart}});
    let manifest = json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": metadata, "spec": spec});
    order(json!({"manifest": manifest}), &[("workers", members)])
}

/// Returns a Job with four independent indexes, two at a time.
fn sweep(mut spec: Value) -> LaunchOrder {
    spec["completionMode"] = json!("Indexed");
    spec["completions"] = json!(4);
    spec["parallelism"] = json!(2);
    job("independent", spec)
}

fn on_failure() -> Value {
    json!({"backoffLimit": 2, "template": {"spec": {"restartPolicy": "OnFailure"}}})
}

fn on_exit(action: &str, operator: &str, code: i32) -> Value {
    json!({"action": action, "onExitCodes": {"operator": operator, "values": [code]}})
}

fn on_eviction(action: &str) -> Value {
    json!({"action": action, "onPodConditions": [{"type": "DisruptionTarget"}]})
}

fn rules(order: &LaunchOrder) -> JobRules {
    JobRules::clone(&kinds::gang_for(order).job.unwrap())
}

fn spec_of(order: &LaunchOrder) -> Value {
    laid_out(order, SparkSubmitter::Operator).owners().next().unwrap().object["spec"].clone()
}

fn indexed(index: u32, suffix: u32, status: Value) -> Pod {
    let mut pod = pod(&format!("b-{index}-x{suffix}"), "workers", status);
    pod.metadata.labels.as_mut().unwrap().insert("batch.kubernetes.io/job-completion-index".into(), index.to_string());
    pod
}

fn ended(index: u32, second: u32, code: i32) -> Pod {
    indexed(index, second, exited(code, "Error", &format!("2026-01-01T00:00:{second:02}Z")))
}

fn deleted(mut pod: Pod) -> Pod {
    pod.metadata.deletion_timestamp = serde_json::from_value(json!("2026-01-01T00:00:00Z")).unwrap();
    pod
}

fn evicted(mut pod: Pod) -> Pod {
    let conditions = json!([{"type": "DisruptionTarget", "status": "True"}]);
    pod.status.as_mut().unwrap().conditions = serde_json::from_value(conditions).unwrap();
    deleted(pod)
}

fn waiting_with(reason: &str, restarts: u32) -> Pod {
    let container = json!({"name": "main", "restartCount": restarts, "state": {"waiting": {"reason": reason}}});
    indexed(0, 0, json!({"phase": "Running", "containerStatuses": [container]}))
}

fn departed(name: &str) -> DepartedPod {
    DepartedPod { name: name.into(), node: "n".into(), created_at: UnixMs(0), grace_s: 30 }
}

fn tallied(rules: &JobRules, status: &Value, pods: &[&Pod]) -> Tally {
    let mut tally = Tally::default();
    tally.observe(rules, JobStatus(status), pods);
    tally
}

fn class_of(state: AttemptState) -> FailureClass {
    let AttemptState::Failed { class, .. } = state else { panic!("{state:?}") };
    class
}

#[test]
fn independent_job_keeps_its_fields_and_is_gated() {
    let rule = on_exit("FailIndex", "In", 3);
    let written = json!({"backoffLimitPerIndex": 1, "maxFailedIndexes": 2, "podFailurePolicy": {"rules": [rule]}});
    let spec = spec_of(&sweep(written));
    assert_eq!([&spec["backoffLimitPerIndex"], &spec["maxFailedIndexes"], &spec["backoffLimit"]], [1, 2, i32::MAX]);
    assert_eq!(spec["podFailurePolicy"]["rules"][0], rule);
    assert_eq!(spec["podFailurePolicy"]["rules"][1]["action"], "Ignore");
    assert!(spec["template"]["spec"]["schedulingGates"].is_array());

    let spec = spec_of(&sweep(on_failure()));
    assert_eq!(spec["template"]["spec"]["restartPolicy"], "OnFailure");
    assert!(spec["podFailurePolicy"].is_null());
}

#[test]
fn plain_pod_has_no_index_retry_or_gate() {
    let spec = spec_of(&job("independent", json!({})));
    assert_eq!(spec["backoffLimit"], 0);
    assert!(spec["completionMode"].is_null() && spec["template"]["spec"]["schedulingGates"].is_null());
}

#[test]
fn pods_keep_their_index_if_the_mode_is_omitted() {
    assert_eq!(spec_of(&job("independent", json!({"completions": 3})))["completionMode"], "Indexed");
    let single = spec_of(&job("independent", json!({})));
    let env = single["template"]["spec"]["containers"][0]["env"].as_array().unwrap();
    for name in ["TIDEWATER_INDEX", "JOB_COMPLETION_INDEX"] {
        assert!(env.contains(&json!({"name": name, "value": "0"})), "{name}");
    }
}

#[test]
fn task_of_a_job_gets_the_jobs_name() {
    let mut order = job("independent", json!({"completionMode": "Indexed", "completions": 3}));
    let parent = "whole".parse().unwrap();
    let parent_uid = protocol::ids::Uid(1);
    order.task =
        Some(Box::new(protocol::workload::Task { parent, parent_uid, index: 1, count: 3, is_job_index: true }));
    let expected = json!({"name": "TIDEWATER_WORKLOAD", "value": format!("{}/whole", order.key.namespace)});
    assert!(spec_of(&order)["template"]["spec"]["containers"][0]["env"].as_array().unwrap().contains(&expected));
}

#[test]
fn ranks_are_never_restarted_in_place() {
    let mut written = on_failure();
    written["parallelism"] = json!(2);
    let spec = spec_of(&job("together", written));
    assert_eq!(spec["backoffLimit"], 0);
    assert_eq!(spec["template"]["spec"]["restartPolicy"], "Never");
}

#[test]
fn earlier_attempts_reduce_completions_and_budget() {
    let mut order = job("independent", json!({"completionMode": "NonIndexed", "completions": 5, "backoffLimit": 3}));
    order.progress = Some(Box::new(JobProgress { succeeded: 2, failed: 1, ..JobProgress::default() }));
    let spec = spec_of(&order);
    assert_eq!([&spec["completions"], &spec["backoffLimit"]], [3, 2]);
}

#[test]
fn only_own_failures_use_up_the_budget() {
    let rules = rules(&sweep(json!({"backoffLimit": 1, "podFailurePolicy": {"rules": [on_exit("Ignore", "In", 75)]}})));
    let status = conditions("FailureTarget", "BackoffLimitExceeded");
    let all = [ended(0, 1, 1), ended(0, 2, 75), evicted(ended(0, 3, 143)), deleted(ended(0, 4, 143)), ended(0, 5, 2)];
    let all = all.each_ref();
    let mut tally = tallied(&rules, &status, &all[..4]);
    assert_eq!((tally.ledger.progress.failed, tally.ledger.progress.verdict), (1, None));
    assert_eq!(class_of(tally.failure(&rules, "", &all[..4])), FailureClass::Infrastructure);

    tally.observe(&rules, JobStatus(&status), &all);
    assert_eq!(tally.ledger.progress.verdict, Some(JobVerdict::BackoffLimitExceeded));
    assert!(matches!(tally.failure(&rules, "", &all), AttemptState::Failed { exit_code: Some(2), .. }));

    let mut successor = Tally::default();
    successor.ledger = tally.ledger.abridged();
    successor.observe(&rules, JobStatus(&status), &all);
    assert_eq!(successor.ledger.progress.failed, 2);
}

#[test]
fn fence_matches_no_rule_of_the_author() {
    let rules = rules(&sweep(json!({"podFailurePolicy": {"rules": [on_exit("FailJob", "NotIn", 1)]}})));
    let mut status = exited(pod_guard::pod::FENCED, "Error", "2026-01-01T00:00:00Z");
    status["containerStatuses"][0]["state"]["terminated"]["message"] = json!(pod_guard::pod::MESSAGE);
    let tally = tallied(&rules, &conditions("FailureTarget", "PodFailurePolicy"), &[&indexed(0, 0, status)]);
    assert_eq!(tally.ledger.progress, JobProgress::default());
}

#[test]
fn counted_evictions_need_no_pod() {
    let rules = rules(&sweep(json!({"backoffLimit": 1, "podFailurePolicy": {"rules": [on_eviction("Count")]}})));
    let progress = tallied(&rules, &conditions("Failed", "BackoffLimitExceeded"), &[]).ledger.progress;
    assert_eq!((progress.failed, progress.verdict), (2, Some(JobVerdict::BackoffLimitExceeded)));
}

#[test]
fn deleted_pod_does_not_fail_its_index() {
    let mut status = conditions("FailureTarget", "FailedIndexes");
    status["failedIndexes"] = json!("0,1");
    let pods = [ended(0, 1, 1), ended(0, 2, 1), ended(1, 1, 1), deleted(ended(1, 2, 143))];
    let progress =
        tallied(&rules(&sweep(json!({"backoffLimitPerIndex": 1}))), &status, &pods.each_ref()).ledger.progress;
    assert_eq!(progress.failed_indexes.to_string(), "0");
    assert_eq!((progress.index_failures, progress.verdict), ([(1, 1)].into(), None));
}

#[test]
fn container_restarts_use_up_the_budget() {
    let status = conditions("FailureTarget", "BackoffLimitExceeded");
    let tally =
        |restarts| tallied(&rules(&sweep(on_failure())), &status, &[&waiting_with("CrashLoopBackOff", restarts)]);
    assert_eq!(tally(1).ledger.progress.verdict, None);
    assert_eq!(tally(2).ledger.progress.verdict, Some(JobVerdict::BackoffLimitExceeded));
}

#[test]
fn pods_stopped_by_a_failed_job_have_not_succeeded() {
    let mut status = conditions("FailureTarget", "BackoffLimitExceeded");
    status["completedIndexes"] = json!("0,2");
    let tally = tallied(&rules(&sweep(json!({}))), &status, &[&ended(1, 1, 0), &deleted(ended(2, 2, 0))]);
    assert_eq!(tally.ledger.progress.completed_indexes.to_string(), "0,1");
}

#[test]
fn first_failed_rank_decides_the_verdict() {
    let policy = json!({"rules": [on_exit("Ignore", "In", 75), on_exit("FailJob", "NotIn", 1), on_eviction("Count")]});
    let rules = rules(&job("together", json!({"parallelism": 2, "completions": 2, "podFailurePolicy": policy})));
    let end = |pods: &[&Pod], class| {
        let mut ledger = JobLedger::after_first_failure(&rules, pods);
        let state = ledger.conclude(failure::failed(class, ""), Retrier::Coordinator);
        (class_of(state), ledger.progress.failed, ledger.progress.verdict)
    };
    let own = FailureClass::User;
    let other = FailureClass::Infrastructure;
    assert_eq!(end(&[&ended(0, 2, 9), &ended(1, 1, 75)], own), (own, 0, Some(JobVerdict::Ignored)));
    assert_eq!(end(&[&ended(0, 1, 1), &ended(1, 1, 9)], own), (own, 1, Some(JobVerdict::PodFailurePolicy)));
    assert_eq!(end(&[&ended(0, 1, 1)], own), (own, 1, None));
    assert_eq!(end(&[&ended(0, 1, 9)], other), (other, 0, None), "its peer's node was lost");
    assert_eq!(end(&[&evicted(indexed(0, 0, running()))], other), (own, 1, None));
}

#[test]
fn replacements_wait_for_their_predecessors() {
    let admitted = |pods: &[Pod], released: &[&Pod], name: &str| {
        let mut waiting = pods.iter().collect();
        hold_replacements(&mut waiting, released, &[departed(name)]);
        waiting.into_iter().map(name_of).collect::<Vec<_>>().join(" ")
    };
    let pods = [0, 1, 2].map(|index| indexed(index, 1, json!({})));
    assert_eq!(admitted(&pods, &[&indexed(2, 0, running())], "b-0-x0"), "b-1-x1");
    assert_eq!(admitted(&pods, &[], "workers-0"), "", "its index is unknown");
    assert_eq!(admitted(&["p", "q"].map(|name| pod(name, "workers", json!({}))), &[], "b-x0"), "p");
}

#[test]
fn only_idle_members_are_returned() {
    let member = |(rank, node): (u32, &str)| MemberAssignment {
        group: "workers".parse().unwrap(),
        rank,
        node: node.parse().unwrap(),
        devices: vec![],
    };
    let members: Vec<_> = (0..).zip(["a", "a", "b", "closed"]).map(member).collect();
    let surplus =
        |occupied: &[&str], needed| surplus_members(&members, occupied, needed, |n| n == "closed").to_string();
    assert_eq!(surplus(&["b"], 1), "0,1,3");
    assert_eq!(surplus(&["a"], 3), "3");
    assert_eq!(surplus(&["a"], 2), "2,3");
    assert_eq!(surplus(&["a", "closed", "elsewhere"], 1), "2");
}

#[test]
fn retries_and_working_pods_are_not_stuck() {
    let limits = |spec: Value, pods: Vec<Pod>| {
        let rules = rules(&sweep(spec.clone()));
        let manifests = made(sweep(spec));
        let objects = objects(&manifests, pods, json!({}));
        let mut waits = independent::find_waits(&rules, &manifests, &objects, &NodeTroubles::new(), &[]);
        independent::allow_restarts(&mut waits, &rules);
        independent::weigh_limits(&mut waits, &rules, &objects, &NodeTroubles::new());
        waits.iter().filter_map(waits::Wait::patience).collect::<Vec<_>>()
    };
    assert_eq!(limits(json!({"backoffLimit": 9}), vec![ended(0, 1, 1)]), [Patience::BackOff]);
    assert_eq!(limits(on_failure(), vec![waiting_with("CrashLoopBackOff", 1)]), []);
    assert_eq!(limits(on_failure(), vec![waiting_with("ErrImagePull", 0)]), [Patience::Error]);
    assert_eq!(limits(json!({}), vec![waiting_with("ErrImagePull", 0), indexed(1, 0, running())]), []);
}

#[test]
fn ranks_that_fail_after_their_leader_keep_its_success() {
    let spec = json!({
        "completionMode": "Indexed", "completions": 3, "parallelism": 3,
        "successPolicy": {"rules": [{"succeededIndexes": "0"}]},
        "podFailurePolicy": {"rules": [on_exit("FailJob", "In", 42)]},
    });
    let rules = rules(&job("together", spec));
    let success = |pods: [Pod; 2]| JobLedger::after_earlier_success(&rules, &pods.each_ref());
    let mut ledger = success([ended(0, 1, 0), ended(1, 1, 1)]).unwrap();
    assert_eq!(ledger.conclude(failure::failed(FailureClass::User, ""), rules.retrier), AttemptState::Succeeded);
    assert_eq!((ledger.progress.succeeded, ledger.progress.verdict), (1, Some(JobVerdict::SuccessPolicy)));
    assert_eq!(success([ended(0, 2, 0), ended(1, 1, 1)]), None, "the failure came first");
    assert_eq!(success([ended(2, 1, 0), ended(1, 2, 1)]), None, "it is not the leader");
    assert_eq!(success([deleted(ended(0, 1, 0)), ended(1, 2, 1)]), None, "the leader was signalled");
    assert_eq!(success([ended(0, 1, 0), ended(1, 1, 42)]), None, "FailJob takes precedence");
}

#[test]
fn container_restarts_count_after_their_pod_is_forgotten() {
    let rules = rules(&sweep(on_failure()));
    let mut tally = tallied(&rules, &Value::Null, &[&waiting_with("CrashLoopBackOff", 2)]);
    tally.observe(&rules, JobStatus(&conditions("FailureTarget", "BackoffLimitExceeded")), &[]);
    assert_eq!(tally.ledger.progress.verdict, Some(JobVerdict::BackoffLimitExceeded));
}

#[test]
fn rule_for_evictions_is_added_only_within_the_limit() {
    for (written, last) in [(19, "Ignore"), (20, "Count")] {
        let rules: Vec<_> = (1..=written).map(|code| on_exit("Count", "In", code)).collect();
        let spec = spec_of(&sweep(json!({"podFailurePolicy": {"rules": rules}})));
        let rules = spec["podFailurePolicy"]["rules"].as_array().unwrap();
        assert_eq!(rules.len(), 20);
        assert_eq!(rules[19]["action"], last);
    }
}
