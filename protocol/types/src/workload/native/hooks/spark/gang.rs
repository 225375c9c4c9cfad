//! Requests of a `SparkApplication`: a driver and its executors.
//!
//! They are computed as Spark does: the cores or `coreRequest`, and the heap with its overhead.
//! Executors also get their Python and off-heap memory. Sidecars and init containers are added as
//! for any other pod. A field of the object takes precedence over its property in `sparkConf`, as in the
//! operator's call of `spark-submit`.

use std::collections::BTreeMap;

use serde_json::json;

use crate::kubernetes::{GPU, Quantity, Round, Takes};
use crate::workload::native::field::{Findings, ManifestField};
use crate::workload::native::labels::{self, Labels};
use crate::workload::native::reading::Reading;
use crate::workload::native::{NativeGang, pod, selectors};
use crate::workload::{Framework, GroupNeed, MAX_MEMBERS};

/// The smallest memory overhead of a JVM beside its heap, in MiB.
const LEAST_OVERHEAD_MIB: u64 = 384;
/// The default overhead in thousandths of the heap: for Java and Scala, and for other applications.
const OVERHEAD: [u64; 2] = [100, 400];
/// The default size of the heap, in MiB.
const HEAP_MIB: u64 = 1024;

pub(super) fn gang(application: &ManifestField<'_>, reading: Reading<'_>, findings: &mut Findings) -> NativeGang {
    let spec = &application.get("spec");
    let mode = spec.get("mode");
    if let Some(other) = mode.text(findings).filter(|mode| *mode != "cluster") {
        mode.report(format!("{other} is not supported: the driver must run in the cluster (cluster)"), findings);
    }
    let main = spec.get("mainApplicationFile");
    if main.text(findings).is_none_or(|file| file.trim().is_empty()) {
        main.report("it is empty: set the application's file", findings);
    }
    let (least, most) = executors(spec, findings);
    let mut gang = NativeGang::new(Framework::Spark);
    for (name, group, least, most) in [("driver", "driver", 1, 1), ("executor", "executors", least, most)] {
        let role = Role { spec, name };
        let Some(group) = role.group(group, least, reading, findings) else { continue };
        if most > least {
            gang.max_members.insert(group.name.clone(), most);
        }
        let pod_specs = [spec.get(name), role.field("template").get("spec")];
        gang.add(group, &pod_specs, role.labels(application), reading, findings);
    }
    gang
}

/// Returns the smallest and the largest number of executors.
fn executors(spec: &ManifestField<'_>, findings: &mut Findings) -> (u32, u32) {
    let conf = spec.get("sparkConf");
    let dynamic = spec.get("dynamicAllocation");
    let instances = spec.get("executor").get("instances").or(conf.get("spark.executor.instances"));
    let count = instances.count_or_property(findings);
    let is_in_fields = dynamic.get("enabled").is_true();
    if !is_in_fields && !conf.get("spark.dynamicAllocation.enabled").is_true() {
        if count == Some(0) {
            instances.report("it is 0: an application needs at least one executor", findings);
        }
        let count = count.unwrap_or(1).max(1);
        return (count, count);
    }
    findings.needs_level_3 = true;
    let field = |name: &str| {
        let property = conf.get(&format!("spark.dynamicAllocation.{name}"));
        if is_in_fields { dynamic.get(name).or(property) } else { property }
    };
    let least = field("minExecutors").count_or_property(findings).unwrap_or(0).max(1);
    let initial = field("initialExecutors").count_or_property(findings).max(count).unwrap_or(0).max(least);
    let max = field("maxExecutors");
    match max.count_or_property(findings) {
        Some(most) if most < least => max.report(format!("it is {most}: write at least {least}"), findings),
        Some(most) => return (least, most.min(MAX_MEMBERS)),
        None => {
            max.warn(format!("it is missing, so the application gets at most its first {initial} executors"), findings)
        }
    }
    (least, initial)
}

/// The driver or the executors of an application.
struct Role<'r, 'a> {
    spec: &'r ManifestField<'a>,
    /// `driver` or `executor`, as in the names of fields and properties.
    name: &'static str,
}

impl<'a> Role<'_, 'a> {
    fn field(&self, name: &str) -> ManifestField<'a> {
        self.spec.get(self.name).get(name)
    }

    /// Returns a property in whose name `*` stands for the role.
    fn property(&self, name: &str) -> ManifestField<'a> {
        self.spec.get("sparkConf").get(&name.replace('*', self.name))
    }

    /// Returns the properties with such a prefix, each with the rest of its name.
    fn properties(&self, prefix: &str) -> Vec<(&'a str, ManifestField<'a>)> {
        let prefix = prefix.replace('*', self.name);
        let all = self.spec.get("sparkConf").entries();
        all.into_iter().filter_map(|(name, value)| Some((name.strip_prefix(&prefix)?, value))).collect()
    }

    /// Returns the labels that the author gives to its pods. The operator passes on those of the application.
    fn labels(&self, application: &ManifestField<'a>) -> Labels<'a> {
        let mut all = labels::written(&self.field("template").get("metadata").get("labels"));
        let properties = self.properties("spark.kubernetes.*.label.");
        all.extend(properties.iter().filter_map(|(key, value)| Some((*key, value.as_str()?))));
        let inherited = labels::written(&application.get("metadata").get("labels"));
        all.extend(inherited.into_iter().filter(|(key, _)| !key.starts_with("kueue.x-k8s.io/")));
        all.extend(labels::written(&self.field("labels")));
        all
    }

    /// Returns the entries of its pods' node selector.
    fn node_selector(&self, reading: Reading<'_>) -> Vec<(&'a str, ManifestField<'a>)> {
        let own = self.field("nodeSelector").entries();
        let template = self.field("template").get("spec").get("nodeSelector").entries();
        let common = self.spec.get("nodeSelector").entries();
        let common_properties = self.properties("spark.kubernetes.node.selector.");
        let own_properties = self.properties("spark.kubernetes.*.node.selector.");
        if reading.is_for_level_6 {
            return [own, template, common, common_properties, own_properties].concat();
        }
        // A later value of a label replaces an earlier one.
        let by_key: BTreeMap<_, _> =
            [template, common_properties, common, own_properties, own].into_iter().flatten().collect();
        by_key.into_iter().collect()
    }

    fn group(&self, name: &str, count: u32, reading: Reading<'_>, findings: &mut Findings) -> Option<GroupNeed> {
        let part = self.spec.get(self.name);
        let template = self.field("template").get("spec");
        pod::check_node_name(&template, findings);
        let file = self.property("spark.kubernetes.*.podTemplateFile");
        if file.is_set() {
            file.warn(format!("the file is ignored: write its content in spec.{}.template", self.name), findings);
        }
        let mut containers = template.get("containers").list(findings);
        let names = containers.iter().map(|container| container.get("name").as_str());
        let own = (!containers.is_empty()).then_some(spark_container(self.name, names)).map(|at| containers.remove(at));
        // Spark replaces the CPU and memory of its container, and keeps the other resources.
        let kept =
            Takes { gpus: own.map(|own| pod::takes(&own, findings).gpus).unwrap_or_default(), ..Takes::default() };
        let mut running = vec![self.requests(findings).most(&kept)];
        containers.extend(part.get("sidecars").list(findings));
        running.extend(containers.iter().map(|container| pod::takes(container, findings)));
        let mut first = template.get("initContainers").list(findings);
        first.extend(part.get("initContainers").list(findings));
        let all = Takes::together(running, pod::starting(first, findings));
        let node_selector = self.node_selector(reading);
        let constraints = selectors::constraints(&[&part, &template, self.spec], &node_selector, reading, findings);
        let mut group = pod::need(&part, name, count, &all, constraints, reading, findings)?;
        super::pod_rules::parts(self.spec, self.name, findings).add_rules(&mut group, &all, reading, findings);
        Some(group)
    }

    /// Returns the requests of Spark's own container.
    fn requests(&self, findings: &mut Findings) -> Takes {
        let cores = self.field("cores").or(self.property("spark.*.cores"));
        let core_request = self.field("coreRequest").or(self.property("spark.kubernetes.*.request.cores"));
        let by_cores = u64::from(cores.count_or_property(findings).unwrap_or(1)) * 1000;
        let cpu_milli = core_request.amount(|q| q.milli(Round::Up), findings).unwrap_or(by_cores);
        let heap = self.field("memory").or(self.property("spark.*.memory"));
        let heap_mib = memory(&heap, "Mi", findings).unwrap_or(HEAP_MIB);
        for (amount, field) in [(cpu_milli, core_request.or(cores)), (heap_mib, heap)] {
            if amount == 0 {
                field.report("it is 0: request more", findings);
            }
        }
        let overhead = self.field("memoryOverhead").or(self.property("spark.*.memoryOverhead"));
        let least = memory(&self.property("spark.*.minMemoryOverhead"), "Mi", findings).unwrap_or(LEAST_OVERHEAD_MIB);
        let by_factor = heap_mib.saturating_mul(self.factor(findings)).div_ceil(1000).max(least);
        let mut memory_mib = heap_mib.saturating_add(memory(&overhead, "Mi", findings).unwrap_or(by_factor));
        if self.name == "executor" {
            let is_python = self.spec.get("type").as_str() == Some("Python");
            memory_mib = memory_mib.saturating_add(beside_heap(&self.spec.get("sparkConf"), is_python, findings));
        }
        Takes { cpu_milli, memory_mib, gpus: self.devices(findings).into_iter().collect() }
    }

    /// Returns the memory overhead in thousandths of the heap.
    fn factor(&self, findings: &mut Findings) -> u64 {
        // Unlike other fields, this one is passed before `sparkConf`.
        let of_both = self.property("spark.kubernetes.memoryOverheadFactor").or(self.spec.get("memoryOverheadFactor"));
        let factor = self.property("spark.*.memoryOverheadFactor").or(of_both);
        let is_jvm = matches!(self.spec.get("type").as_str(), Some("Java" | "Scala"));
        factor.amount(|q| q.milli(Round::Up), findings).unwrap_or(OVERHEAD[usize::from(!is_jvm)])
    }

    /// Returns the units of each extended resource.
    fn devices(&self, findings: &mut Findings) -> BTreeMap<Box<str>, u64> {
        let mut devices = BTreeMap::new();
        for (rest, amount) in self.properties("spark.*.resource.") {
            let Some(kind) = rest.strip_suffix(".amount") else { continue };
            let Some(units) = pod::units(&amount, findings) else { continue };
            match self.property(&format!("spark.*.resource.{kind}.vendor")).as_str() {
                Some(vendor) => drop(devices.insert(format!("{vendor}/{kind}").into(), units)),
                None => amount.report(
                    format!("Spark also needs spark.{}.resource.{kind}.vendor: set it, such as nvidia.com", self.name),
                    findings,
                ),
            }
        }
        let gpu = self.field("gpu");
        if gpu.is_set() {
            let name = gpu.get("name").parse_required(Ok::<_, String>, "set the name of the resource", findings);
            findings.needs_level_3 |= name.is_some_and(|name| name != GPU && !name.starts_with("nvidia.com/"));
            devices.extend(name.map(Box::from).zip(pod::units(&gpu.get("quantity"), findings)));
        }
        devices
    }
}

/// Returns the index of the container that Spark takes for its own, among those with these names. `role` is
/// `driver` or `executor`.
pub fn spark_container<'n>(role: &str, mut names: impl Iterator<Item = Option<&'n str>>) -> usize {
    names.position(|name| name.and_then(|name| name.strip_prefix("spark-kubernetes-")) == Some(role)).unwrap_or(0)
}

/// Returns the memory that these properties give an executor beside its heap and overhead, in MiB.
pub fn memory_beside_heap(properties: &BTreeMap<String, String>, is_python: bool) -> u64 {
    beside_heap(&ManifestField::root(&json!(properties), ""), is_python, &mut Findings::default())
}

fn beside_heap(conf: &ManifestField<'_>, is_python: bool, findings: &mut Findings) -> u64 {
    let python = is_python.then(|| memory(&conf.get("spark.executor.pyspark.memory"), "Mi", findings)).flatten();
    let enabled = conf.get("spark.memory.offHeap.enabled").is_true();
    let off_heap = enabled.then(|| memory(&conf.get("spark.memory.offHeap.size"), "", findings)).flatten();
    python.unwrap_or_default().saturating_add(off_heap.unwrap_or_default())
}

/// Reads an amount of memory in Java's notation, such as `512m` or `2g`, and returns MiB. `plain` is the unit
/// of a number without one.
fn memory(field: &ManifestField<'_>, plain: &str, findings: &mut Findings) -> Option<u64> {
    let text = field.text(findings)?.trim().to_ascii_lowercase();
    let (digits, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len()));
    let suffix = match unit {
        "" => plain,
        "b" => "",
        "k" | "kb" => "Ki",
        "m" | "mb" => "Mi",
        "g" | "gb" => "Gi",
        "t" | "tb" => "Ti",
        "p" | "pb" => "Pi",
        _ => "?",
    };
    let read = format!("{digits}{suffix}").parse::<Quantity>().and_then(|quantity| quantity.mib(Round::Up));
    match read {
        Ok(mib) => Some(mib),
        Err(_) => {
            field
                .report(format!("{text:?} is not an amount of memory in Spark's notation: write 512m or 2g"), findings);
            None
        }
    }
}
