//! Protection against requests from other web sites. A browser lets any web page send requests to
//! services on the user's machine, and these may not require sign-in. Browsers put the page's host into
//! `Host` or `Origin`, and pages can change neither.
//!
//! - A page can let its own host name resolve to this server (DNS rebinding). Both headers then
//!   have that name. So only names are accepted that no other site can have: IP addresses, and names
//!   that are resolved in a private network alone. Others must be allowed by a setting. On loopback
//!   addresses, only localhost and IP addresses need none. With HTTPS, the certificate decides.
//! - A request from a page to this server's real address has the page's `Origin`. Such requests may
//!   not change anything. Browsers decide what the page may read.

use axum::extract::Request;
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderName, Method, Uri, header};
pub use protocol::api::host::is_local;

use crate::errors::ApiError;
use crate::server::Peer;

/// Checks where a request comes from.
///
/// # Errors
/// [`ApiError::Forbidden`] if it may come from another web site.
pub fn check(request: &Request, allowed_hosts: &[String]) -> Result<(), ApiError> {
    let peer = request.extensions().get::<Peer>();
    let host = peer
        .filter(|peer| peer.is_tls)
        .and_then(|_| Authority::try_from(request.headers().get(header::HOST)?.as_bytes()).ok());
    if host.is_some() && !request.headers().contains_key(header::ORIGIN) {
        return Ok(());
    }
    let certified = host.map(|host| [without_dot(host.host()).to_owned()]);
    let allowed_hosts = certified.as_ref().map_or(allowed_hosts, |host| host);
    check_headers(
        request.method(),
        request.uri(),
        request.headers(),
        peer.is_some_and(|peer| peer.on_loopback),
        allowed_hosts,
    )
}

fn check_headers(
    method: &Method,
    uri: &Uri,
    headers: &HeaderMap,
    on_loopback: bool,
    allowed_hosts: &[String],
) -> Result<(), ApiError> {
    let text = |name: HeaderName| headers.get(name).map(|value| String::from_utf8_lossy(value.as_bytes()));
    let named = text(header::HOST).or_else(|| uri.authority().map(|authority| authority.as_str().into()));
    let host = named.as_ref().and_then(|host| host.parse::<Authority>().ok());
    let is_allowed = |name: &str| {
        is_local(name)
            || (!on_loopback && is_private(name))
            || allowed_hosts.iter().any(|allowed| allowed.eq_ignore_ascii_case(without_dot(name)))
    };
    if let Some(named) = &named
        && !host.as_ref().is_some_and(|host| is_allowed(host.host()))
    {
        let expected =
            if on_loopback { "localhost or an IP address" } else { "an IP address or a name of the private network" };
        return Err(ApiError::Forbidden(format!(
            "host {named:?} may be another web site that leads to this server: use {expected}, or start the coordinators with \
             --allowed-host {}",
            host.as_ref().map_or("NAME", Authority::host)
        )));
    }
    // Browsers let any page open a WebSocket, with a GET.
    let may_change = !method.is_safe() || headers.contains_key(header::UPGRADE);
    let Some(origin) = text(header::ORIGIN).filter(|_| may_change) else { return Ok(()) };
    if !host.is_some_and(|host| is_same(&origin, &host)) {
        let at = named.unwrap_or_default();
        return Err(ApiError::Forbidden(format!(
            "web pages of {origin} may not change anything at {at}: use the pages of {at} itself, or a program that sends no Origin"
        )));
    }
    Ok(())
}

fn without_dot(host: &str) -> &str {
    host.strip_suffix('.').unwrap_or(host)
}

/// Returns true for names that only a private network resolves: those without a dot, those of
/// Kubernetes services, and domains that are reserved for this purpose.
fn is_private(host: &str) -> bool {
    let name = without_dot(host).to_ascii_lowercase();
    let domains = [".svc", ".cluster.local", ".local", ".internal", ".home.arpa", ".localdomain"];
    !name.is_empty() && (!name.contains('.') || domains.iter().any(|domain| name.ends_with(domain)))
}

/// Returns true if an origin has this host and port. A host without a port has the default port of
/// the origin's scheme, because a proxy may terminate TLS.
fn is_same(origin: &str, host: &Authority) -> bool {
    let Ok(origin) = origin.parse::<Uri>() else { return false };
    let usual = match origin.scheme_str() {
        Some("http") => 80,
        Some("https") => 443,
        _ => return false,
    };
    let port = |given: Option<u16>| given.unwrap_or(usual);
    origin.host().is_some_and(|name| name.eq_ignore_ascii_case(host.host()))
        && port(origin.port_u16()) == port(host.port_u16())
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn passes(method: Method, host: &str, origin: Option<&str>, on_loopback: bool) -> bool {
        let mut headers = HeaderMap::new();
        headers.insert(header::HOST, host.parse().unwrap());
        if let Some(origin) = origin {
            headers.insert(header::ORIGIN, origin.parse().unwrap());
        }
        let allowed = ["tidewater.example".to_owned()];
        check_headers(&method, &Uri::from_static("/"), &headers, on_loopback, &allowed).is_ok()
    }

    #[test]
    fn loopback_listener_accepts_only_local_hosts() {
        for host in
            ["localhost", "LocalHost:7400", "localhost.", "a.localhost:1", "127.0.0.1:7400", "[::1]:7400", "10.0.0.1"]
        {
            assert!(passes(Method::GET, host, None, true), "{host}");
        }
        for host in ["evil.example:7400", "localhost.evil.example", "notlocalhost", "", "a b", "127.0.0.1.evil.example"]
        {
            assert!(!passes(Method::GET, host, None, true), "{host}");
        }
    }

    #[test]
    fn remote_listener_accepts_private_and_allowed_hosts() {
        for host in [
            "coordinator-1.tidewater.svc:7400",
            "tidewater",
            "a.b.svc.cluster.local.",
            "gpu.internal",
            "10.0.0.1:7400",
            "Tidewater.example:443",
        ] {
            assert!(passes(Method::GET, host, None, false), "{host}");
        }
        for host in
            ["evil.example", "svc.evil.example", "", ".", "a.tidewater.example", "tidewater.example.evil.example"]
        {
            assert!(!passes(Method::GET, host, None, false), "{host}");
        }
        assert!(passes(Method::GET, "tidewater.example", None, true), "also for a proxy on this machine");
    }

    #[test]
    fn cross_origin_writes_are_rejected() {
        let may = |host, origin| passes(Method::POST, host, Some(origin), false);
        assert!(may("localhost:7400", "http://localhost:7400"));
        assert!(may("[::1]:7400", "http://[::1]:7400"));
        assert!(may("tidewater.example", "https://tidewater.example"));
        assert!(may("tidewater.example:443", "https://tidewater.example"));
        assert!(may("Tidewater.example", "http://tidewater.example:80"));
        assert!(!may("localhost:7400", "http://localhost:8080"));
        assert!(!may("localhost:7400", "http://evil.example:7400"));
        assert!(!may("localhost:7400", "null"));
        assert!(!may("tidewater.example:80", "https://tidewater.example"));
        assert!(passes(Method::POST, "localhost:7400", None, true));
        assert!(passes(Method::GET, "localhost:7400", Some("http://evil.example"), true));
    }
}
