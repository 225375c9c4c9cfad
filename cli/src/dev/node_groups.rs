//! The node groups of a fleet file, which the autoscalers of Kubernetes clusters can grow.

use std::collections::BTreeMap;

use agent::runtime::kubernetes::{KubernetesSettings, ProvisioningClass};
use anyhow::{Context, bail, ensure};
use protocol::autoscaling::{Autoscaling, KARPENTER_SPOT, MAX_GROUP_NODES, MAX_NODE_GROUPS, NodeGroup, SPOT, not_spot};
use protocol::ids::{NodeGroupName, Zone};
use protocol::kubernetes::{
    ARCH, ARM, GPU, HOSTNAME, Quantity, Round, Taint, Toleration, ZONE, is_label_key, is_label_value,
};
use protocol::resources::{Cpu, Memory, Money, Resources, Span};
use protocol::sku::Sku;
use protocol::topology::detect;
use serde::Deserialize;

use super::topology::LevelSection;

/// The most labels, taints and resources of a group together.
const MAX_PROPERTIES: usize = 64;
const MAX_PRICE: f64 = 1e9;
const MAX_TIMEOUT: Span = Span(7 * 24 * 3_600_000);
/// The class of GKE's queued provisioning, and the taint of its nodes.
const GKE_QUEUED_CLASS: &str = "queued-provisioning.gke.io";
const GKE_QUEUED_TAINT: &str = "cloud.google.com/gke-queued";

/// The `[autoscaling]` section.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct AutoscalingSection {
    max_cost_per_hour: Option<Money>,
    /// The image of the pods that ask for nodes.
    pub placeholder_image: Option<String>,
}

/// A `[[cluster.node-group]]` section.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct NodeGroupSection {
    name: NodeGroupName,
    selector: BTreeMap<String, String>,
    #[serde(default)]
    labels: BTreeMap<String, String>,
    #[serde(default)]
    taints: Vec<String>,
    sku: Option<String>,
    #[serde(default)]
    gpus: u16,
    cpu: Cpu,
    memory: Memory,
    #[serde(default)]
    resources: BTreeMap<String, serde_json::Value>,
    zone: Option<Zone>,
    max: u32,
    /// Clouds quote more decimals than [`Money`] has.
    price: f64,
    boot_time: Span,
    timeout: Option<Span>,
    #[serde(default)]
    spot: bool,
    provisioning_class: Option<String>,
    #[serde(default)]
    provisioning_parameters: BTreeMap<String, String>,
}

impl AutoscalingSection {
    /// Returns how a cluster with these groups can grow.
    pub fn of(&self, sections: &[NodeGroupSection], levels: &[LevelSection]) -> anyhow::Result<Option<Autoscaling>> {
        ensure!(
            sections.len() <= MAX_NODE_GROUPS,
            "{} node groups; at most {MAX_NODE_GROUPS} are allowed",
            sections.len()
        );
        ensure!(
            self.placeholder_image.as_ref().is_none_or(|image| !image.trim().is_empty()),
            "placeholder-image is empty: name an image, or leave it out"
        );
        let mut groups: Vec<NodeGroup> = vec![];
        for section in sections {
            let group = section.group(levels).with_context(|| format!("node group {}", section.name))?;
            let covers = |one: &NodeGroup, other: &NodeGroup| {
                one.selector.iter().all(|(key, value)| other.labels.get(key) == Some(value))
            };
            for other in &groups {
                ensure!(other.name != group.name, "node group {} is listed twice", group.name);
                ensure!(
                    !covers(other, &group) && !covers(&group, other),
                    "node groups {} and {} select the same nodes: give both selectors a label that tells them apart",
                    other.name,
                    group.name
                );
            }
            groups.push(group);
        }
        Ok((!groups.is_empty()).then_some(Autoscaling { groups, max_cost_per_hour: self.max_cost_per_hour }))
    }
}

impl NodeGroupSection {
    /// Adds what only the cluster's agent has to know about this group.
    pub fn configure(&self, settings: &mut KubernetesSettings) {
        let Some(name) = self.provisioning_class.clone() else { return };
        let queued = Toleration { key: Some(GKE_QUEUED_TAINT.into()), ..Toleration::default() };
        if name == GKE_QUEUED_CLASS && !settings.tolerations.contains(&queued) {
            settings.tolerations.push(queued);
        }
        let class = ProvisioningClass { name, parameters: self.provisioning_parameters.clone() };
        settings.provisioning_classes.insert(self.name.clone(), class);
    }

    fn group(&self, levels: &[LevelSection]) -> anyhow::Result<NodeGroup> {
        let Self { max, boot_time, price, .. } = *self;
        ensure!((0.0..=MAX_PRICE).contains(&price), "price is {price}; write 0 to {MAX_PRICE}");
        ensure!(max <= MAX_GROUP_NODES, "max is {max}; write 0 to {MAX_GROUP_NODES}");
        ensure!((self.gpus == 0) == self.sku.is_none(), "sku and gpus go together: set both, or neither");
        ensure!(
            self.cpu.0 > 0 && self.memory.0 > 0,
            "cpu and memory are what jobs can use of a node: write more than 0"
        );
        let timeout = self.timeout.unwrap_or(Span(boot_time.0.saturating_mul(3).clamp(60_000, MAX_TIMEOUT.0)));
        ensure!(
            boot_time < timeout && timeout <= MAX_TIMEOUT,
            "timeout is {timeout}; write more than boot-time ({boot_time}), and at most {MAX_TIMEOUT}"
        );
        let properties = self.selector.len() + self.labels.len() + self.taints.len() + self.resources.len();
        ensure!(
            properties <= MAX_PROPERTIES,
            "{properties} labels, taints and resources; at most {MAX_PROPERTIES} are allowed"
        );
        match &self.provisioning_class {
            Some(class) => ensure!(
                is_label_key(&format!("{class}/name")),
                "provisioning-class is {class:?}: write a name such as {GKE_QUEUED_CLASS}"
            ),
            None => ensure!(
                self.provisioning_parameters.is_empty(),
                "provisioning-parameters belong to a class: set provisioning-class too"
            ),
        }
        let sku = self.sku.as_deref().map(Sku::parse).transpose()?;
        let (selector, labels) = self.labels(sku.as_ref())?;
        let rules: Vec<_> = levels.iter().map(LevelSection::rule).collect();
        Ok(NodeGroup {
            name: self.name.clone(),
            taints: self.taints.iter().map(|text| taint(text)).collect::<anyhow::Result<_>>()?,
            shape: Resources {
                cpu_milli: self.cpu.0,
                memory_mib: self.memory.0,
                gpu_milli: u64::from(self.gpus) * 1000,
            },
            resources: self.resources.iter().map(resource).collect::<anyhow::Result<_>>()?,
            zone: labels.get(ZONE).map(Zone::new).transpose()?,
            domains: detect(&labels, &rules),
            selector,
            labels,
            sku,
            max,
            price: Money(((price * 1e6).round() as u64).div_ceil(1_000)),
            boot_time,
            timeout,
            is_spot: self.spot,
        })
    }

    /// Returns the selector with the zone, and all labels with those that every node has.
    fn labels(&self, sku: Option<&Sku>) -> anyhow::Result<(BTreeMap<String, String>, BTreeMap<String, String>)> {
        ensure!(
            !self.selector.is_empty(),
            r#"selector is empty; write labels of its nodes, such as {{ "karpenter.sh/nodepool" = "gpu" }}"#
        );
        let zone = self.zone.as_ref().map(|zone| (ZONE.to_owned(), zone.to_string()));
        let mut labels = BTreeMap::new();
        for (key, value) in self.selector.clone().into_iter().chain(zone.clone()).chain(self.labels.clone()) {
            ensure!(
                is_label_key(&key) && is_label_value(&value),
                "{key:?} = {value:?} is not a valid Kubernetes label"
            );
            ensure!(key != HOSTNAME, "the label {key} differs from node to node: leave it out");
            let earlier = labels.insert(key.clone(), value.clone());
            ensure!(earlier.is_none_or(|earlier| earlier == value), "the label {key} has two values: keep one");
        }
        if self.spot {
            let (key, value) = KARPENTER_SPOT;
            ensure!(labels.get(key).is_none_or(|own| own == value), "the label {key} is not {value}: set spot = false");
            labels.insert(SPOT.0.into(), SPOT.1.into());
        } else if let Some(condition) = not_spot().find(|condition| !condition.allows(labels.get(&condition.key))) {
            bail!("the label {} marks spot nodes: set spot = true", condition.key);
        }
        let architecture = if sku.is_some_and(Sku::is_arm_only) { ARM } else { "amd64" };
        for (key, value) in [(ARCH, architecture), ("kubernetes.io/os", "linux")] {
            labels.entry(key.into()).or_insert_with(|| value.into());
        }
        Ok((self.selector.clone().into_iter().chain(zone).collect(), labels))
    }
}

fn taint(text: &str) -> anyhow::Result<Taint> {
    match text.parse() {
        Ok(Toleration { key: Some(key), value, effect: Some(effect) }) if effect != "PreferNoSchedule" => {
            Ok(Taint { key, value: value.unwrap_or_default(), effect })
        }
        _ => bail!("taint {text:?}: write KEY[=VALUE]:NoSchedule or KEY[=VALUE]:NoExecute"),
    }
}

fn resource((name, amount): (&String, &serde_json::Value)) -> anyhow::Result<(String, u64)> {
    let has_own_field = [GPU, "cpu", "memory", "pods"].contains(&name.as_str());
    ensure!(is_label_key(name) && !has_own_field, "resource {name:?}: name another than cpu, memory, pods and GPUs");
    let units = Quantity::of_json(Some(amount)).ok().flatten().and_then(|quantity| quantity.whole(Round::Down).ok());
    Ok((
        name.clone(),
        units.with_context(|| format!("resource {name} is {amount}: write an amount, such as 4 or \"8Gi\""))?,
    ))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::dev::fleet::Fleet;

    const CLUSTER: &str = "[[cluster]]\nname = 'a'\nregion = 'r'\n";

    fn section(name: &str, more: &str) -> String {
        let shape = "sku = 'H100'\ngpus = 8\ncpu = 190\nmemory = '1Ti'\nmax = 4\nprice = 55.04\nboot-time = '4m'";
        format!("[[cluster.node-group]]\nname = '{name}'\nselector = {{pool = '{name}'}}\n{shape}\n{more}\n")
    }

    #[test]
    fn group_gets_defaults_and_prices_its_gpus() {
        let more = "zone = 'r-a'\nspot = true\ntaints = ['sku=gpu:NoSchedule']\nresources = {hugepages-2Mi = '1Gi'}";
        let text = format!("[autoscaling]\nmax-cost-per-hour = 900\n{CLUSTER}{}", section("big", more));
        let info = Fleet::parse(&text).unwrap().clusters[0].info().unwrap();
        assert_eq!(info.prices[0].milli_per_gpu_hour, 6_880);
        let autoscaling = info.autoscaling.unwrap();
        assert_eq!(autoscaling.max_cost_per_hour, Some(Money(900_000)));
        let group = &autoscaling.groups[0];
        assert_eq!((group.timeout, group.resources["hugepages-2Mi"]), (Span(720_000), 1 << 30));
        assert_eq!((group.selector[ZONE].as_str(), group.labels[SPOT.0].as_str()), ("r-a", SPOT.1));
        assert_eq!(group.taints[0].to_string(), "sku=gpu:NoSchedule");
    }

    #[test]
    fn queued_provisioning_lets_all_jobs_tolerate_its_nodes() {
        let class = format!("provisioning-class = '{GKE_QUEUED_CLASS}'");
        let text = format!("{CLUSTER}{}{}{}", section("a", &class), section("b", &class), section("c", ""));
        let cluster = Fleet::parse(&text).unwrap().clusters.remove(0);
        let mut settings = KubernetesSettings::new(cluster.name);
        cluster.node_groups.iter().for_each(|group| group.configure(&mut settings));
        assert_eq!(settings.provisioning_classes.len(), 2);
        assert_eq!(settings.tolerations, [GKE_QUEUED_TAINT.parse().unwrap()]);
    }

    #[test]
    fn price_is_rounded_up_to_thousandths() {
        for (written, milli) in [("0.0416", 42), ("55.04", 55_040), ("3", 3_000)] {
            let text = format!("{CLUSTER}{}", section("big", "").replace("55.04", written));
            let info = Fleet::parse(&text).unwrap().clusters[0].info().unwrap();
            assert_eq!(info.autoscaling.unwrap().groups[0].price, Money(milli));
        }
    }

    #[test]
    fn bad_group_names_its_remedy() {
        let one = |more: &str| section("big", more);
        let labels = (0..65).map(|number| format!("l{number} = 'x'")).collect::<Vec<_>>().join(", ");
        for (sections, remedy) in [
            (one("timeout = '1m'"), "more than boot-time"),
            (one("taints = ['sku=gpu']"), "KEY[=VALUE]:NoSchedule"),
            (one("resources = {'nvidia.com/gpu' = 8}"), "another than cpu"),
            (one("resources = {'a.b/c' = 'many'}"), "write an amount"),
            (one("labels = {'karpenter.sh/capacity-type' = 'spot'}"), "set spot = true"),
            (one("spot = true\nlabels = {'karpenter.sh/capacity-type' = 'on-demand'}"), "set spot = false"),
            (one("").replace("55.04", "-1"), "price is -1"),
            (one("[autoscaling]\nplaceholder-image = ''"), "name an image"),
            (one("labels = {pool = 'other'}"), "two values"),
            (one("").replace("max = 4", "max = 5001"), "0 to 5000"),
            (one("").replace("pool = 'big'", ""), "selector is empty"),
            (one("").replace("55.04", "1e10"), "write 0 to 1000000000"),
            (one("timeout = '8d'"), "at most 7days"),
            (one(&format!("labels = {{{labels}}}")), "at most 64 are allowed"),
            (one("provisioning-class = 'Queued Provisioning'"), "write a name such as"),
            (one("provisioning-parameters = {a = 'b'}"), "set provisioning-class too"),
            (one("").repeat(2), "listed twice"),
            (one("") + &section("small", "").replace("pool = 'small'", "pool = 'big', x = 'y'"), "tells them apart"),
            ((0..33).map(|number| section(&format!("g{number}"), "")).collect(), "at most 32"),
        ] {
            let error = format!("{:#}", Fleet::parse(&format!("{CLUSTER}{sections}")).unwrap_err());
            assert!(error.contains(remedy) && error.contains("cluster a"), "{error}");
        }
    }
}
