//! Decides how the pods of a group get to their planned nodes.

use protocol::control::GroupPlacement;
use protocol::ids::NodeName;
use protocol::kinds::KindSpec;
use protocol::workload::{NativeManifest, WorkloadSpec, pod_templates};
use serde_json::{Value, json};

use crate::kube::labels::{CAPACITY_GATE, PINNED_NODE};
use crate::runtime::layout::input::Layout;
use crate::runtime::objects::fields::{list, map, remove};
use crate::runtime::settings::{KubernetesSettings, Pin};

const DEFAULT_SCHEDULER: &str = "default-scheduler";

/// Returns true if the settings or the workload leave the choice of nodes to a scheduler.
pub(crate) fn leaves_nodes_to_scheduler(spec: &WorkloadSpec, settings: &KubernetesSettings) -> bool {
    let mut hints = settings.pod_labels.iter().chain(&settings.pod_annotations);
    let hands_gangs_over = settings.scheduler.as_deref().is_some_and(is_other_scheduler)
        || hints.any(|(_, value)| value.contains("{gang}") || value.contains("{size}"));
    settings.pin == Pin::Preferred || hands_gangs_over || is_scheduled_by_others(spec)
}

pub(crate) fn is_other_scheduler(name: &str) -> bool {
    !name.is_empty() && name != DEFAULT_SCHEDULER
}

fn is_scheduled_by_others(spec: &WorkloadSpec) -> bool {
    let object = spec.pod_source().unwrap_or_default();
    let of_pods = pod_templates(&object).into_iter().map(|template| format!("{template}/spec/schedulerName"));
    let of_kind =
        spec.manifest.as_ref().and_then(NativeManifest::kind).map(|kind| KindSpec::texts(&kind.schedulers, &object));
    let fields = of_pods.chain(of_kind.into_iter().flatten().map(|(pointer, _)| pointer));
    fields.filter_map(|field| object.pointer(&field)?.as_str()).any(is_other_scheduler)
}

/// How the pods of a group get their nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Binding<'a> {
    /// The scheduler chooses among the planned nodes and those like them.
    Loose,
    /// Their template names this node.
    Template(&'a NodeName),
    /// Each gets its node at the scheduling gate.
    Gate,
}

impl Layout<'_> {
    /// Gives a pod without a scheduler the one that the settings name.
    pub(crate) fn set_scheduler(&self, template: &mut Value) {
        if template["spec"]["schedulerName"].is_null()
            && let Some(scheduler) = &self.settings.scheduler
        {
            template["spec"]["schedulerName"] = json!(scheduler);
        }
    }

    pub(crate) fn binding<'p>(&self, placement: &'p GroupPlacement) -> Binding<'p> {
        let spec = &self.order.spec;
        // A template can't be changed, and later pods may need another node.
        let may_move =
            self.gang.gets_later_pods(placement.group.as_str()) && !self.settings.requires_planned_nodes(spec);
        match &placement.nodes[..] {
            _ if !self.launch.follows_plan => Binding::Loose,
            _ if self.has_replacements() => Binding::Gate,
            [only] if !may_move && !self.is_elastic(placement) => Binding::Template(&only.node),
            _ => Binding::Gate,
        }
    }

    /// Returns true if a controller may create pods at any time, of which only the gate limits the number.
    fn has_replacements(&self) -> bool {
        self.gang.independent_job().is_some() || self.order.spec.defined_kind().is_some_and(|kind| !kind.is_pod())
    }

    pub(crate) fn is_elastic(&self, placement: &GroupPlacement) -> bool {
        self.order.spec.elastic().any(|(group, ..)| *group == placement.group)
    }

    /// Completes a template that has its affinity.
    pub(crate) fn bind(&self, template: &mut Value, placement: &GroupPlacement) {
        let binding = self.binding(placement);
        if let Binding::Template(node) = binding {
            map(&mut template["metadata"]["annotations"]).insert(PINNED_NODE.to_owned(), json!(node));
        } else if let Some(annotations) = template.pointer_mut("/metadata/annotations") {
            remove(annotations, &[PINNED_NODE]);
        }
        // A replacement has to wait for its predecessor, even if its pod is not pinned.
        if binding == Binding::Gate
            || self.has_replacements()
            || (self.gang.is_sized_by_gate && self.is_elastic(placement))
        {
            let gates = list(&mut template["spec"]["schedulingGates"]);
            gates.retain(|gate| gate["name"] != CAPACITY_GATE);
            gates.push(json!({"name": CAPACITY_GATE}));
        }
        if binding != Binding::Loose {
            leave_spread_to_plan(template);
        }
    }
}

/// Removes the options of spread constraints with which the scheduler would refuse a valid plan. A pinned pod has one
/// domain, which is fewer than `minDomains`. With `nodeAffinityPolicy: Ignore`, the order of the pods would matter.
fn leave_spread_to_plan(template: &mut Value) {
    let constraints = template.pointer_mut("/spec/topologySpreadConstraints").and_then(Value::as_array_mut);
    for constraint in constraints.into_iter().flatten().filter(|c| c["whenUnsatisfiable"] == "DoNotSchedule") {
        remove(constraint, &["minDomains", "nodeAffinityPolicy"]);
    }
}
