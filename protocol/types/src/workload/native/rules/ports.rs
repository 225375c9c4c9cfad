//! The ports of its node that a pod takes. In the node's network, those are all ports that its containers declare.

use super::super::field::{Findings, ManifestField};
use super::PodParts;
use crate::kubernetes::HostPort;

pub(super) fn read(pod: &PodParts<'_>, findings: &mut Findings) -> Vec<HostPort> {
    let mut ports: Vec<_> = pod.added_ports.iter().filter(|_| pod.uses_host_network).copied().map(tcp).collect();
    for container in &pod.containers {
        let declared = container.get("ports").list(findings);
        ports.extend(declared.iter().filter_map(|field| host_port(pod, field, findings)));
    }
    ports
}

/// Returns a TCP port on all addresses.
pub(in super::super) fn tcp(port: u16) -> HostPort {
    HostPort { port, protocol: "TCP".into(), ip: None }
}

/// Returns true if KubeRay would add no port for metrics to this container.
pub(in super::super) fn has_metrics_port(container: &ManifestField<'_>) -> bool {
    let ports = container.get("ports").value().and_then(serde_json::Value::as_array);
    ports.into_iter().flatten().any(|port| port["name"] == "metrics")
}

fn host_port(pod: &PodParts<'_>, field: &ManifestField<'_>, findings: &mut Findings) -> Option<HostPort> {
    let stated = number(&field.get("hostPort"), findings);
    let port = if pod.uses_host_network { number(&field.get("containerPort"), findings) } else { stated }?;
    if stated.is_some_and(|stated| stated != port) {
        field.get("hostPort").report("with hostNetwork it must equal containerPort: leave it out", findings);
    }
    let protocol = field.get("protocol").one_of(&["TCP", "UDP", "SCTP"], findings).unwrap_or("TCP");
    let ip = field.get("hostIP").non_empty_text(findings).filter(|ip| *ip != "0.0.0.0");
    Some(HostPort { port, protocol: protocol.to_owned(), ip: ip.map(str::to_owned) })
}

/// Reads the number of a port. Returns `None` for 0.
pub(in super::super) fn number(field: &ManifestField<'_>, findings: &mut Findings) -> Option<u16> {
    let port = field.value()?.as_u64().and_then(|port| u16::try_from(port).ok());
    if port.is_none() {
        field.report("write a port from 1 to 65535", findings);
    }
    port.filter(|port| *port > 0)
}
