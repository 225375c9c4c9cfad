//! The fields of a `RayJob`.

use super::metadata::{LOST_HEAD, MANAGED_BY, METADATA, STATUS, SUSPEND, TYPE};
use super::pod::TEMPLATE;
use super::{Row, Table, changed, checked, extended, honoured, is_set, kept, nested, shared};

pub(super) const FIXED_NAMES: &[&str] = &["/spec/rayClusterSpec/headGroupSpec/headService/metadata/name"];

const NO_AUTOSCALER: &str = "Tidewater resizes the groups instead of Ray's autoscaler: leave it out, and set minReplicas and \
             maxReplicas";

pub(super) const RAY_JOB: Table = Table { title: "RayJob", rows: &[TYPE, METADATA, nested("spec", SPEC), STATUS] };

const SPEC: &[Row] = &[
    shared("rayClusterSpec", &CLUSTER),
    shared("submitterPodTemplate", &TEMPLATE),
    kept(
        "activeDeadlineSeconds entrypoint entrypointNumCpus entrypointNumGpus entrypointResources metadata \
             preRunningDeadlineSeconds runtimeEnvYAML",
    ),
    kept("jobId").since_level_7(),
    nested("submitterConfig", &[kept("backoffLimit").since_level_7()]),
    honoured("backoffLimit", "each retry is a new attempt").since_level_7(),
    SUSPEND,
    checked("submissionMode", "`HTTPMode` and `SidecarMode` become `K8sJobMode`, with a warning"),
    checked("clusterSelector", "rejected"),
    changed(
        "shutdownAfterJobFinishes",
        |field| !is_set(field),
        "the Ray cluster is always deleted when the job ends, to return its GPUs: write true",
    ),
    changed(
        "ttlSecondsAfterFinished deletionStrategy",
        is_set,
        "the Ray cluster is deleted as soon as the job ends, and its record stays: leave it out, and set \
             spec.ttlAfterFinished of a Workload to delete the record",
    ),
    MANAGED_BY,
];

const CLUSTER: Table = Table {
    title: "Ray cluster",
    rows: &[
        kept("headServiceAnnotations rayVersion"),
        nested("upgradeStrategy", &[kept("type")]),
        nested("headGroupSpec", HEAD),
        nested("workerGroupSpecs", WORKERS),
        honoured("enableInTreeAutoscaling", "makes the workload elastic"),
        changed("autoscalerOptions", is_set, NO_AUTOSCALER),
        changed(
            "authOptions",
            is_set,
            "a cluster that isolates jobs replaces it with a token for each attempt: leave it out, and connect \
             with `tidewater dashboard`",
        ),
        changed("gcsFaultToleranceOptions", is_set, LOST_HEAD),
        changed("suspend", is_set, "it is dropped, so the Ray cluster starts: write spec.suspend of the RayJob"),
        MANAGED_BY,
    ],
};

const HEAD: &[Row] =
    &[shared("template", &TEMPLATE), kept("enableIngress headService labels rayStartParams resources serviceType")];

const WORKERS: &[Row] = &[
    shared("template", &TEMPLATE),
    kept("labels numOfHosts resources"),
    nested("scaleStrategy", &[kept("workersToDelete")]),
    extended("rayStartParams", "`num-gpus`, if the GPUs come from a claim"),
    checked(
        "replicas minReplicas maxReplicas",
        "the group's size, or its limits if it autoscales; a minimum of 0 and a missing maximum then get a \
             warning",
    ),
    checked("suspend", "`true` is rejected"),
    changed(
        "groupName",
        |field| field.value.as_str().is_some_and(|name| name.contains(|c| matches!(c, 'A'..='Z' | '_' | '.'))),
        "capitals become lower case, and '_' and '.' become '-', also in the label ray.io/group: write it \
             that way",
    ),
    changed("idleTimeoutSeconds", is_set, NO_AUTOSCALER),
];
