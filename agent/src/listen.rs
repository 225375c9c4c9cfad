//! Listening sockets of all roles. `[::]:PORT` accepts IPv4 and IPv6, whatever `net.ipv6.bindv6only` says, and means
//! `0.0.0.0:PORT` on a kernel without IPv6. So the same arguments work in every cluster.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, UdpSocket};
use std::os::fd::OwnedFd;

use rustix::io::Errno;
use rustix::net::{AddressFamily, SocketFlags, SocketType, sockopt};

/// Binds a UDP socket.
pub fn udp(address: SocketAddr) -> io::Result<UdpSocket> {
    Ok(or_ipv4(address, |address| bind(address, SocketType::DGRAM))?.into())
}

/// Binds a TCP socket, and listens on it.
pub fn tcp(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = or_ipv4(address, |address| bind(address, SocketType::STREAM))?;
    // The kernel lowers this to `net.core.somaxconn`.
    rustix::net::listen(&socket, i32::MAX)?;
    Ok(socket.into())
}

/// Does the same as [`tcp`] for the current Tokio runtime.
pub fn async_tcp(address: SocketAddr) -> io::Result<tokio::net::TcpListener> {
    let listener = tcp(address)?;
    listener.set_nonblocking(true)?;
    tokio::net::TcpListener::from_std(listener)
}

fn or_ipv4<T>(address: SocketAddr, bind: impl Fn(SocketAddr) -> Result<T, Errno>) -> Result<T, Errno> {
    match bind(address) {
        Err(Errno::AFNOSUPPORT | Errno::PROTONOSUPPORT | Errno::ADDRNOTAVAIL)
            if address.ip() == Ipv6Addr::UNSPECIFIED =>
        {
            bind((Ipv4Addr::UNSPECIFIED, address.port()).into())
        }
        bound => bound,
    }
}

fn bind(address: SocketAddr, kind: SocketType) -> Result<OwnedFd, Errno> {
    let family = if address.is_ipv6() { AddressFamily::INET6 } else { AddressFamily::INET };
    let socket = rustix::net::socket_with(family, kind, SocketFlags::CLOEXEC, None)?;
    if address.is_ipv6() {
        sockopt::set_ipv6_v6only(&socket, false)?;
    }
    if kind == SocketType::STREAM {
        // A restart must not wait for the connections of the previous process to time out.
        sockopt::set_socket_reuseaddr(&socket, true)?;
    }
    rustix::net::bind(&socket, &address)?;
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_wildcard_falls_back_to_ipv4() {
        let bound = |address: &str, error| {
            or_ipv4(address.parse().unwrap(), |at| if at.is_ipv6() { Err(error) } else { Ok(at.to_string()) })
        };
        assert_eq!(bound("[::]:7", Errno::AFNOSUPPORT).unwrap(), "0.0.0.0:7");
        assert_eq!(bound("[::1]:7", Errno::AFNOSUPPORT), Err(Errno::AFNOSUPPORT));
        assert_eq!(bound("[::]:7", Errno::ADDRINUSE), Err(Errno::ADDRINUSE));
    }
}
