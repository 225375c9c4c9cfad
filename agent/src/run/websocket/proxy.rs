//! The proxy that the environment names. reqwest uses it, but neither names it in errors nor reports a malformed one.

use hyper_util::client::proxy::matcher::Matcher;

use super::{CoordinatorUrl, WebSocketError};

const VARIABLES: [&str; 6] = ["HTTPS_PROXY", "https_proxy", "HTTP_PROXY", "http_proxy", "ALL_PROXY", "all_proxy"];

/// Returns the host and port of the proxy for an address, if there is one.
pub(super) fn of(url: &CoordinatorUrl) -> Result<Option<String>, WebSocketError> {
    if let Some(name) = VARIABLES.into_iter().find(|name| std::env::var(name).is_ok_and(|text| is_ambiguous(&text))) {
        return Err(WebSocketError::BadProxy(name));
    }
    let proxy = url.to_string().parse().ok().and_then(|uri| Matcher::from_env().intercept(&uri));
    Ok(proxy.and_then(|proxy| Some(proxy.uri().authority()?.to_string())))
}

/// Returns true if a part of the password would be read as the host.
fn is_ambiguous(proxy: &str) -> bool {
    let without_scheme = proxy.split_once("://").map_or(proxy, |(_, rest)| rest);
    without_scheme.rsplit_once('@').is_some_and(|(credentials, _)| credentials.contains(['@', '#', '/', '?', ' ']))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_must_be_encoded() {
        for valid in ["", "proxy:3128", "http://proxy:3128/", "https://user:p%40ss@proxy"] {
            assert!(!is_ambiguous(valid), "{valid}");
        }
        for invalid in ["http://user:p@ss@proxy", "user:a#b@proxy:3128", "http://user:a/b@proxy"] {
            assert!(is_ambiguous(invalid), "{invalid}");
        }
    }
}
