//! The written cases.

use serde_json::json;

use super::case::Step::{
    Evict, EvictSlowly, Exit, ExitUnseen, Expire, Hold, Move, Preempt, Run, SetSuspend, Suspended,
};
use super::case::{Case, FAILS_INDEX, FAILS_JOB, IGNORED, RACK_LABEL, disruption_rule, exit_code_rule};
use super::differences::Difference;
use crate::landing::objects::{HOST, REQUIRED, labels};

pub fn all() -> Vec<Case> {
    [finished_work(), retries(), policies_after_a_stop(), lifetimes(), names(), differences()].concat()
}

fn finished_work() -> Vec<Case> {
    let shards = |name, step| Case::new(name).indexed(8, 2).gpus(4).succeed(0..4).settle(2, 4).then([step]);
    let next = Case::new("next").gpus(8).succeed([0]);
    vec![
        shards("shards-evicted", Evict(4)).settle(2, 4).succeed(4..8),
        shards("shards-preempted", Preempt).settle(2, 4).succeed(4..8),
        shards("shards-moved", Move).succeed(4..7).then([ExitUnseen(7, 0)]),
        Case::new("straggler").indexed(4, 4).gpus(8).nodes(4).succeed(0..3).then([Run(next.into()), Exit(3, 0)]),
        Case::new("completions").spec(json!({"completions": 4, "parallelism": 2})).succeed(0..4),
        Case::new("completions-held")
            .spec(json!({"completionMode": "NonIndexed", "completions": 3, "parallelism": 2}))
            .succeed(0..2)
            .settle(1, 2)
            .then([Hold])
            .settle(1, 2)
            .succeed([0]),
        Case::new("work-queue")
            .spec(json!({"parallelism": 2, "backoffLimit": 1}))
            .settle(2, 0)
            .succeed([0])
            .settle(1, 1)
            .then([Exit(0, 1)]),
    ]
}

fn retries() -> Vec<Case> {
    vec![
        Case::new("bad-index")
            .indexed(6, 2)
            .spec(json!({"backoffLimitPerIndex": 0, "maxFailedIndexes": 3}))
            .then([Exit(0, 0), Exit(1, 1)])
            .succeed(2..6),
        Case::new("backoff-limit").spec(json!({"backoffLimit": 3})).then([Exit(0, 1), Exit(0, 0)]),
        Case::new("on-failure").pod(json!({"restartPolicy": "OnFailure"})).then([Exit(0, 1)]).settle(1, 0).succeed([0]),
        Case::new("ignored-exit")
            .spec(json!({"backoffLimit": 0}))
            .failure_rules(&[exit_code_rule("Ignore", IGNORED)])
            .then([Exit(0, IGNORED), Exit(0, 0)]),
        Case::new("fatal-eviction").failure_rules(&[disruption_rule("FailJob")]).settle(1, 0).then([Evict(0)]),
        Case::new("last-rank-fails")
            .ranks(2)
            .spec(json!({"backoffLimit": 0}))
            .settle(2, 0)
            .then([Exit(0, 0), Exit(1, 1)]),
        Case::new("ranks-give-up")
            .ranks(2)
            .spec(json!({"backoffLimit": 1}))
            .settle(2, 0)
            .then([Exit(1, 1)])
            .settle(2, 0)
            .then([Exit(0, 1)]),
    ]
}

/// After a stop, the coordinator applies these rules instead of the Job controller.
fn policies_after_a_stop() -> Vec<Case> {
    let job = |name, spec| Case::new(name).indexed(4, 2).spec(spec).succeed([0]).settle(2, 1);
    let stop = |case: Case, step| case.settle(2, 1).then([step]).settle(2, 1);
    vec![
        stop(job("budget-kept", json!({"backoffLimit": 1})).then([Exit(1, 1)]), Preempt).then([Exit(2, 1)]),
        stop(job("index-budget-kept", json!({"backoffLimitPerIndex": 1})).then([Exit(1, 1)]), Move)
            .then([Exit(1, 1), Exit(2, 1)])
            .succeed([3, 2]),
        stop(job("max-failed", json!({"backoffLimitPerIndex": 2, "maxFailedIndexes": 0})), Hold)
            .failure_rules(&[exit_code_rule("FailIndex", FAILS_INDEX)])
            .then([Exit(2, FAILS_INDEX)]),
        stop(job("fatal-exit", json!({"backoffLimitPerIndex": 1})), Hold)
            .failure_rules(&[exit_code_rule("FailJob", FAILS_JOB)])
            .then([Exit(1, FAILS_JOB)]),
        stop(job("enough", json!({"successPolicy": {"rules": [{"succeededCount": 2}]}})), Preempt).succeed([2]),
    ]
}

fn lifetimes() -> Vec<Case> {
    // It needs the whole node, so it shows that a suspended Job holds nothing.
    let other = Case::new("overtaker").gpus(8).succeed([0]);
    vec![
        Case::new("suspended").spec(json!({"suspend": true})).then([
            Suspended,
            Run(other.into()),
            Suspended,
            SetSuspend(false),
            Exit(0, 0),
        ]),
        Case::new("suspended-midway")
            .indexed(3, 2)
            .succeed([1])
            .settle(2, 1)
            .then([SetSuspend(true), Suspended, SetSuspend(false)])
            .succeed([0, 2]),
        Case::new("expires").spec(json!({"ttlSecondsAfterFinished": 2})).then([Exit(0, 0), Expire]),
        Case::new("deadline").spec(json!({"activeDeadlineSeconds": 20, "backoffLimit": 3})),
        // The coordinator notices this deadline, usually before the cluster has a Job.
        Case::new("early-deadline").spec(json!({"activeDeadlineSeconds": 1, "backoffLimit": 3})),
    ]
}

fn names() -> Vec<Case> {
    let affine = |name: &str, kind: &str, key: &str| {
        let term = json!({"topologyKey": key, "labelSelector": {"matchLabels": {"job-name": name}}});
        Case::new(name).indexed(2, 2).pod(json!({"affinity": {kind: {REQUIRED: [term]}}})).settle(2, 0).succeed(0..2)
    };
    let sharer = |name| {
        let app = json!({"app": "train"});
        Case::new(name).indexed(2, 2).spec(json!({"template": labels(app.clone())})).service("peers", app).settle(2, 0)
    };
    vec![
        affine("apart", "podAntiAffinity", HOST).nodes(2),
        affine("together", "podAffinity", RACK_LABEL).gpus(8).nodes(4),
        Case::new("server")
            .pod(json!({"hostname": "store"}))
            .service("stores", json!({"job-name": "server"}))
            .succeed([0]),
        sharer("run-a").then([Run(sharer("run-b").succeed(0..2).into())]).succeed(0..2),
    ]
}

fn differences() -> Vec<Case> {
    let failed = ["Failed=True BackoffLimitExceeded", "FailureTarget=True BackoffLimitExceeded"];
    let complete = ["Complete=True CompletionsReached", "SuccessCriteriaMet=True CompletionsReached"];
    vec![
        Case::new("omitted-limit").then([Exit(0, 1), Exit(0, 0)]).demonstrates(
            Difference::OmittedBackoffLimit,
            json!({"conditions": failed, "succeeded": 0, "hasCompletionTime": false, "finished": [], "racks": 0}),
        ),
        Case::new("evicted").spec(json!({"backoffLimit": 0})).settle(1, 0).then([Evict(0), Exit(0, 0)]).demonstrates(
            Difference::FreeDisruptions,
            json!({
                "conditions": complete, "succeeded": 1, "failed": 0, "hasCompletionTime": true,
                "finished": ["job evicted"], "racks": 1,
            }),
        ),
        Case::new("slow-shutdown")
            .indexed(2, 2)
            .settle(2, 0)
            .then([EvictSlowly(0)])
            .succeed(0..2)
            .demonstrates(Difference::ReplacementWaits, json!({"hasOverlap": false})),
        Case::new("task-restarts")
            .indexed(2, 1)
            .pod(json!({"restartPolicy": "OnFailure"}))
            .succeed([0])
            .settle(1, 1)
            .then([Hold, Exit(1, 1), Exit(1, 0)])
            .demonstrates(Difference::RestartsAsPods, json!({"failed": 1})),
        Case::new("ddp")
            .ranks(2)
            .spec(json!({"backoffLimit": 1}))
            .settle(2, 0)
            .succeed([0])
            .settle(1, 1)
            .then([Exit(1, 1), Exit(1, 0)])
            .demonstrates(
                Difference::RanksRestartTogether,
                json!({"finished": ([0, 0, 1].map(|rank| format!("job ddp, index {rank}, host ddp-{rank}, subdomain ddp")))}),
            ),
    ]
}
