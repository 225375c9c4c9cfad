//! Signs browsers in and out. The session cookie is the ID token, so every replica accepts it.

use access::AccessError;
use access::issuer::Issuer;
use access::oauth::{CodeRequest, SignInClient};
use access::secret::{decode, encode};
use axum::Json;
use axum::extract::Query;
use axum::http::request::Parts;
use axum::http::{HeaderName, Method, header};
use axum::response::{AppendHeaders, IntoResponse, Redirect, Response};
use maud::html;
use protocol::api::Status;
use serde::{Deserialize, Serialize};

use super::{Gate, lock};
use crate::Api;
use crate::errors::ApiError;
use crate::pages::frame;
use crate::params::Params;
use crate::server::Peer;

const CONSOLE_HEADER: &str = "tidewater-console";
const LOGIN_COOKIE: &str = "tidewater_login";
/// The time that a user has at the issuer, in seconds.
const LOGIN_S: u64 = 600;
/// The session's cookies. Browsers allow 4 KiB in each, and tokens with many groups are longer.
const SESSION_COOKIES: [&str; 4] =
    ["tidewater_session", "tidewater_session_1", "tidewater_session_2", "tidewater_session_3"];
const COOKIE_BYTES: usize = 3_800;

/// A sign-in that is under way.
#[derive(Serialize, Deserialize)]
struct Login {
    issuer: usize,
    request: CodeRequest,
    /// The page that the user wanted.
    next: String,
}

/// Returns the ID token in a request's cookies. It allows reads, signing out, and the console's actions.
pub(super) fn session_cookie(request: &Parts) -> Option<String> {
    let token: String = SESSION_COOKIES.iter().map_while(|name| cookie(request, name)).collect();
    let is_allowed = request.method.is_safe() || request.uri.path() == "/auth/logout" || is_console_action(request);
    (!token.is_empty() && is_allowed).then_some(token)
}

/// Browsers send cookies with the requests of any page. But other sites can't add a header without a preflight, which
/// is never granted, and `http::origin` has compared `Origin` with `Host`. Tokens, bindings and pools are out of reach.
fn is_console_action(request: &Parts) -> bool {
    let path = request.uri.path().strip_prefix(crate::ROOT).unwrap_or_default();
    request.headers.contains_key(CONSOLE_HEADER)
        && request.headers.contains_key(header::ORIGIN)
        && matches!(request.method, Method::POST | Method::PATCH)
        && ["/namespaces/", "/clusters/"].iter().any(|start| path.starts_with(start))
}

/// Returns true if a browser wants to show the response.
pub(crate) fn is_for_page(request: &Parts) -> bool {
    text(request, header::ACCEPT).contains("text/html")
}

/// Returns the page with a link to each issuer, as the refusal of a request.
pub(super) fn sign_in_page(gate: &Gate, request: &Parts, why: String) -> Response {
    let next = request.uri.path_and_query().filter(|_| request.method.is_safe()).map_or("/", |path| path.as_str());
    with_page(ApiError::Unauthenticated(why), gate, next, None)
}

/// `GET /auth/issuers`
pub(crate) async fn issuers(api: Api) -> Result<Json<Vec<SignInClient>>, ApiError> {
    Ok(Json(api.gate()?.issuers.0.iter().filter_map(Issuer::cli_client).collect()))
}

/// `GET /auth/login?issuer=N&next=`: sends the browser to an issuer, or lets its user choose one.
pub(crate) async fn login(api: Api, Query(params): Query<Params>, parts: Parts) -> Result<Response, ApiError> {
    let gate = api.gate()?;
    let Some(index) = params.parsed("issuer")? else { return Ok(page(gate, "/", None)) };
    let next = params.text("next").and_then(decode).and_then(|next| String::from_utf8(next).ok());
    let scheme = if is_https(&parts) { "https" } else { "http" };
    let request = CodeRequest::new(format!("{scheme}://{}/auth/callback", text(&parts, header::HOST)));
    let (issuer, client) = issuer(gate, index)?;
    let target = match issuer.provider.flows(&client, None).await.and_then(|flows| flows.page(&request)) {
        Ok(target) => target,
        Err(AccessError(why)) => return Ok(with_page(ApiError::Unavailable(why.clone()), gate, "/", Some(&why))),
    };
    let login = Login { issuer: index, request, next: next.unwrap_or_default() };
    let login = encode(serde_json::to_vec(&login).expect("it has only text and numbers"));
    Ok(([set_cookie(&parts, LOGIN_COOKIE, &login, LOGIN_S)], Redirect::to(target.as_str())).into_response())
}

/// `GET /auth/callback?code=&state=`: completes a sign-in.
pub(crate) async fn callback(api: Api, Query(params): Query<Params>, parts: Parts) -> Result<Response, ApiError> {
    let gate = api.gate()?;
    Ok(complete(gate, &params, &parts)
        .await
        .unwrap_or_else(|error| with_page(error.clone(), gate, "/", Some(&error.to_string()))))
}

async fn complete(gate: &Gate, params: &Params, parts: &Parts) -> Result<Response, ApiError> {
    let failed = |why: &str| ApiError::Unauthenticated(why.into());
    let login =
        cookie(parts, LOGIN_COOKIE).and_then(decode).and_then(|json| serde_json::from_slice::<Login>(&json).ok());
    let login = login.filter(|login| params.text("state") == Some(&login.request.state));
    let login = login.ok_or_else(|| failed("this sign-in took too long, or began in another browser"))?;
    let code = params.text("code").ok_or_else(|| failed("the issuer has refused the sign-in"))?;
    let (issuer, client) = issuer(gate, login.issuer)?;
    let exchange = async {
        issuer.provider.flows(&client, issuer.client_secret.as_deref()).await?.exchange(&login.request, code).await
    };
    let token = exchange.await.map_err(|error| failed(&error.0))?.id_token;
    if token.len() > COOKIE_BYTES * SESSION_COOKIES.len() {
        return Err(failed("the ID token is too long for a browser: let the issuer send fewer groups"));
    }
    if gate.id_token(&token).is_err() {
        // Its key may be new.
        issuer.fetch_keys().await.map_err(|error| failed(&error.0))?;
    }
    let life = gate.id_token(&token)?.expires.saturating_sub(access::now());
    let mut cookies = session_cookies(parts, &token, life);
    cookies.push(set_cookie(parts, LOGIN_COOKIE, "", 0));
    Ok((AppendHeaders(cookies), Redirect::to(local_path(&login.next))).into_response())
}

/// `POST /auth/logout`: makes this replica refuse the request's ID token, and ends its open responses.
pub(crate) async fn logout(api: Api, parts: Parts) -> Result<Response, ApiError> {
    let session = api.signed_in()?;
    lock(&session.gate.signed_out).extend(session.id_token.clone().map(|hash| (hash, session.expires)));
    Ok(match is_for_page(&parts) {
        true => (AppendHeaders(session_cookies(&parts, "", 0)), Redirect::to("/auth/login")).into_response(),
        false => Json(Status::success("signed out".to_owned())).into_response(),
    })
}

fn issuer(gate: &Gate, index: usize) -> Result<(&Issuer, SignInClient), ApiError> {
    let found = gate.issuers.0.get(index).and_then(|issuer| Some((issuer, issuer.sign_in_client()?)));
    found.ok_or_else(|| ApiError::NotFound(format!("there is no issuer {index}: begin at /auth/login")))
}

/// Returns a path if browsers can't read it as another site, and otherwise the dashboard's.
fn local_path(path: &str) -> &str {
    let is_plain = path.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'\\');
    if is_plain && path.starts_with('/') && !path.starts_with("//") { path } else { "/" }
}

/// Returns an error's status and headers with the sign-in page as its body.
fn with_page(error: ApiError, gate: &Gate, next: &str, problem: Option<&str>) -> Response {
    let ((mut head, _), (page, body)) = (error.into_response().into_parts(), page(gate, next, problem).into_parts());
    head.headers.extend(page.headers);
    Response::from_parts(head, body)
}

fn page(gate: &Gate, next: &str, problem: Option<&str>) -> Response {
    let clients: Vec<_> = gate
        .issuers
        .0
        .iter()
        .enumerate()
        .filter_map(|(index, issuer)| Some((index, issuer.sign_in_client()?)))
        .collect();
    frame::respond(frame::static_page(
        "Sign in · Tidewater",
        &html! {
            h1 { "Sign in" }
            @if let Some(problem) = problem { p.lead role="alert" { (problem) } }
            @for (index, client) in &clients {
                p { a href={ "/auth/login?issuer=" (index) "&next=" (encode(next)) } { "Continue with " (client.url) } }
            }
            @if clients.is_empty() { p.empty { "No issuer in the access file has a clientId, so only programs can sign in." } }
        },
    ))
}

fn text(request: &Parts, name: HeaderName) -> &str {
    request.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

fn cookie<'a>(request: &'a Parts, name: &str) -> Option<&'a str> {
    let lines = request.headers.get_all(header::COOKIE).into_iter().filter_map(|line| line.to_str().ok());
    lines.flat_map(|line| line.split(';')).find_map(|pair| pair.trim().strip_prefix(name)?.strip_prefix('='))
}

fn is_https(request: &Parts) -> bool {
    request.extensions.get::<Peer>().is_some_and(|peer| peer.is_tls)
        || text(request, HeaderName::from_static("x-forwarded-proto")) == "https"
}

fn session_cookies(request: &Parts, token: &str, life_s: u64) -> Vec<(HeaderName, String)> {
    let mut chunks = token.as_bytes().chunks(COOKIE_BYTES).map(String::from_utf8_lossy);
    let set = |name| {
        chunks
            .next()
            .map_or_else(|| set_cookie(request, name, "", 0), |chunk| set_cookie(request, name, &chunk, life_s))
    };
    SESSION_COOKIES.map(set).into()
}

fn set_cookie(request: &Parts, name: &str, value: &str, life_s: u64) -> (HeaderName, String) {
    let secure = if is_https(request) { "; Secure" } else { "" };
    (header::SET_COOKIE, format!("{name}={value}; Path=/; Max-Age={life_s}; HttpOnly; SameSite=Lax{secure}"))
}

#[cfg(test)]
mod tests {
    #[test]
    fn sign_in_never_redirects_off_site() {
        assert_eq!(super::local_path("/workloads/a/b?x=1"), "/workloads/a/b?x=1");
        for other in ["//example.org", "/\\example.org", "https://example.org", "/\t/example.org", ""] {
            assert_eq!(super::local_path(other), "/");
        }
    }
}
