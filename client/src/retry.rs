//! Sending requests, with retries at all addresses of the coordinator.

use std::sync::atomic::Ordering;
use std::time::Duration;

use reqwest::{Method, RequestBuilder, Response, StatusCode, Url};
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use crate::servers::Server;
use crate::stream::ByteStream;
use crate::{Client, ClientError, visible};

/// The time limit of one attempt. It is longer than the server's own limit.
const ONE_TRY: Duration = Duration::from_secs(15);
/// The pause before the first retry. It doubles each time.
const FIRST_PAUSE: Duration = Duration::from_millis(50);
/// The maximum pause between retries.
const LONGEST_PAUSE: Duration = Duration::from_secs(1);
/// The maximum pause that a server can request.
const LONGEST_RETRY_AFTER: Duration = Duration::from_secs(32);

/// Appends a path to the server's URL, which may have a path itself.
fn url(server: &Url, path: &[&str]) -> Url {
    let mut url = server.clone();
    url.path_segments_mut().expect("an http URL has a path").pop_if_empty().extend(path);
    url
}

/// Returns true if a coordinator has not begun to handle a request. A proxy's error says nothing about that.
fn is_declined(error: &ClientError) -> bool {
    matches!(error, ClientError::Refused { status, .. } if matches!(status.reason.as_str(), "TooManyRequests" | "ServiceUnavailable"))
}

/// A complete response.
#[derive(Debug)]
pub(crate) struct ApiResponse {
    server: String,
    body: Vec<u8>,
    /// The server's warnings.
    pub(crate) warnings: Vec<String>,
}

impl ApiResponse {
    /// Parses the body.
    pub(crate) fn read<T: DeserializeOwned>(&self) -> Result<T, ClientError> {
        serde_json::from_slice(&self.body)
            .map_err(|e| ClientError::InvalidResponse { server: self.server.clone(), problem: e.to_string() })
    }
}

/// The result of one attempt.
enum TryOutcome<T> {
    Response(T),
    /// The attempt failed, but a retry may succeed.
    Failed {
        error: ClientError,
        pause: Option<Duration>,
        /// Whether the server may have processed the request.
        arrived: bool,
    },
}

impl<T> TryOutcome<T> {
    fn map<U>(self, of: impl FnOnce(T) -> U) -> TryOutcome<U> {
        match self {
            TryOutcome::Response(response) => TryOutcome::Response(of(response)),
            TryOutcome::Failed { error, pause, arrived } => TryOutcome::Failed { error, pause, arrived },
        }
    }
}

impl Client {
    /// Sends a GET request and parses the response.
    pub(crate) async fn read<T: DeserializeOwned>(
        &self,
        path: &[&str],
        query: &[(&str, String)],
    ) -> Result<T, ClientError> {
        self.request(Method::GET, path, query, None).await?.read()
    }

    /// Sends a request and returns the response. Retries until the client's time limit.
    pub(crate) async fn request(
        &self,
        method: Method,
        path: &[&str],
        query: &[(&str, String)],
        body: Option<&[u8]>,
    ) -> Result<ApiResponse, ClientError> {
        self.request_with(method, path, query, body.map(|body| ("application/json", body)), ONE_TRY).await
    }

    /// Does the same with a body of any media type, and another time limit for each attempt.
    pub(crate) async fn request_with(
        &self,
        method: Method,
        path: &[&str],
        query: &[(&str, String)],
        body: Option<(&str, &[u8])>,
        limit: Duration,
    ) -> Result<ApiResponse, ClientError> {
        let method = &method;
        self.until_answered(move |server, retried| async move {
            let server = &server;
            let mut request = self.begin(method.clone(), server, path).await?.query(query).timeout(limit);
            if let Some((media_type, body)) = body {
                request = request.header("content-type", media_type).body(body.to_vec());
            }
            let response = match request.send().await {
                Ok(response) => response,
                Err(e) => return Ok(failed_try(server, &e)),
            };
            let (code, warnings) = (response.status(), warnings(&response));
            let pause = retry_after(&response);
            let body = match response.bytes().await {
                Ok(body) => body.to_vec(),
                Err(e) => return Ok(failed_try(server, &e)),
            };
            check_status(server, code, retried, &body)?;
            if is_transient(server, code, &body) {
                let error = ClientError::refused(&server.to_string(), code.as_u16(), &body, retried);
                return Ok(TryOutcome::Failed { error, pause, arrived: true });
            }
            let body = if self.for_people { visible::in_json(&body).into_owned() } else { body };
            Ok(TryOutcome::Response(ApiResponse { server: server.to_string(), body, warnings }))
        })
        .await
    }

    /// Opens a stream. The time limit applies to the beginning of the response, not to its body.
    pub(crate) async fn open(&self, path: &[&str], query: &[(&str, String)]) -> Result<ByteStream, ClientError> {
        self.until_answered(move |server, retried| async move {
            let server = &server;
            let opened = head(server, self.begin(Method::GET, server, path).await?.query(query), retried, |code| {
                code.is_success()
            })
            .await?;
            Ok(opened.map(|response| ByteStream::new(server.to_string(), response)))
        })
        .await
    }

    /// Sends a GET request until there is a response, even if that is an error.
    pub(crate) async fn get_any_status(&self, path: &[&str]) -> Result<Response, ClientError> {
        self.until_answered(move |server, retried| async move {
            head(&server, self.begin(Method::GET, &server, path).await?.timeout(ONE_TRY), retried, |_| true).await
        })
        .await
    }

    /// Upgrades the connection of a request, and returns the response that confirms it. A request
    /// that is not `repeatable` is only sent again if it certainly had no effect.
    pub(crate) async fn upgrade(
        &self,
        method: Method,
        path: &[&str],
        query: &[(&str, String)],
        headers: &[(&'static str, &str)],
        is_repeatable: bool,
    ) -> Result<Response, ClientError> {
        let method = &method;
        self.until_answered(move |server, retried| async move {
            let server = &server;
            let request = self.begin(method.clone(), server, path).await?.query(query).header("connection", "upgrade");
            let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
            match head(server, request, retried, |code| code == StatusCode::SWITCHING_PROTOCOLS).await? {
                TryOutcome::Failed { error, arrived: true, .. } if !is_repeatable && !is_declined(&error) => Err(error),
                outcome => Ok(outcome),
            }
        })
        .await
    }

    async fn begin(&self, method: Method, server: &Server, path: &[&str]) -> Result<RequestBuilder, ClientError> {
        let token = self.bearer.token().await?;
        Ok(token.into_iter().fold(self.http.request(method, url(&server.url, path)), RequestBuilder::bearer_auth))
    }

    /// Repeats an attempt. It is no `AsyncFn`, whose futures the compiler can't prove to be `Send`.
    async fn until_answered<T, F: Future<Output = Result<TryOutcome<T>, ClientError>>>(
        &self,
        attempt: impl Fn(Server, bool) -> F,
    ) -> Result<T, ClientError> {
        let began = Instant::now();
        // Each request takes its own turns. With a shared cursor, two failures could skip the only healthy server.
        let mut turn = self.servers.current.load(Ordering::Relaxed);
        let (mut backoff, mut may_have_arrived) = (FIRST_PAUSE, false);
        loop {
            let server = self.servers.all[turn].clone();
            let (error, pause, arrived) = match attempt(server, may_have_arrived).await? {
                TryOutcome::Response(response) => return Ok(response),
                TryOutcome::Failed { error, pause, arrived } => (error, pause, arrived),
            };
            may_have_arrived |= arrived;
            let pause = pause.unwrap_or(backoff);
            if began.elapsed() + pause > self.retry_for {
                return Err(error);
            }
            turn = (turn + 1) % self.servers.all.len();
            self.servers.current.store(turn, Ordering::Relaxed);
            tokio::time::sleep(pause).await;
            backoff = (backoff * 2).min(LONGEST_PAUSE);
        }
    }
}

/// Waits for the beginning of a response. The body is only read if the status is not the wanted
/// one.
async fn head(
    server: &Server,
    request: RequestBuilder,
    retried: bool,
    wanted: impl Fn(StatusCode) -> bool,
) -> Result<TryOutcome<Response>, ClientError> {
    let response = match tokio::time::timeout(ONE_TRY, request.send()).await {
        Ok(Ok(response)) => response,
        Ok(Err(e)) => return Ok(failed_try(server, &e)),
        Err(_) => {
            let error = unreachable(server, format!("no response within {} s", ONE_TRY.as_secs()));
            return Ok(TryOutcome::Failed { error, pause: None, arrived: true });
        }
    };
    let code = response.status();
    if wanted(code) {
        return Ok(TryOutcome::Response(response));
    }
    let pause = retry_after(&response);
    let body = tokio::time::timeout(ONE_TRY, response.bytes()).await;
    let body = body.ok().and_then(Result::ok).unwrap_or_default();
    let error = ClientError::refused(&server.to_string(), code.as_u16(), &body, retried);
    match is_transient(server, code, &body) {
        true => Ok(TryOutcome::Failed { error, pause, arrived: true }),
        false => Err(error),
    }
}

/// Returns true for statuses after which a retry may succeed.
fn is_transient(server: &Server, code: StatusCode, body: &[u8]) -> bool {
    // The server fetches an issuer's new key after the first token with it.
    let has_new_key = || String::from_utf8_lossy(body).contains(sign_in::jwt::UNKNOWN_KEY);
    match code.as_u16() {
        429 | 502 | 503 | 504 => true,
        401 => has_new_key(),
        // Some proxies report an unreachable server like this. A coordinator's own errors are JSON.
        500 => server.proxy.is_some() && !body.starts_with(b"{"),
        _ => false,
    }
}

/// Returns an error unless the status is a success or transient.
fn check_status(server: &Server, code: StatusCode, retried: bool, body: &[u8]) -> Result<(), ClientError> {
    if code.is_success() || is_transient(server, code, body) {
        return Ok(());
    }
    Err(ClientError::refused(&server.to_string(), code.as_u16(), body, retried))
}

fn unreachable(server: &Server, cause: String) -> ClientError {
    let advice =
        if server.proxy.is_some() { "; check the proxy's credentials and allowed ports, or bypass it" } else { "" };
    ClientError::Unreachable { server: server.to_string(), cause: cause + advice }
}

fn failed_try<T>(server: &Server, e: &reqwest::Error) -> TryOutcome<T> {
    let cause = match e.is_timeout() {
        true => "the request timed out".to_owned(),
        false => sign_in::client::root_cause(e),
    };
    let is_of_tls = cause.contains("certificate") || cause.contains("fatal alert");
    let error = if is_of_tls {
        ClientError::Untrusted { server: server.to_string(), cause }
    } else {
        unreachable(server, cause)
    };
    TryOutcome::Failed { error, pause: None, arrived: !e.is_connect() }
}

/// Returns the delay that a server requests, within limits. Unless it is overloaded, one second counts as
/// no request: an election takes less, but the header can't express that.
fn retry_after(response: &Response) -> Option<Duration> {
    let seconds: u64 = response.headers().get("retry-after")?.to_str().ok()?.trim().parse().ok()?;
    let is_meant = seconds > 1 || response.status() == StatusCode::TOO_MANY_REQUESTS;
    is_meant.then(|| Duration::from_secs(seconds).clamp(FIRST_PAUSE, LONGEST_RETRY_AFTER))
}

/// Returns the texts of `Warning: 299 - "text"` headers, the format of Kubernetes.
fn warnings(response: &Response) -> Vec<String> {
    let headers = response.headers().get_all("warning");
    headers.iter().filter_map(|value| warning(&visible::in_text(&String::from_utf8_lossy(value.as_bytes())))).collect()
}

fn warning(header: &str) -> Option<String> {
    let quoted = header.strip_prefix("299 ")?.split_once(' ')?.1.strip_prefix('"')?;
    let (mut text, mut chars) = (String::new(), quoted.chars());
    while let Some(c) = chars.next() {
        match c {
            '\\' => text.extend(chars.next()),
            '"' => break,
            c => text.push(c),
        }
    }
    Some(text)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn warning_header_text_is_parsed() {
        assert_eq!(warning("299 - \"no cluster could hold it\"").unwrap(), "no cluster could hold it");
        assert_eq!(warning(r#"299 tw "say \"a\\b\"" "date""#).unwrap(), r#"say "a\b""#);
        assert_eq!(warning("110 - \"stale\""), None);
        assert_eq!(warning("299"), None);
    }

    #[test]
    fn url_keeps_server_path_prefix() {
        let at = |server: &str| url(&Url::parse(server).unwrap(), &["explain", "a", "b"]).to_string();
        assert_eq!(at("http://h:1"), "http://h:1/explain/a/b");
        assert_eq!(at("http://h:1/tidewater/"), "http://h:1/tidewater/explain/a/b");
    }
}
