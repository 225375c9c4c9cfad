//! Prepares the filters of a gang in one cluster.

use std::cell::{OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use itertools::Itertools;
use protocol::ids::{GroupName, Namespace, Uid};
use protocol::kubernetes::{
    ARCH, AffinityTerm, DEVICE_CLASS, ForeignPod, ObjectFacts, ObjectKind, ObjectUse, PodConstraints, SpreadConstraint,
};
use protocol::workload::GroupNeed;

use super::GroupFilters;
use super::domains::{Demand, DomainRule, Domains, repelling_terms};
use super::node::{NodeView, overhead};
use crate::capacity::Nodes;
use crate::facts::ClusterFacts;
use crate::placement::clusters::TargetCluster;
use crate::pods::{Members, Placed, Pod, Residents};
use crate::state::reasons::Obstacle;
use crate::state::{Attempt, Workload};

/// The indices of a cluster's pods during a plan. Each is computed on first use.
#[derive(Default)]
pub(crate) struct ClusterPods {
    residents: OnceCell<Arc<Residents>>,
    foreign_by_namespace: OnceCell<BTreeMap<String, Vec<Placed<ForeignPod>>>>,
    repellers: OnceCell<Repellers>,
    domains: RefCell<BTreeMap<String, Arc<Domains>>>,
    /// Explanations and searches for victims ask for the same gang many times in a row.
    last: RefCell<Option<(Request, Vec<Arc<GroupFilters>>)>>,
}

/// The inputs of a gang's filters: its workload, and for each group its name, its constraints, and the labels by
/// which it is repelled.
type Request = (Option<Uid>, Vec<(GroupName, Option<Arc<PodConstraints>>, BTreeSet<String>)>);

/// A term of other pods' anti-affinity, with the index of the group that it selects, and that group's namespace.
pub(crate) type Repulsion = (AffinityTerm, usize, Namespace);

/// The pods that have an anti-affinity.
#[derive(Default)]
struct Repellers {
    within_namespace: BTreeMap<String, Vec<Placed<dyn Pod>>>,
    across_namespaces: Vec<Placed<dyn Pod>>,
}

impl Repellers {
    fn add(&mut self, pod: Arc<dyn Pod>, row: u32, count: i64) {
        let is_local =
            pod.anti_affinity().iter().all(|term| term.namespaces.is_empty() && term.namespace_selector.is_none());
        let list = match is_local {
            true => self.within_namespace.entry(pod.namespace().to_owned()).or_default(),
            false => &mut self.across_namespaces,
        };
        list.push(Placed { pod, row, count });
    }
}

/// Returns true if node classes don't cover these constraints.
fn needs_filters(pod: &PodConstraints) -> bool {
    let selects_labels = !pod.terms.is_empty() || pod.selector.iter().any(|requirement| requirement.key != ARCH);
    selects_labels || !pod.resources.is_empty() || pod.rules.is_some()
}

impl<'a> TargetCluster<'a> {
    pub(crate) fn facts(&self) -> Option<&'a ClusterFacts> {
        self.frame?.nodes.facts.as_deref()
    }

    /// Returns a group's pods, unless no filter can look at them in this cluster.
    pub(crate) fn members_of(&self, workload: &Workload, group: &GroupName) -> Option<Arc<Members>> {
        let matters = self.facts().is_some() || workload.spec.constraints_of(group).is_some();
        matters.then(|| Arc::new(Members::of(workload, group)))
    }

    /// Returns the filters of each group, or `None` if node classes decide alone.
    pub(crate) fn filters(&self, gang: &[GroupNeed], owner: Option<&Workload>) -> Option<Vec<Arc<GroupFilters>>> {
        let has_own = gang.iter().any(|need| need.constraints.as_deref().is_some_and(needs_filters));
        if !has_own && owner.is_none_or(|workload| self.repulsions(workload, gang).is_empty()) {
            return None;
        }
        let nodes = &self.frame?.nodes;
        let all: Vec<_> = gang.iter().filter_map(|need| Some(Arc::new(Members::of(owner?, &need.name)))).collect();
        let inputs = gang.iter().enumerate().map(|(index, need)| {
            let keys = all.get(index).map(|own| self.keys_that_repel(own, &all)).unwrap_or_default();
            (need.name.clone(), need.constraints.clone(), keys)
        });
        let request: Request = (owner.map(|workload| workload.uid), inputs.collect());
        if let Some((_, filters)) = self.pods.last.borrow().as_ref().filter(|(last, _)| *last == request) {
            return Some(filters.clone());
        }
        let groups = request.1.iter().enumerate().map(|(index, (_, constraints, keys))| {
            Arc::new(self.group_filters(nodes, constraints.clone().unwrap_or_default(), all.get(index), keys))
        });
        let filters: Vec<_> = groups.collect();
        self.pods.last.replace(Some((request, filters.clone())));
        Some(filters)
    }

    /// Returns the terms of pods here that select members of a gang. It leaves out those that the gang has too, which
    /// select all of its equivalence class alike.
    pub(crate) fn repulsions(&self, workload: &Workload, gang: &[GroupNeed]) -> BTreeSet<Repulsion> {
        let namespace = &workload.key.namespace;
        let pods = || self.all_repellers(namespace.as_str());
        let mut all = BTreeSet::new();
        let Some(facts) = self.facts().filter(|_| pods().next().is_some()) else { return all };
        for (index, need) in gang.iter().enumerate() {
            let own = Members::of(workload, &need.name);
            let terms = pods().flat_map(|pod| repelling_terms(pod, &own, facts)).dedup();
            let foreign = terms.filter(|term| !own.anti_affinity().contains(term));
            all.extend(foreign.map(|term| (term.clone(), index, namespace.clone())));
        }
        all
    }

    /// Returns an obstacle if an object that the gang uses is missing here, or can't be used now.
    pub(crate) fn unusable_object(&self, workload: &Workload, gang: &[GroupNeed]) -> Option<Obstacle> {
        let facts = self.facts()?;
        let namespace = workload.key.namespace.as_str();
        let rules = gang.iter().filter_map(|need| need.constraints.as_ref()?.rules.as_deref());
        rules.flat_map(|rules| &rules.objects).find_map(|object| {
            let problem = match facts.object(namespace, object) {
                Some(known) => known.problem.clone()?,
                None if facts.unknown_kinds.contains(&object.kind) => match object.kind {
                    ObjectKind::PersistentVolumeClaim | ObjectKind::StorageClass | ObjectKind::RuntimeClass => {
                        return None;
                    }
                    // These could hand out GPUs that no quota counts.
                    ObjectKind::ResourceClaim | ObjectKind::ResourceClaimTemplate | ObjectKind::DeviceClass => {
                        "can't be read by the agent: apply deploy/agent/access".to_owned()
                    }
                },
                None if object.kind.is_namespaced() => format!("does not exist in namespace {namespace}"),
                None => "does not exist".to_owned(),
            };
            Some(Obstacle::UnusableObject { object: object.to_string(), problem })
        })
    }

    fn group_filters(
        &self,
        nodes: &Nodes,
        mut constraints: Arc<PodConstraints>,
        members: Option<&Arc<Members>>,
        repelled_by: &BTreeSet<String>,
    ) -> GroupFilters {
        let mut objects = vec![];
        let mut rules = vec![];
        if let Some((own, facts)) = members.zip(self.facts()) {
            let known = |object: &ObjectUse| Some((object.clone(), Arc::clone(facts.object(own.namespace(), object)?)));
            objects.extend(own.objects().iter().filter_map(known));
            for toleration in objects.iter().flat_map(|(_, object)| &object.tolerations) {
                Arc::make_mut(&mut constraints).tolerations.push(toleration.clone());
            }
            for demand in demands(own, &objects).into_iter().chain(repelled_by.iter().cloned().map(Demand::NotRepelled))
            {
                rules.push(self.domain_rule(demand, own, &constraints, nodes, facts));
            }
        }
        let requested = constraints.counted().chain(objects.iter().flat_map(|(_, object)| &object.resources));
        let is_counted = |name: &&String| match self.facts() {
            Some(facts) => name.strip_prefix(DEVICE_CLASS).is_none_or(|class| counts_devices(facts, class)),
            None => constraints.resources.contains_key(*name),
        };
        let resources = BTreeSet::from_iter(requested.map(|(name, _)| name).filter(is_counted).cloned());
        let has_rivals = |own: &&Arc<Members>| {
            !(resources.is_empty() && own.host_ports().is_empty() && own.disks().is_empty())
                || overhead(own, nodes).is_some()
        };
        let residents = members.filter(has_rivals).map(|_| Arc::clone(self.residents()));
        let resources = resources.into_iter().collect();
        GroupFilters {
            nodes: nodes.clone(),
            constraints,
            members: members.cloned(),
            objects,
            resources,
            residents,
            rules,
        }
    }

    fn domain_rule(
        &self,
        demand: Demand,
        own: &Members,
        constraints: &PodConstraints,
        nodes: &Nodes,
        facts: &ClusterFacts,
    ) -> DomainRule {
        let mut foreign = vec![];
        let mut members = vec![];
        let mut count = |pod: &dyn Pod, row: u32, count: i64| {
            if demand.counts(own, pod, facts) {
                if pod.owner().is_some() { &mut members } else { &mut foreign }.push((row, count));
            }
        };
        if let Demand::NotRepelled(_) = demand {
            self.repellers(own.namespace()).for_each(|placed| count(&*placed.pod, placed.row, placed.count));
        } else {
            let covered = self.foreign_pods().iter().filter(|(namespace, _)| demand.covers(own, namespace, facts));
            covered.flat_map(|(_, pods)| pods).for_each(|placed| count(&*placed.pod, placed.row, placed.count));
            self.residents().0.iter().for_each(|placed| count(&*placed.pod, placed.row, placed.count));
        }
        let eligible = match &demand {
            Demand::Spread(spread) => {
                Some(nodes.iter().map(|node| is_eligible(spread, constraints, NodeView::of(nodes, node))).collect())
            }
            _ => None,
        };
        let mut known = self.pods.domains.borrow_mut();
        let domains =
            known.entry(demand.key().to_owned()).or_insert_with(|| Arc::new(Domains::new(nodes, demand.key())));
        let counts_self = demand.counts(own, own, facts);
        DomainRule { demand, domains: Arc::clone(domains), counts_self, eligible, foreign, members }
    }

    /// Returns the labels by which pods here, or other groups of its `gang`, keep a group away.
    fn keys_that_repel(&self, own: &Members, gang: &[Arc<Members>]) -> BTreeSet<String> {
        let Some(facts) = self.facts() else { return BTreeSet::new() };
        let others = gang.iter().filter(|other| !std::ptr::eq(&***other, own)).map(|other| &**other as &dyn Pod);
        let pods = self.all_repellers(own.namespace()).chain(others);
        let keys = pods.flat_map(|pod| repelling_terms(pod, own, facts)).map(|term| &term.topology_key);
        keys.dedup().cloned().collect()
    }

    /// Returns the [`Self::repellers`], and those that this plan has placed.
    fn all_repellers(&self, namespace: &str) -> impl Iterator<Item = &dyn Pod> {
        let placed = self.free_capacity.occupancy().repelling().map(|placed| &*placed.pod as &dyn Pod);
        self.repellers(namespace).map(|placed| &*placed.pod as &dyn Pod).chain(placed)
    }

    /// Returns the pods whose anti-affinity may concern a namespace.
    fn repellers(&self, namespace: &str) -> impl Iterator<Item = &Placed<dyn Pod>> {
        let all = self.pods.repellers.get_or_init(|| {
            let mut all = Repellers::default();
            for (pod, nodes) in self.facts().into_iter().flat_map(ClusterFacts::repelling) {
                nodes.iter().filter_map(|node| self.row_of(node)).for_each(|row| all.add(pod.clone(), row, 1));
            }
            for Placed { pod, row, count } in self.placed(self.state.with_anti_affinity_in(&self.cluster.info.name)) {
                all.add(pod, row, count);
            }
            all
        });
        all.within_namespace.get(namespace).into_iter().flatten().chain(&all.across_namespaces)
    }

    fn foreign_pods(&self) -> &BTreeMap<String, Vec<Placed<ForeignPod>>> {
        self.pods.foreign_by_namespace.get_or_init(|| {
            let mut all: BTreeMap<&str, Vec<_>> = BTreeMap::new();
            for (name, node) in self.facts().into_iter().flat_map(ClusterFacts::nodes) {
                let Some(row) = self.row_of(name) else { continue };
                node.pods.iter().for_each(|pod| {
                    all.entry(&pod.namespace).or_default().push(Placed { pod: Arc::clone(pod), row, count: 1 })
                });
            }
            all.into_iter().map(|(namespace, pods)| (namespace.to_owned(), pods)).collect()
        })
    }

    fn residents(&self) -> &Arc<Residents> {
        self.pods.residents.get_or_init(|| {
            let mut all = self.placed(self.live());
            all.sort_by_key(|placed| placed.row);
            Arc::new(Residents(all))
        })
    }

    fn placed<'w>(&self, attempts: impl Iterator<Item = (&'w Workload, &'w Attempt)>) -> Vec<Placed<Members>> {
        let mut all = vec![];
        for (workload, attempt) in attempts {
            for group in attempt.held() {
                let Some(pod) = self.members_of(workload, &group.group) else { continue };
                all.extend(group.nodes.iter().filter_map(|share| {
                    Some(Placed { pod: Arc::clone(&pod), row: self.row_of(&share.node)?, count: share.members.into() })
                }));
            }
        }
        all
    }
}

/// Returns the demands of a group's own rules and objects.
fn demands(own: &Members, objects: &[(ObjectUse, Arc<ObjectFacts>)]) -> Vec<Demand> {
    let mut demands = vec![];
    for (object, facts) in objects.iter().filter(|(object, _)| object.kind.is_shared()) {
        demands.extend(facts.max_users.map(|most| Demand::FewUsers(object.clone(), most)));
        demands.extend(facts.together_by.iter().map(|key| Demand::WithUsers(object.clone(), key.clone())));
    }
    if let Some(rules) = own.rules() {
        demands.extend(rules.anti_affinity.iter().cloned().map(Demand::AntiAffinity));
        demands.extend(rules.affinity.iter().cloned().map(Demand::Affinity));
        demands.extend(rules.spread.iter().cloned().map(Demand::Spread));
    }
    demands
}

fn counts_devices(facts: &ClusterFacts, class: &str) -> bool {
    let class = ObjectUse { kind: ObjectKind::DeviceClass, name: class.to_owned() };
    !facts.unknown_kinds.contains(&class.kind) && facts.object("", &class).is_none_or(|class| !class.is_uncounted)
}

/// Returns true if a node and its pods take part in a spread constraint.
fn is_eligible(spread: &SpreadConstraint, pod: &PodConstraints, view: NodeView<'_>) -> bool {
    let mut all = pod.rules.iter().flat_map(|rules| &rules.spread);
    let tolerates_node = || {
        let mut closing = view.facts.into_iter().flat_map(|facts| &facts.closing_taints);
        view.node.traits.as_ref().is_none_or(|traits| traits.untolerated(Some(pod)).is_none())
            && closing.all(|taint| pod.tolerates(taint))
    };
    all.all(|constraint| view.label(&constraint.topology_key).is_some())
        && (spread.ignores_node_affinity || view.unmet(&pod.selector, &pod.terms).is_none())
        && (!spread.honors_taints || tolerates_node())
}
