//! The fields of a `SparkApplication`.

use super::metadata::{LABELS, METADATA, OTHER_QUEUE, PRIORITY_CLASS, STATUS, SUSPEND, TYPE};
use super::pod::{AFFINITY, GRACE_PERIOD, TEMPLATE};
use super::{Row, Table, changed, checked, honoured, is_set, kept, nested, shared};

pub(super) const FIXED_NAMES: &[&str] = &[
    "/spec/driver/podName",
    "/spec/sparkConf/spark.kubernetes.driver.pod.name",
    "/spec/sparkConf/spark.kubernetes.executor.podNamePrefix",
];

const ONE_EXECUTOR: &str = "0 becomes 1, because one executor starts with the driver and stays: write 1 or more";
const MAX_EXECUTORS: &str = "the limit of the elastic workload; a missing one gets a warning";
const SERVICE: Row = kept(
    "ingressAnnotations ingressTLS serviceAnnotations serviceLabels servicePort servicePortName \
             serviceType",
);

pub(super) const APPLICATION: Table =
    Table { title: "SparkApplication", rows: &[TYPE, METADATA, nested("spec", SPEC), STATUS] };

const SPEC: &[Row] = &[
    shared("driver executor", &ROLE),
    shared("sparkConf", &PROPERTIES),
    kept(
        "arguments batchScheduler hadoopConf hadoopConfigMap image imagePullPolicy imagePullSecrets \
             mainApplicationFile mainClass memoryOverheadFactor nodeSelector proxyUser pythonVersion \
             sparkConfigMap sparkVersion type volumes",
    ),
    checked("mode", "only `cluster` is accepted"),
    SUSPEND,
    honoured("timeToLiveSeconds", "becomes the workload's `ttlAfterFinished`"),
    changed(
        "failureRetries retryInterval",
        is_set,
        "it has no effect, as with the Spark operator: write restartPolicy",
    ),
    nested("restartPolicy", RESTART_POLICY),
    nested("dynamicAllocation", DYNAMIC_ALLOCATION),
    nested(
        "batchSchedulerOptions",
        &[kept("resources"), checked("priorityClassName", PRIORITY_CLASS), changed("queue", is_set, OTHER_QUEUE)],
    ),
    nested("deps", &[kept("archives excludePackages files jars packages pyFiles repositories")]),
    nested("driverIngressOptions", &[SERVICE, kept("ingressURLFormat")]),
    nested("sparkUIOptions", &[SERVICE]),
    nested(
        "monitoring",
        &[
            kept("exposeDriverMetrics exposeExecutorMetrics metricsProperties metricsPropertiesFile"),
            nested("prometheus", &[kept("configFile configuration jmxExporterJar port portName")]),
        ],
    ),
];

const RESTART_POLICY: &[Row] = &[
    changed(
        "type",
        |field| field.value == "Always",
        "Always restarts the application after each failure, but not after a success: write OnFailure with \
             onFailureRetries",
    )
    .since_level_7(),
    honoured("onFailureRetries onFailureRetryInterval", "each retry is a new attempt, one interval after the failure"),
    changed(
        "onSubmissionFailureRetries onSubmissionFailureRetryInterval",
        is_set,
        "Tidewater retries a failed submission by its own rules for failures of the infrastructure: leave it out",
    ),
];

const DYNAMIC_ALLOCATION: &[Row] = &[
    kept("enabled initialExecutors shuffleTrackingEnabled shuffleTrackingTimeout"),
    changed("minExecutors", |field| !is_set(field) && field.parent["enabled"] == true, ONE_EXECUTOR),
    checked("maxExecutors", MAX_EXECUTORS),
];

const PROPERTIES: Table = Table {
    title: "Spark properties",
    rows: &[
        changed("spark.dynamicAllocation.minExecutors", |field| field.value == "0", ONE_EXECUTOR),
        checked("spark.dynamicAllocation.maxExecutors", MAX_EXECUTORS),
        checked("spark.kubernetes.*.podTemplateFile", "warns that the file is ignored"),
        kept("*"),
    ],
};

const ROLE: Table = Table {
    title: "Spark driver and executor",
    rows: &[
        shared("template", &TEMPLATE),
        LABELS,
        kept(
            "configMaps coreLimit coreRequest cores deleteOnTermination dnsConfig env envFrom envSecretKeyRefs \
             envVars hostAliases hostNetwork image initContainers javaOptions kubernetesMaster lifecycle memory \
             memoryLimit memoryOverhead nodeSelector podSecurityContext ports schedulerName secrets \
             securityContext serviceAccount serviceAnnotations serviceLabels shareProcessNamespace sidecars \
             tolerations volumeMounts",
        ),
        kept("podName").since_level_7(),
        honoured("instances", "that many executors are placed, unless they are allocated dynamically"),
        nested("gpu", &[honoured("name quantity", "requested in the template, as the nodes offer them")]),
        AFFINITY,
        checked("priorityClassName", PRIORITY_CLASS),
        GRACE_PERIOD,
    ],
};
