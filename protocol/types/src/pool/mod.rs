//! Resource pools, which divide the fleet among workloads, and ownership rules, which assign pools
//! to namespaces. This module validates single objects. Rules that involve several pools are in the
//! engine.

pub mod objects;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;
use std::sync::LazyLock;

use record::Record;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize, de};

use crate::budget::Budget;
use crate::ids::{Namespace, PoolName};
use crate::resources::{BadAmount, Cpu, Gpus, Memory, Span};
use crate::sku::Sku;
use crate::workload::SpecError;

/// The pool of workloads for which no other is chosen.
pub static DEFAULT: LazyLock<PoolName> = LazyLock::new(|| PoolName::new("default").expect("a constant name is valid"));

/// The largest number of resources that one pool can list.
pub const MAX_RESOURCES: usize = 64;
/// The largest share.
pub const MAX_SHARE: u32 = 1_000_000;
/// The longest list of names in an access rule.
pub const MAX_NAMES: usize = 1_000;
/// The most priority classes of one pool.
pub const MAX_PRIORITY_CLASSES: usize = 64;
/// The longest minimum run time.
pub const MAX_MIN_RUN_TIME: Span = Span(24 * 60 * 60 * 1000);
/// The longest reclaim delay.
pub const MAX_RECLAIM_AFTER: Span = Span(24 * 60 * 60 * 1000);
/// The shortest and the longest half-life of a balance.
pub const BALANCE_HALF_LIVES: RangeInclusive<Span> = Span(60 * 1000)..=Span(366 * 24 * 60 * 60 * 1000);

/// The largest number of pools in a [`PoolPath`].
const MAX_STEPS: usize = 16;

/// A pool as a workload refers to it: its name, optionally with those of its parents, such as
/// `research/vision`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Record)]
#[serde(try_from = "String", into = "String")]
pub struct PoolPath {
    name: PoolName,
    /// The parents, nearest first.
    above: Vec<PoolName>,
}

impl PoolPath {
    /// Returns the name of the pool itself.
    pub fn name(&self) -> &PoolName {
        &self.name
    }

    /// Returns the names of its parents in the path, nearest first.
    pub fn above(&self) -> &[PoolName] {
        &self.above
    }
}

impl From<PoolName> for PoolPath {
    fn from(name: PoolName) -> Self {
        Self { name, above: vec![] }
    }
}

impl FromStr for PoolPath {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let names = text.rsplit('/').take(MAX_STEPS + 1).map(|name| PoolName::new(name).map_err(|bad| bad.to_string()));
        let mut names = names.collect::<Result<Vec<_>, _>>()?;
        if names.len() > MAX_STEPS {
            return Err(format!("{text:.80?} has more than {MAX_STEPS} pools, which is the largest depth"));
        }
        Ok(Self { name: names.remove(0), above: names })
    }
}

impl TryFrom<String> for PoolPath {
    type Error = String;
    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<PoolPath> for String {
    fn from(path: PoolPath) -> Self {
        path.to_string()
    }
}

impl fmt::Display for PoolPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.above.iter().rev().try_for_each(|name| write!(f, "{name}/"))?;
        write!(f, "{}", self.name)
    }
}

/// A resource that is divided among pools.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Record)]
pub enum Resource {
    /// Cores, in thousandths.
    Cpu,
    /// Memory, in MiB.
    Memory,
    /// GPUs of all models, in thousandths of a device.
    Gpu,
    /// GPUs of one model, in thousandths of a device.
    Model(Sku),
    /// The local disk that pods request as `ephemeral-storage`, in MiB. It can only be limited.
    #[n(4, level = 8)]
    Disk,
}

/// An invalid resource name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BadResource {
    /// It isn't a resource.
    #[error("{0:?} is not a resource: write cpu, memory, disk, gpu or gpu/MODEL, such as gpu/H100")]
    Unknown(String),
    /// The GPU model is unknown.
    #[error("gpu/…: {0}")]
    Model(#[from] crate::sku::UnknownSku),
}

impl Resource {
    /// Parses an amount of this resource. Returns it in the resource's unit.
    ///
    /// # Errors
    /// [`BadAmount`] says how to write it.
    pub fn parse(&self, text: &str) -> Result<u64, BadAmount> {
        match self {
            Resource::Cpu => text.parse().map(|Cpu(milli)| milli),
            Resource::Memory => text.parse().map(|Memory(mib)| mib),
            Resource::Disk => text.parse().map(|Memory(mib)| mib).map_err(|bad| BadAmount { of: "disk", ..bad }),
            Resource::Gpu | Resource::Model(_) => text.parse().map(|Gpus(milli)| milli),
        }
    }

    /// Formats an amount of this resource for people.
    pub fn show(&self, amount: u64) -> String {
        match self {
            Resource::Cpu => Cpu(amount).to_string(),
            Resource::Memory | Resource::Disk => Memory(amount).to_string(),
            Resource::Gpu | Resource::Model(_) => Gpus(amount).to_string(),
        }
    }
}

impl fmt::Display for Resource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Resource::Cpu => f.pad("cpu"),
            Resource::Memory => f.pad("memory"),
            Resource::Disk => f.pad("disk"),
            Resource::Gpu => f.pad("gpu"),
            Resource::Model(sku) => f.pad(&format!("gpu/{sku}")),
        }
    }
}

impl FromStr for Resource {
    type Err = BadResource;
    fn from_str(text: &str) -> Result<Self, BadResource> {
        match text {
            "cpu" => Ok(Resource::Cpu),
            "memory" => Ok(Resource::Memory),
            "disk" => Ok(Resource::Disk),
            "gpu" => Ok(Resource::Gpu),
            _ => match text.strip_prefix("gpu/") {
                Some(model) => Ok(Resource::Model(Sku::parse(model)?)),
                None => Err(BadResource::Unknown(text.chars().take(80).collect())),
            },
        }
    }
}

impl Serialize for Resource {
    fn serialize<S: serde::Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        s.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Resource {
    fn deserialize<D: serde::Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        let text = String::deserialize(d)?;
        // The server may have written a model that only drivers know. It is accepted here.
        match text.strip_prefix("gpu/") {
            Some(model) => Ok(Resource::Model(Sku::from_driver(model))),
            None => text.parse().map_err(de::Error::custom),
        }
    }
}

/// Amounts by resource, each in its own unit. A missing resource has 0.
#[derive(Debug, Clone, Default, PartialEq, Eq, Record)]
pub struct Amounts(pub BTreeMap<Resource, u64>);

impl Amounts {
    /// Returns the amount of a resource.
    pub fn of(&self, resource: &Resource) -> u64 {
        self.0.get(resource).copied().unwrap_or(0)
    }

    /// Adds an amount of a resource.
    pub fn add(&mut self, resource: Resource, amount: u64) {
        if amount > 0 {
            let sum = self.0.entry(resource).or_default();
            *sum = sum.saturating_add(amount);
        }
    }

    /// Adds all amounts of `other`.
    pub fn add_all(&mut self, other: &Amounts) {
        other.0.iter().for_each(|(resource, amount)| self.add(resource.clone(), *amount));
    }

    /// Subtracts all amounts of `other`, down to 0.
    pub fn take_all(&mut self, other: &Amounts) {
        other.iter().for_each(|(resource, amount)| self.take(resource, amount));
    }

    /// Subtracts an amount of a resource, down to 0.
    pub fn take(&mut self, resource: &Resource, amount: u64) {
        if let Some(sum) = self.0.get_mut(resource) {
            *sum = sum.saturating_sub(amount);
            if *sum == 0 {
                self.0.remove(resource);
            }
        }
    }

    /// Returns true if all amounts are 0.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the resources with their amounts, sorted.
    pub fn iter(&self) -> impl Iterator<Item = (&Resource, u64)> {
        self.0.iter().map(|(resource, amount)| (resource, *amount))
    }
}

impl fmt::Display for Amounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let texts: Vec<String> = self.iter().map(|(r, amount)| format!("{} {r}", r.show(amount))).collect();
        f.pad(&if texts.is_empty() { "nothing".to_owned() } else { texts.join(", ") })
    }
}

impl Serialize for Amounts {
    fn serialize<S: serde::Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        s.collect_map(self.iter().map(|(resource, amount)| (resource, resource.show(amount))))
    }
}

impl<'de> Deserialize<'de> for Amounts {
    fn deserialize<D: serde::Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        let texts = BTreeMap::<Resource, AmountText>::deserialize(d)?;
        let parsed = texts.into_iter().map(|(r, text)| r.parse(&text.0).map(|amount| (r, amount)));
        parsed.collect::<Result<_, _>>().map(Self).map_err(de::Error::custom)
    }
}

/// Whether other pools may use a pool's reservation while the pool doesn't need it.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Record, JsonSchema,
)]
#[serde(rename_all = "UPPERCASE")]
pub enum Lending {
    /// Other pools may use it.
    #[default]
    Elastic,
    /// It stays reserved.
    Static,
}

/// A pool's quota of one resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Record)]
pub struct Quota {
    /// The amount that the pool gets before others get more than theirs, in the resource's unit.
    pub reservation: u64,
    /// The amount that it never exceeds. `None` if there is no limit.
    pub limit: Option<u64>,
    /// Its weight among its siblings when the rest is divided.
    pub share: u32,
    /// Whether other pools may use the reservation.
    pub lending: Lending,
}

impl Default for Quota {
    fn default() -> Self {
        Self { reservation: 0, limit: None, share: 1, lending: Lending::Elastic }
    }
}

impl Quota {
    /// Returns the limit, or `u64::MAX` if there is none.
    pub fn cap(&self) -> u64 {
        self.limit.unwrap_or(u64::MAX)
    }
}

/// A number or string, as text.
struct AmountText(String);

impl<'de> Deserialize<'de> for AmountText {
    fn deserialize<D: serde::Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        struct Visitor;
        impl de::Visitor<'_> for Visitor {
            type Value = AmountText;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an amount")
            }
            fn visit_str<E: de::Error>(self, v: &str) -> Result<AmountText, E> {
                Ok(AmountText(v.to_owned()))
            }
            fn visit_u64<E: de::Error>(self, v: u64) -> Result<AmountText, E> {
                Ok(AmountText(v.to_string()))
            }
            fn visit_i64<E: de::Error>(self, v: i64) -> Result<AmountText, E> {
                Ok(AmountText(v.to_string()))
            }
            fn visit_f64<E: de::Error>(self, v: f64) -> Result<AmountText, E> {
                Ok(AmountText(v.to_string()))
            }
        }
        d.deserialize_any(Visitor)
    }
}

/// A quota as it is written. The resource determines the units.
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct QuotaInput {
    /// The amount that the pool gets before others get more than theirs.
    #[serde(default)]
    #[schemars(with = "Option<crate::resources::Cpu>")]
    reservation: Option<AmountText>,
    /// The most that the pool may use.
    #[serde(default)]
    #[schemars(with = "Option<crate::resources::Cpu>")]
    limit: Option<AmountText>,
    /// Its weight when the rest is divided. By default 1.
    #[serde(default)]
    share: Option<u32>,
    /// Whether other pools may use the reservation.
    #[serde(default, rename = "type")]
    lending: Lending,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct QuotaOutput {
    reservation: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    limit: Option<String>,
    share: u32,
    #[serde(rename = "type")]
    lending: Lending,
}

/// Quotas by resource. A resource that isn't listed has no reservation, no limit and a share of 1.
#[derive(Debug, Clone, Default, PartialEq, Eq, Record)]
pub struct Quotas(pub BTreeMap<Resource, Quota>);

impl Serialize for Quotas {
    fn serialize<S: serde::Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        s.collect_map(self.0.iter().map(|(resource, quota)| {
            let shown = QuotaOutput {
                reservation: resource.show(quota.reservation),
                limit: quota.limit.map(|limit| resource.show(limit)),
                share: quota.share,
                lending: quota.lending,
            };
            (resource, shown)
        }))
    }
}

impl<'de> Deserialize<'de> for Quotas {
    fn deserialize<D: serde::Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        let written = BTreeMap::<String, QuotaInput>::deserialize(d)?;
        let mut quotas = BTreeMap::new();
        for (name, written) in written {
            let resource: Resource = name.parse().map_err(de::Error::custom)?;
            let amount = |field: &str, text: Option<AmountText>| {
                let parsed = text.map(|text| resource.parse(&text.0)).transpose();
                parsed.map_err(|e| de::Error::custom(format!("{resource}: {field}: {e}")))
            };
            let quota = Quota {
                reservation: amount("reservation", written.reservation)?.unwrap_or(0),
                limit: amount("limit", written.limit)?,
                share: written.share.unwrap_or(1),
                lending: written.lending,
            };
            if quotas.insert(resource, quota).is_some() {
                return Err(de::Error::custom(format!("{name}: this resource is listed twice")));
            }
        }
        Ok(Self(quotas))
    }
}

/// The preemption rule within one pool.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Record, JsonSchema,
)]
#[serde(rename_all = "camelCase")]
pub enum WithinPool {
    /// Nobody is preempted. A higher priority only determines the order of the queue.
    #[default]
    Never,
    /// A workload can preempt running ones of lower priority.
    ByPriority,
}

/// The order of workloads with the same priority in a pool's queue.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Record, JsonSchema,
)]
#[serde(rename_all = "camelCase")]
pub enum QueueOrder {
    /// By the time of submission.
    #[default]
    Submitted,
    /// By the GPU time received so far, least first, in steps of 1, 4, 16, … GPU-hours. A workload
    /// that declares its run time counts by what remains of it. Preemptible workloads that have run
    /// for half an hour can be preempted too. Each GPU-hour of its step moves a workload back by
    /// ten hours, so only workloads that are submitted in that time can overtake it.
    LeastServed,
    /// By user: the one who has had least of the pool goes first, counting past use. Without sign-in, each namespace
    /// counts as a user.
    #[n(2, level = 7)]
    FairShare,
}

/// The access rules of a pool.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, Record, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Access {
    /// Namespaces whose workloads it accepts. If empty, the parent's list applies; without a
    /// parent, all are accepted.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub submit: BTreeSet<String>,
    /// Users, and groups as `group:NAME`, who may change the pool and those below it.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub admin: BTreeSet<String>,
}

/// A pool's specification.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, Record, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct PoolSpec {
    /// The pool above it. `None` for a pool at the top.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parent: Option<PoolName>,
    /// Its quotas.
    #[serde(default, skip_serializing_if = "is_default")]
    pub resources: Quotas,
    /// The preemption rule within it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub preemption_within: WithinPool,
    /// The order of its queue.
    #[serde(default, skip_serializing_if = "is_default")]
    pub order: QueueOrder,
    /// Its access rules.
    #[serde(default, skip_serializing_if = "is_default")]
    pub access: Access,
    /// The longest grace period of workloads in it and below it. Longer ones are shortened.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[n(5, default, level = 4)]
    pub max_grace_period: Option<Span>,
    /// How long workloads in it and below it run before they can be preempted, at most 24h. If pools above it set
    /// one too, the shortest applies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[n(6, default, level = 7)]
    pub min_run_time: Option<Span>,
    /// The priorities that jobs in it and below it can name with the label `kueue.x-k8s.io/priority-class`. The nearest
    /// pool that has a class decides.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[n(7, default, level = 7)]
    pub priority_classes: BTreeMap<String, i32>,
    /// How many GPU-hours, or how much money, it and its users may spend in a period.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[n(8, default, level = 7)]
    pub budgets: Vec<Budget>,
    /// How long its workloads wait before others are preempted for them, at most 24h. By default that of the pool
    /// above it, or 30s.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[n(9, default, level = 8)]
    pub reclaim_after: Option<Span>,
    /// The time after which past use counts half in its balance and in those of its users, 1m to 366d. By default that
    /// of the pool above it, or 56d.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[n(10, default, level = 8)]
    pub balance_half_life: Option<Span>,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl PoolSpec {
    /// Formats the amounts that its quotas of GPUs have in one field, such as `64, 48 H100`. `None` if they have none.
    pub fn describe_gpus(&self, field: impl Fn(&Quota) -> Option<u64>) -> Option<String> {
        let describe = |(resource, quota): (&Resource, &Quota)| match resource {
            Resource::Gpu => Some(resource.show(field(quota)?)),
            Resource::Model(model) => Some(format!("{} {model}", resource.show(field(quota)?))),
            _ => None,
        };
        let amounts = Vec::from_iter(self.resources.0.iter().filter_map(describe));
        (!amounts.is_empty()).then(|| amounts.join(", "))
    }

    /// Returns all errors that can be found without other pools.
    pub fn problems(&self) -> Vec<SpecError> {
        let mut found = crate::budget::problems(&self.budgets);
        let mut bad = |field: String, problem: String| found.push(SpecError { field, problem });
        let named = self.resources.0.len();
        if named > MAX_RESOURCES {
            bad("spec.resources".into(), format!("{named} resources; at most {MAX_RESOURCES} are allowed"));
        }
        for (resource, quota) in &self.resources.0 {
            let at = |field: &str| format!("spec.resources[\"{resource}\"].{field}");
            if quota.reservation > quota.cap() {
                let (reservation, limit) = (resource.show(quota.reservation), resource.show(quota.cap()));
                let problem = format!("it is {reservation}, above the limit of {limit}: lower it, or raise the limit");
                bad(at("reservation"), problem);
            }
            if *resource == Resource::Disk && *quota != (Quota { limit: quota.limit, ..Quota::default() }) {
                let problem = "disk is not divided among pools: write only its limit".into();
                bad("spec.resources[\"disk\"]".into(), problem);
            }
            if quota.share == 0 || quota.share > MAX_SHARE {
                bad(at("share"), format!("it is {}: write 1 to {MAX_SHARE}", quota.share));
            }
        }
        for (list, names) in [("submit", &self.access.submit), ("admin", &self.access.admin)] {
            if names.len() > MAX_NAMES || names.iter().any(|name| name.is_empty() || name.len() > 256) {
                bad(format!("spec.access.{list}"), format!("at most {MAX_NAMES} names of 1 to 256 bytes are allowed"));
            }
        }
        let is_name = |name: &String| !name.is_empty() && crate::kubernetes::is_label_value(name);
        if self.priority_classes.len() > MAX_PRIORITY_CLASSES || !self.priority_classes.keys().all(is_name) {
            let problem = format!(
                "write at most {MAX_PRIORITY_CLASSES} classes, each named like a label's value, such as high-priority"
            );
            bad("spec.priorityClasses".into(), problem);
        }
        if let Some(time) = self.min_run_time.filter(|time| *time > MAX_MIN_RUN_TIME) {
            bad("spec.minRunTime".into(), format!("it is {time}: write at most {MAX_MIN_RUN_TIME}"));
        }
        if let Some(delay) = self.reclaim_after.filter(|delay| *delay > MAX_RECLAIM_AFTER) {
            bad("spec.reclaimAfter".into(), format!("it is {delay}: write at most {MAX_RECLAIM_AFTER}"));
        }
        if let Some(time) = self.balance_half_life.filter(|time| !BALANCE_HALF_LIVES.contains(time)) {
            let shortest = BALANCE_HALF_LIVES.start();
            let days = BALANCE_HALF_LIVES.end().0 / (24 * 60 * 60 * 1000);
            bad("spec.balanceHalfLife".into(), format!("it is {time}: write {shortest} to {days}d"));
        }
        found
    }

    /// Returns true if running workloads can be preempted for others of the same pool.
    pub fn gives_way_within(&self) -> bool {
        self.preemption_within == WithinPool::ByPriority || self.order == QueueOrder::LeastServed
    }

    /// Returns the quota of a resource.
    pub fn quota(&self, resource: &Resource) -> Quota {
        self.resources.0.get(resource).copied().unwrap_or_default()
    }
}

/// An ownership rule: the pool for workloads of an owner that don't name one. An owner is a
/// namespace.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, Record, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct OwnershipSpec {
    /// The owner's own pool.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pool: Option<PoolName>,
    /// The owner above. Its pool is used if this owner has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parent: Option<Namespace>,
}
