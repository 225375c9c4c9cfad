//! The addresses at which agents in other clusters reach the coordinators.

use std::time::{Duration, Instant};

use anyhow::bail;
use serde_json::Value;

use super::rollout::{POLL, last_warning};
use super::target::LIMIT;
use super::{Json, OURS};
use crate::federation::Site;
use crate::kubectl::Kubectl;
use crate::render::Out;

const REMEDY: &str = "name each replica's address with `tidewater install --address HOST:PORT`, or the API's \
                      with `tidewater join --url URL` (docs/tasks/install.md#without-load-balancers)";
/// Controllers react to a new Service within seconds, even where its address takes minutes.
const CONTROLLER_LIMIT: Duration = Duration::from_secs(90);

/// Refuses a list that does not have one address for each replica. An empty one is fine.
pub fn check(addresses: &[String], replicas: usize) -> anyhow::Result<()> {
    if !addresses.is_empty() && addresses.len() != replicas {
        refuse!("give --address once for each coordinator, in order: expected {replicas}, but have {addresses:?}");
    }
    if let Some(twice) = addresses.iter().find(|one| addresses.iter().filter(|other| one == other).count() > 1) {
        refuse!("--address {twice} is given twice: each coordinator needs an address or a port of its own");
    }
    Ok(())
}

/// Returns the Services `coordinator-N-outside`, in order.
pub fn services(objects: &[Value]) -> Vec<&Value> {
    (1..=3).map_while(|id| super::find(objects, "Service", &format!("coordinator-{id}-outside"))).collect()
}

/// Returns true if agents may be using these load balancers. No new member can while one lacks an address, as happens
/// when a pool of addresses runs out.
pub fn keeps_load_balancers(services: &[&Value], may_have_members: bool) -> bool {
    let working = services.iter().filter(|service| address(service).is_some()).count();
    working > 0 && (may_have_members || working == services.len())
}

/// Waits for the addresses of the coordinators' load balancers.
pub async fn of_load_balancers(site: &Site, limit: Duration, out: &Out) -> anyhow::Result<Vec<String>> {
    let kubectl = Kubectl::new(&site.kube, LIMIT).namespace(&site.namespace);
    let began = Instant::now();
    let mut has_waited = false;
    loop {
        let objects: Vec<Value> = kubectl.list("services", &[OURS]).await?;
        let services = services(&objects);
        if services.first().is_none_or(|service| service.at("spec.type") != "LoadBalancer") {
            refuse!("the coordinators have no load balancers, so other clusters can't find them: {REMEDY}");
        }
        let Some(pending) = services.iter().find(|service| address(service).is_none()) else {
            return Ok(services.into_iter().filter_map(address).collect());
        };
        if began.elapsed() >= limit.min(CONTROLLER_LIMIT) {
            let warning = last_warning(&kubectl, &[pending]).await;
            if began.elapsed() >= limit || warning.is_some() || pending.items("metadata.finalizers").is_empty() {
                bail!(
                    "the load balancer {} in {site} has no address ({}). The cluster needs a controller for UDP load \
                     balancers, such as the AWS Load Balancer Controller or MetalLB. Otherwise {REMEDY}",
                    pending.name(),
                    warning.as_deref().unwrap_or("no controller has reported an error")
                );
            }
        }
        if !std::mem::replace(&mut has_waited, true) {
            out.note("Waiting for the load balancers");
        }
        tokio::time::sleep(POLL).await;
    }
}

fn address(service: &Value) -> Option<String> {
    let ingress = service.at("status.loadBalancer.ingress.0");
    let host = ingress["ip"].as_str().or(ingress["hostname"].as_str())?;
    let port = service.at("spec.ports.0.port");
    Some(if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn unused_partial_load_balancers_are_replaced() {
        let working = json!({"status": {"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}]}}});
        let pending = json!({});
        assert!(!keeps_load_balancers(&[&working, &pending, &pending], false));
        assert!(keeps_load_balancers(&[&working, &pending, &pending], true));
        assert!(keeps_load_balancers(&[&working], false));
        assert!(!keeps_load_balancers(&[&pending], true));
    }

    #[test]
    fn load_balancers_have_names_or_ips() {
        let of = |ingress| {
            address(&json!({"spec": {"ports": [{"port": 443}]}, "status": {"loadBalancer": {"ingress": ingress}}}))
        };
        assert_eq!(of(json!([{"hostname": "lb.example"}])).unwrap(), "lb.example:443");
        assert_eq!(of(json!([{"ip": "2001:db8::1"}])).unwrap(), "[2001:db8::1]:443");
        assert_eq!(of(json!([])), None);
    }
}
