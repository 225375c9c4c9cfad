//! Signing people in at an issuer: the authorization code flow with PKCE (RFC 7636), the device flow
//! (RFC 8628) and refreshes. The CLI and the web page share it.

use std::time::Duration;

use reqwest::{RequestBuilder, Url};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::client::{ClientTls, root_cause, secure_url, with_tls};
use crate::jwt::Jwt;
use crate::proxy::Proxies;
use crate::{AccessError, secret};

/// The time limit of a request to an issuer.
const TIMEOUT: Duration = Duration::from_secs(8);
/// The largest response of an issuer, in bytes.
const MAX_RESPONSE: usize = 1 << 20;
/// The scopes that are requested by default, as far as the issuer has them.
const SCOPES: [&str; 5] = ["openid", "profile", "email", "groups", "offline_access"];
/// The grant type of the device flow.
pub const DEVICE_GRANT: &str = "urn:ietf:params:oauth:grant-type:device_code";

/// The settings with which people sign in at an issuer. They are public.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SignInClient {
    /// The issuer.
    pub url: String,
    /// The client.
    pub client_id: String,
    /// A secret that the issuer requires, although the client can't keep one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub public_secret: Option<String>,
    /// The scopes, unless they are the default ones.
    pub scopes: Option<Vec<String>>,
    /// The CAs of the issuer's certificate, besides those of the machine.
    pub ca: Option<String>,
}

/// An issuer's description of itself.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct Discovery {
    issuer: String,
    /// The URL of its public keys.
    pub jwks_uri: String,
    authorization_endpoint: String,
    token_endpoint: String,
    device_authorization_endpoint: Option<String>,
    revocation_endpoint: Option<String>,
    scopes_supported: Vec<String>,
}

/// The tokens of a signed-in user.
#[derive(Clone, Serialize, Deserialize)]
pub struct Tokens {
    /// The token that the API accepts.
    pub id_token: String,
    /// The token that gets the next one.
    pub refresh_token: Option<String>,
}

/// The secrets of one sign-in with a browser.
#[derive(Clone, Serialize, Deserialize)]
pub struct CodeRequest {
    /// The value that the issuer sends back with the code.
    pub state: String,
    verifier: String,
    nonce: String,
    redirect_uri: String,
}

impl CodeRequest {
    /// Begins a sign-in, after which the issuer sends the browser to this address.
    pub fn new(redirect_uri: String) -> Self {
        Self { state: secret::random(), verifier: secret::random(), nonce: secret::random(), redirect_uri }
    }
}

/// A sign-in that the user confirms on another device.
#[derive(Deserialize)]
pub struct DeviceRequest {
    device_code: String,
    /// The code that the user enters.
    pub user_code: String,
    /// The page on which the user enters it.
    #[serde(alias = "verification_url")]
    pub verification_uri: String,
    /// That page with the code.
    pub verification_uri_complete: Option<String>,
    expires_in: u64,
    interval: Option<u64>,
    #[serde(skip)]
    verifier: String,
}

/// A connection to an issuer.
pub struct Provider {
    url: String,
    http: reqwest::Client,
    proxies: Proxies,
}

/// An issuer's endpoints, for one client.
pub struct Flows<'a> {
    provider: &'a Provider,
    client: &'a SignInClient,
    secret: Option<&'a str>,
    endpoints: Discovery,
}

impl Provider {
    /// Prepares a connection.
    ///
    /// # Errors
    /// The URL or the CA is invalid.
    pub fn new(url: &str, ca: Option<String>) -> Result<Self, AccessError> {
        let http = with_tls(&ClientTls { trusts_machine: true, ca, identity: None })?.timeout(TIMEOUT);
        secure_url(url)?;
        let proxies = Proxies::for_issuers();
        let http = proxies.clone().apply(http).build().map_err(|cause| AccessError(root_cause(&cause)))?;
        Ok(Self { url: url.to_owned(), http, proxies })
    }

    /// Reads the issuer's endpoints.
    ///
    /// # Errors
    /// The issuer is unavailable.
    pub async fn flows<'a>(
        &'a self,
        client: &'a SignInClient,
        secret: Option<&'a str>,
    ) -> Result<Flows<'a>, AccessError> {
        Ok(Flows { provider: self, client, secret, endpoints: self.discover(None).await? })
    }

    /// Reads the issuer's description of itself, with a bearer token if it requires one.
    ///
    /// # Errors
    /// The issuer is unavailable, or has another URL.
    pub async fn discover(&self, token: Option<&str>) -> Result<Discovery, AccessError> {
        let url = format!("{}/.well-known/openid-configuration", self.url.trim_end_matches('/'));
        let found: Discovery = self.get(&url, token).await?;
        if found.issuer != self.url {
            return Err(self.error(format!("it calls itself {:?}: write exactly that as its url", found.issuer)));
        }
        Ok(found)
    }

    /// Reads a JSON document of the issuer.
    ///
    /// # Errors
    /// The URL is not secure, the issuer is unavailable, or its response is invalid.
    pub async fn get<T: DeserializeOwned>(&self, url: &str, token: Option<&str>) -> Result<T, AccessError> {
        let request = self.http.get(secure_url(url)?);
        self.parse(self.send(token.into_iter().fold(request, RequestBuilder::bearer_auth)).await?)
    }

    /// Returns the JSON of a response, which may be an error of OAuth.
    async fn send(&self, request: RequestBuilder) -> Result<Value, AccessError> {
        let request = request.build().map_err(|cause| self.error(root_cause(&cause)))?;
        let proxy = self.proxies.for_url(request.url()).map_err(|cause| self.error(cause.to_string()))?;
        let route = proxy.map(|proxy| format!(" through the proxy {proxy}")).unwrap_or_default();
        let unavailable =
            |cause: reqwest::Error| self.error(format!("it is unavailable{route}: {}", root_cause(&cause)));
        let mut response = self.http.execute(request).await.map_err(unavailable)?;
        let mut body = vec![];
        while body.len() <= MAX_RESPONSE
            && let Some(chunk) = response.chunk().await.map_err(unavailable)?
        {
            body.extend_from_slice(&chunk);
        }
        let json = serde_json::from_slice::<Value>(&body)
            .ok()
            .filter(|json| response.status().is_success() || json["error"].is_string());
        json.ok_or_else(|| {
            self.error(format!(
                "{} responded with status {} and no usable JSON",
                response.url().path(),
                response.status()
            ))
        })
    }

    fn parse<T: DeserializeOwned>(&self, json: Value) -> Result<T, AccessError> {
        if let Some(error) = json["error"].as_str() {
            return Err(self.error(format!(
                "it responded {error:?} {:.300?}",
                json["error_description"].as_str().unwrap_or_default()
            )));
        }
        serde_json::from_value(json).map_err(|cause| self.error(format!("its response is invalid: {cause}")))
    }

    fn error(&self, problem: impl std::fmt::Display) -> AccessError {
        AccessError(format!("issuer {}: {problem}", self.url))
    }
}

impl Flows<'_> {
    /// Returns the page on which a user signs in.
    ///
    /// # Errors
    /// The issuer has none.
    pub fn page(&self, request: &CodeRequest) -> Result<Url, AccessError> {
        let mut url = secure_url(&self.endpoints.authorization_endpoint)?;
        url.query_pairs_mut().extend_pairs([
            ("response_type", "code"),
            ("client_id", &self.client.client_id),
            ("redirect_uri", &request.redirect_uri),
            ("scope", &self.scope()),
            ("state", &request.state),
            ("nonce", &request.nonce),
            ("code_challenge", &secret::hash(&request.verifier)),
            ("code_challenge_method", "S256"),
        ]);
        Ok(url)
    }

    /// Exchanges the code with which the browser has returned.
    ///
    /// # Errors
    /// The issuer refuses, or its token belongs to another sign-in.
    pub async fn exchange(&self, request: &CodeRequest, code: &str) -> Result<Tokens, AccessError> {
        let form = [
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", &request.redirect_uri),
            ("code_verifier", &request.verifier),
        ];
        let tokens: Tokens = self.provider.parse(self.post(&self.endpoints.token_endpoint, &form).await?)?;
        let is_ours = Jwt::parse(&tokens.id_token).is_some_and(|token| token.claims["nonce"] == *request.nonce);
        if is_ours { Ok(tokens) } else { Err(self.provider.error("its token belongs to another sign-in")) }
    }

    /// Begins a sign-in on another device.
    ///
    /// # Errors
    /// The issuer does not support that, or refuses.
    pub async fn begin_on_device(&self) -> Result<DeviceRequest, AccessError> {
        let endpoint = self.endpoints.device_authorization_endpoint.as_ref();
        let endpoint =
            endpoint.ok_or_else(|| self.provider.error("it does not support device codes: sign in with a browser"))?;
        // Keycloak requires PKCE here too if the client enforces it. Others ignore unknown parameters (RFC 8628, 3.1).
        let verifier = secret::random();
        let form = [
            ("scope", &*self.scope()),
            ("code_challenge", &*secret::hash(&verifier)),
            ("code_challenge_method", "S256"),
        ];
        Ok(DeviceRequest { verifier, ..self.provider.parse(self.post(endpoint, &form).await?)? })
    }

    /// Waits until the user has confirmed a sign-in.
    ///
    /// # Errors
    /// The user refuses, or the code expires.
    pub async fn wait_for_device(&self, request: &DeviceRequest) -> Result<Tokens, AccessError> {
        let (mut interval, until) =
            (request.interval.unwrap_or(5).max(1), crate::now().saturating_add(request.expires_in));
        while crate::now() < until {
            tokio::time::sleep(Duration::from_secs(interval)).await;
            let form = [
                ("grant_type", DEVICE_GRANT),
                ("device_code", &request.device_code),
                ("code_verifier", &request.verifier),
            ];
            let json = self.post(&self.endpoints.token_endpoint, &form).await?;
            match json["error"].as_str() {
                Some("authorization_pending") => {}
                Some("slow_down") => interval += 5,
                _ => return self.provider.parse(json),
            }
        }
        Err(self.provider.error("the code has expired"))
    }

    /// Gets new tokens.
    ///
    /// # Errors
    /// The issuer refuses.
    pub async fn refresh(&self, refresh_token: &str) -> Result<Tokens, AccessError> {
        let form = [("grant_type", "refresh_token"), ("refresh_token", refresh_token)];
        let tokens: Tokens = self.provider.parse(self.post(&self.endpoints.token_endpoint, &form).await?)?;
        Ok(Tokens { refresh_token: tokens.refresh_token.or_else(|| Some(refresh_token.to_owned())), ..tokens })
    }

    /// Asks the issuer to revoke a refresh token, if it can. Issuers respond in many ways, which don't matter.
    pub async fn revoke(&self, refresh_token: &str) {
        if let Some(endpoint) = &self.endpoints.revocation_endpoint {
            let _ = self.post(endpoint, &[("token", refresh_token), ("token_type_hint", "refresh_token")]).await;
        }
    }

    fn scope(&self) -> String {
        let supported = &self.endpoints.scopes_supported;
        let default =
            SCOPES.into_iter().filter(|scope| *scope == "openid" || supported.iter().any(|known| known == scope));
        self.client.scopes.as_ref().map_or_else(|| default.collect::<Vec<_>>().join(" "), |scopes| scopes.join(" "))
    }

    async fn post(&self, endpoint: &str, form: &[(&str, &str)]) -> Result<Value, AccessError> {
        let mut request = self.provider.http.post(secure_url(endpoint)?);
        let mut form = form.to_vec();
        // Okta rejects a client that names itself in both the header and the body.
        if self.secret.is_some() {
            request = request.basic_auth(&self.client.client_id, self.secret);
        } else {
            form.push(("client_id", &self.client.client_id));
            form.extend(self.client.public_secret.as_deref().map(|secret| ("client_secret", secret)));
        }
        self.provider.send(request.form(&form)).await
    }
}
