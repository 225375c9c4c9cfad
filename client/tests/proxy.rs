//! Which proxy the client chooses. `tests/end-to-end/tests/processes/proxies.rs` sends requests through a real one.
#![allow(clippy::unwrap_used)]

use tidewater_client::proxy::{Proxies, ProxyError};

fn choose(variables: &[(&str, &str)], url: &str) -> Result<Option<String>, ProxyError> {
    let read = |wanted: &str| variables.iter().find(|(name, _)| *name == wanted).map(|(_, value)| (*value).to_owned());
    Ok(Proxies::from_variables(read).for_url(&url.parse().unwrap())?.map(|proxy| format!("{proxy:?}")))
}

#[test]
fn no_proxy_matches_like_kubectl() {
    for (no_proxy, host, is_direct) in [
        ("", "example.com", false),
        ("", "example.com.", false),
        ("", "localhost:7700", true),
        ("", "127.1.2.3", true),
        ("", "[::1]", true),
        ("a, *", "10.0.0.1", true),
        ("a, EXAMPLE.com ,", "example.COM", true),
        ("example.com", "a.b.example.com", true),
        ("example.com", "badexample.com", false),
        (".example.com", "example.com", false),
        (".example.com", "a.example.com", true),
        ("*.example.com", "example.com", false),
        ("*.example.com", "a.example.com", true),
        ("example.com:443", "example.com", true),
        ("example.com:443", "example.com:7700", false),
        (":443", "example.com", false),
        ("10.0.0.1", "10.0.0.1:7700", true),
        ("10.0.0.1:7701", "10.0.0.1:7700", false),
        ("0.1", "10.0.0.1", false),
        ("10.64.0.0/11", "10.95.255.255", true),
        ("10.64.0.0/11", "10.96.0.0", false),
        ("10.0.0.1/32", "10.0.0.1", true),
        ("10.0.0.1/33", "10.0.0.1", false),
        ("0.0.0.0/0", "192.0.2.1", true),
        ("0.0.0.0/0", "example.com", false),
        ("0.0.0.0/0", "[fd00::1]", false),
        ("fd00::/8", "[fd12::1]", true),
        ("fd00:0::1", "[fd00::1]:7700", true),
        ("[fd00::1]:7700", "[fd00::1]:7700", true),
        ("[fd00::1]:7700", "[fd00::1]", false),
    ] {
        let chosen = choose(&[("HTTPS_PROXY", "proxy:1"), ("no_proxy", no_proxy)], &format!("https://{host}"));
        assert_eq!(chosen.unwrap().is_none(), is_direct, "{host} with NO_PROXY={no_proxy}");
    }
}

#[test]
fn scheme_selects_variable_and_upper_case_wins() {
    let all = [("HTTPS_PROXY", "https://a:1/"), ("https_proxy", "b:2"), ("HTTP_PROXY", ""), ("http_proxy", "u:p@c:3")];
    assert_eq!(choose(&all, "https://server").unwrap().unwrap(), "https://a:1 from HTTPS_PROXY");
    assert_eq!(choose(&all, "http://server").unwrap().unwrap(), "http://c:3 from http_proxy");
    assert_eq!(choose(&[("HTTP_PROXY", "a:1"), ("ALL_PROXY", "a:1")], "https://server"), Ok(None));
}

#[test]
fn invalid_proxy_fails_only_where_it_applies() {
    for (proxy, error) in [
        ("http://user:secret@proxy:port", ProxyError::InvalidUrl("HTTPS_PROXY")),
        ("http://user:123/secret@proxy:1", ProxyError::InvalidUrl("HTTPS_PROXY")),
        ("user:123#secret@proxy:1", ProxyError::InvalidUrl("HTTPS_PROXY")),
        ("socks5://proxy:1", ProxyError::UnsupportedScheme("HTTPS_PROXY")),
    ] {
        assert_eq!(choose(&[("HTTPS_PROXY", proxy)], "https://server"), Err(error));
        assert_eq!(choose(&[("HTTPS_PROXY", proxy)], "https://localhost"), Ok(None));
    }
}
