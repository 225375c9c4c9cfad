//! Short descriptions of obstacles. The figures are in other columns of the table.

use protocol::api::reasons::{Avoided, ExcludedNodes, Obstacle};
use protocol::ids::Zone;
use protocol::workload::{Spread, native_kind};

use super::age;

fn on_own_node(spread: Spread) -> &'static str {
    match spread {
        Spread::None => "",
        Spread::Nodes => ", on a node of its own",
    }
}

fn in_zones(zones: &[Zone]) -> String {
    if zones.is_empty() { String::new() } else { format!(" in {}", named(zones)) }
}

fn after(excluded: &Option<ExcludedNodes>) -> String {
    excluded.as_ref().map(|excluded| format!("; {excluded}")).unwrap_or_default()
}

fn named<T: ToString>(all: &[T]) -> String {
    all.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

/// Describes an obstacle in a short sentence.
pub fn sentence(obstacle: &Obstacle) -> String {
    match obstacle {
        Obstacle::ClusterLost { since } => format!("unreachable for {}", age::ago(*since)),
        Obstacle::NoCapacityYet => "has not reported its capacity yet".to_owned(),
        Obstacle::StaleCapacity { age_ms, bound_ms } => {
            format!("its capacity data is {} old, and the limit is {}", age::span_ms(*age_ms), age::span_ms(*bound_ms))
        }
        Obstacle::WrongRegion { region, required } => {
            format!("is in {region}; required: {}", named(required))
        }
        Obstacle::WrongZone { zones, required } => match zones.is_empty() {
            true => format!("does not say in which zones its nodes are; required: {}", named(required)),
            false => format!("has nodes in {}; required: {}", named(zones), named(required)),
        },
        Obstacle::NoManifests { framework } => format!("does not run Kubernetes {} manifests", native_kind(*framework)),
        Obstacle::NoFeature { feature } => format!("does not support {feature}"),
        Obstacle::UnusableObject { object, .. } => format!("can't use {object}"),
        Obstacle::ClaimElsewhere { cluster } => format!("its files are on a volume claim in {cluster}"),
        Obstacle::NoSecrets => "does not support secrets".to_owned(),
        Obstacle::NoFence => "does not support failover".to_owned(),
        Obstacle::NoRuntime { framework } => format!("can't run {framework}"),
        Obstacle::NoSku { accepted, .. } if accepted.is_empty() => obstacle.to_string(),
        Obstacle::NoSku { group, accepted } => {
            let accepted = named(accepted);
            format!("has none of the models that {group} accepts: {accepted}")
        }
        Obstacle::TooSmall { domains: Some(_), .. } | Obstacle::TooSmall { holds: 0, excluded: None, .. } => {
            obstacle.to_string()
        }
        Obstacle::NoRoom { needs, fits, excluded, domains: Some(domains), .. } => {
            format!("{}{}", domains.text(*needs, *fits), after(excluded))
        }
        Obstacle::TooSmall { group, needs, holds, spread, zones, excluded, .. } => {
            let (on_own_node, in_zones) = (on_own_node(*spread), in_zones(zones));
            format!(
                "too small even when empty: {group} needs {needs}{in_zones}{on_own_node}, at most {holds} fit{}",
                after(excluded)
            )
        }
        Obstacle::NoRoom { group, each, sku, spread, zones, on_avoided, avoided, excluded, .. } => {
            let sku = sku.as_ref().map(|sku| format!(" on {sku}")).unwrap_or_default();
            let avoided = avoided.as_ref().map(|avoided| {
                let until = age::until(avoided.until);
                let nodes = if avoided.is_quarantine {
                    "quarantined nodes"
                } else if avoided.is_refusal {
                    "nodes that the scheduler refused"
                } else {
                    "nodes where it failed recently"
                };
                format!("; {on_avoided} more on {nodes}, usable again {until}")
            });
            let (on_own_node, in_zones) = (on_own_node(*spread), in_zones(zones));
            format!(
                "not enough free capacity for {group}{sku}{in_zones} (each: {each}{on_own_node}){}{}",
                avoided.unwrap_or_default(),
                after(excluded)
            )
        }
        other @ (Obstacle::TooDear { .. }
        | Obstacle::NoKind { .. }
        | Obstacle::NoPrice { .. }
        | Obstacle::ElsewhereThan { .. }
        | Obstacle::NoCopy { .. }
        | Obstacle::WrongCluster { .. }
        | Obstacle::OtherSharing { .. }
        | Obstacle::BeyondEntitlement(_)) => other.to_string(),
        Obstacle::Avoided(Avoided { until, attempt, .. }) => {
            format!("could not run attempt {attempt} after all; usable again {}", age::until(*until))
        }
        Obstacle::Cordoned { since, reason, drained } => {
            let how = if *drained { "drained" } else { "cordoned" };
            let said = if reason.is_empty() { String::new() } else { format!(": {reason}") };
            format!("{how} for {}{said}", age::ago(*since))
        }
        Obstacle::BehindOthers { first, .. } => format!("its free capacity is earmarked for {first}"),
    }
}
