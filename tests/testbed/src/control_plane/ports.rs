//! Free ports on loopback.
//!
//! They are below the range from which the kernel assigns ports to clients (by default 32768 and
//! above), so that a killed server finds its port free again.

use std::io;
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::{Mutex, PoisonError};

use super::settings::Component;

const FIRST: u16 = 20_000;
const LAST: u16 = 32_000;

/// Sockets whose names reserve the ports that this process has handed out. Tests in other processes would otherwise
/// take a port before its server has started, or while it is down. The kernel removes them when the process ends.
static RESERVATIONS: Mutex<Vec<UnixDatagram>> = Mutex::new(Vec::new());

/// The ports of one control plane.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Ports {
    pub etcd: u16,
    pub etcd_peer: u16,
    pub api_server: u16,
    pub controller_manager: u16,
    pub scheduler: u16,
    pub kwok: u16,
    pub core_dns: u16,
    pub kuberay: u16,
    pub spark_operator: u16,
    pub training_operator: u16,
    pub jobset: u16,
    pub lws: u16,
    pub mpi_operator: u16,
    pub trainer: u16,
    pub volcano: u16,
}

impl Ports {
    /// Finds free ports.
    pub(super) fn free() -> io::Result<Self> {
        Ok(Self {
            etcd: free_port()?,
            etcd_peer: free_port()?,
            api_server: free_port()?,
            controller_manager: free_port()?,
            scheduler: free_port()?,
            kwok: free_port()?,
            core_dns: free_port()?,
            kuberay: free_port()?,
            spark_operator: free_port()?,
            training_operator: free_port()?,
            jobset: free_port()?,
            lws: free_port()?,
            mpi_operator: free_port()?,
            trainer: free_port()?,
            volcano: free_port()?,
        })
    }

    /// Returns the port of a component's admission webhooks, if it has any.
    pub(super) fn of_webhooks(self, component: Component) -> Option<u16> {
        match component {
            Component::TrainingOperator => Some(self.training_operator),
            Component::JobSet => Some(self.jobset),
            Component::LeaderWorkerSet => Some(self.lws),
            Component::Trainer => Some(self.trainer),
            Component::VolcanoWebhooks => Some(self.volcano),
            _ => None,
        }
    }
}

/// Returns a port on loopback that is free for TCP and UDP, and that this process hasn't assigned
/// before.
pub fn free_port() -> io::Result<u16> {
    // Processes start their search at different ports, so that they rarely try the same ones.
    let span = LAST - FIRST;
    let begin = uuid::Uuid::new_v4().as_u128() % u128::from(span);
    for step in 0..span {
        let port = FIRST + ((begin + u128::from(step)) % u128::from(span)) as u16;
        let address = (Ipv4Addr::LOCALHOST, port);
        let name = SocketAddr::from_abstract_name(format!("tidewater-test-port-{port}"))?;
        if let Ok(reservation) = UnixDatagram::bind_addr(&name)
            && TcpListener::bind(address).is_ok()
            && UdpSocket::bind(address).is_ok()
        {
            RESERVATIONS.lock().unwrap_or_else(PoisonError::into_inner).push(reservation);
            return Ok(port);
        }
    }
    Err(io::Error::new(io::ErrorKind::AddrNotAvailable, format!("no free port between {FIRST} and {LAST}")))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn allocated_ports_are_unique() {
        let many: Vec<Ports> = (0..20).map(|_| Ports::free().expect("there are thousands")).collect();
        let all: BTreeSet<u16> = many
            .iter()
            .flat_map(|p| {
                let Ports { etcd, etcd_peer, api_server, controller_manager, scheduler, kwok, .. } = *p;
                [
                    etcd,
                    etcd_peer,
                    api_server,
                    controller_manager,
                    scheduler,
                    kwok,
                    p.core_dns,
                    p.kuberay,
                    p.spark_operator,
                ]
            })
            .collect();
        assert_eq!(all.len(), 180);
    }
}
