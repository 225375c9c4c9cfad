//! Pods as the filters see them: foreign ones, and the members of attempts.

use std::fmt::Debug;
use std::sync::Arc;

use protocol::ids::{GroupName, Namespace, Uid, WorkloadKey, WorkloadName};
use protocol::kubernetes::{
    ATTEMPT, AffinityTerm, Disk, ForeignPod, GROUP, HostPort, LabelRequirement, LabelSet, MANAGED_BY, MANAGER,
    OWN_NAME, OWN_VALUE, ObjectUse, PodConstraints, PodRules, WORKLOAD,
};
use protocol::workload::{GroupNeed, Task};

use crate::facts::ClusterFacts;
use crate::state::Workload;

/// The label that Kubernetes gives to each namespace.
const NAMESPACE_NAME: &str = "kubernetes.io/metadata.name";

/// The properties of a pod that concern other pods.
pub trait Pod: Debug + Send + Sync {
    /// Returns the name of its namespace.
    fn namespace(&self) -> &str;
    /// Returns the value of a label.
    fn label(&self, key: &str) -> Option<&str>;
    /// Returns its workload, unless it is foreign.
    fn owner(&self) -> Option<Uid>;
    /// Returns the terms that keep other pods away from it.
    fn anti_affinity(&self) -> &[AffinityTerm];
    /// Returns the ports of the node that it uses.
    fn host_ports(&self) -> &[HostPort];
    /// Returns the objects that it uses, such as volume claims.
    fn objects(&self) -> &[ObjectUse];
    /// Returns the disks that it mounts directly.
    fn disks(&self) -> &[Disk];
    /// Returns true if it is being deleted.
    fn is_terminating(&self) -> bool;
    /// Returns true if it is on its node, and not about to leave.
    fn is_settled(&self) -> bool;
}

impl Pod for ForeignPod {
    fn namespace(&self) -> &str {
        &self.namespace
    }

    fn label(&self, key: &str) -> Option<&str> {
        self.labels.get(key).map(String::as_str)
    }

    fn owner(&self) -> Option<Uid> {
        None
    }

    fn anti_affinity(&self) -> &[AffinityTerm] {
        &self.anti_affinity
    }

    fn host_ports(&self) -> &[HostPort] {
        &self.host_ports
    }

    fn objects(&self) -> &[ObjectUse] {
        &self.objects
    }

    fn disks(&self) -> &[Disk] {
        &self.disks
    }

    fn is_terminating(&self) -> bool {
        self.is_terminating
    }

    fn is_settled(&self) -> bool {
        !self.is_terminating
    }
}

/// The pods of one group of a workload.
#[derive(Debug)]
pub struct Members {
    uid: Uid,
    key: WorkloadKey,
    /// The name that their controller's labels have.
    object_name: WorkloadName,
    group: GroupName,
    is_running: bool,
    labels: Option<Arc<LabelSet>>,
    /// The scheduling constraints of the group's pods.
    pub constraints: Option<Arc<PodConstraints>>,
}

/// Returns its task if it is one index of a Job. Its pod has the labels of that Job, so the Job's rules select it.
fn job_index(workload: &Workload) -> Option<&Task> {
    workload.task.as_deref().filter(|task| task.is_job_index)
}

impl Members {
    /// Describes the pods of one group of a workload.
    pub fn of(workload: &Workload, group: &GroupName) -> Self {
        let index = job_index(workload);
        Self {
            uid: index.map_or(workload.uid, |task| task.parent_uid),
            object_name: index.map_or(&workload.key.name, |task| &task.parent).clone(),
            key: workload.key.clone(),
            group: group.clone(),
            is_running: workload.live_attempt().is_some_and(|live| live.running_at.is_some() && live.stop.is_none()),
            labels: workload.spec.labels_of(group),
            constraints: workload.spec.constraints_of(group),
        }
    }

    /// Returns the group's affinities, spread constraints and ports, if it has any.
    pub fn rules(&self) -> Option<&PodRules> {
        self.constraints.as_ref()?.rules.as_deref()
    }
}

impl Pod for Members {
    fn namespace(&self) -> &str {
        self.key.namespace.as_str()
    }

    fn label(&self, key: &str) -> Option<&str> {
        match key {
            WORKLOAD => Some(self.key.name.as_str()),
            GROUP => Some(self.group.as_str()),
            ATTEMPT => Some(OWN_VALUE),
            MANAGED_BY => Some(MANAGER),
            _ => match self.labels.as_ref()?.get(key)?.as_str() {
                OWN_NAME => Some(self.object_name.as_str()),
                value => Some(value),
            },
        }
    }

    fn owner(&self) -> Option<Uid> {
        Some(self.uid)
    }

    fn anti_affinity(&self) -> &[AffinityTerm] {
        self.rules().map_or(&[], |rules| &rules.anti_affinity)
    }

    fn host_ports(&self) -> &[HostPort] {
        self.rules().map_or(&[], |rules| &rules.host_ports)
    }

    fn objects(&self) -> &[ObjectUse] {
        self.rules().map_or(&[], |rules| &rules.objects)
    }

    fn disks(&self) -> &[Disk] {
        self.rules().map_or(&[], |rules| &rules.disks)
    }

    fn is_terminating(&self) -> bool {
        false
    }

    fn is_settled(&self) -> bool {
        self.is_running
    }
}

/// Equal pods on one node.
#[derive(Debug)]
pub struct Placed<P: ?Sized> {
    /// The properties that these pods share.
    pub pod: Arc<P>,
    /// The node's row in the cluster's capacity.
    pub row: u32,
    /// Their number, which is negative if a plan counts them as gone.
    pub count: i64,
}

impl<P: ?Sized> Clone for Placed<P> {
    fn clone(&self) -> Self {
        Self { pod: Arc::clone(&self.pod), ..*self }
    }
}

/// The members of a cluster's live attempts, sorted by row.
#[derive(Debug)]
pub struct Residents(pub Vec<Placed<Members>>);

impl Residents {
    /// Returns the members on the node in this row.
    pub fn on_node(&self, row: u32) -> impl Iterator<Item = &Placed<Members>> + Clone {
        let first = self.0.partition_point(|placed| placed.row < row);
        self.0[first..].iter().take_while(move |placed| placed.row == row)
    }
}

/// Returns true if a selector of `author` selects `pod`.
pub fn selects(selector: Option<&[LabelRequirement]>, author: &dyn Pod, pod: &dyn Pod) -> bool {
    let value = |key: &str| match pod.label(key) {
        Some(OWN_VALUE) if pod.owner() != author.owner() => Some("<of another attempt>"),
        value => value,
    };
    selector.is_some_and(|all| all.iter().all(|requirement| requirement.allows_value(value(&requirement.key))))
}

/// Returns true if a term of `author` selects `pod`.
pub fn term_selects(term: &AffinityTerm, author: &dyn Pod, pod: &dyn Pod, facts: &ClusterFacts) -> bool {
    covers_namespace(term, author, pod.namespace(), facts) && selects(term.selector.as_deref(), author, pod)
}

/// Returns true if a term of `author` applies to the pods of a namespace.
pub fn covers_namespace(term: &AffinityTerm, author: &dyn Pod, namespace: &str, facts: &ClusterFacts) -> bool {
    let is_listed = term.namespaces.iter().any(|listed| listed == namespace);
    let Some(selector) = &term.namespace_selector else {
        return is_listed || (term.namespaces.is_empty() && author.namespace() == namespace);
    };
    // The agent may create the namespace only at the launch.
    let label = |key: &str| match key {
        NAMESPACE_NAME => Some(namespace),
        _ => facts.namespaces.get(namespace)?.get(key).map(String::as_str),
    };
    is_listed || selector.iter().all(|requirement| requirement.allows_value(label(&requirement.key)))
}

/// The parts of a workload's identity that its own rules depend on. Workloads with the same gang are equivalent only
/// if these are equal too.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct PodIdentity {
    namespace: Namespace,
    /// For each group and each selector of the gang, whether that selects the group.
    selected: Vec<bool>,
    /// The Job whose other indexes count as its own pods.
    job: Option<Uid>,
}

impl PodIdentity {
    /// Returns `None` for a gang without rules.
    pub(crate) fn of(workload: &Workload, gang: &[GroupNeed]) -> Option<Box<Self>> {
        let rules = || gang.iter().filter_map(|need| need.constraints.as_ref()?.rules.as_deref());
        rules().next()?;
        let mut selected = vec![];
        for need in gang {
            let members = Members::of(workload, &need.name);
            selected.extend(rules().flat_map(pod_selectors).map(|selector| selects(selector, &members, &members)));
        }
        Some(Box::new(Self {
            namespace: workload.key.namespace.clone(),
            selected,
            job: job_index(workload).map(|task| task.parent_uid),
        }))
    }

    /// Returns true if the gang has an affinity, an anti-affinity or a spread constraint.
    pub fn selects_pods(&self) -> bool {
        !self.selected.is_empty()
    }
}

fn pod_selectors(rules: &PodRules) -> impl Iterator<Item = Option<&[LabelRequirement]>> {
    let of_terms = rules.affinity.iter().chain(&rules.anti_affinity).map(|term| term.selector.as_deref());
    of_terms.chain(rules.spread.iter().map(|constraint| constraint.selector.as_deref()))
}
