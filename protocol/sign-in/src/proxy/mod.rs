//! Chooses the HTTP proxy for a URL as kubectl does. The rules of `reqwest` differ: they send loopback requests to the
//! proxy, know no ports in `NO_PROXY`, and connect directly if the proxy's URL is invalid.

mod no_proxy;

use std::fmt;

use reqwest::{ClientBuilder, Url};

use crate::client::is_loopback;

/// The reason why a proxy can't be used. It never repeats the URL, which may contain a password.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ProxyError {
    /// The named setting is not a URL.
    #[error("{0} is not a proxy's URL: write http://[USER:PASSWORD@]HOST:PORT, and percent-encode the password")]
    InvalidUrl(&'static str),
    /// The named setting has another scheme, such as `socks5`.
    #[error("{0} names an unsupported kind of proxy: use one that begins with http:// or https://")]
    UnsupportedScheme(&'static str),
}

/// A proxy. It is displayed with the setting that named it, and without its credentials.
#[derive(Clone)]
pub struct Proxy {
    url: Url,
    setting: &'static str,
}

impl Proxy {
    fn parse(setting: &'static str, text: &str) -> Result<Self, ProxyError> {
        let scheme = if text.contains("://") { "" } else { "http://" };
        let url = Url::parse(&format!("{scheme}{}", text.trim())).map_err(|_| ProxyError::InvalidUrl(setting))?;
        if !matches!(url.scheme(), "http" | "https") {
            return Err(ProxyError::UnsupportedScheme(setting));
        }
        // After an unencoded `/`, `?` or `#` in the password, the credentials would pass for the host and port.
        if [Some(url.path()), url.query(), url.fragment()].iter().flatten().any(|part| part.contains('@')) {
            return Err(ProxyError::InvalidUrl(setting));
        }
        Ok(Self { url, setting })
    }
}

impl fmt::Display for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} from {}", self.url.origin().ascii_serialization(), self.setting)
    }
}

impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A setting's error is kept, so that it fails only the requests that need this proxy.
type Setting = Option<Result<Proxy, ProxyError>>;

/// The proxies of a client. By default there are none.
#[derive(Debug, Clone, Default)]
pub struct Proxies {
    fixed: Setting,
    https: Setting,
    http: Setting,
    no_proxy: Vec<String>,
}

impl Proxies {
    /// Reads `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY`, or else their lower-case forms.
    pub fn from_env() -> Self {
        Self::from_variables(variable)
    }

    /// Reads the same variables from another source.
    pub fn from_variables(read: impl Fn(&str) -> Option<String>) -> Self {
        let (_, no_proxy) = first_set(["NO_PROXY", "no_proxy"], &read).unwrap_or_default();
        Self {
            fixed: None,
            https: setting(["HTTPS_PROXY", "https_proxy"], &read),
            http: setting(["HTTP_PROXY", "http_proxy"], &read),
            no_proxy: no_proxy.split(',').map(|entry| entry.trim().to_lowercase()).collect(),
        }
    }

    /// Uses a kubeconfig's `proxy-url` for every server, even on loopback.
    pub fn from_kubeconfig(proxy_url: &str) -> Self {
        Self { fixed: Some(Proxy::parse("the kubeconfig's proxy-url", proxy_url)), ..Self::default() }
    }

    /// Reads the environment, with two more rules on which installations of 0.2.0 may rely to reach their issuers:
    /// `ALL_PROXY` is the default, and `.example.com` in `NO_PROXY` includes `example.com`.
    pub(crate) fn for_issuers() -> Self {
        let proxies = Self::from_env();
        Self {
            https: proxies.https.or_else(|| setting(["ALL_PROXY", "all_proxy"], &variable)),
            no_proxy: proxies.no_proxy.iter().map(|entry| entry.trim_start_matches('.').to_owned()).collect(),
            ..proxies
        }
    }

    /// Returns the proxy for a URL, or `None` for a direct connection.
    ///
    /// # Errors
    /// The setting that applies to this URL is invalid.
    pub fn for_url(&self, url: &Url) -> Result<Option<Proxy>, ProxyError> {
        let is_exempt = is_loopback(url) || self.no_proxy.iter().any(|entry| no_proxy::matches(entry, url));
        let by_scheme = if url.scheme() == "https" { &self.https } else { &self.http };
        self.fixed.as_ref().or(by_scheme.as_ref().filter(|_| !is_exempt)).cloned().transpose()
    }

    /// Returns true if a proxy is itself reached with TLS.
    pub fn use_tls(&self) -> bool {
        [&self.fixed, &self.https, &self.http]
            .into_iter()
            .flatten()
            .flatten()
            .any(|proxy| proxy.url.scheme() == "https")
    }

    /// Makes a client use these proxies. `reqwest` can't be told of an invalid setting, so check each destination with
    /// [`Self::for_url`] first.
    pub fn apply(self, client: ClientBuilder) -> ClientBuilder {
        client.no_proxy().proxy(reqwest::Proxy::custom(move |url| Some(self.for_url(url).ok()??.url)))
    }
}

fn variable(name: &str) -> Option<String> {
    std::env::var_os(name).map(|value| value.to_string_lossy().into_owned())
}

fn first_set(names: [&'static str; 2], read: &impl Fn(&str) -> Option<String>) -> Option<(&'static str, String)> {
    names.into_iter().find_map(|name| Some((name, read(name).filter(|value| !value.trim().is_empty())?)))
}

fn setting(names: [&'static str; 2], read: &impl Fn(&str) -> Option<String>) -> Setting {
    first_set(names, read).map(|(name, value)| Proxy::parse(name, &value))
}
