//! The kinds that every fleet has.

use std::sync::LazyLock;

use protocol::access::{BindingObject, BindingSpec};
use protocol::api::{ClusterStatus, WorkloadStatus};
use protocol::data::{DataObject, DataSpec, DataStatus};
use protocol::kinds::{KindObject, KindSpec, RUNTIME_API, RUNTIME_KIND, RuntimeObject, WORKLOAD_KIND, built_in};
use protocol::pool::objects::{OwnershipObject, OwnershipStatus, PoolObject, PoolStatus};
use protocol::pool::{OwnershipSpec, PoolSpec};
use protocol::workload::{CompanionKind, SCHEDULED_KINDS, WorkloadSpec};

use super::super::configuration::{CLUSTERS, ConfigStore};
use super::super::format::{Cell, Column};
use super::super::namespaces::{self, NAMESPACES};
use super::super::openapi::{any_schemas, schemas_of};
use super::super::views::{Projection, cluster_of_pod, suspend_word};
use super::Verb::{
    Create, Delete, DeleteCollection, Get, GetLog, GetStatus, List, ListAll, Patch, PatchStatus, Update, UpdateStatus,
};
use super::{Kind, Store, Verb};

const OF_JOBS: &[Verb] = &[
    Get,
    GetStatus,
    GetLog,
    List,
    ListAll,
    Create,
    Update,
    UpdateStatus,
    Patch,
    PatchStatus,
    Delete,
    DeleteCollection,
];
const OF_SCHEDULES: &[Verb] =
    &[Get, GetStatus, List, ListAll, Create, Update, UpdateStatus, Patch, PatchStatus, Delete, DeleteCollection];
const OF_CONFIGURATION: &[Verb] =
    &[Get, GetStatus, List, Create, Update, UpdateStatus, Patch, PatchStatus, Delete, DeleteCollection];

const OF_OBJECTS: &[Verb] = &[Get, List, ListAll, Create, Update, Patch, Delete, DeleteCollection];

const fn column(name: &'static str, pointer: &'static str) -> Column {
    Column { name, cell: Cell::Text(pointer), is_wide: false }
}

const fn number(name: &'static str, pointer: &'static str) -> Column {
    Column { name, cell: Cell::Integer(pointer), is_wide: false }
}

const fn gpus(name: &'static str, pointer: &'static str) -> Column {
    Column { name, cell: Cell::Thousandths(pointer), is_wide: false }
}

const fn wide(column: Column) -> Column {
    Column { is_wide: true, ..column }
}

const WORKLOAD: Kind = Kind {
    api_version: protocol::api::API_VERSION,
    name: "Workload",
    plural: "workloads",
    short_names: &["wl"],
    categories: &["all", "tidewater"],
    description: "A Ray, Spark or batch job that runs in one of the federation's clusters.",
    verbs: OF_JOBS,
    store: Store::Workloads(Projection::Workload),
    columns: &[
        column("Phase", "/status/phase"),
        column("Pool", "/status/pool"),
        gpus("GPUs", "/status/resources/gpuMilli"),
        column("Cluster", "/status/cluster"),
        wide(number("Priority", "/spec/priority")),
        wide(column("Message", "/status/message")),
    ],
    selectable: &["status.phase", "status.pool", "status.cluster", "status.framework"],
    schemas: schemas_of::<WorkloadSpec, WorkloadStatus>,
};

pub(super) const NATIVE: Kind = Kind {
    short_names: &[],
    categories: &["all"],
    description: "A job in its operator's own format. It runs as the workload of the same name.",
    selectable: &[],
    schemas: any_schemas,
    ..WORKLOAD
};

const SCHEDULED: Kind = Kind {
    description: "A schedule in its controller's own format. The coordinators submit its runs.",
    verbs: OF_SCHEDULES,
    ..NATIVE
};

fn ports_of_service(service: &serde_json::Value) -> String {
    let ports = service["spec"]["ports"].as_array().into_iter().flatten();
    let ports = ports.map(|port| format!("{}/{}", port["port"], port["protocol"].as_str().unwrap_or_default()));
    ports.collect::<Vec<_>>().join(",")
}

const SUSPEND: Column =
    Column { name: "Suspend", cell: Cell::Of(|object| suspend_word(object).into()), is_wide: false };

const CONFIGURATION: Kind =
    Kind { short_names: &[], categories: &["tidewater"], verbs: OF_CONFIGURATION, selectable: &[], ..WORKLOAD };

const CORE: Kind = Kind { api_version: "v1", categories: &[], ..NATIVE };

/// All of them, `Workload` first.
pub static KINDS: LazyLock<Vec<&'static Kind>> = LazyLock::new(|| {
    // Pods also stand for the members of other workloads, so they have their own entry.
    let defined = built_in().iter().filter(|definition| !definition.is_pod()).map(|definition| Kind::of(definition));
    OWN.iter().chain(defined).collect()
});

static OWN: [Kind; 16] = [
    WORKLOAD,
    Kind {
        name: "ResourcePool",
        plural: "resourcepools",
        short_names: &["pool", "pools"],
        description: "A team's quota. Pools form a tree, and lend each other what they don't use.",
        store: Store::Configuration(ConfigStore::of::<PoolObject>()),
        columns: &[
            column("Parent", "/spec/parent"),
            number("Queued", "/status/queued"),
            number("Running", "/status/running"),
        ],
        schemas: schemas_of::<PoolSpec, PoolStatus>,
        ..CONFIGURATION
    },
    Kind {
        name: "OwnershipRule",
        plural: "ownershiprules",
        description: "The pool for those workloads of the namespace with this name that name none.",
        store: Store::Configuration(ConfigStore::of::<OwnershipObject>()),
        columns: &[column("Pool", "/status/pool"), column("Parent", "/spec/parent")],
        schemas: schemas_of::<OwnershipSpec, OwnershipStatus>,
        ..CONFIGURATION
    },
    Kind {
        name: "DataLocation",
        plural: "datalocations",
        description: "Data, and the places that have a copy.",
        store: Store::Configuration(ConfigStore::of::<DataObject>()),
        columns: &[column("Size", "/spec/size"), number("Used By", "/status/usedBy"), wide(column("URI", "/spec/uri"))],
        schemas: schemas_of::<DataSpec, DataStatus>,
        ..CONFIGURATION
    },
    Kind {
        name: "AccessBinding",
        plural: "accessbindings",
        description: "A role of users and groups, for everything or for some namespaces and pools.",
        store: Store::Configuration(ConfigStore::of::<BindingObject>()),
        columns: &[
            column("Role", "/spec/role"),
            column("Namespaces", "/spec/namespaces"),
            column("Pools", "/spec/pools"),
        ],
        schemas: schemas_of::<BindingSpec, ()>,
        ..CONFIGURATION
    },
    Kind {
        name: "Cluster",
        plural: "clusters",
        description: "A member of the federation. Its agent creates it, and only its metadata can be changed.",
        verbs: &[Get, GetStatus, List, Update, UpdateStatus, Patch, PatchStatus],
        store: Store::Configuration(CLUSTERS),
        columns: &[
            column("Phase", "/status/phase"),
            column("Region", "/status/region"),
            number("Nodes", "/status/nodes"),
            gpus("GPUs", "/status/total/gpuMilli"),
            gpus("Free", "/status/free/gpuMilli"),
        ],
        schemas: schemas_of::<(), ClusterStatus>,
        ..CONFIGURATION
    },
    Kind {
        name: WORKLOAD_KIND,
        plural: "workloadkinds",
        description: "The definition of a kind of job: its pod templates, its edits at launch, and its status.",
        store: Store::Configuration(ConfigStore::of::<KindObject>()),
        columns: &[column("API Version", "/spec/apiVersion"), column("Kind", "/spec/kind")],
        schemas: schemas_of::<KindSpec, ()>,
        ..CONFIGURATION
    },
    Kind {
        api_version: RUNTIME_API,
        name: RUNTIME_KIND,
        plural: "clustertrainingruntimes",
        categories: &[],
        description: "A runtime that the TrainJobs of all namespaces and clusters can name.",
        store: Store::Configuration(ConfigStore::of::<RuntimeObject>()),
        columns: &[],
        schemas: any_schemas,
        ..CONFIGURATION
    },
    Kind {
        api_version: SCHEDULED_KINDS[0].api_version,
        name: SCHEDULED_KINDS[0].kind,
        plural: "cronjobs",
        short_names: &["cj"],
        store: Store::Workloads(Projection::Scheduled(&SCHEDULED_KINDS[0])),
        columns: &[
            column("Schedule", "/spec/schedule"),
            column("Timezone", "/spec/timeZone"),
            SUSPEND,
            Column { name: "Active", cell: Cell::Count("/status/active"), is_wide: false },
            column("Last Schedule", "/status/lastScheduleTime"),
        ],
        ..SCHEDULED
    },
    Kind {
        api_version: SCHEDULED_KINDS[1].api_version,
        name: SCHEDULED_KINDS[1].kind,
        plural: "scheduledsparkapplications",
        short_names: &["scheduledsparkapp"],
        store: Store::Workloads(Projection::Scheduled(&SCHEDULED_KINDS[1])),
        columns: &[
            column("Schedule", "/spec/schedule"),
            column("Timezone", "/spec/timeZone"),
            SUSPEND,
            column("Last Run", "/status/lastRun"),
            column("Last Run Name", "/status/lastRunName"),
        ],
        ..SCHEDULED
    },
    Kind {
        name: "Pod",
        plural: "pods",
        short_names: &["po"],
        categories: &["all"],
        description: "A Pod that was submitted, or a member of another workload, which can only be read.",
        verbs: &[Get, GetStatus, GetLog, List, ListAll, Create, Update, Patch, Delete],
        store: Store::Workloads(Projection::Pods),
        columns: &[
            column("Status", "/status/phase"),
            column("Group", "/metadata/labels/tidewater.dev~1group"),
            Column { name: "Cluster", cell: Cell::Of(|pod| cluster_of_pod(pod).into()), is_wide: false },
            wide(column("Node", "/spec/nodeName")),
        ],
        selectable: &["status.phase", "spec.nodeName"],
        ..CORE
    },
    Kind {
        name: "Event",
        plural: "events",
        short_names: &["ev"],
        description: "An entry of a workload's timeline, or the reason why it waits.",
        verbs: &[Get, List, ListAll],
        store: Store::Workloads(Projection::Events),
        columns: &[
            column("Type", "/type"),
            column("Reason", "/reason"),
            column("Object", "/involvedObject/name"),
            column("Message", "/message"),
        ],
        selectable: &[
            "involvedObject.apiVersion",
            "involvedObject.kind",
            "involvedObject.name",
            "involvedObject.namespace",
            "involvedObject.uid",
            "reason",
            "type",
        ],
        ..CORE
    },
    Kind {
        name: "ConfigMap",
        plural: "configmaps",
        short_names: &["cm"],
        description: "Files and variables. Each attempt of a job that names it gets a copy.",
        verbs: OF_OBJECTS,
        store: Store::Objects(CompanionKind::ConfigMap),
        columns: &[Column { name: "Data", cell: Cell::Keys(&["data", "binaryData"]), is_wide: false }],
        ..CORE
    },
    Kind {
        name: "Service",
        plural: "services",
        short_names: &["svc"],
        categories: &["all"],
        description: "A name for pods. It is created in the cluster of each attempt whose pods it selects.",
        verbs: OF_OBJECTS,
        store: Store::Objects(CompanionKind::Service),
        columns: &[
            column("Type", "/spec/type"),
            column("Cluster-IP", "/spec/clusterIP"),
            Column { name: "Port(s)", cell: Cell::Of(ports_of_service), is_wide: false },
        ],
        selectable: &["spec.type"],
        ..CORE
    },
    Kind {
        name: "Secret",
        plural: "secrets",
        description: "Tidewater stores no Secrets. Jobs use those of their cluster.",
        verbs: &[Get, List, ListAll, Create, Patch],
        store: Store::Secrets,
        columns: &[],
        selectable: &["type"],
        ..CORE
    },
    Kind {
        name: namespaces::KIND,
        plural: "namespaces",
        short_names: &["ns"],
        description: "Every namespace exists without being created. Lists have those with workloads.",
        verbs: &[Get, List, Create, Update, Patch],
        store: Store::Configuration(NAMESPACES),
        columns: &[column("Status", "/status/phase")],
        ..CORE
    },
];
