//! Which nodes a pod may use, apart from free capacity: taints and tolerations, labels and selectors, and
//! extended resources that are not accelerators.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use record::Record;
use serde::{Deserialize, Serialize};

use super::{ARCH, ARM, GPU, PodRules};

/// The properties of a node that decide which pods may use it.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Record)]
pub struct NodeTraits {
    /// The taints that keep pods away, except those for which the agent adds a toleration.
    pub taints: Vec<Taint>,
    /// Its labels, as far as they are [`REPORTED_LABELS`](super::REPORTED_LABELS).
    pub labels: BTreeMap<String, String>,
    /// The allocatable units of extended resources other than accelerators, such as `rdma/ib`.
    pub resources: BTreeMap<String, u64>,
    /// The condition by which its cloud reports a fault of its GPUs, such as `AcceleratedHardwareReady=False`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[n(3, default)]
    pub gpu_condition: Option<String>,
    /// The taints that reserve it for jobs with GPUs. Unlike `taints`, they are no hard rule: the agent adds a
    /// toleration to any job that is placed here.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[n(4, default)]
    pub gpu_taints: Vec<Taint>,
    /// True if it is cordoned in Kubernetes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[n(5, default)]
    pub is_unschedulable: bool,
    /// Any other reason why it takes no pods, such as a kubelet that is not ready.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[n(6, default)]
    pub fault: Option<String>,
}

/// A taint of a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Record)]
pub struct Taint {
    /// Its key.
    pub key: String,
    /// Its value, which may be empty.
    pub value: String,
    /// `NoSchedule` or `NoExecute`.
    pub effect: String,
}

impl fmt::Display for Taint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { key, value, effect } = self;
        write!(f, "{key}{}{value}:{effect}", if value.is_empty() { "" } else { "=" })
    }
}

/// A toleration of a pod. A part that is `None` matches every taint.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Record)]
pub struct Toleration {
    /// The taint's key.
    pub key: Option<String>,
    /// The taint's value.
    pub value: Option<String>,
    /// The taint's effect.
    pub effect: Option<String>,
}

impl Toleration {
    /// Returns the toleration that Kubernetes gives to pods that request an extended resource
    /// (`ExtendedResourceToleration`).
    pub fn of_resource(resource: &str) -> Self {
        Self { key: Some(resource.to_owned()), value: None, effect: Some("NoSchedule".to_owned()) }
    }

    /// Returns true if it tolerates this taint.
    pub fn tolerates(&self, taint: &Taint) -> bool {
        let matches = |own: &Option<String>, other: &String| own.as_ref().is_none_or(|own| own == other);
        matches(&self.key, &taint.key) && matches(&self.value, &taint.value) && matches(&self.effect, &taint.effect)
    }
}

impl FromStr for Toleration {
    type Err = String;

    /// Parses `KEY[=VALUE][:EFFECT]`, as `kubectl taint` writes taints.
    fn from_str(text: &str) -> Result<Self, String> {
        let (rest, effect) = text.split_once(':').map_or((text, None), |(rest, effect)| (rest, Some(effect)));
        let (key, value) = rest.split_once('=').map_or((rest, None), |(key, value)| (key, Some(value)));
        if !super::is_label_key(key)
            || !value.is_none_or(super::is_label_value)
            || !matches!(effect, None | Some("NoSchedule" | "NoExecute" | "PreferNoSchedule"))
        {
            return Err(format!("{text:?}: write KEY[=VALUE][:EFFECT], such as sku=gpu:NoSchedule"));
        }
        Ok(Self { key: Some(key.to_owned()), value: value.map(str::to_owned), effect: effect.map(str::to_owned) })
    }
}

/// A condition on one label of a node.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Record)]
pub struct LabelRequirement {
    /// The label.
    pub key: String,
    /// The comparison.
    pub operator: LabelOperator,
    /// The values that it is compared with.
    pub values: Vec<String>,
}

/// An operator of a node selector, with Kubernetes' name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Record)]
pub enum LabelOperator {
    /// The label has one of the values.
    In,
    /// The label is missing, or has none of the values.
    NotIn,
    /// The node has the label.
    Exists,
    /// The node does not have the label.
    DoesNotExist,
    /// The label is a greater number than the value.
    Gt,
    /// The label is a smaller number than the value.
    Lt,
}

impl LabelRequirement {
    /// Returns the condition that a label has this value.
    pub fn equals(key: &str, value: &str) -> Self {
        Self { key: key.to_owned(), operator: LabelOperator::In, values: vec![value.to_owned()] }
    }

    /// Returns the condition that a node is an Arm machine.
    pub fn arm() -> Self {
        Self::equals(ARCH, ARM)
    }

    /// Returns the condition that a node is not known to be an Arm machine.
    pub fn not_arm() -> Self {
        Self { operator: LabelOperator::NotIn, ..Self::arm() }
    }

    /// Returns true if a node meets it whose label has this value.
    pub fn allows(&self, label: Option<&String>) -> bool {
        self.allows_value(label.map(String::as_str))
    }

    /// Does the same as [`Self::allows`] for a borrowed value.
    pub fn allows_value(&self, label: Option<&str>) -> bool {
        let is_listed = || label.is_some_and(|label| self.values.iter().any(|value| value == label));
        let number = |text: Option<&str>| text?.parse::<i64>().ok();
        let numbers = || number(label).zip(number(self.values.first().map(String::as_str)));
        match self.operator {
            LabelOperator::In => is_listed(),
            LabelOperator::NotIn => !is_listed(),
            LabelOperator::Exists => label.is_some(),
            LabelOperator::DoesNotExist => label.is_none(),
            LabelOperator::Gt => numbers().is_some_and(|(label, bound)| label > bound),
            LabelOperator::Lt => numbers().is_some_and(|(label, bound)| label < bound),
        }
    }
}

impl fmt::Display for LabelRequirement {
    /// Formats it as kubectl's selectors are written.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (key, values) = (&self.key, self.values.join(","));
        match self.operator {
            LabelOperator::In if self.values.len() == 1 => write!(f, "{key}={values}"),
            LabelOperator::In => write!(f, "{key} in ({values})"),
            LabelOperator::NotIn => write!(f, "{key} notin ({values})"),
            LabelOperator::Exists => write!(f, "{key}"),
            LabelOperator::DoesNotExist => write!(f, "!{key}"),
            LabelOperator::Gt => write!(f, "{key}>{values}"),
            LabelOperator::Lt => write!(f, "{key}<{values}"),
        }
    }
}

/// The demands of a manifest's pods on their nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Record)]
#[serde(rename_all = "camelCase")]
pub struct PodConstraints {
    /// Its tolerations.
    pub tolerations: Vec<Toleration>,
    /// Conditions that a node must all meet.
    pub selector: Vec<LabelRequirement>,
    /// Lists of conditions, one of which a node must meet completely. Empty if there are none.
    pub terms: Vec<Vec<LabelRequirement>>,
    /// The requested units of extended resources other than accelerators.
    pub resources: BTreeMap<String, u64>,
    /// True if the order of the accepted GPU models is no preference.
    pub has_equal_models: bool,
    /// Its other hard rules, if it has any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[n(5, default, level = 7)]
    pub rules: Option<Box<PodRules>>,
    /// True if it must also tolerate a node's [`gpu_taints`](NodeTraits::gpu_taints). Only the planner sets this, in
    /// its own copy of a gang.
    #[serde(skip)]
    #[n(skip)]
    pub honors_gpu_taints: bool,
}

impl PodConstraints {
    /// Returns true if the pod tolerates a taint.
    pub fn tolerates(&self, taint: &Taint) -> bool {
        self.tolerations.iter().any(|toleration| toleration.tolerates(taint))
    }

    /// Returns its requests for counted resources other than cpu, memory and accelerators.
    pub fn counted(&self) -> impl Iterator<Item = (&String, &u64)> {
        self.resources.iter().chain(self.rules.iter().flat_map(|rules| &rules.resources))
    }
}

/// Returns a condition that a node fails, unless it meets all of `selector`, and one of `terms` if there are any.
pub fn first_unmet<'r>(
    selector: &'r [LabelRequirement],
    terms: &'r [Vec<LabelRequirement>],
    is_met: impl Fn(&LabelRequirement) -> bool,
) -> Option<&'r LabelRequirement> {
    let unmet = |all: &'r [LabelRequirement]| all.iter().find(|requirement| !is_met(requirement));
    unmet(selector).or_else(|| terms.iter().try_fold(None, |first, term| Some(first.or(Some(unmet(term)?))))?)
}

/// The reason why a pod can't use a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mismatch<'a> {
    /// The node does not meet this condition.
    Label(&'a LabelRequirement),
    /// The node has too little of this resource.
    Resource(&'a str),
    /// The pod does not tolerate this taint.
    Taint(&'a Taint),
}

impl fmt::Display for Mismatch<'_> {
    /// Formats it as what nodes do.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Mismatch::Label(requirement) if **requirement == LabelRequirement::not_arm() => {
                write!(f, "are Arm machines, and it does not select {ARCH}={ARM}")
            }
            Mismatch::Label(requirement) => write!(f, "don't match its selector {requirement}"),
            Mismatch::Resource(resource) => write!(f, "offer too little {resource}"),
            Mismatch::Taint(taint) if taint.key == GPU => {
                write!(f, "are kept for GPU jobs by the taint {taint}, which it does not tolerate")
            }
            Mismatch::Taint(taint) => write!(f, "have the taint {taint}, which it does not tolerate"),
        }
    }
}

impl NodeTraits {
    /// Returns true if the node is an Arm machine.
    pub fn is_arm(&self) -> bool {
        self.labels.get(ARCH).is_some_and(|architecture| architecture == ARM)
    }

    /// Returns how many pods with these constraints the node's extended resources suffice for.
    ///
    /// # Errors
    /// No such pod may use the node.
    pub fn admits<'a>(&'a self, pod: Option<&'a PodConstraints>) -> Result<u64, Mismatch<'a>> {
        let mut most = u64::MAX;
        if let Some(pod) = pod {
            let is_met = |requirement: &LabelRequirement| requirement.allows(self.labels.get(&requirement.key));
            if let Some(requirement) = first_unmet(&pod.selector, &pod.terms, is_met) {
                return Err(Mismatch::Label(requirement));
            }
            for (resource, units) in &pod.resources {
                most = most.min(self.resources.get(resource).map_or(0, |offered| offered / units.max(&1)));
                if most == 0 {
                    return Err(Mismatch::Resource(resource));
                }
            }
        }
        self.untolerated(pod).map_or(Ok(most), |taint| Err(Mismatch::Taint(taint)))
    }

    /// Returns the first taint that a pod with these constraints does not tolerate.
    pub fn untolerated(&self, pod: Option<&PodConstraints>) -> Option<&Taint> {
        let gpu_taints = if pod.is_some_and(|pod| pod.honors_gpu_taints) { &self.gpu_taints[..] } else { &[] };
        self.taints.iter().chain(gpu_taints).find(|taint| !pod.is_some_and(|pod| pod.tolerates(taint)))
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::super::PRODUCT;
    use super::*;

    #[test]
    fn a_toleration_matches_as_in_kubernetes() {
        let taint = Taint { key: "sku".into(), value: "gpu".into(), effect: "NoSchedule".into() };
        let tolerates = |text: &str| text.parse::<Toleration>().unwrap().tolerates(&taint);
        assert!(["sku", "sku=gpu", "sku:NoSchedule", "sku=gpu:NoSchedule"].into_iter().all(tolerates));
        assert!(!["other", "sku=", "sku=cpu", "sku:NoExecute"].into_iter().any(tolerates));
        assert!(["", "=gpu", "sku:Never", "a b"].iter().all(|text| text.parse::<Toleration>().is_err()));
    }

    #[test]
    fn node_admission_checks_terms_and_resources() {
        let (labels, resources) = ([(PRODUCT.into(), "L4".into())].into(), [("rdma/ib".into(), 5)].into());
        let node = NodeTraits { labels, resources, ..NodeTraits::default() };
        let term = |operator| vec![LabelRequirement { key: PRODUCT.into(), operator, values: vec!["L4".into()] }];
        let mut pod = PodConstraints { terms: vec![term(LabelOperator::NotIn)], ..PodConstraints::default() };
        let mismatch = node.admits(Some(&pod)).unwrap_err().to_string();
        assert_eq!(mismatch, "don't match its selector nvidia.com/gpu.product notin (L4)");
        pod.terms.push(term(LabelOperator::In));
        pod.resources.insert("rdma/ib".into(), 2);
        assert_eq!(node.admits(Some(&pod)), Ok(2));
        pod.resources.insert("example.com/dongle".into(), 1);
        assert_eq!(node.admits(Some(&pod)), Err(Mismatch::Resource("example.com/dongle")));
    }
}
