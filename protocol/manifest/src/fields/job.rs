//! The fields of a `Job`.

use super::metadata::{MANAGED_BY, METADATA, STATUS, SUSPEND, TYPE};
use super::pod::{OWN_GANG, TEMPLATE};
use super::{Row, Table, changed, honoured, is_set, kept, nested, shared};

pub(super) const FIXED_NAMES: &[&str] = &["/spec/template/spec/subdomain"];

pub(super) const JOB: Table = Table { title: "Job", rows: &[TYPE, METADATA, nested("spec", SPEC), STATUS] };

const SPEC: &[Row] = &[
    shared("template", &TEMPLATE),
    kept("completionMode"),
    honoured("parallelism", "that many pods are placed and started together"),
    honoured("completions", "independent pods that have succeeded count across attempts"),
    honoured("backoffLimit", "counts the job's own failures across attempts").since_level_7(),
    honoured("backoffLimitPerIndex maxFailedIndexes", "count across attempts").since_level_7(),
    nested("podFailurePolicy", &[nested("rules", FAILURE_RULE)]).since_level_7(),
    nested(
        "successPolicy",
        &[nested("rules", &[honoured("succeededCount succeededIndexes", "count across attempts")])],
    ),
    honoured("activeDeadlineSeconds", "counts from the first start, across attempts"),
    SUSPEND,
    honoured("ttlSecondsAfterFinished", "becomes the workload's `ttlAfterFinished`"),
    changed(
        "podReplacementPolicy",
        |field| field.value != "Failed",
        "a pod is replaced only once it has ended, so that nothing runs twice: write Failed, or leave it out",
    ),
    honoured("selector", "the cluster generates a new one"),
    changed(
        "manualSelector",
        is_set,
        "the Job gets a generated selector and adopts no pods: leave out manualSelector and selector",
    ),
    MANAGED_BY,
    changed("scheduling", is_set, OWN_GANG),
];

const FAILURE_RULE: &[Row] =
    &[honoured("action onExitCodes onPodConditions", "apply to each independent pod, or to the first rank that fails")];
