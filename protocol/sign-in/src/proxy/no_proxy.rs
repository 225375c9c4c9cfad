//! The entries of `NO_PROXY`, with the meaning that Go's package `golang.org/x/net/http/httpproxy` gives them. Names are
//! not resolved, and a malformed entry matches nothing.

use std::net::IpAddr;

use reqwest::Url;

/// Returns true if a lower-case entry exempts a URL from the proxy.
pub(super) fn matches(entry: &str, url: &Url) -> bool {
    if entry == "*" {
        return true;
    }
    let host = url.host_str().unwrap_or_default();
    if let Some((network, length)) = entry.split_once('/') {
        return is_in_network(host, network, length).unwrap_or(false);
    }
    let pattern = match entry.rsplit_once(':').filter(|_| address(entry).is_none()) {
        Some((_, port)) if port.parse().ok() != url.port_or_known_default() => return false,
        Some((pattern, _)) => pattern,
        None => entry,
    };
    match address(host) {
        Some(host) => address(pattern) == Some(host),
        None => is_in_domain(host, pattern),
    }
}

fn address(text: &str) -> Option<IpAddr> {
    text.trim_matches(['[', ']']).parse().ok().map(|address: IpAddr| address.to_canonical())
}

fn is_in_network(host: &str, network: &str, length: &str) -> Option<bool> {
    let common_bits = match (address(host)?, address(network)?) {
        (IpAddr::V4(host), IpAddr::V4(network)) => (host.to_bits() ^ network.to_bits()).leading_zeros(),
        (IpAddr::V6(host), IpAddr::V6(network)) => (host.to_bits() ^ network.to_bits()).leading_zeros(),
        _ => return None,
    };
    Some(common_bits >= length.parse::<u32>().ok()?)
}

/// `.example.com` and `*.example.com` match only subdomains, and `example.com` matches itself too.
fn is_in_domain(host: &str, pattern: &str) -> bool {
    let domain = pattern.strip_prefix("*.").or(pattern.strip_prefix('.')).unwrap_or(pattern);
    !domain.is_empty() && (host == pattern || host.strip_suffix(domain).is_some_and(|rest| rest.ends_with('.')))
}
