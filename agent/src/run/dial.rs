//! The steps of connecting that can hang. Each reports a fault well before it times out, and keeps waiting, so that
//! a slow network is diagnosed early and still works.

use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use protocol::quic::{Address, ConnectFailed};
use quinn::Connection;

use super::fault::{Cause, Fault};

/// How long a lookup and a handshake may take before they are reported.
const SLOW_LOOKUP: Duration = Duration::from_secs(3);
const SLOW_HANDSHAKE: Duration = Duration::from_secs(4);
/// The seconds without a packet after which a connection is reported. Two keep-alives are missing by then.
const SILENT_SECONDS: u32 = 7;

/// Resolves an address. Successive values of `turn` go through all results to which this machine has a route, because
/// the other end may listen on only one of them.
pub async fn resolve(address: &Address, turn: usize, report: impl FnOnce(Fault)) -> Result<SocketAddr, ConnectFailed> {
    let failed = |cause| ConnectFailed::Name { address: address.clone(), cause };
    let slow = || report(Fault::new(Cause::Unresolved, "the name does not resolve (no answer from DNS)"));
    let found = report_if_slow(tokio::net::lookup_host(address.to_string()), SLOW_LOOKUP, slow).await;
    let (routable, others): (Vec<_>, Vec<_>) = found.map_err(failed)?.partition(|found| has_route(*found));
    if routable.is_empty() {
        let version = if others.iter().any(SocketAddr::is_ipv4) { 4 } else { 6 };
        let problem = format!("there is no route to its IPv{version} address");
        return Err(failed(io::Error::new(io::ErrorKind::NetworkUnreachable, problem)));
    }
    Ok(routable[turn % routable.len()])
}

/// Returns the local address for a socket that sends to `remote`.
pub fn local_address(remote: SocketAddr) -> SocketAddr {
    let own = match (remote.ip().is_loopback(), remote.is_ipv6()) {
        (true, true) => IpAddr::from(Ipv6Addr::LOCALHOST),
        (true, false) => IpAddr::from(Ipv4Addr::LOCALHOST),
        (false, true) => IpAddr::from(Ipv6Addr::UNSPECIFIED),
        (false, false) => IpAddr::from(Ipv4Addr::UNSPECIFIED),
    };
    SocketAddr::new(own, 0)
}

/// Asks the kernel for a route. Connecting a UDP socket sends nothing.
fn has_route(remote: SocketAddr) -> bool {
    use rustix::io::Errno;
    let connected = UdpSocket::bind(local_address(remote)).and_then(|socket| socket.connect(remote));
    let error = connected.err().and_then(|error| Errno::from_io_error(&error));
    !matches!(error, Some(Errno::NETUNREACH | Errno::HOSTUNREACH | Errno::ADDRNOTAVAIL | Errno::AFNOSUPPORT))
}

/// Completes a handshake.
pub async fn handshake(connecting: quinn::Connecting, report: impl FnOnce(Fault)) -> Result<Connection, ConnectFailed> {
    Ok(report_if_slow(connecting, SLOW_HANDSHAKE, || report(Fault::no_answer())).await?)
}

/// Reports a fault when a connection falls silent, and `Ok` when packets arrive again.
pub async fn watch_silence(connection: &Connection, mut report: impl FnMut(Result<(), Fault>)) -> Infallible {
    let mut received = connection.stats().udp_rx.datagrams;
    let mut silent_seconds = 0;
    loop {
        tokio::time::sleep(Duration::from_secs(1)).await;
        let before = std::mem::replace(&mut received, connection.stats().udp_rx.datagrams);
        if received == before {
            silent_seconds += 1;
            if silent_seconds == SILENT_SECONDS {
                report(Err(Fault::no_answer()));
            }
        } else if std::mem::take(&mut silent_seconds) >= SILENT_SECONDS {
            report(Ok(()));
        }
    }
}

async fn report_if_slow<T>(step: impl Future<Output = T>, limit: Duration, report: impl FnOnce()) -> T {
    let mut step = std::pin::pin!(step);
    if let Ok(done) = tokio::time::timeout(limit, &mut step).await {
        return done;
    }
    report();
    step.await
}
