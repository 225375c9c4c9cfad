//! The addresses of a federation's coordinators, and their proxies.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use reqwest::Url;

use crate::ClientError;
use crate::proxy::{Proxies, Proxy};

/// A coordinator's address. It is displayed with its proxy, and without passwords.
#[derive(Clone)]
pub(crate) struct Server {
    /// It may have the password of a reverse proxy in front of the coordinators.
    pub(crate) url: Url,
    pub(crate) proxy: Option<Proxy>,
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut url = self.url.clone();
        // This fails only for URLs that can't have one.
        let _ = url.set_password(None);
        match &self.proxy {
            Some(proxy) => write!(f, "{url} (through the proxy {proxy})"),
            None => write!(f, "{url}"),
        }
    }
}

/// The addresses of a federation, and the one that responded last.
#[derive(Clone)]
pub(crate) struct Servers {
    pub(crate) all: Arc<[Server]>,
    pub(crate) current: Arc<AtomicUsize>,
}

impl fmt::Debug for Servers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.all.iter().map(Server::to_string)).finish()
    }
}

impl Servers {
    /// Parses a URL, or several that are separated by commas.
    pub(crate) fn parse(text: &str, proxies: &Proxies) -> Result<Self, ClientError> {
        let server = |text: &str| {
            let url = parse(text.trim())?;
            Ok(Server { proxy: proxies.for_url(&url)?, url })
        };
        let all = text.split(',').map(server).collect::<Result<_, ClientError>>()?;
        Ok(Self { all, current: Arc::default() })
    }

    /// Returns true if any of them is behind a proxy.
    pub(crate) fn have_proxy(&self) -> bool {
        self.all.iter().any(|server| server.proxy.is_some())
    }

    /// Returns the address that the next request goes to, for messages.
    pub(crate) fn current(&self) -> String {
        self.all[self.current.load(Ordering::Relaxed)].to_string()
    }

    /// Lets the next request begin with another server.
    pub(crate) fn skip_current(&self) {
        self.current.store((self.current.load(Ordering::Relaxed) + 1) % self.all.len(), Ordering::Relaxed);
    }

    /// Returns each address alone.
    pub(crate) fn each(&self) -> impl Iterator<Item = Self> {
        self.all.iter().map(|server| Self { all: [server.clone()].into(), current: Arc::default() })
    }
}

fn parse(text: &str) -> Result<Url, ClientError> {
    let bad = |problem: &str| ClientError::BadServer { url: text.into(), problem: problem.into() };
    let url = Url::parse(text).map_err(|e| bad(&e.to_string()))?;
    match (url.scheme(), url.host_str()) {
        ("http" | "https", Some(_)) => Ok(url),
        _ => Err(bad("it does not begin with http:// or https://")),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn server_address_must_be_http_url() {
        assert!(parse("http://127.0.0.1:7700").is_ok());
        for (text, why) in
            [("127.0.0.1:7700", "relative URL without a base"), ("ftp://a", "it does not begin with http://")]
        {
            let error = parse(text).unwrap_err().to_string();
            assert!(error.contains(why), "{error}");
        }
        assert_eq!(Servers::parse("http://a, http://b", &Proxies::default()).unwrap().all.len(), 2);
    }
}
