"""The objects of the API. Generated from its OpenAPI schema by generate_types.py. Do not edit."""

# fmt: off
from typing import Any, Literal, TypedDict


class WorkloadMetadata(TypedDict, total=False):
    annotations: dict[str, str]
    creationTimestamp: str
    deletionTimestamp: str
    finalizers: list[str]
    generateName: str
    generation: int
    labels: dict[str, str]
    managedFields: list[dict[str, Any]]
    name: str
    namespace: str
    ownerReferences: list[dict[str, Any]]
    resourceVersion: str
    uid: str


class WorkloadSpecArray(TypedDict, total=False):
    indexes: str
    maxFailed: int
    parallelism: int
    parameters: list[dict[str, str]]


class WorkloadSpecBatchGroup(TypedDict, total=False):
    count: int
    cpu: int | float | str
    gpu: list[str]
    gpus: int | float | str
    max: int
    memory: int | float | str
    min: int
    name: str


class WorkloadSpecBatch(TypedDict, total=False):
    command: list[str]
    groups: list[WorkloadSpecBatchGroup]
    image: str
    launcher: Literal["torch"]


class WorkloadSpecData(TypedDict, total=False):
    name: str
    require: bool
    uri: str


class WorkloadSpecDependsOn(TypedDict, total=False):
    outcome: Literal["success", "any"]
    workload: str


class WorkloadSpecPlacementClusters(TypedDict, total=False):
    avoid: list[str]
    prefer: list[str]
    require: list[str]


class WorkloadSpecPlacementRegions(TypedDict, total=False):
    prefer: list[str]
    require: list[str]


class WorkloadSpecPlacementTopology(TypedDict, total=False):
    prefer: str
    require: str
    segment: int
    segmentLevel: str
    waitFor: int | float | str


class WorkloadSpecPlacementZones(TypedDict, total=False):
    prefer: list[str]
    require: list[str]


class WorkloadSpecPlacement(TypedDict, total=False):
    clusters: WorkloadSpecPlacementClusters
    maxCostPerHour: int | float | str
    pin: bool
    regions: WorkloadSpecPlacementRegions
    sameClusterAs: str
    spot: Literal["allow", "never"]
    spread: Literal["none", "nodes"]
    topology: WorkloadSpecPlacementTopology
    zones: WorkloadSpecPlacementZones


class WorkloadSpecRayHead(TypedDict, total=False):
    cpu: int | float | str
    memory: int | float | str


class WorkloadSpecRayJob(TypedDict, total=False):
    entrypointCpu: int | float | str
    entrypointGpus: int | float | str
    entrypointMemory: int | float | str
    entrypointResources: str
    metadata: dict[str, str]
    runtimeEnv: str
    submissionId: str


class WorkloadSpecRayWorker(TypedDict, total=False):
    count: int
    cpu: int | float | str
    gpu: list[str]
    gpus: int | float | str
    max: int
    memory: int | float | str
    min: int
    name: str


class WorkloadSpecRay(TypedDict, total=False):
    entrypoint: str
    head: WorkloadSpecRayHead
    image: str
    job: WorkloadSpecRayJob
    workers: list[WorkloadSpecRayWorker]


class WorkloadSpecRetries(TypedDict, total=False):
    backoff: int | float | str
    limit: int


class WorkloadSpecSchedule(TypedDict, total=False):
    concurrency: Literal["Allow", "Forbid", "Replace"]
    cron: str
    keepFailed: int
    keepSucceeded: int
    startingDeadline: int | float | str
    timeZone: str


class WorkloadSpecSecret(TypedDict, total=False):
    env: str
    key: str
    mountPath: str
    name: str


class WorkloadSpecSparkDriver(TypedDict, total=False):
    cpu: int | float | str
    memory: int | float | str


class WorkloadSpecSparkExecutors(TypedDict, total=False):
    count: int
    cpu: int | float | str
    gpu: list[str]
    gpus: int | float | str
    max: int
    memory: int | float | str
    min: int
    name: str


WorkloadSpecSpark = TypedDict("WorkloadSpecSpark", {
    "arguments": list[str],
    "class": str,
    "conf": dict[str, str],
    "driver": WorkloadSpecSparkDriver,
    "executors": WorkloadSpecSparkExecutors,
    "image": str,
    "main": str,
}, total=False)


class WorkloadSpecToken(TypedDict, total=False):
    audience: str
    expiration: int | float | str
    mountPath: str


class WorkloadSpecVolume(TypedDict, total=False):
    claim: str
    mountPath: str
    readOnly: bool
    shared: bool
    subPath: str


class WorkloadSpec(TypedDict, total=False):
    array: WorkloadSpecArray
    batch: WorkloadSpecBatch
    checkpointInterval: int | float | str
    code: str
    data: list[WorkloadSpecData]
    dependsOn: list[WorkloadSpecDependsOn]
    env: dict[str, str]
    expectedDuration: int | float | str
    failoverAfter: int | float | str
    gracePeriod: int | float | str
    hold: bool
    idleTimeout: int | float | str
    manifest: dict[str, Any]
    objects: list[dict[str, Any]]
    onClusterLoss: Literal["wait", "failover"]
    placement: WorkloadSpecPlacement
    podTemplate: dict[str, Any]
    pool: str
    preemptible: bool
    priority: int
    ray: WorkloadSpecRay
    retries: WorkloadSpecRetries
    schedule: WorkloadSpecSchedule
    secrets: list[WorkloadSpecSecret]
    setup: str
    spark: WorkloadSpecSpark
    timeLimit: int | float | str
    tokens: list[WorkloadSpecToken]
    ttlAfterFinished: int | float | str
    volumes: list[WorkloadSpecVolume]
    workingDir: str


class WorkloadStatusAttemptId(TypedDict, total=False):
    number: int
    workload: str


class WorkloadStatusAttemptStop(TypedDict, total=False):
    gracePeriod: int | float | str
    killed: bool
    requestedAt: str
    requestedBy: str


class WorkloadStatusAttempt(TypedDict, total=False):
    boundAt: str
    cluster: str
    endedAt: str
    exitCode: int
    id: WorkloadStatusAttemptId
    notice: str
    placement: list[str]
    runningAt: str
    state: str
    stop: WorkloadStatusAttemptStop


class WorkloadStatusBlockedBy(TypedDict, total=False):
    cancelled: bool
    workload: str


class WorkloadStatusCompletions(TypedDict, total=False):
    indexed: bool
    succeeded: int
    total: int


class WorkloadStatusCondition(TypedDict, total=False):
    lastTransitionTime: str
    message: str
    reason: str
    status: str
    type: str


class WorkloadStatusResources(TypedDict, total=False):
    cpuMilli: int
    gpuMilli: int
    memoryMib: int


class WorkloadStatusScheduleRun(TypedDict, total=False):
    name: str
    outcome: str
    tick: str


class WorkloadStatusSchedule(TypedDict, total=False):
    lastSuccess: str
    lastTick: str
    nextTick: str
    runs: list[WorkloadStatusScheduleRun]


class WorkloadStatusServing(TypedDict, total=False):
    addresses: list[str]
    desiredPods: int
    ready: bool
    readyPods: int


class WorkloadStatusSize(TypedDict, total=False):
    max: int
    members: int
    min: int


class WorkloadStatusTaskOf(TypedDict, total=False):
    commit: str
    index: int
    parameters: dict[str, str]
    workload: str


class WorkloadStatusTasks(TypedDict, total=False):
    cancelled: int
    failed: int
    firstFailedIndexes: str
    queued: int
    running: int
    succeeded: int
    total: int


class WorkloadStatusTimeline(TypedDict, total=False):
    at: str
    message: str
    phase: str


class WorkloadStatus(TypedDict, total=False):
    attempts: list[WorkloadStatusAttempt]
    blockedBy: WorkloadStatusBlockedBy
    cluster: str
    completions: WorkloadStatusCompletions
    conditions: list[WorkloadStatusCondition]
    framework: Literal["ray", "spark", "batch"]
    kind: str
    message: str
    observedGeneration: int
    phase: str
    placeInQueue: int
    pool: str
    region: str
    resources: WorkloadStatusResources
    schedule: WorkloadStatusSchedule
    serving: WorkloadStatusServing
    size: WorkloadStatusSize
    submittedBy: str
    taskOf: WorkloadStatusTaskOf
    tasks: WorkloadStatusTasks
    timeline: list[WorkloadStatusTimeline]


class Workload(TypedDict, total=False):
    apiVersion: str
    kind: str
    metadata: WorkloadMetadata
    spec: WorkloadSpec
    status: WorkloadStatus


class CapacityGang(TypedDict, total=False):
    fits: dict[str, int]
    gpusPerNode: int
    largest: int
    nodes: int
    within: str


class CapacityNodeGroup(TypedDict, total=False):
    bootTimeMs: int
    cluster: str
    gpusPerNode: int
    held: int
    incoming: int
    max: int
    name: str
    nodes: int
    obstacle: str
    pausedUntil: int
    possible: int
    priceMilli: int
    sku: str
    spot: bool


class CapacityRowGpus(TypedDict, total=False):
    foreign: int
    free: int
    ghosts: int
    held: int
    sick: int
    total: int


class CapacityRow(TypedDict, total=False):
    activityPercent: int
    ageMs: int
    cluster: str
    freeCpuMilli: int
    freeMemoryMib: int
    gpus: CapacityRowGpus
    nodes: int
    priceMilli: int
    region: str
    sharing: Any
    sku: str
    source: str


class Capacity(TypedDict, total=False):
    cordoned: list[str]
    gang: CapacityGang
    nodeGroups: list[CapacityNodeGroup]
    rows: list[CapacityRow]
