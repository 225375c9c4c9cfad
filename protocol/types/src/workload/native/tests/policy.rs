//! Tests of retries, success rules, and the choice between ranks and independent pods.

use super::rules::{job_with, shown, workload};
use super::*;

/// Adds fields to the specification of a manifest.
fn with(mut object: Value, fields: Value) -> Value {
    object["spec"].as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    object
}

/// Returns a Job of four indexes that run at once, with these fields of its pods.
fn four(pod: Value) -> Value {
    with(job_with(pod), json!({"completions": 4, "completionMode": "Indexed"}))
}

fn indexed(fields: Value) -> Value {
    with(four(json!({})), fields)
}

fn script(text: &str) -> Value {
    json!({"containers": [{"command": ["sh", "-c"], "args": [text]}]})
}

fn failure_rule(rule: Value) -> Value {
    json!({"podFailurePolicy": {"rules": [rule]}})
}

fn ignoring(codes: Value) -> Value {
    failure_rule(json!({"action": "Ignore", "onExitCodes": {"operator": "In", "values": codes}}))
}

fn success_rule(rule: Value) -> Value {
    json!({"successPolicy": {"rules": [rule]}})
}

fn policy(object: &Value) -> RunPolicy {
    let spec = workload(json!({"manifest": object}));
    assert_eq!(spec.pod_rule_problems(), []);
    spec.run_policy().unwrap().clone()
}

fn warnings(name: &str, object: &Value) -> String {
    shown(&workload(json!({"manifest": object})).policy_warnings(&WorkloadName::new(name).unwrap(), object))
}

#[test]
fn retry_fields_imply_the_default_backoff_limit() {
    let on_failure = four(json!({"restartPolicy": "OnFailure"}));
    let restart = |policy| with(spark(), json!({"restartPolicy": policy}));
    for (object, limit, needs_support) in [
        (job(), None, false),
        (indexed(json!({"backoffLimit": 0})), Some(0), false),
        (with(on_failure.clone(), json!({"backoffLimit": 2})), Some(2), true),
        (on_failure, Some(6), true),
        (indexed(ignoring(json!([75]))), Some(6), true),
        (indexed(json!({"backoffLimitPerIndex": 0})), Some(i32::MAX as u32), true),
        (with(four(json!({"subdomain": "peers"})), json!({"backoffLimit": 2})), Some(2), false),
        (with(ray_job(), json!({"backoffLimit": 3})), Some(3), false),
        (restart(json!({"type": "OnFailure", "onFailureRetries": 3})), Some(3), false),
        (restart(json!({"type": "OnFailure"})), None, false),
        (restart(json!({"type": "Never", "onFailureRetries": 3})), None, false),
    ] {
        let policy = policy(&object);
        assert_eq!((policy.backoff_limit, policy.needs_support), (limit, needs_support), "{object}");
    }
}

#[test]
fn names_that_old_agents_replace_need_a_new_one() {
    for object in [
        job_with(json!({"hostname": "a"})),
        with(ray_job(), json!({"jobId": "a"})),
        with(spark(), json!({"driver": {"podName": "a"}})),
    ] {
        assert!(policy(&object).needs_support, "{object}");
    }
}

#[test]
fn completions_deadline_and_success_rules_are_read() {
    assert_eq!(policy(&with(job(), json!({"completions": null}))).completions, None);
    assert_eq!(policy(&with(job(), json!({"completions": null, "parallelism": null}))).completions, Some(1));
    assert_eq!(policy(&indexed(json!({"activeDeadlineSeconds": 5}))).deadline, Some(Span(5000)));
    let rules = policy(&indexed(success_rule(json!({"succeededIndexes": "0,2-3", "succeededCount": 2})))).success_rules;
    assert_eq!(rules, [SuccessRule { indexes: Some([0, 2, 3].into_iter().collect()), count: Some(2) }]);
}

#[test]
fn one_sign_of_communication_makes_ranks() {
    for (pod, sign) in [
        (json!({"subdomain": "peers"}), "subdomain"),
        (json!({"hostNetwork": true}), "hostNetwork"),
        (json!({"containers": [{"env": [{"name": "MASTER_ADDR", "value": "a-0.b"}]}]}), "MASTER_ADDR"),
        (json!({"containers": [{"ports": [{"containerPort": 29500}]}]}), "port 29500"),
        (json!({"containers": [container("1", "1Gi", json!({"rdma/ib": 1}))]}), "rdma/ib"),
        (script("cd /src && /bin/torchrun train.py"), "/bin/torchrun"),
        (script("MASTER_ADDR=localhost; torchrun --nnodes=$N train.py"), "--nnodes"),
        (script("python -c 'import jax; jax.distributed.initialize()'"), "jax.distributed.initialize"),
    ] {
        assert_eq!(policy(&job_with(pod.clone())).restart, Restart::Independent, "only 4 of 10 run at once");
        let object = four(pod);
        assert_eq!(policy(&object).restart, Restart::Together, "{sign}");
        assert!(warnings("sweep", &object).contains(&format!("({sign}), so all restart")), "{sign}");
    }
    let service = json!({"kind": "Service", "name": "peers", "digest": "stored"});
    let spec = workload(json!({"manifest": four(json!({})), "objects": [service]}));
    assert_eq!(spec.run_policy().unwrap().restart, Restart::Together);
}

#[test]
fn pods_that_train_alone_are_independent() {
    for pod in [
        script("pip install accelerate && python shard.py $JOB_COMPLETION_INDEX"),
        script("torchrun --standalone --nproc-per-node 8 train.py"),
        script("accelerate launch --num_machines 1 train.py"),
        script("WORLD_SIZE=8 python train.py --dist-url tcp://127.0.0.1:2345"),
        json!({"containers": [{"ports": [{"name": "metrics", "containerPort": 9090}]}]}),
    ] {
        let object = four(pod);
        assert_eq!(policy(&object).restart, Restart::Independent, "{object}");
        assert_eq!(warnings("sweep", &object), "");
    }
}

#[test]
fn authors_choice_overrides_the_signs() {
    let ranks = four(json!({"subdomain": "peers"}));
    let per_index = with(ranks.clone(), json!({"backoffLimitPerIndex": 1}));
    assert_eq!(policy(&per_index).restart, Restart::Independent);
    assert!(warnings("sweep", &per_index).contains("restarts each alone"));
    for (mut object, word, restart) in
        [(ranks, "independent", Restart::Independent), (job(), "together", Restart::Together)]
    {
        object["metadata"]["annotations"] = json!({RESTART_ANNOTATION: word});
        assert_eq!(policy(&object).restart, restart);
        assert_eq!(warnings("sweep", &object), "");
    }
}

#[test]
fn name_that_a_cluster_would_reject_gets_a_warning() {
    for (object, max) in [(four(json!({})), 61), (ray_job(), 47)] {
        assert_eq!(warnings(&"a".repeat(max), &object), "");
        assert!(warnings(&"a".repeat(max + 1), &object).contains(&format!("at most {max} characters")));
    }
    assert_eq!(warnings("v1.2", &with(job(), json!({"completionMode": "NonIndexed"}))), "");
    assert!(warnings("v1.2", &job()).contains("can't have dots"));
    assert!(warnings("1st", &spark()).contains("begin it with a letter"));
}

#[test]
fn invalid_policy_gets_one_error() {
    let in_container = json!({"containerName": "other", "operator": "NotIn", "values": [0]});
    for (fields, expected) in [
        (json!({"backoffLimit": -1}), "backoffLimit: it is negative"),
        (json!({"backoffLimit": "3"}), "backoffLimit: expected a whole number"),
        (json!({"completionMode": null, "backoffLimitPerIndex": 1}), "it needs indexes"),
        (json!({"maxFailedIndexes": 1}), "set that too"),
        (json!({"backoffLimitPerIndex": 1, "maxFailedIndexes": 5}), "write at most 4"),
        (json!({"backoffLimitPerIndex": 1, "completions": 100_001}), "maxFailedIndexes: it is missing"),
        (json!({"podFailurePolicy": {}, "podReplacementPolicy": "TerminatingOrFailed"}), "write Failed"),
        (failure_rule(json!({"action": "Ignore"})), "rules[0]: set either"),
        (failure_rule(json!({"action": "FailIndex", "onPodConditions": [{"type": "A"}]})), "action: FailIndex needs"),
        (failure_rule(json!({"action": "Count", "onExitCodes": in_container})), "there is no container"),
        (ignoring(json!([])), "values: write a list"),
        (ignoring(json!([0])), "0 means success"),
        (ignoring(json!([2, 1])), "ascending order"),
        (json!({"successPolicy": {}}), "rules: it is empty"),
        (success_rule(json!({})), "rules[0]: set succeededIndexes"),
        (success_rule(json!({"succeededIndexes": "2,1"})), "write ascending indexes"),
        (success_rule(json!({"succeededIndexes": "0-4"})), "there is no index 4"),
        (success_rule(json!({"succeededIndexes": "0-1", "succeededCount": 3})), "write at most 2"),
    ] {
        let problems = workload(json!({"manifest": indexed(fields)})).pod_rule_problems();
        assert!(problems.len() == 1 && shown(&problems).contains(expected), "{expected}: {problems:?}");
    }
}

#[test]
fn omitted_completion_mode_means_indexed_unless_that_overrides_a_field() {
    let omitted = |pod, completions: u32| with(job_with(pod), json!({"completions": completions}));
    assert!(policy(&omitted(json!({}), 4)).is_indexed);
    assert!(policy(&omitted(json!({"subdomain": "peers"}), 1)).is_indexed);
    let mut dotted = omitted(json!({}), 4);
    dotted["metadata"]["name"] = json!("v1.2");
    let written = indexed(json!({"completionMode": "NonIndexed"}));
    for job in
        [written, dotted, omitted(json!({"hostname": "h"}), 4), omitted(json!({}), 1), omitted(json!({}), 100_001)]
    {
        assert!(!policy(&job).is_indexed, "{job}");
    }
}
