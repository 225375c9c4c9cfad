//! The fields of pod templates.

use protocol::workload::MAX_GRACE_PERIOD;
use serde_json::Value;

use super::metadata::{LABELS, OTHER_PRIORITY, PRIORITY_CLASS, SET_BY_SERVER};
use super::{Row, Table, Written, changed, checked, extended, is_set, kept, nested, shared};

/// The variables that the agent sets in every container, after `TIDEWATER_`.
const OWN_VARIABLES: [&str; 8] = ["ATTEMPT", "CLUSTER", "GROUP", "INDEX", "MEMBER", "NODE", "POOL", "WORKLOAD"];
pub(super) const OWN_GANG: &str =
    "Tidewater forms the gang itself, and only clusters that know this field accept it: leave it out";
const RESTRICTED: &str = "what a restricted namespace requires";

pub(super) const TEMPLATE: Table = Table {
    title: "Pod template",
    rows: &[
        nested("metadata", &[LABELS, kept("finalizers generateName name namespace ownerReferences"), SET_BY_SERVER]),
        POD_SPEC,
    ],
};

pub(super) const POD_SPEC: Row = nested("spec", SPEC);

pub(super) const AFFINITY: Row = checked("affinity", "required terms are planned; preferred ones get a warning");
pub(super) const GRACE_PERIOD: Row = changed(
    "terminationGracePeriodSeconds",
    |field| field.value.as_u64() > Some(MAX_GRACE_PERIOD.0 / 1000),
    "more than a day is cut to one day: write at most 86400",
);

const SPEC: &[Row] = &[
    shared("containers initContainers", &CONTAINER),
    kept(
        "activeDeadlineSeconds automountServiceAccountToken dnsConfig dnsPolicy enableServiceLinks \
             ephemeralContainers hostAliases hostIPC hostNetwork hostPID hostUsers hostnameOverride \
             imagePullSecrets nodeSelector os overhead readinessGates resources runtimeClassName schedulerName \
             serviceAccount serviceAccountName setHostnameAsFQDN shareProcessNamespace subdomain workloadRef",
    ),
    kept("hostname").since_level_7(),
    extended("resourceClaims", "a claim for GPUs, where nodes offer them that way"),
    extended("securityContext", RESTRICTED),
    extended("tolerations", "those for GPU nodes and the pool's nodes"),
    extended("volumes", "secrets, tokens and the guard for failover"),
    AFFINITY,
    checked("topologySpreadConstraints", "`DoNotSchedule` is planned; `ScheduleAnyway` gets a warning"),
    checked("nodeName", "rejected"),
    checked("priorityClassName", PRIORITY_CLASS),
    changed("priority", is_set, OTHER_PRIORITY),
    changed(
        "preemptionPolicy",
        |field| field.value == "Never",
        "Never does not keep Tidewater from preempting others for this job: lower its tidewater.dev/priority",
    ),
    changed(
        "restartPolicy",
        |field| {
            is_set(field)
                && field.value != "Never"
                && field.kind.is_some_and(|kind| kind != "Job" || field.value != "OnFailure")
        },
        "it becomes Never, except for OnFailure in a Job: write Never, and set the retries of the whole \
             object",
    )
    .since_level_7(),
    changed(
        "schedulingGates",
        is_set,
        "gated pods hold their GPUs and quota, and only the chosen cluster can release them: write \
             spec.suspend: true, and run `tidewater release`",
    ),
    GRACE_PERIOD,
    changed("schedulingGroup", is_set, OWN_GANG),
];

const CONTAINER: Table = Table {
    title: "Container",
    rows: &[
        kept(
            "envFrom image imagePullPolicy livenessProbe name ports readinessProbe resizePolicy startupProbe \
             stdin stdinOnce terminationMessagePath terminationMessagePolicy tty volumeDevices workingDir",
        ),
        extended("command args", "with failover, the guard that starts them"),
        extended("lifecycle", "a `preStop` hook that passes SIGTERM on, unless there is one"),
        extended("securityContext", RESTRICTED),
        extended("volumeMounts", "secrets, tokens and the guard for failover"),
        checked(
            "resources",
            "GPUs are requested as their nodes offer them; missing requests get defaults and a warning",
        ),
        changed(
            "env",
            sets_own_variable,
            "Tidewater overrides its own TIDEWATER_ variables, PYTHONUNBUFFERED, and NVIDIA_VISIBLE_DEVICES in \
             pods without GPUs: leave them out, and request GPUs in resources",
        ),
        changed(
            "restartPolicy restartPolicyRules",
            restarts_outside_job,
            "in a RayJob or SparkApplication only sidecars restart: leave it out, and set the retries of the \
             whole object",
        ),
    ],
};

fn sets_own_variable(env: &Written<'_>) -> bool {
    let resources = &env.parent["resources"];
    let mut limits = resources["limits"].as_object().into_iter().flat_map(|limits| limits.keys());
    let has_gpus = limits.any(|name| name.starts_with("nvidia.com/")) || !resources["claims"].is_null();
    let is_overridden = |variable: &Value| match variable["name"].as_str().unwrap_or_default() {
        "PYTHONUNBUFFERED" => variable["value"] == "" || variable["value"] == "0",
        "NVIDIA_VISIBLE_DEVICES" => !has_gpus && variable["value"] != "void",
        name => name.strip_prefix("TIDEWATER_").is_some_and(|rest| OWN_VARIABLES.contains(&rest)),
    };
    env.value.as_array().is_some_and(|variables| variables.iter().any(is_overridden))
}

fn restarts_outside_job(field: &Written<'_>) -> bool {
    let is_sidecar = field.path.contains(".initContainers[") && field.parent["restartPolicy"] == "Always";
    field.kind.is_some_and(|kind| kind != "Job") && !is_sidecar && is_set(field) && field.value != "Never"
}
