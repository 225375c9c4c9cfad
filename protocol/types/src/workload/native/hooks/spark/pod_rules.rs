//! What Spark and its operator add to the template of a driver or an executor.

use std::collections::BTreeSet;

use crate::kubernetes::ObjectKind;
use crate::workload::native::field::{Findings, ManifestField};
use crate::workload::native::rules::volumes::mib;
use crate::workload::native::rules::{PodParts, object, ports, running};

/// Spark replaces this in the name of a claim that it creates for each pod.
const ON_DEMAND: &str = "OnDemand";
/// The default port of the operator's Prometheus exporter.
const EXPORTER_PORT: u16 = 8090;

/// Returns the parts of the pods of a role, `driver` or `executor`. `spec` is that of their application.
pub(super) fn parts<'a>(spec: &ManifestField<'a>, role: &str, findings: &mut Findings) -> PodParts<'a> {
    let own = spec.get(role);
    let conf = spec.get("sparkConf");
    let mut pod = PodParts::of(&own.get("template").get("spec"), findings);
    pod.affinity = own.get("affinity").or(pod.affinity);
    pod.uses_host_network |= own.get("hostNetwork").is_true();
    pod.added_ports = declared_ports(role, |name| conf.get(name).as_str());
    findings.on_submission(|findings| {
        pod.containers.extend(running(&own, "sidecars", findings));
        pod.added_ports.extend(exporter_port(&spec.get("monitoring"), role, findings));
        pod.volumes.extend(mounted_volumes(spec, &own, findings));
        add_claims(&mut pod, &conf, role, findings);
    });
    // The role has the `ports` of Spark's own container.
    pod.containers.push(own);
    pod
}

/// Returns the container ports that Spark declares for a role.
pub(super) fn declared_ports<'a>(role: &str, property: impl Fn(&str) -> Option<&'a str>) -> Vec<u16> {
    let port = |name, default: u16| property(name).and_then(|text| text.trim().parse().ok()).unwrap_or(default);
    let blocks = port("spark.blockManager.port", 7079);
    let mut ports = match role {
        "driver" => vec![
            port("spark.driver.port", 7078),
            port("spark.driver.blockManager.port", blocks),
            port("spark.ui.port", 4040),
        ],
        _ => vec![blocks],
    };
    ports.retain(|port| *port > 0);
    ports
}

/// Returns true if a property gives pods a node selector or a volume claim.
pub(super) fn is_rule(property: &str) -> bool {
    let Some(rest) = property.strip_prefix("spark.kubernetes.") else { return false };
    let rest = rest.strip_prefix("driver.").or(rest.strip_prefix("executor.")).unwrap_or(rest);
    rest.starts_with("node.selector.") || rest.starts_with("volumes.persistentVolumeClaim.")
}

fn exporter_port(monitoring: &ManifestField<'_>, role: &str, findings: &mut Findings) -> Option<u16> {
    let switch = if role == "driver" { "exposeDriverMetrics" } else { "exposeExecutorMetrics" };
    let exporter = monitoring.get("prometheus");
    let is_exposed = exporter.is_set() && monitoring.get(switch).is_true();
    is_exposed.then(|| ports::number(&exporter.get("port"), findings).unwrap_or(EXPORTER_PORT))
}

/// Returns the application's volumes that a role gets: only those that it mounts.
fn mounted_volumes<'a>(
    spec: &ManifestField<'a>,
    role: &ManifestField<'a>,
    findings: &mut Findings,
) -> Vec<ManifestField<'a>> {
    let mounts = role.get("volumeMounts").list(findings);
    let mounted: BTreeSet<_> = mounts.iter().map(|mount| mount.get("name").as_str()).collect();
    let mut volumes = spec.get("volumes").list(findings);
    volumes.retain(|volume| {
        let is_on_demand = volume.get("persistentVolumeClaim").get("claimName").as_str() == Some(ON_DEMAND);
        mounted.contains(&volume.get("name").as_str()) && !is_on_demand
    });
    volumes
}

/// Adds the claims that properties name, and the storage classes of those that Spark creates.
fn add_claims(pod: &mut PodParts<'_>, conf: &ManifestField<'_>, role: &str, findings: &mut Findings) {
    let prefix = format!("spark.kubernetes.{role}.volumes.persistentVolumeClaim.");
    let properties = conf.entries();
    let volumes = properties.iter().filter_map(|(name, _)| name.strip_prefix(&prefix)?.split('.').next());
    for volume in volumes.collect::<BTreeSet<_>>() {
        let option = |name: &str| conf.get(&format!("{prefix}{volume}.options.{name}")).as_str();
        // The operator sets the name for a local directory in `spec.volumes`.
        let name = option("claimName").unwrap_or(ON_DEMAND);
        let is_per_pod = name.contains(ON_DEMAND) || name.contains("SPARK_EXECUTOR_ID");
        match option("storageClass") {
            _ if !is_per_pod && option("storageClass").and(option("sizeLimit")).is_none() => {
                pod.added_objects.push(object(ObjectKind::PersistentVolumeClaim, name));
            }
            Some(class) if !class.is_empty() => {
                pod.added_objects.push(object(ObjectKind::StorageClass, class));
                let size = mib(&conf.get(&format!("{prefix}{volume}.options.sizeLimit")), findings);
                pod.added_volumes.extend(size.map(|mib| (class.to_owned(), mib)));
            }
            _ => findings.has_unplanned_rules |= option("claimName").is_some(),
        }
    }
}
