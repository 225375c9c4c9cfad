//! Opens a WebSocket to the coordinators' API, through `HTTPS_PROXY` if that is set.

use std::str::FromStr;
use std::sync::Arc;

use protocol::ids::ReplicaId;
use protocol::quic::websocket::{MAX_MESSAGE, PATH};
use reqwest::{StatusCode, Upgraded, Url};
use rustls::RootCertStore;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier;
use rustls::crypto::CryptoProvider;
use rustls_pki_types::ServerName;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::handshake::client::generate_key;
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};

use super::WebSocketError;
use crate::kube::verifier::{Trust, verifier_by};

/// The size of the buffer for received messages.
const READ_BUFFER: usize = 32 * 1024;
/// The most characters of a refusal that are quoted.
const MAX_QUOTED: usize = 200;

/// The address of the coordinators' API, such as `https://tidewater.example.org`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CoordinatorUrl(Url);

/// A text that is no [`CoordinatorUrl`].
#[derive(Debug, thiserror::Error)]
#[error("write the address of the API, such as https://tidewater.example.org, without a user or a query")]
pub struct BadUrl;

impl FromStr for CoordinatorUrl {
    type Err = BadUrl;

    fn from_str(text: &str) -> Result<Self, BadUrl> {
        let url = Url::parse(text).map_err(|_| BadUrl)?;
        let is_plain =
            url.username().is_empty() && url.password().is_none() && url.query().or(url.fragment()).is_none();
        (is_plain && matches!(url.scheme(), "https" | "http")).then_some(Self(url)).ok_or(BadUrl)
    }
}

impl std::fmt::Display for CoordinatorUrl {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.0.as_str().trim_end_matches('/'))
    }
}

/// A client of one address.
#[derive(Debug, Clone)]
pub(super) struct Https {
    pub url: CoordinatorUrl,
    client: reqwest::Client,
    /// The host and port of the proxy.
    proxy: Option<String>,
}

impl Https {
    pub fn new(url: CoordinatorUrl) -> Result<Self, WebSocketError> {
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let host = url.0.host_str().unwrap_or_default().trim_matches(['[', ']']).to_owned();
        let verifier = verifier_by(OnlyProxies::new(host, provider.clone()), &provider);
        let versions = rustls::ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
        let tls =
            versions.map_err(failed)?.dangerous().with_custom_certificate_verifier(verifier).with_no_client_auth();
        let builder =
            reqwest::Client::builder().tls_backend_preconfigured(tls).redirect(reqwest::redirect::Policy::none());
        Ok(Self {
            proxy: super::proxy::of(&url)?,
            url,
            client: builder.pool_max_idle_per_host(0).build().map_err(failed)?,
        })
    }

    pub async fn open(&self, replica: ReplicaId) -> Result<WebSocketStream<Upgraded>, WebSocketError> {
        let request = self
            .client
            .get(format!("{}{PATH}{replica}", self.url))
            .header("connection", "upgrade")
            .header("upgrade", "websocket")
            .header("sec-websocket-version", "13")
            .header("sec-websocket-key", generate_key());
        let mut response = request.send().await.map_err(|error| match &self.proxy {
            Some(proxy) => WebSocketError::Connection(format!("{}, through the proxy {proxy}", failed(error))),
            None => failed(error),
        })?;
        let status = response.status();
        if status != StatusCode::SWITCHING_PROTOCOLS {
            let location = response.headers().get("location").and_then(|value| value.to_str().ok());
            let location = location.map(str::to_owned);
            let body = response.chunk().await.ok().flatten().unwrap_or_default();
            return Err(WebSocketError::Refused { status, message: refusal(status, location.as_deref(), &body) });
        }
        let config = WebSocketConfig::default()
            .read_buffer_size(READ_BUFFER)
            .max_frame_size(Some(MAX_MESSAGE))
            .max_message_size(Some(MAX_MESSAGE));
        Ok(WebSocketStream::from_raw_socket(response.upgrade().await.map_err(failed)?, Role::Client, Some(config))
            .await)
    }
}

/// Explains a response that is no WebSocket.
fn refusal(status: StatusCode, location: Option<&str>, body: &[u8]) -> String {
    let of_api = serde_json::from_slice::<serde_json::Value>(body).unwrap_or_default();
    let message = match location {
        Some(location) => &format!("it redirects to {location}, which agents don't follow"),
        // The route for agents needs no credential.
        None if status == StatusCode::UNAUTHORIZED => {
            "an ingress asks for a sign-in, or passes on a prefix of the path"
        }
        None => of_api["message"].as_str().unwrap_or("it does not pass WebSockets to a coordinator"),
    };
    message.chars().take(MAX_QUOTED).collect()
}

/// Keeps the innermost cause. The outer ones are only layers of reqwest.
fn failed(error: impl std::error::Error) -> WebSocketError {
    let causes = std::iter::successors(Some(&error as &dyn std::error::Error), |error| error.source());
    WebSocketError::Connection(causes.last().unwrap_or(&error).to_string())
}

/// Accepts any certificate for the coordinators' host, which may be that of an ingress or of an inspecting proxy. That
/// host gets no secret, and can do no more to the packets than a router can to those on UDP. A proxy with an `https` URL
/// may get a password, so its certificate is verified.
#[derive(Debug)]
struct OnlyProxies {
    host: String,
    /// `None` if the system trusts no CA.
    system: Option<Arc<WebPkiServerVerifier>>,
}

impl OnlyProxies {
    fn new(host: String, provider: Arc<CryptoProvider>) -> Self {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        Self { host, system: WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider).build().ok() }
    }
}

impl Trust for OnlyProxies {
    fn verifier_of(&self, server: &ServerName<'_>) -> Result<Option<Arc<dyn ServerCertVerifier>>, rustls::Error> {
        match &self.system {
            _ if server.to_str() == self.host => Ok(None),
            Some(system) => Ok(Some(system.clone())),
            None => Err(rustls::Error::General("no CA is trusted for the proxy: set SSL_CERT_FILE".into())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_name_their_cause() {
        let redirect = refusal(StatusCode::FOUND, Some("https://login.example"), b"");
        assert!(redirect.starts_with("it redirects to https://login.example"), "{redirect}");
        assert!(refusal(StatusCode::UNAUTHORIZED, None, br#"{"message": "no token"}"#).contains("asks for a sign-in"));
        assert_eq!(refusal(StatusCode::TOO_MANY_REQUESTS, None, br#"{"message": "busy"}"#), "busy");
        assert!(refusal(StatusCode::OK, None, b"<html>").contains("does not pass WebSockets"));
        assert_eq!(refusal(StatusCode::FOUND, Some(&"x".repeat(9_000)), b"").len(), MAX_QUOTED);
    }
}
