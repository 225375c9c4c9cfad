//! The check of `Host` headers that protects servers on loopback from DNS rebinding.

use std::net::IpAddr;

/// Returns true for IP addresses, localhost and names below it, which no other site can use.
pub fn is_local(host: &str) -> bool {
    let name = host.strip_suffix('.').unwrap_or(host).to_ascii_lowercase();
    let address = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(host);
    address.parse::<IpAddr>().is_ok() || name == "localhost" || name.ends_with(".localhost")
}
