//! The fields that all kinds have, and the labels and annotations of other schedulers.

use super::{Row, Table, Written, changed, checked, honoured, is_set, kept, shared};

pub(super) const TYPE: Row = kept("apiVersion kind");
pub(super) const METADATA: Row = shared("metadata", &OF_OBJECT);
pub(super) const STATUS: Row = honoured("status", "dropped, as by any API server");
pub(super) const SUSPEND: Row = honoured("suspend", "holds the workload, unless it has Kueue's queue label");
pub(super) const MANAGED_BY: Row = changed(
    "managedBy",
    |field| field.value != "kubernetes.io/job-controller" && field.value != "ray.io/kuberay-operator",
    "no other controller gets the job, because Tidewater chooses its cluster: leave it out",
);
pub(super) const LABELS: Row = shared("labels annotations", &KEYS);
pub(super) const SET_BY_SERVER: Row = honoured(
    "creationTimestamp deletionGracePeriodSeconds deletionTimestamp generation managedFields \
             resourceVersion selfLink uid",
    "the cluster sets its own",
);

pub(super) const PRIORITY_CLASS: &str =
    "warns that it does not order the queue, and that it is replaced where it could evict other jobs";
pub(super) const OTHER_QUEUE: &str = "it does not choose Tidewater's queue: set the label tidewater.dev/pool";
pub(super) const OTHER_PRIORITY: &str =
    "it does not order Tidewater's queue: set the annotation tidewater.dev/priority";
pub(super) const LOST_HEAD: &str =
    "a lost Ray head is not replaced, and the whole job starts again: resume from a checkpoint instead";

const OF_OBJECT: Table = Table {
    title: "Metadata",
    rows: &[
        honoured("name generateName namespace", "name the workload, and its object in the cluster"),
        LABELS,
        changed(
            "finalizers",
            is_set,
            "they are dropped, so nothing delays the deletion: leave them out, and clean up within the job",
        ),
        changed(
            "ownerReferences",
            is_set,
            "they are dropped, so the job outlives its owner: leave them out, and delete the workload itself",
        ),
        SET_BY_SERVER,
    ],
};

const KEYS: Table = Table {
    title: "Labels and annotations",
    rows: &[
        changed(
            "tidewater.dev/pool kueue.x-k8s.io/queue-name kueue.x-k8s.io/priority-class \
             kueue.x-k8s.io/max-exec-time-seconds",
            |field| !field.path.starts_with("metadata.labels"),
            "it is followed only as a label of the object itself: move it to metadata.labels",
        ),
        changed(
            "tidewater.dev/priority tidewater.dev/restart",
            |field| !field.path.starts_with("metadata.annotations"),
            "it is followed only as an annotation of the object itself: move it to metadata.annotations",
        ),
        changed(
            "app.kubernetes.io/managed-by tidewater.dev/attempt tidewater.dev/cluster tidewater.dev/federation \
             tidewater.dev/group tidewater.dev/workload",
            |field| is_of_pod(field) && field.value != protocol::kubernetes::MANAGER,
            "pods get Tidewater's own value: select them by another label",
        ),
        honoured(
            "controller-uid job-name batch.kubernetes.io/controller-uid batch.kubernetes.io/job-name",
            "the cluster sets its own",
        ),
        honoured("kubectl.kubernetes.io/last-applied-configuration", "not passed on to the cluster"),
        checked("ray.io/priority-class-name", PRIORITY_CLASS),
        changed("ray.io/ft-enabled", |field| field.value == "true", LOST_HEAD),
        changed("ray.io/disable-provisioned-head-restart", |field| field.value != "true", LOST_HEAD),
        changed(
            "kueue.x-k8s.io/podset-required-topology kueue.x-k8s.io/podset-preferred-topology \
             kueue.x-k8s.io/podset-slice-required-topology kueue.x-k8s.io/podset-slice-size \
             kai.scheduler/topology-required-placement kai.scheduler/topology-preferred-placement \
             kai.scheduler/segment-topology-required-placement kai.scheduler/segment-size",
            |field| !field.path.contains("annotations") || field.path.starts_with("spec.driver"),
            "it sets the topology only as an annotation of the object, or of its workers' pods: move it there",
        ),
        honoured(
            "kueue.x-k8s.io/podset-group-name kueue.x-k8s.io/podset-unconstrained-topology kai.scheduler/topology",
            "not needed: all members with GPUs share one topology, and levels come from the labels of nodes",
        ),
        changed(
            "kueue.x-k8s.io/podset-* kai.scheduler/topology* kai.scheduler/segment-* run.ai/topology* \
             volcano.sh/network-topology*",
            is_set,
            "Tidewater places the pods without this topology: put the object into a Workload, and set \
             spec.placement.topology",
        ),
        changed(
            "kai.scheduler/queue runai/queue *volcano.sh/queue-name yunikorn.apache.org/queue",
            is_set,
            OTHER_QUEUE,
        ),
        changed("priorityClassName", is_set, OTHER_PRIORITY),
        changed(
            "gpu-fraction* gpu-memory volcano.sh/vgpu-*",
            is_set,
            "it requests no share of a GPU in Tidewater: request nvidia.com/gpu: 1, and select a \
             nvidia.com/gpu.product that ends in -SHARED",
        ),
        changed(
            "kai.scheduler/preemptibility volcano.sh/preemptable",
            is_set,
            "it does not decide whether Tidewater preempts the job: put the object into a Workload, and set \
             spec.preemptible",
        ),
        changed(
            "kueue.x-k8s.io/job-min-parallelism kueue.x-k8s.io/elastic-job kueue.x-k8s.io/pod-group-* \
             kai.scheduler/batch-min-member pod-group-name scheduling.k8s.io/group-name \
             scheduling.volcano.sh/group-*",
            is_set,
            "Tidewater starts all pods of one object together, and no others: write the smallest size that the \
             job needs, or submit an array",
        ),
        changed(
            "kueue.x-k8s.io/* provreq.kueue.x-k8s.io/* kai.scheduler/* run.ai/* runai/* volcano.sh/* \
             scheduling.volcano.sh/* sla-waiting-time yunikorn.apache.org/*",
            is_set,
            "it is meant for another scheduler, and Tidewater queues and places the job without it: leave it out, \
             or use the pool, priority and placement of a Workload",
        ),
        kept("*"),
    ],
};

fn is_of_pod(field: &Written<'_>) -> bool {
    field.path.starts_with("spec.")
}
